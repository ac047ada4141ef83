package clusterstate

import (
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
)

// wraparoundRemedy is the way to advance the oldest transaction ID or multixact ID.
const wraparoundRemedy = "end old transactions and prepared transactions, drop stale replication slots, and then run vacuumdb --all on the primary"

// refusingVerdict returns the verdict for a primary that refuses writes for the given reason.
func refusingVerdict(primary, reason string) Verdict {
	return Verdict{
		Code: Refusing, Text: "Writes are failing: primary " + primary + " has reached a wraparound limit.",
		Details: []string{
			"Reason: " + sentence(reason),
			"Reads still work. There is no failover, because every node has the same limit.",
			"To resume writes, " + wraparoundRemedy + ".",
		},
	}
}

// checkWraparound warns about a primary that is approaching a wraparound limit or has reached one.
func (r Reading) checkWraparound(h *Health) {
	leader, _ := r.Member(r.Leader.Holder)
	if report, current := LeaderReport(r.Cluster); current && report.WritesRefused != "" {
		warnf(h, warn.Wraparound, "%s refuses writes: %s; %s", r.Leader.Holder, report.WritesRefused, wraparoundRemedy)
	} else if leader.Wraparound != "" {
		warnf(h, warn.Wraparound, "%s is approaching wraparound: %s, and writes fail at about 2.1 billion; %s", r.Leader.Holder, leader.Wraparound, wraparoundRemedy)
	}
}

// replicasReplay reports whether no node has stopped replaying WAL.
func (r Reading) replicasReplay() bool {
	return !slices.ContainsFunc(r.Members, func(h stored.Host) bool { return h.Value.ReplayStopped != "" })
}

// checkReplay warns about the nodes that have stopped replaying, and about the available replicas
// whose unreplayed WAL an election would wait for.
func (r Reading) checkReplay(h *Health, available map[string]stored.Member) {
	for _, name := range Nodes(r.Cluster) {
		if info, _ := r.Member(name); info.ReplayStopped != "" {
			warnf(h, warn.ReplayLag, "node %s has stopped replaying WAL: %s", name, info.ReplayStopped)
			continue
		}
		replica := available[name]
		votes := isRecorded(r.Cluster, quorum.Member{Node: name, Incarnation: replica.Incarnation})
		if replica.ReplayBehind && (votes || !replica.NoFailover) {
			warnf(h, warn.ReplayLag, "node %s has not replayed %d MB of the WAL that it has received, which would delay a failover; "+
				"check it for paused replay, conflicting queries and a slow disk", name, megabytes(lagBytes(replica.Received, replica.Replayed)))
		}
	}
}
