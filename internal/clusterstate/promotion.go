package clusterstate

import (
	"cmp"
	"maps"
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// walCovered reports whether the last standby leader is a voter and is known to have all WAL that
// the given node has. This is true if the node receives its WAL from the standby leader, or if the
// standby leader has caught up with the primary of the source cluster.
func walCovered(now stored.Cluster, voters quorum.Config, node string) bool {
	status := now.Status.Value
	if node == status.Leader || node == now.StandbyLeader.Holder || !hasNode(voters, status.Leader) {
		return false
	}
	followsLeader := slices.Contains(status.Downstream, node) || status.Nodes[node].Stream == stateStreaming
	source := status.Source
	streamsFromPrimary := source != nil && source.Primary && source.Streams
	leaderHasCaughtUp := streamsFromPrimary && source.Lag == 0
	return followsLeader || leaderHasCaughtUp
}

func hasNode(voters quorum.Config, node string) bool {
	return slices.ContainsFunc(voters.D(), func(m quorum.Member) bool { return m.Node == node })
}

// MayHoldMore returns the nodes of a standby cluster that are not among the voters of its first
// election and may hold WAL that no voter has. The last standby leader comes first.
func MayHoldMore(now stored.Cluster, voters quorum.Config) []string {
	status := now.Status.Value
	others := slices.Collect(maps.Keys(status.Nodes))
	for _, h := range now.Members {
		others = append(others, h.Name)
	}
	slices.Sort(others)
	var nodes []string
	for _, node := range append([]string{now.StandbyLeader.Holder, status.Leader}, others...) {
		if node != "" && !slices.Contains(nodes, node) && mayExceedVoters(now, voters, node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// mayExceedVoters reports whether a node of a standby cluster may hold WAL that no voter has.
func mayExceedVoters(now stored.Cluster, voters quorum.Config, node string) bool {
	info, _ := now.Member(node)
	switch {
	case hasNode(voters, node):
		return false
	case info.Role == "uninitialized":
		return false
	case IsWitness(now, node):
		return false // A witness has only WAL that a standby leader sent.
	case slices.Contains(now.Removed(), node):
		return false
	default:
		return !walCovered(now, voters, node)
	}
}

// LostPeak reports whether no voter is known to have the highest WAL position that a standby leader
// has published.
func LostPeak(now stored.Cluster, voters quorum.Config) bool {
	peak := now.Status.Value.Peak
	return !slices.ContainsFunc(voters.D(), func(m quorum.Member) bool {
		info, _ := now.Member(m.Node)
		return m == peak.Member || peak.Position.Compare(publishedPosition(info)) <= 0
	})
}

// Outdated returns a voter that would win with the data that a demotion gave up, or "". That happens if
// the source's timeline, which another voter has joined, has a lower ID.
func Outdated(now stored.Cluster, voters quorum.Config) string {
	timeline := func(m quorum.Member) pg.Timeline {
		info, _ := now.Member(m.Node)
		return info.Timeline
	}
	byTimeline := func(a, b quorum.Member) int { return cmp.Compare(timeline(a), timeline(b)) }
	highest := slices.MaxFunc(voters.D(), byTimeline)
	lowest := slices.MinFunc(voters.D(), byTimeline)
	standby := now.Quorum.Value.Standby
	demotionGaveUpWAL := standby != nil && !standby.Shipped
	if !demotionGaveUpWAL {
		return ""
	}
	stillHasOldData := timeline(highest) == standby.End.Timeline
	anotherJoinedSource := timeline(lowest) != timeline(highest)
	if stillHasOldData && anotherJoinedSource {
		return highest.Node
	}
	return ""
}

// requiredVoters returns the members that must vote in the first election of a promoted standby
// cluster so that no WAL is lost. A standby cluster's WAL was never acknowledged by a quorum, so
// counting votes is not sufficient. If an earlier winner has failed to promote, only that winner is
// required, because it had the most WAL.
func requiredVoters(now stored.Cluster) []quorum.Member {
	recorded := now.Quorum.Value.Config
	retry := len(now.History.Value.Unpromoted()) > 0
	return slices.DeleteFunc(recorded.D(), func(m quorum.Member) bool {
		return m != recorded.Primary && (retry || walCovered(now, recorded, m.Node))
	})
}
