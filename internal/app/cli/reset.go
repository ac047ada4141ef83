package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
)

func (a *app) reset() *cobra.Command {
	var (
		file string
		yes  bool
	)
	cmd := &cobra.Command{
		Use:   "reset",
		Short: "Undo pghad init or pghad join on this host, in order to start over",
		Long: `reset stops and disables pghad.service, which also stops PostgreSQL, and stops a standby
that is running without pghad, as it does after pghad leave. It does not check whether
the cluster still needs the node. It then renames the node's configuration,
certificates, data directory and state, including the CA key if this host has it. The
host can then create or join a cluster. No data is deleted; remove the renamed files when
you no longer need them. A server that pghad init --existing has not taken over yet keeps
running, and keeps its data directory.

reset also stops and disables the other units that pghad has kept from starting the data
directory. It deletes the drop-ins that pghad wrote for those units and for the limits of
pghad.service, and the file /etc/logrotate.d/pghad-node.

Without systemd, stop pghad first. reset does not change the other nodes. To start a
whole cluster over, run it on every host. With an external store, first stop all
nodes and run pghad forget.`,
		Example: "  sudo pghad reset",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVarP(&file, "config", "c", setup.DefaultFile, "configuration `FILE` of this node")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*task.Result, error) {
		return resultOf(true, a.runReset(ctx, file, yes))
	})
}

func (a *app) runReset(ctx context.Context, file string, yes bool) error {
	if err := a.checkCanConfirm(yes); err != nil {
		return err
	}
	place, err := setup.NewPlace(file, "")
	if err != nil {
		return setup.WithExitCode(err)
	}
	installer := a.installer(place)
	installer.UI = ui{a, yes}
	return installer.Reset(ctx)
}
