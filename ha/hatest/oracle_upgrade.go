package hatest

import (
	"context"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg/pgtest"
)

const ruleSingleCopy = "single copy after an upgrade"

// markUpgraded implements "upgraded". The model has no pg_upgrade, but a new cluster is in the state
// that an upgrade leaves: only the primary has data, and k is 0. The incident adds the record of an
// online upgrade. It belongs at the start of a plan that stays in strict quorum mode.
func (s *simulation) markUpgraded(Incident, *host) (undo func()) {
	generation := record.Generation{Format: record.Format, Number: 1, Cause: record.GenerationUpgraded, Term: 1, AwaitReplica: true}
	if _, err := s.world.Store().Commit(context.Background(), dcs.Txn{Then: []dcs.Op{{Key: s.keys.Generation(), Value: record.Encode(generation)}}}); err != nil {
		return nil
	}
	s.oracle.upgraded = true
	return func() {}
}

// checkUpgradedCopies verifies that a commit is on a second server when it is acknowledged.
func (o *oracle) checkUpgradedCopies(row pgtest.Commit) {
	s := o.sim
	if o.upgraded && !slices.ContainsFunc(s.world.Names(), func(node string) bool { return node != row.Node && s.servers.cluster.Contains(node, row) }) {
		s.violatef(ruleSingleCopy, "%s acknowledged %s, which no other node has", row.Node, row.ID)
	}
}
