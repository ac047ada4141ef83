package clusterstate

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// CurrentTerm returns the leader's term, or an error that explains why there is no leader. A term
// that exists only in a stale store does not count: the lock holder has seen newer records and
// reports that it is not the primary.
func CurrentTerm(now stored.Cluster) (stored.Term, error) {
	term, err := now.InOffice()
	if err != nil {
		return term, err
	}
	holder, _ := now.Member(term.Primary)
	if holder.Role != rolePrimary && slices.Contains(NodesAheadOfStore(now), term.Primary) {
		return stored.Term{}, fmt.Errorf("the store is stale: it lists %s as the leader, but that node is not the primary", term.Primary)
	}
	return term, nil
}

// Role and state values in members/<host>.
const (
	rolePrimary    = "primary"
	stateStreaming = "streaming"
	stateUnknown   = "unknown" // the agent cannot reach its PostgreSQL server
	stateRunning   = string(pg.ProcessRunning)
)

// LeaderReport returns the cluster status that the current leader last published. It returns false
// if the leader has not published one in its term; a former leader's status does not count.
func LeaderReport(now stored.Cluster) (stored.Status, bool) {
	status := now.Status.Value
	leader := now.Leader
	if now.Follows() {
		leader = now.StandbyLeader
	}
	ok := leader.Held() && status.Leader == leader.Holder && status.Term == now.Failover.Value.ID
	return status, ok
}

// Streaming returns the quorum members that are streaming from the leader according to both the
// leader and the member itself.
func Streaming(now stored.Cluster) []quorum.Member {
	report, ok := LeaderReport(now)
	if !ok {
		return nil
	}
	var members []quorum.Member
	for _, m := range now.Quorum.Value.Members {
		info, present := now.Member(m.Node)
		memberDenies := present && (info.Incarnation != m.Incarnation || !mayBeStreaming(info))
		if report.Nodes[m.Node].Stream == stateStreaming && !memberDenies {
			members = append(members, m)
		}
	}
	return members
}

// mayBeStreaming returns false only if the replica reports that it is not streaming.
func mayBeStreaming(info stored.Member) bool {
	return info.State == stateStreaming || info.State == stateUnknown
}

// DisconnectedReplicas detects a leader that has probably failed or been partitioned. It examines
// the replicas that the leader last reported as streaming. If all of them report that they are not
// streaming, it returns the replicas whose servers are running, and the earliest time of
// disconnection. A healthy leader would have reported the disconnections almost immediately.
func DisconnectedReplicas(now stored.Cluster) (replicas []string, since time.Time) {
	report, ok := LeaderReport(now)
	if !ok {
		return nil, time.Time{}
	}
	for _, h := range now.Members {
		if h.Name == report.Leader || report.Nodes[h.Name].Stream != stateStreaming {
			continue
		}
		if mayBeStreaming(h.Value) {
			return nil, time.Time{}
		}
		if h.Value.State != stateRunning {
			continue // the replica's own server is down, which says nothing about the leader
		}
		replicas = append(replicas, h.Name)
		if at := h.Value.Since; !at.IsZero() && (since.IsZero() || at.Before(since)) {
			since = at
		}
	}
	return replicas, since
}

// Lag returns a node's replication lag in bytes, or false if it is unknown. For a node that streams
// from the leader, the lag comes from the leader's report. For any other node it is the leader's
// flush position minus the node's own position, provided both are on the same timeline.
func Lag(now stored.Cluster, node string) (uint64, bool) {
	report, ok := LeaderReport(now)
	if !ok || node == report.Leader {
		return 0, false
	}
	of, present := report.Nodes[node]
	connected := present && of.Stream != "" && of.Stream != "none"
	if connected && !justConnected(now, node) {
		return of.Lag, true
	}
	info, _ := now.Member(node)
	leader, _ := now.Member(report.Leader)
	has := max(info.Received, info.Replayed)
	if has == 0 || info.Timeline != leader.Timeline {
		return 0, false
	}
	return uint64(max(report.Flushed, has) - has), true
}

// justConnected reports whether a node has connected to the leader but has not reported a WAL
// position yet. Leaders that run older versions treat the missing position as zero.
func justConnected(now stored.Cluster, node string) bool {
	return slices.ContainsFunc(now.Replics.Value.Senders, func(s pg.Walsender) bool {
		m, err := quorum.ParseMember(s.Name)
		return err == nil && m.Node == node && s.Flush == 0
	})
}

// LastTerm returns the most recent term of the recorded primary. It ignores a term that is only
// reserved for a switchover target that has not taken over yet.
func LastTerm(now stored.Cluster) (stored.Term, error) {
	for _, term := range slices.Backward(now.History.Value) {
		if term.ID <= now.Failover.Value.ID && term.Primary == now.Quorum.Value.Primary.Node {
			return term, nil
		}
	}
	return stored.Term{}, errors.New("the history record has no term for the recorded primary")
}

// Promoted is like stored.Cluster.InOffice, but also requires that the leader's promotion has
// finished. Until then, the leader can still resign without having become the primary.
func Promoted(now stored.Cluster) (stored.Term, error) {
	term, err := now.InOffice()
	if err == nil && len(now.History.Value.Unpromoted()) > 0 {
		err = fmt.Errorf("%s is the leader, but its promotion has not finished", term.Primary)
	}
	return term, err
}
