package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/convert"
	"github.com/pghad/pghad/internal/app/setup"
)

func (a *app) leave() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "End the cluster, and turn its primary into a plain PostgreSQL server",
		Long: `leave runs on the primary. It records in the store that the cluster has ended, so that no
other node can become a primary, including nodes that are down. It then restarts
PostgreSQL once, under the distribution's service or a new unit, with its current data,
settings and archive command. It removes pghad's replication slots, and commits no longer
wait for a replica. It deletes no data, and it cannot be undone.

The certificates, access rules and roles of pghad remain in use, so keep /etc/pghad. The
other nodes serve outdated reads until you run pghad reset there.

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

func (a *app) defaultJournal(ctx context.Context) (*convert.Journal, error) {
	place, err := a.defaultPlace()
	if err != nil {
		return nil, err
	}
	return loadJournal(ctx, place)
}

func (a *app) runLeave(ctx context.Context, yes bool) error {
	if err := a.checkCanConfirm(yes); err != nil {
		return err
	}
	j, err := a.defaultJournal(ctx)
	switch {
	case err != nil:
		return err
	case j.Converting() || j.Phase == convert.Waiting:
		return refusal(errors.New("pghad init --existing has not finished; repeat it, or abandon it with pghad reset"))
	case !j.Departing():
		if err := j.PrepareDeparture(ctx); err != nil {
			return refusal(err)
		}
		if !yes {
			if err := a.confirm(ctx, fmt.Sprintf("End the cluster for good, and restart PostgreSQL under %s, without replicas or failover?", j.Service.Unit)); err != nil {
				return err
			}
		}
	}
	if err := j.Depart(ctx); err != nil {
		return &outcomeError{code: ExitUnknown, err: err}
	}
	if j.Phase != convert.Left {
		return &outcomeError{code: ExitRefused, err: fmt.Errorf("%s; pghad still runs the server", j.Failure)}
	}
	return a.print(fmt.Sprintf("PostgreSQL runs under %s, with its configuration in %s. Replaced files have the suffix %s.\n"+
		"Run sudo pghad reset on the other hosts, whose copies are no longer updated.\n"+
		"You can remove the package of pghad. Keep /etc/pghad, because the server uses certificates there.\n", j.Service.Unit, j.ConfigDir(), convert.LeftSuffix))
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
			return j.Run(cmd.Context())
		}),
	}
}
