package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/convert"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/leave"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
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
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*task.Result, error) {
		return a.runLeave(ctx, yes)
	})
}

// defaultPlace switches to the user postgres, and returns the place of the packaged systemd unit.
func (a *app) defaultPlace() (setup.Place, error) {
	if err := a.leaveRootForNewNode(); err != nil {
		return setup.Place{}, err
	}
	return a.place(placeFlags{file: setup.DefaultFile})
}

func (a *app) runLeave(ctx context.Context, yes bool) (*task.Result, error) {
	if err := a.checkCanConfirm(yes); err != nil {
		return nil, err
	}
	departure, err := a.loadDeparture(ctx)
	if err != nil {
		return nil, err
	}
	if err := departure.Perform(ctx, ui{app: a, yes: yes}); err != nil {
		return nil, err
	}
	return task.Changed(fmt.Sprintf("PostgreSQL runs under %s, with the configuration file %s.\n"+
		"Run sudo pghad reset on the other hosts, whose copies are no longer updated, and stop any proxies.\n"+
		"You can then remove the package of pghad.\n", departure.Service.Unit, departure.ConfigFile())), nil
}

func (a *app) loadDeparture(ctx context.Context) (*leave.Departure, error) {
	place, err := a.defaultPlace()
	if err != nil {
		return nil, err
	}
	if err := handover.CheckHost(ctx, place); err != nil {
		return nil, err
	}
	return leave.Load(place)
}

// handover returns the hidden command of the unit that init --existing and leave start.
func (a *app) handover() *cobra.Command {
	return &cobra.Command{
		Use: "handover", Short: "Move the server to or from pghad (internal)", Hidden: true, Args: cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			departure, err := a.loadDeparture(cmd.Context())
			if err != nil {
				return err
			}
			if departure.Departing() || departure.Phase == handover.Prepared {
				return departure.Run(cmd.Context())
			}
			conversion, err := convert.Load(departure.Place)
			if err != nil {
				return err
			}
			return conversion.Run(cmd.Context())
		}),
	}
}
