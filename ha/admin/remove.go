package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
)

// RemoveNode removes a dead or retired node from the cluster. The primary takes it out of the
// quorum with a normal quorum change, and every node drops the replication slot that retains WAL
// for it. The node's data is not touched. If its agent is started again, the node rejoins and may
// need to be re-cloned. The call has no effect if the node has already been removed.
//
// It returns ErrRefused if the node is unknown, running or the recorded primary, or if a cluster
// that is not a standby cluster has no leader.
func (o *Operator) RemoveNode(ctx context.Context, node, by string) error {
	removal := stored.Removal{Format: stored.Format, By: by, At: o.cfg.Wall().UTC()}
	err := o.client.Commit(ctx, operation.Write{What: "remove " + node, Plan: func(now stored.Cluster) (dcs.Txn, error) {
		return o.removing(now, node, removal)
	}})
	if err == nil {
		o.cfg.Logger.InfoContext(ctx, "node removed", "node", node, "by", by)
	}
	return err
}

func (o *Operator) removing(now stored.Cluster, node string, removal stored.Removal) (dcs.Txn, error) {
	if slices.Contains(now.Removed(), node) {
		return dcs.Txn{}, nil
	}
	if why := notRemovable(now, node); why != "" {
		return dcs.Txn{}, fmt.Errorf("removal %w: %s", ErrRefused, why)
	}
	keys := o.cfg.Keys
	return dcs.Txn{
		If: []dcs.Guard{
			{Key: keys.Member(node), Absent: true}, {Key: keys.Alive(node), Absent: true}, now.Quorum.Guard(keys.Quorum()),
		},
		Then: []dcs.Op{{Key: keys.Removed(node), Value: stored.Encode(removal)}},
	}, nil
}

// notRemovable explains why a node cannot be removed now and what to do, or returns "".
func notRemovable(now stored.Cluster, node string) string {
	if err := record.ValidName("node", node); err != nil {
		return err.Error()
	}
	_, present := now.Member(node)
	switch {
	case present || slices.Contains(now.Alive, node):
		return node + " is running and would rejoin automatically; stop and disable pghad on it first, or retry after timing.ttl if it has just failed"
	case now.Quorum.Value.Primary.Node == node:
		return node + " is the recorded primary; promote another node first"
	case !slices.Contains(clusterstate.Nodes(now), node):
		return fmt.Sprintf("unknown node %s; the nodes are %s", node, strings.Join(clusterstate.Nodes(now), ", "))
	case !now.Leader.Held() && !now.Follows(): // a standby cluster has no quorum that must change
		return "the cluster has no leader, and only the leader can remove nodes; see pghad why"
	}
	return ""
}

// AwaitRemoval waits until the primary has taken a node out of the quorum. It calls progress, which
// may be nil, with the status of the primary's quorum tracker.
//
// It returns the cause of ctx if ctx is done, or ErrOvertaken if the node has rejoined.
func (o *Operator) AwaitRemoval(ctx context.Context, node string, progress func(tracker string)) error {
	back := false
	last := ""
	err := o.watch(ctx, func(now stored.Cluster, err error) bool {
		if err != nil {
			return false
		}
		_, back = now.Member(node)
		counted := slices.ContainsFunc(now.Quorum.Value.D(), func(m quorum.Member) bool { return m.Node == node })
		if tracker := now.Status.Value.Tracker; counted && progress != nil && tracker != last {
			progress(tracker)
			last = tracker
		}
		return back || !counted
	})
	switch {
	case err != nil:
		return fmt.Errorf("removal of %s: %w", node, err)
	case back:
		return fmt.Errorf("removal of %s: %w: the node has rejoined", node, ErrOvertaken)
	}
	return nil
}
