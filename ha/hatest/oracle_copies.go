package hatest

import (
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/pgmodel"
)

const ruleSingleCopy = "commit acknowledged with a single copy"

// checkSecondCopy verifies that a commit is on a second node when it is acknowledged, unless the user
// has chosen otherwise.
func (o *oracle) checkSecondCopy(row pgmodel.Commit) {
	s := o.sim
	o.noteSingleCopyChoice()
	if s.plan.Nodes == 1 || o.mayCommitAlone[row.Node] {
		return
	}
	hasCopy := func(node string) bool { return node != row.Node && s.servers.cluster.Contains(node, row) }
	if slices.ContainsFunc(s.world.Names(), hasCopy) {
		return
	}
	// A standby may have lost its disk since it acknowledged the commit.
	if now, err := s.servers.cluster.Commit(row.ID); err == nil && len(now.Released) > 0 {
		return
	}
	s.violatef(ruleSingleCopy, "%s acknowledged %s, which no other node has", row.Node, row.ID)
}

// noteSingleCopyChoice tracks the nodes that are configured to commit without a standby. A return to
// strict mode counts once the cluster has had three TTLs without a fault to apply it.
func (o *oracle) noteSingleCopyChoice() {
	s := o.sim
	configured := s.goal()
	now := s.world.Now()
	for _, node := range s.world.Names() {
		relaxed := slices.Contains(s.plan.Relaxed, node)
		if configured.strict != nil {
			relaxed = !*configured.strict
		}
		switch {
		case relaxed || configured.mode == quorum.ModeAsync:
			o.mayCommitAlone[node] = true
			o.lastRelaxed = now
		case o.faults == 0 && now-max(o.lastFault, o.lastRelaxed) > 3*s.timing.TTL:
			delete(o.mayCommitAlone, node)
		}
	}
}
