package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/convert"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/leave"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/clusterstate"
)

func (a *app) leave() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "End the cluster, and turn its primary into a plain PostgreSQL server",
		Long: `leave runs on the primary. It shows what will change and what will remain, and prompts.
It then records in the store that the cluster has ended, so that no other node can become
a primary, including nodes that are down, and restarts PostgreSQL once, under a plain
systemd service. It removes pghad's replication slots, and commits no longer wait for a
replica. It deletes no data.

A server from pghad init --existing returns to its earlier service, configuration files
and access rules. Settings that pghad imposed return to their earlier values, unless that
could break the start, slots, clients or archiving. Your own changes remain. Any other
server keeps its current settings and access rules.

The other nodes serve outdated reads until you run pghad reset there. To create a cluster
again, run pghad init --existing.

If the command is interrupted, its work continues in the background. Repeat it to see
the result. To take one replica out of a cluster, use pghad remove instead.`,
		Example: "  sudo pghad leave",
		Args:    cobra.NoArgs,
		RunE:    a.command(func(cmd *cobra.Command) error { return a.runLeave(cmd.Context(), yes) }),
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return cmd
}

// defaultPlace switches to the user postgres, and returns the place of the packaged systemd unit.
func (a *app) defaultPlace() (setup.Place, error) {
	if err := a.leaveRootForNewNode(); err != nil {
		return setup.Place{}, err
	}
	return a.place(placeFlags{file: setup.DefaultFile})
}

func (a *app) defaultJournal(ctx context.Context) (*leave.Departure, error) {
	place, err := a.defaultPlace()
	if err != nil {
		return nil, err
	}
	if err := checkCanHandOver(ctx, place); err != nil {
		return nil, err
	}
	return leave.Load(place)
}

func (a *app) runLeave(ctx context.Context, yes bool) error {
	if err := a.checkCanConfirm(yes); err != nil {
		return err
	}
	j, err := a.defaultJournal(ctx)
	switch {
	case err != nil:
		return err
	case j.Phase == handover.Waiting:
		return refusal(errors.New("pghad init --existing has not taken over the server yet; repeat it, or abandon it with pghad reset, which leaves the server alone"))
	case j.Converting():
		return refusal(errors.New("pghad init --existing is restarting the server; repeat that command to see its result"))
	case !j.Departing():
		if err := a.planDeparture(ctx, j, yes); err != nil {
			return err
		}
	}
	if err := j.Depart(ctx, a.sayLine); err != nil {
		return &outcomeError{code: ExitUnknown, err: err}
	}
	if j.Phase != handover.Left {
		return &outcomeError{code: ExitRefused, err: fmt.Errorf("%s; pghad still runs the server", j.Failure)}
	}
	return a.print(fmt.Sprintf("PostgreSQL runs under %s, with the configuration file %s.\n"+
		"Run sudo pghad reset on the other hosts, whose copies are no longer updated, and stop any proxies.\n"+
		"You can then remove the package of pghad.\n", j.Service.Unit, j.ConfigFile()))
}

// planDeparture prints what leave would do, and prompts.
func (a *app) planDeparture(ctx context.Context, j *leave.Departure, yes bool) error {
	plan, err := j.Prepare(ctx)
	if err != nil {
		return refusal(err)
	}
	if err := a.print(clusterstate.Printable(plan)); err != nil || yes {
		return err
	}
	return a.confirm(ctx, fmt.Sprintf("End the cluster for good, and restart PostgreSQL under %s, without replicas or failover?", j.Service.Unit))
}

// handover returns the hidden command of the unit that init --existing and leave start.
func (a *app) handover() *cobra.Command {
	return &cobra.Command{
		Use: "handover", Short: "Move the server to or from pghad (internal)", Hidden: true, Args: cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			j, err := a.defaultJournal(cmd.Context())
			if err != nil {
				return err
			}
			if j.Departing() || j.Phase == handover.Prepared {
				return j.Run(cmd.Context())
			}
			conversion, err := convert.Load(j.Place)
			if err != nil {
				return err
			}
			return conversion.Run(cmd.Context())
		}),
	}
}
