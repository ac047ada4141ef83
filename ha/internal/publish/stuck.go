package publish

import (
	"time"

	"github.com/pghad/pghad/internal/stored"
)

// A node that publishes evidence rewrites its record after refreshTTLs, even if nothing has changed. The
// leader reports a record as stale after staleTTLs.
const (
	refreshTTLs = 4
	staleTTLs   = 5
)

// unchanged measures how long a value has stayed the same.
type unchanged struct {
	value uint64
	since time.Time
}

func (u *unchanged) note(value uint64, now time.Time) time.Duration {
	if value != u.value || u.since.IsZero() {
		*u = unchanged{value, now}
	}
	return now.Sub(u.since)
}

// staleRecords returns the value of stored.Member.StaleRecords. It observes revisions, because the
// clocks of the nodes need not agree.
func (s *State) staleRecords(v View) (nodes []string) {
	before := s.revisions
	s.revisions = map[string]unchanged{}
	for _, h := range v.Records.Members {
		if h.Value.Fitness == nil || h.Name == v.Name || v.leader() != v.Name {
			continue
		}
		revision := before[h.Name]
		if revision.note(uint64(h.Revision), v.Now) >= staleTTLs*time.Duration(h.Value.TTL) {
			nodes = append(nodes, h.Name)
		}
		s.revisions[h.Name] = revision
	}
	return nodes
}

// needsRefresh reports whether the node's record must be written to keep it from becoming stale.
func (s *State) needsRefresh(v View, member stored.Member) bool {
	return member.Fitness != nil && v.Now.Sub(s.member.at) >= refreshTTLs*v.Timing.TTL
}

// commitBlocked returns the value of stored.Member.CommitBlocked. Clients with a timeout abandon their
// commits, so shorter waits count too while no standby replays anything.
func (s *State) commitBlocked(v View) bool {
	waited := s.waitingCommit.note(v.Server.WaitingCommit, v.Now)
	if v.Server.WaitingCommit == 0 {
		waited = 0
	} else if waited >= v.Timing.Observe/2 {
		s.slowCommit = v.Now
	}
	var replayed uint64
	for _, sender := range v.Server.Senders {
		replayed = max(replayed, uint64(sender.Replay))
	}
	replayUnchangedFor := s.replayed.note(replayed, v.Now)

	limit := v.Timing.TTL / 2
	if waited >= limit {
		return true
	}
	replayHasStopped := replayed > 0 && replayUnchangedFor >= limit
	hadSlowCommit := v.Now.Sub(s.slowCommit) < v.Timing.TTL
	return replayHasStopped && hadSlowCommit
}
