package clusterstate

import (
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/stored"
)

// lostSince reports whether a repair of the store has declared the node lost after a revision.
func lostSince(now stored.Cluster, node string, revision dcs.Revision) bool {
	return slices.ContainsFunc(now.Repairs, func(r stored.Repair) bool {
		return r.Revision > revision && slices.Contains(r.Lost, node)
	})
}

// LostLeader reports whether the leader lock is a leftover of a node that a repair of the store has
// declared lost. A repair restarts all leases, so such a lock remains for one TTL.
func LostLeader(now stored.Cluster) bool {
	return now.Leader.Held() && lostSince(now, now.Leader.Holder, now.Leader.Created)
}

// HasLostSessions reports whether the store still shows a node as running although a repair has
// declared it lost.
func HasLostSessions(now stored.Cluster) bool {
	isLeftOver := func(h stored.Host) bool { return lostSince(now, h.Name, h.Revision) }
	return LostLeader(now) || slices.ContainsFunc(now.Members, isLeftOver)
}

// AwaitsVotes reports whether a recorded node that may still vote has not done so. A node that was
// declared lost is not expected to vote unless it has returned. The declaration no longer counts
// once the quorum record has changed, because the node may have rejoined or been replaced.
func AwaitsVotes(now stored.Cluster) bool {
	votes := now.ValidVotes()
	for _, m := range now.Quorum.Value.D() {
		voted := slices.ContainsFunc(votes, func(v stored.Vote) bool { return v.Member == m })
		if _, running := now.Member(m.Node); !voted && (running || !lostSince(now, m.Node, now.Quorum.Revision)) {
			return true
		}
	}
	return false
}
