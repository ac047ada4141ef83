package cli

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/roles"
	"github.com/pghad/pghad/internal/clusterstate"
)

// standbyFlags holds the flags shared by promote-cluster and demote-cluster.
type standbyFlags struct {
	clientFlags
	roles.ClusterOptions
	yes bool
}

func (f *standbyFlags) add(cmd *cobra.Command, until string) {
	f.clientFlags.add(cmd)
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&f.yes, "force", false, "alias for --yes, as in patronictl")
	addDuration(cmd.Flags(), &f.Timeout, "timeout", 0, "maximum `DURATION` to wait for "+until+", such as 1m; defaults to twice the TTL plus twice the election timeout")
}

func (a *app) promoteCluster() *cobra.Command {
	var flags standbyFlags
	cmd := &cobra.Command{
		Use:   "promote-cluster",
		Short: "Promote a standby cluster so that it accepts writes",
		Long: `promote-cluster turns a standby cluster into an independent cluster. It stops
replicating from the source cluster, and its nodes elect the running node with the most
WAL as the primary. If an unavailable node may hold more WAL than the running nodes, the
command refuses unless --allow-data-loss is given.

Nothing stops the source cluster from accepting writes, so first run pghad demote-cluster
there if you can. A second site refuses while the other site responds and has not been
demoted, unless --allow-data-loss is given.

Exit codes: 0 the cluster has a primary, 1 refused, 2 usage or configuration error,
3 failed or unreachable, 4 outcome unknown.`,
		Args: cobra.NoArgs,
	}
	flags.add(cmd, "a primary")
	cmd.Flags().BoolVar(&flags.AllowLoss, "allow-data-loss", false, "accept the loss of WAL that only unavailable nodes or the other site have")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*roles.PromotionResult, error) {
		return a.runPromoteCluster(ctx, flags)
	})
}

func (a *app) runPromoteCluster(ctx context.Context, flags standbyFlags) (*roles.PromotionResult, error) {
	if err := checkTimeout(flags.Timeout); err != nil {
		return nil, err
	}
	return a.operate(ctx, flags.clientFlags, func(c *client, o *admin.Operator) (*roles.PromotionResult, error) {
		if err := a.checkCanConfirm(flags.yes); err != nil {
			return nil, err
		}
		keys, err := record.NewKeys(c.cfg.Namespace, c.cfg.Cluster)
		if err != nil {
			return nil, err
		}
		now, err := clusterstate.Read(ctx, c.store, keys)
		if err != nil {
			return nil, c.words(ctx, err)
		}
		return roles.PromoteCluster(ctx, a.session(c, flags.yes), c.cfg, o, now, flags.ClusterOptions)
	})
}

func (a *app) demoteCluster() *cobra.Command {
	var (
		flags standbyFlags
		hosts []string
	)
	cmd := &cobra.Command{
		Use:   "demote-cluster",
		Short: "Turn a cluster into a standby cluster that replicates from another",
		Long: `demote-cluster stops the primary and makes the cluster replicate from the source cluster
given by --hosts or standby_cluster.hosts, which is the other site if there is one. The
cluster becomes read-only.

If the source cluster is currently a standby cluster of this one, no data is lost: the
primary sends it all WAL before stopping. If that fails, the primary keeps running, and
the command refuses and reports how much WAL is missing. To swap the roles of the two
clusters, run pghad promote-cluster on the other cluster afterward.

If the source cluster has its own primary, data that only this cluster has is discarded.
The value of --hosts is written first, and remains even if the demotion is refused.

Exit codes: 0 the cluster is a standby cluster, 1 refused, 2 usage or configuration
error, 3 failed or unreachable, 4 outcome unknown.`,
		Example: "  pghad demote-cluster\n  pghad demote-cluster --hosts 10.2.0.11,10.2.0.12",
		Args:    cobra.NoArgs,
	}
	flags.add(cmd, "the demotion")
	cmd.Flags().BoolVar(&flags.AllowLoss, "allow-data-loss", false, "accept the loss of commits that the other cluster has not received")
	cmd.Flags().StringSliceVar(&hosts, "hosts", nil, "`ADDRESSES` (host or host:port) of the source cluster's nodes; sets standby_cluster.hosts cluster-wide")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*roles.DemotionResult, error) {
		return a.runDemoteCluster(ctx, flags, hosts)
	})
}

func (a *app) runDemoteCluster(ctx context.Context, flags standbyFlags, hosts []string) (*roles.DemotionResult, error) {
	if err := checkTimeout(flags.Timeout); err != nil {
		return nil, err
	}
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return nil, err
	}
	setHosts := func(timeout time.Duration) (changed bool, err error) {
		if len(hosts) == 0 {
			return false, nil
		}
		edit := editConfigFlags{
			clientFlags: flags.clientFlags,
			Set:         []string{"standby_cluster.hosts=" + strings.Join(hosts, ",")},
			Wait:        true,
			Timeout:     timeout,
			yes:         true,
		}
		edited, err := a.runEditConfig(ctx, edit)
		if edited == nil {
			return false, err
		}
		a.sayf("%s", strings.TrimSpace(edited.Text()))
		return edited.Changed, err
	}
	return a.operate(ctx, flags.clientFlags, func(c *client, o *admin.Operator) (*roles.DemotionResult, error) {
		return roles.DemoteCluster(ctx, a.session(c, flags.yes), c.cfg, o, flags.ClusterOptions, setHosts)
	})
}
