package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
)

// standbyFlags holds the flags shared by promote-cluster and demote-cluster.
type standbyFlags struct {
	clientFlags
	yes       bool
	allowLoss bool
	timeout   time.Duration // 0 derives the timeout from the timing settings
}

func (f *standbyFlags) add(cmd *cobra.Command, until string) {
	f.clientFlags.add(cmd)
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&f.yes, "force", false, "alias for --yes, as in patronictl")
	addDuration(cmd.Flags(), &f.timeout, "timeout", 0, "maximum `DURATION` to wait for "+until+", such as 1m; defaults to twice the TTL plus twice the election timeout")
}

// promotedCluster is the output of promote-cluster -o json. The JSON format is stable.
type promotedCluster struct {
	Outcome  string `json:"outcome"` // done, unknown
	Leader   string `json:"leader"`
	Term     uint64 `json:"term"`
	Timeline uint64 `json:"timeline"`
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

The source cluster is not contacted, and nothing stops it from accepting writes. Make
sure that no client writes to it anymore, or turn it into a standby cluster of this one
with pghad demote-cluster.

Exit codes: 0 the cluster has a primary, 1 refused, 2 usage or configuration error,
3 failed or unreachable, 4 outcome unknown.`,
		Args: cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error { return a.runPromoteCluster(cmd.Context(), flags) }),
	}
	flags.add(cmd, "a primary")
	cmd.Flags().BoolVar(&flags.allowLoss, "allow-data-loss", false, "accept the loss of WAL that only unavailable nodes have received")
	return cmd
}

func (a *app) runPromoteCluster(ctx context.Context, flags standbyFlags) error {
	if flags.timeout < 0 {
		return &usageError{fmt.Errorf("invalid --timeout %s: must be positive", flags.timeout)}
	}
	c, o, err := a.openOperator(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return err
	}
	keys, err := record.NewKeys(c.cfg.Namespace, c.cfg.Cluster)
	if err != nil {
		return err
	}
	now, err := clusterstate.Read(ctx, c.store, keys)
	// An earlier promote-cluster may have started the cluster's first election, which may still be
	// waiting for a node.
	pending := clusterstate.Election(now).FollowsClusterPromotion && !now.Leader.Held()
	switch {
	case err != nil:
		return c.words(ctx, err)
	case now.Quorum.Value.Version > 0 && !now.Follows() && !pending:
		return &outcomeError{code: ExitRefused, err: fmt.Errorf("cluster %s is not a standby cluster", c.cfg.Cluster)}
	case !flags.yes:
		if !pending {
			a.sayf("%s", clusterstate.StandbyClusterVerdict(now).Text)
		}
		if err := a.confirm(ctx, "Promote this cluster? This does not stop the source cluster from accepting writes."); err != nil {
			return err
		}
	}
	req := admin.PromotionRequest{By: a.by(), AllowDataLoss: flags.allowLoss}
	if err := o.PromoteCluster(ctx, req); err != nil {
		return c.words(ctx, err)
	}
	return a.awaitPromotion(ctx, c, o, req, flags.timeout)
}

// awaitPromotion waits until the nodes have elected a primary.
func (a *app) awaitPromotion(ctx context.Context, c *client, o *admin.Operator, req admin.PromotionRequest, timeout time.Duration) error {
	t := c.cfg.Timing
	now, err := o.AwaitPromotion(ctx, req, cmp.Or(timeout, 2*t.TTL+2*t.ElectionTimeout), func(p admin.FailoverProgress) {
		if p.Phase != "" {
			a.sayf("election %d: voted: %s; missing: %s", p.Election, listText(p.Voted), listText(p.Missing))
		}
	})
	if errors.Is(err, admin.ErrRefused) {
		return c.words(ctx, err)
	}
	term, leaderErr := clusterstate.Promoted(now)
	result := promotedCluster{Outcome: outcomeDone, Leader: term.Primary, Term: term.ID, Timeline: uint64(term.Timeline)}
	if err = cmp.Or(err, leaderErr); err != nil {
		result.Outcome = outcomeUnknown
		err = &outcomeError{code: ExitUnknown, err: fmt.Errorf("the cluster was promoted but has no primary yet: %w; see pghad why", err)}
	}
	if c.json {
		return errors.Join(err, a.printJSON(result))
	}
	if err != nil {
		return err
	}
	return a.print(fmt.Sprintf("done: %s is the primary (timeline %d)\n", result.Leader, result.Timeline))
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
given by --hosts or standby_cluster.hosts. The cluster becomes read-only.

If the source cluster is currently a standby cluster of this one, no data is lost: the
primary sends it all WAL before stopping. If that fails, the primary keeps running, and
the command refuses and reports how much WAL is missing. To swap the roles of the two
clusters, run pghad promote-cluster on the other cluster afterward.

If the source cluster has its own primary, data that only this cluster has is discarded.
The value of --hosts is written first, and remains even if the demotion is refused.

Exit codes: 0 the cluster is a standby cluster, 1 refused, 2 usage or configuration
error, 3 failed or unreachable, 4 outcome unknown.`,
		Example: "  pghad demote-cluster --hosts 10.2.0.11,10.2.0.12",
		Args:    cobra.NoArgs,
		RunE:    a.command(func(cmd *cobra.Command) error { return a.runDemoteCluster(cmd.Context(), flags, hosts) }),
	}
	flags.add(cmd, "the demotion")
	cmd.Flags().BoolVar(&flags.allowLoss, "allow-data-loss", false, "accept the loss of commits that the other cluster has not received")
	cmd.Flags().StringSliceVar(&hosts, "hosts", nil, "`ADDRESSES` (host or host:port) of the source cluster's nodes; sets standby_cluster.hosts cluster-wide")
	return cmd
}

func (a *app) runDemoteCluster(ctx context.Context, flags standbyFlags, hosts []string) error {
	if flags.timeout < 0 {
		return &usageError{fmt.Errorf("invalid --timeout %s: must be positive", flags.timeout)}
	}
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return err
	}
	c, o, err := a.openOperator(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	stop := a.announceStop(ctx, c, "")
	if !flags.yes {
		a.sayf("%s will stop accepting writes. If the other cluster has its own primary, data that only %[1]s has will be discarded.", c.cfg.Cluster)
		if err := a.confirm(ctx, "Demote it to a standby cluster?"); err != nil {
			return err
		}
	}
	t := c.cfg.Timing
	limit := cmp.Or(flags.timeout, 2*t.TTL+2*t.ElectionTimeout)
	if len(hosts) > 0 {
		edit := editConfigFlags{
			clientFlags: flags.clientFlags,
			set:         []string{"standby_cluster.hosts=" + strings.Join(hosts, ",")},
			yes:         true,
			wait:        true,
			timeout:     limit,
		}
		quiet := *a
		quiet.Out = a.Err // keep standard output for this command's result
		if err := quiet.runEditConfig(ctx, edit); err != nil {
			return err
		}
	}
	defer stop.watch(ctx)()
	if err := o.DemoteCluster(ctx, admin.DemotionRequest{By: a.by(), AllowDataLoss: flags.allowLoss}); err != nil {
		return c.words(ctx, err)
	}
	waiting, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %s", limit))
	defer cancel()
	if err := o.AwaitDemotion(waiting); err != nil {
		if waiting.Err() != nil {
			return &outcomeError{code: ExitUnknown, err: fmt.Errorf("%w; the request remains in effect; see pghad why", stopReason(waiting))}
		}
		return c.words(ctx, err)
	}
	if c.json {
		return a.printJSON(struct {
			Outcome string `json:"outcome"`
		}{outcomeDone})
	}
	return a.print("done: the cluster is now a standby cluster; pghad list shows its lag\n")
}
