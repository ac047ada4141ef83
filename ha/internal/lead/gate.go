package lead

import (
	"fmt"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// barrier is the WAL position that k members must flush before client access opens after a
// promotion or crash. The position is read once after each start of the server, as soon as the
// server is writable.
type barrier struct {
	generation uint64
	lsn        pg.LSN
	since      time.Time // when the wait began
}

func (b *barrier) note(v View) {
	server := v.Server
	isCurrent := b.generation == server.Generation && b.lsn != 0
	if server.IsPrimary() && !v.clientAccessIsOpen() && !isCurrent {
		*b = barrier{generation: server.Generation, lsn: server.Flushed, since: v.Now}
	}
}

// admit decides whether a healthy primary may open client access. The why argument is the reason to
// report if it may.
func (s *State) admit(v View, done Done, why string) Plan {
	switch closed := s.closed(v); {
	case closed == "":
		s.Admitted = true
		return Plan{Action: OpenToClients, Why: why}
	// If the wait drags on, also maintain the records, so that missing members can be replaced and
	// returning nodes learn whether they may discard their data. A missing first replica, or the
	// successor of the only synchronous standby, can only be added in that way.
	case v.StoreErr == "" && (v.lacksReplica() || v.lacksMembers() || v.Now.Sub(s.barrier.since) >= v.Timing.Observe):
		return s.tryWrite(v, done, Plan{Action: Serve, Why: closed})
	default:
		return Plan{Action: Await, Why: closed}
	}
}

// closed returns the reason why client access must stay closed, or "" if enough members have
// everything that clients could see.
func (s *State) closed(v View) string {
	// A deposed primary does not know about the election. Its server stops during the election or
	// shortly afterward, and until then both servers would serve clients.
	if v.Now.Sub(s.Won) < v.Timing.AskEvery() {
		return "not accepting connections yet: waiting for an isolated former primary to stop"
	}
	// The change may end async mode, and may be old: the node reads nothing during a long promotion.
	if v.Quorum.Mode == quorum.ModeAsync && v.Now.Sub(v.ConfigChanged) < v.Timing.Observe {
		return "not accepting connections yet: applying a change of the cluster-wide configuration"
	}
	// New, restored or upgraded data has no member yet, so a commit would have one copy.
	if v.lacksReplica() {
		return "not accepting connections until a replica has the data, because strict mode allows no commit with a single copy"
	}
	// After a promotion or crash, commits that no standby has acknowledged become visible. A client
	// could read such a commit, and the next failover could then lose it.
	if passed, missing := quorum.Passed(syncView(v.Server), v.Quorum, s.barrier.lsn); !passed {
		return fmt.Sprintf("not accepting connections until %d of the quorum members have flushed WAL up to %s: %s",
			v.Quorum.K, s.barrier.lsn, strings.Join(missing, ", "))
	}
	return ""
}

func (v View) clientAccessIsOpen() bool { return v.Server.GateOpen }

// servesClients reports whether the server is a primary whose client access is open.
func (v View) servesClients() bool { return v.Server.IsPrimary() && v.clientAccessIsOpen() }

// lacksReplica also judges the quorum in the configured mode. A new primary would otherwise acknowledge
// commits by itself, although the user has left async mode long ago.
func (v View) lacksReplica() bool {
	return v.Quorum.WaitsForReplica(v.Relaxed) || v.Quorum.InMode(v.Mode).WaitsForReplica(v.Relaxed)
}

// lacksMembers reports whether too few of the recorded members are left to acknowledge a commit.
func (v View) lacksMembers() bool { return len(v.Quorum.Members)-v.Down < v.Quorum.K }

func syncView(server pg.Status) pg.SyncView {
	return pg.SyncView{Setting: server.Sync, Flush: server.Flushed, Senders: server.Senders}
}

// Barrier returns the position that the members had to flush before client access opened.
func (s *State) Barrier() pg.LSN { return s.barrier.lsn }
