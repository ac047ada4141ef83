package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/roles"
)

// failoverFlags holds the flags of failover.
type failoverFlags struct {
	clientFlags
	roles.FailoverOptions
	yes bool
}

func (a *app) failover() *cobra.Command {
	var flags failoverFlags
	cmd := &cobra.Command{
		Use:   "failover",
		Short: "Fail over when the cluster cannot or may not elect a primary automatically",
		Long: `failover promotes a node in a cluster that has no leader. If the cluster has a
leader, use switchover instead. If that fails because the leader cannot commit,
--depose makes the leader stop its server and abstain from the election.

The command starts an election if none is in progress, waits for the votes and shows
them. If there are enough votes, the nodes elect a primary automatically and no data
is lost. If votes are missing, or if the node given by --to is behind another node,
the command shows what would be lost: whose commits, how many bytes of WAL (if known),
and which nodes are missing. It promotes the node only if you specify
--allow-data-loss and confirm.

Before such a forced failover, the command searches the WAL archive with this host's
backup.restore_command. It reports if the archive has WAL that the node lacks, and the
node takes a timeline that the archive does not have. If the search fails, the command
prints a warning and continues, and the node skips 16 timeline IDs.

--to accepts any running node with a complete data directory, even one that cannot
vote, for example after all hosts were reverted to a snapshot or the node lost its
state_dir.

Before you accept data loss, make sure that the old primary and every node listed as
missing are shut down, and that they stay down until they can reach the store.
Nothing else prevents them from acknowledging commits. The loss is recorded in
pghad history.

Your confirmation applies only to the election and the votes that were shown. An election
stops the standbys from streaming from the old primary, and it continues even if the
command then refuses to promote a node.

Exit codes: 0 the cluster has a primary, 1 refused, 2 usage or configuration error,
3 failed or unreachable, 4 outcome unknown.`,
		Example: "  pghad failover\n  pghad failover --depose\n  pghad failover --to db3 --allow-data-loss",
		Args:    cobra.NoArgs,
	}
	flags.add(cmd)
	f := cmd.Flags()
	f.StringVar(&flags.Candidate, "to", "", "`NODE` to promote; defaults to the best candidate among the voters")
	f.StringVar(&flags.Candidate, "candidate", "", "alias for --to `NODE`")
	f.BoolVar(&flags.AllowLoss, "allow-data-loss", false, "accept the data loss that is shown")
	f.BoolVar(&flags.Depose, "depose", false, "stop the current primary if there is one, and elect another node")
	f.BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	addDuration(f, &flags.Timeout, "timeout", 0, "maximum `DURATION` to wait for votes, and again for the new primary; defaults to twice the TTL plus the election timeout")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*roles.FailoverResult, error) {
		return a.runFailover(ctx, flags)
	})
}

func (a *app) runFailover(ctx context.Context, flags failoverFlags) (*roles.FailoverResult, error) {
	if err := checkTimeout(flags.Timeout); err != nil {
		return nil, err
	}
	return a.operate(ctx, flags.clientFlags, func(c *client, o *admin.Operator) (*roles.FailoverResult, error) {
		if err := a.checkCanConfirm(flags.yes); err != nil {
			return nil, err
		}
		return roles.Failover(ctx, a.session(c, flags.yes), o, flags.FailoverOptions)
	})
}
