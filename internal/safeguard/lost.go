package safeguard

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
)

// ErrLost means that an operator has declared a node lost, and that the cluster has continued
// without something that the node has. Such a node is a stray, so the error also matches ErrForeign.
var ErrLost error = lostError{}

type lostError struct{}

func (lostError) Error() string { return "this node was declared lost" }
func (lostError) Unwrap() error { return ErrForeign }

// DeclaredLost returns the first repair that has declared the node lost, unless the node has accepted
// the records of the repaired store since.
func DeclaredLost(node string, state localstate.LocalState, repairs []stored.Repair) (stored.Repair, bool) {
	accepted := strings.Fields(state.SeenRepairs)
	for _, r := range repairs {
		if slices.Contains(r.Lost, node) && !slices.Contains(accepted, r.ID) {
			return r, true
		}
	}
	return stored.Repair{}, false
}

// JudgeNode is like Judge, but also applies the operator's repairs of the store. Lost nodes can hold
// elections among themselves, so their records may look newer than those of the survivors. The
// repair wins: such a node is a stray (ErrLost), and does not make the store stale.
func JudgeNode(node string, state localstate.LocalState, kept stored.Remembered, now stored.Cluster) error {
	err := Judge(state, kept, now)
	repair, lost := DeclaredLost(node, state, now.Repairs)
	if err == nil || !lost {
		return err
	}
	// Until the cluster has continued from the repair, this node's records may still rebuild the
	// store.
	if errors.Is(err, ErrStale) && !hasContinued(now, repair) {
		return err
	}
	kept.Committed = state.Committed.Record()
	has := "has seen elections or quorum changes that this cluster lacks"
	if !clusterstate.Descends(clusterstate.Copy(now), kept) {
		has = fmt.Sprintf("holds commits that this cluster lacks, up to %s", kept.Committed.Position)
	}
	return fmt.Errorf("%w by pghad store repair on %s at %s, and %s; its data is kept; "+
		"copy the rows that you need, run pghad reset on it, and add it again with pghad bundle and pghad join",
		ErrLost, repair.Node, clusterstate.Time(repair.At), has)
}

// hasContinued reports whether the cluster has had a primary of its own since a repair. Until then,
// no commit depends on the repair, and the records of returning nodes can restore all lost commits.
func hasContinued(now stored.Cluster, repair stored.Repair) bool {
	primary := now.Quorum.Value.Primary.Node
	return now.Quorum.Revision > repair.Revision || primary != "" && !slices.Contains(repair.Lost, primary)
}
