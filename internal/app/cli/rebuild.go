package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/storeadmin"
)

// rebuildFlags holds the flags of rebuild-records.
type rebuildFlags struct {
	clientFlags
	without []string
	yes     bool
}

func (a *app) rebuildRecords() *cobra.Command {
	var flags rebuildFlags
	cmd := &cobra.Command{
		Use:   "rebuild-records",
		Short: "Rebuild the cluster's records after the store was emptied or restored",
		Long: `rebuild-records recovers a cluster whose store was lost, emptied, or restored from an
old backup. Nodes ignore such a stale store: they keep their state, report the problem
(see pghad why), and publish their cached copies of the records. Normally the last
primary rebuilds the records from those copies automatically. Use this command if that
node is gone too, or if maintenance mode is on. It proposes records that supersede all
cached copies, shows them, and writes them in one transaction after you confirm.

The command refuses if the cached copies conflict, or if too few agents are running.
Start the missing agents, or use --without to confirm that a node is permanently down.
The command does not promote any node: the last primary continues if it is running,
and otherwise the nodes hold an election.

Exit codes: 0 records written, 1 refused, 2 usage or configuration error, 3 failed or
unreachable, 4 outcome unknown.`,
		Example: "  pghad rebuild-records",
		Args:    cobra.NoArgs,
	}
	flags.add(cmd)
	cmd.Flags().StringSliceVar(&flags.without, "without", nil, "ignore these `NODES`, which are permanently down or became the primary on a stale store")
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*storeadmin.Rebuilt, error) {
		return a.runRebuild(ctx, flags)
	})
}

func (a *app) runRebuild(ctx context.Context, flags rebuildFlags) (*storeadmin.Rebuilt, error) {
	c, o, err := a.openOperations(ctx, flags.clientFlags)
	if err != nil {
		return nil, err
	}
	defer c.close()
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return nil, err
	}
	return storeadmin.Rebuild(ctx, a.session(c, flags.yes), o, flags.without)
}
