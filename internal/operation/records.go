package operation

import (
	"cmp"
	"context"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/stored"
)

// RebuildRequest requests new records for a cluster whose store was emptied or restored from a
// backup.
type RebuildRequest struct {
	By string // the requesting user or program, which is recorded
	// Without lists the nodes to ignore. The operator confirms that they are permanently down.
	Without []string
}

// RebuildProposal is a proposed set of cluster records that supersedes all records that the nodes
// have cached.
type RebuildProposal struct {
	SystemID string
	Quorum   stored.Quorum
	Failover stored.FailoverState
	History  stored.History
	Config   *record.Config // the cluster-wide configuration, if the store has lost it
	Said     []string       // the nodes that reported newer cached records, sorted
	Silent   []string       // the recorded nodes that did not report, sorted
	// Maintenance is true if the nodes report that maintenance mode is on. It is written to the
	// store along with the other records, for two reasons. Maintenance mode must not end unnoticed,
	// because it allows a partitioned primary to keep accepting writes. It also must not be turned
	// on again by restoring a backup of the store that was taken during earlier maintenance.
	Maintenance bool

	now stored.Cluster // the store contents that the proposal is based on
}

func proposalOf(r clusterstate.Rebuild) RebuildProposal {
	return RebuildProposal{
		SystemID: r.SystemID, Quorum: r.Quorum, Failover: r.Failover, History: r.History, Config: r.Config,
		Said: r.Said, Silent: r.Silent, Maintenance: r.Maintenance, now: r.Now,
	}
}

func (p RebuildProposal) txn(keys record.Keys) dcs.Txn {
	r := clusterstate.Rebuild{
		SystemID: p.SystemID, Quorum: p.Quorum, Failover: p.Failover, History: p.History, Config: p.Config,
		Said: p.Said, Silent: p.Silent, Maintenance: p.Maintenance, Now: p.now,
	}
	return r.Txn(keys)
}

// ProposeRecords reconstructs the cluster's records from the nodes' cached copies, which the nodes
// publish as soon as they find that the store is stale. It writes nothing.
//
// It returns ErrRefused if there is nothing to rebuild, if the cached copies conflict, or if too
// few nodes have reported. The nodes that report must be numerous enough to include a node that has
// seen the newest quorum record and a copy of every commit. All nodes in the quorum record must
// report if the recorded primary has not reported, or if a node has voted in a later election.
func (c *Client) ProposeRecords(ctx context.Context, req RebuildRequest) (RebuildProposal, error) {
	now, err := c.Read(ctx)
	if err != nil {
		return RebuildProposal{}, fmt.Errorf("rebuild records: %w", err)
	}
	nonce, err := defaults.Nonce(c.cfg.Rand)
	if err != nil {
		return RebuildProposal{}, err
	}
	p, err := clusterstate.ProposeRebuild(now, req.Without)
	if err != nil {
		return proposalOf(p), fmt.Errorf("rebuild %w: %w", ErrRefused, err)
	}
	p.Sign(cmp.Or(req.By, DefaultRequester), nonce, c.Now())
	return proposalOf(p), nil
}

// WriteRecords writes a proposal in one transaction, guarded by the records that it was based on.
// It does not make any node the leader: the recorded primary continues if it is running, and
// otherwise the nodes hold an election.
func (c *Client) WriteRecords(ctx context.Context, p RebuildProposal) error {
	err := c.Commit(ctx, Write{
		What: "rebuild the records", Previewed: true,
		Plan: func(stored.Cluster) (dcs.Txn, error) { return p.txn(c.cfg.Keys), nil },
		Applied: func(now stored.Cluster) bool {
			term, ok := now.History.Value.Find(p.Failover.ID) // the entry remains even after another node becomes the leader
			return ok && term.Cause == stored.CauseRebuilt && term.Primary == p.Quorum.Primary.Node
		},
		Lost: func(before, now stored.Cluster) bool { return now.History.Revision == before.History.Revision },
	})
	if err == nil {
		c.cfg.Logger.WarnContext(ctx, "records rebuilt by an operator", "quorum", p.Quorum.String(), "version", p.Quorum.Version, "election", p.Failover.ID)
	}
	return err
}
