package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/member"
)

// removeFlags holds the flags of remove.
type removeFlags struct {
	clientFlags
	yes     bool
	timeout time.Duration // 0 selects a timeout that suits a healthy primary
}

// removed is the output of remove -o json. The JSON format is stable.
type removed struct {
	Node    string `json:"node"`
	Removed bool   `json:"removed"`
}

func (a *app) remove() *cobra.Command {
	var flags removeFlags
	cmd := &cobra.Command{
		Use:     "remove NODE",
		Example: "  pghad remove orders-3",
		Short:   "Remove a dead or retired node from the cluster",
		Long: `remove takes a node that will not return out of the quorum, without waiting for
timing.removal_delay. The other nodes drop their replication slots for it, which
releases the WAL retained for it. The primary changes the quorum safely, so a commit
never has fewer copies than the replication mode guarantees. With strict, the last
member stays in the quorum until another one joins.

With embedded etcd, the node's etcd member is removed too. Remove the node from
dcs.embedded.members and dcs.endpoints on the other nodes when you next edit them.

The command refuses to remove a running node, so stop pghad on it first. The node's
data directory is not deleted. If pghad is started there again, the node rejoins the
cluster and may need to be re-cloned.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.command(func(cmd *cobra.Command) error { return a.runRemove(cmd.Context(), flags, args[0]) })(cmd, args)
		},
	}
	flags.add(cmd)
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	addDuration(cmd.Flags(), &flags.timeout, "timeout", 0, "maximum `DURATION` to wait for the removal, such as 1m; defaults to the TTL plus the election timeout")
	return cmd
}

func (a *app) runRemove(ctx context.Context, flags removeFlags, node string) error {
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
	if !flags.yes {
		a.sayf("%s will be removed from the cluster, and the other nodes will drop their replication slots for it.", node)
		if err := a.confirm(ctx, "Is the node permanently down?"); err != nil {
			return err
		}
	}
	if err := o.RemoveNode(ctx, node, a.by()); err != nil {
		return c.words(ctx, err)
	}
	return a.awaitRemoval(ctx, c, o, node, flags.timeout)
}

func (a *app) awaitRemoval(ctx context.Context, c *client, o *admin.Operator, node string, timeout time.Duration) error {
	limit := cmp.Or(timeout, c.cfg.Timing.TTL+c.cfg.Timing.ElectionTimeout)
	waiting, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %s", limit))
	defer cancel()
	said := ""
	err := o.AwaitRemoval(waiting, node, func(tracker string) { said = tracker })
	if err != nil && waiting.Err() != nil {
		err = &outcomeError{code: ExitFailed, err: fmt.Errorf("%w; the request remains in effect, but %s is still in the quorum; the primary reports: %s",
			stopReason(waiting), node, cmp.Or(said, "nothing"))}
	}
	if err != nil {
		return c.words(ctx, err)
	}
	if err := removeMember(ctx, c.cfg, node); err != nil {
		return &outcomeError{code: ExitFailed, err: fmt.Errorf("removed %s from the quorum, but could not remove its embedded etcd member: %w; try pghad store remove %[1]s", node, err)}
	}
	if c.json {
		return a.printJSON(removed{Node: node, Removed: true})
	}
	return a.print(node + " was removed from the quorum; the other nodes will drop their replication slots for it\n")
}

// removeMember removes a node's embedded etcd member, if it has one.
func removeMember(ctx context.Context, cfg *config.Config, node string) error {
	if cfg.DCS.Type != config.StoreEmbedded {
		return nil
	}
	if err := member.Remove(ctx, cfg, node); !errors.Is(err, member.ErrNoMember) {
		return err
	}
	return nil
}
