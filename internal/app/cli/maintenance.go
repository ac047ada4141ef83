package cli

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/roles"
	"github.com/pghad/pghad/internal/app/task"
)

// maintenanceFlags holds the flags of maintenance enable and disable.
type maintenanceFlags struct {
	clientFlags
	roles.MaintenanceOptions
	yes bool
}

func (a *app) maintenance() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "maintenance",
		Short: "Turn maintenance mode on or off (suspends automatic failover)",
		Long: `In maintenance mode, pghad does not start, stop, promote or fence PostgreSQL on its
own, and it holds no elections, even if a server or the store fails. Replication
continues, and the nodes keep their locks and records up to date. If the primary
fails, the cluster stays without a primary, and its standbys are disconnected until
it is running again with all of their WAL.

pghad stops a server only if it may be a second primary, such as a replica that was
promoted by hand, or if its node was declared lost by pghad store repair.`,
		Args: cobra.NoArgs,
		RunE: a.command(func(*cobra.Command) error {
			return task.Usage(errors.New("maintenance requires a subcommand: enable, disable or show"))
		}),
	}
	cmd.AddCommand(a.maintenanceEnable(), a.maintenanceDisable(), a.maintenanceShow())
	return cmd
}

func (a *app) maintenanceEnable() *cobra.Command {
	var flags maintenanceFlags
	cmd := &cobra.Command{
		Use:     "enable",
		Aliases: []string{"on"},
		Short:   "Turn on maintenance mode",
		Long: `enable turns on maintenance mode. Until it is turned off, there is no automatic
failover, and pghad does not start or stop PostgreSQL. Each node applies the change
at its next check; with --wait, the command returns once all running nodes have
confirmed it. If maintenance mode is already on, nothing changes.`,
		Args: cobra.NoArgs,
	}
	flags.add(cmd)
	flags.addWait(cmd)
	cmd.Flags().BoolP("yes", "y", false, "accepted for consistency with other commands; enable never asks for confirmation")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*roles.MaintenanceResult, error) {
		return a.runMaintenance(ctx, flags, true)
	})
}

func (a *app) maintenanceDisable() *cobra.Command {
	var flags maintenanceFlags
	cmd := &cobra.Command{
		Use:     "disable",
		Aliases: []string{"off"},
		Short:   "Turn off maintenance mode",
		Long: `disable requests the end of maintenance mode. Maintenance mode ends when the node that
was the primary when maintenance began has confirmed that its data matches the store.
Until then no node takes any action, because that server may still accept writes.

--force ends maintenance mode without that confirmation. Use it only if PostgreSQL on
that node is stopped and cannot start by itself, because another node may be promoted
immediately. The command refuses --force while that node is running.`,
		Args: cobra.NoArgs,
	}
	flags.add(cmd)
	flags.addWait(cmd)
	cmd.Flags().BoolVar(&flags.Force, "force", false, "do not wait for the last primary, which must be down")
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "with --force, do not ask for confirmation")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*roles.MaintenanceResult, error) {
		return a.runMaintenance(ctx, flags, false)
	})
}

func (a *app) maintenanceShow() *cobra.Command {
	var flags clientFlags
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Show whether maintenance mode is on, and which nodes have confirmed it",
		Args:  cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return a.printResult(a.operate(cmd.Context(), flags, func(c *client, o *admin.Operator) (*roles.Maintenance, error) {
				state, err := o.Maintenance(cmd.Context())
				if err != nil {
					return nil, c.words(cmd.Context(), err)
				}
				return &roles.Maintenance{MaintenanceState: state}, nil
			}))
		}),
	}
	flags.add(cmd)
	return cmd
}

func (f *maintenanceFlags) addWait(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.Wait, "wait", false, "wait until all running nodes have confirmed the change")
	addDuration(cmd.Flags(), &f.Timeout, "timeout", 0, "maximum `DURATION` to wait, such as 1m; defaults to the TTL plus the election timeout")
}

func (a *app) runMaintenance(ctx context.Context, flags maintenanceFlags, on bool) (*roles.MaintenanceResult, error) {
	if err := checkTimeout(flags.Timeout); err != nil {
		return nil, err
	}
	switch {
	case flags.Timeout > 0 && !flags.Wait:
		return nil, task.Usage(errors.New("--timeout requires --wait"))
	case flags.yes && !flags.Force:
		return nil, task.Usage(errors.New("--yes requires --force"))
	}
	return a.operate(ctx, flags.clientFlags, func(c *client, o *admin.Operator) (*roles.MaintenanceResult, error) {
		if err := a.checkCanConfirm(flags.yes || !flags.Force); err != nil {
			return nil, err
		}
		return roles.SetMaintenance(ctx, a.session(c, flags.yes), o, on, flags.MaintenanceOptions)
	})
}
