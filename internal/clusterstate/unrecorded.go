package clusterstate

import (
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// NodePosition is a node's WAL position as reported by the node itself.
type NodePosition struct {
	Member   quorum.Member
	Position pg.Position
}

// Unrecorded returns the running nodes that have complete data but cannot vote because their
// incarnation is not in the quorum record, for example after a node lost its local state or its
// disk was rolled back. The node with the highest WAL position comes first.
func Unrecorded(now stored.Cluster) []NodePosition {
	var found []NodePosition
	for _, h := range now.Members {
		info := h.Value
		m := quorum.Member{Node: h.Name, Incarnation: h.Value.Incarnation}
		hasData := info.Incarnation != "" && hasDataDirectory(info)
		isComplete := !isBelowMinRecoveryPoint(info) && info.Timeline != 0
		if hasData && isComplete && !isRecorded(now, m) {
			found = append(found, NodePosition{Member: m, Position: publishedPosition(info)})
		}
	}
	slices.SortStableFunc(found, func(a, b NodePosition) int { return b.Position.Compare(a.Position) })
	return found
}

// NoRecordedDataLeft reports whether all recorded copies of the data are gone, that is, whether every
// recorded node is running with a different incarnation. Only an operator can decide an election
// then.
func NoRecordedDataLeft(now stored.Cluster) bool {
	view := Election(now)
	left := func(m quorum.Member) bool { return !m.IsWitness() && !slices.Contains(view.Gone, m) }
	return view.Recorded.Primary != (quorum.Member{}) && !slices.ContainsFunc(view.Recorded.D(), left)
}

// NonVoters returns the running nodes that have a data directory but no vote with a position in the
// open election, with their published positions. The node with the highest position comes first.
func NonVoters(now stored.Cluster) []NodePosition {
	var found []NodePosition
	votes := now.ValidVotes()
	for _, h := range now.Members {
		info := h.Value
		m := quorum.Member{Node: h.Name, Incarnation: h.Value.Incarnation}
		voted := slices.ContainsFunc(votes, func(v stored.Vote) bool { return v.Member == m && v.HasPosition })
		if info.Incarnation != "" && hasDataDirectory(info) && !voted {
			found = append(found, NodePosition{Member: m, Position: publishedPosition(info)})
		}
	}
	slices.SortStableFunc(found, func(a, b NodePosition) int { return b.Position.Compare(a.Position) })
	return found
}

// ChosenByOperator returns the node whose data an operator has chosen to replace all other copies,
// until that node has become the leader. Otherwise it returns zero.
func ChosenByOperator(now stored.Cluster) quorum.Member {
	history := now.History.Value
	recorded := now.Quorum.Value
	if len(history) == 0 || len(recorded.Members) > 0 {
		return quorum.Member{}
	}
	last := history[len(history)-1]
	if !isChoiceOfData(last) || last.Loss == nil || last.Primary != recorded.Primary.Node {
		return quorum.Member{}
	}
	return recorded.Primary
}
