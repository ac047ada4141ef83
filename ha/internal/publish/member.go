package publish

import (
	"cmp"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// Streaming is the published state of a streaming standby.
const Streaming = "streaming"

// progressInterval is the interval between reports of a long operation, as a multiple of
// Timing.Observe.
const progressInterval = 3

// Step decides whether the node writes members/<host>. It is called after each observation.
func (s *State) Step(v View) Plan {
	s.sightings.note(v.Records, v.Server, v.Name, v.Wall)
	s.flushed.note(v.Server.Flushed, v.Now)
	s.received.note(v.Server.Received, v.Now)
	s.newer = false
	every := v.Timing.Observe
	if v.Leads && v.Server.IsPrimary() && v.Server.GateOpen {
		every = max(every, 2*v.Timing.RenewEvery) // normally Lead writes it sooner, together with the cluster's records
	}
	return s.own(v, every)
}

// own returns the plan for members/<host>. The every argument is the minimum interval between
// writes of non-urgent changes.
func (s *State) own(v View, every time.Duration) Plan {
	member := v.member()
	member.Wraparound = wraparoundWarning(v.Server)
	member.ReplayBehind = s.replayBehind(v)
	member.StaleRecords = s.staleRecords(v)
	member.CommitBlocked = s.commitBlocked(v)
	before, _ := v.Records.Member(v.Name)
	member.Since = s.waits.since(before, member, v.Wall)
	highest := max(v.Server.Held().LSN, v.Server.Received, v.Server.Replayed)
	next := written{content: memberContent(member), lsn: highest, at: v.Now}
	why := cmp.Or(v.awaited(member), s.member.outdated(next, every, v.Timing))
	if why == "" && s.needsRefresh(v, member) {
		why = "the record would become stale"
	}
	if why == "" || v.Session == "" || s.newer {
		return Plan{}
	}
	member.Sampled = v.Wall.UTC()
	keys := v.Records.Keys
	plan := Plan{Why: why, member: next}
	plan.Txn.If = []dcs.Guard{v.guard(keys.Member(v.Name))}
	plan.Txn.Then = []dcs.Op{{Key: keys.Member(v.Name), Value: stored.Encode(member), Session: v.Session}}
	if slices.Contains(v.Records.Removals, v.Name) {
		plan.Txn.Then = append(plan.Txn.Then, leasing.Deletions(keys.Removed(v.Name))...)
	}
	return plan
}

type memberContent stored.Member

func (m memberContent) stable() any { return stored.Member(m).Standing() }

// member builds the node's member record, without the timestamps.
func (v View) member() stored.Member {
	m := v.Own
	server := v.Server
	m.Role = "replica"
	switch {
	case v.Data != role.DataPresent:
		m.Role = "uninitialized"
	case v.Leads && (server.IsPrimary() || v.Serves):
		m.Role = "primary"
	}
	m.State = string(server.Process)
	switch {
	case server.IsStandby() && server.Streams():
		m.State = Streaming
	case server.Health == pg.HealthUnknown:
		m.State = "unknown"
	}
	held := server.Held()
	m.Timeline = held.Timeline
	m.XlogLSN = uint64(held.LSN)
	m.Received = server.Received
	m.Replayed = server.Replayed
	m.Server = server.Version
	m.Pending = server.Pending
	m.NoRoom = server.DiskFull != ""
	m.ArchiveProblem = server.ArchiveProblem
	m.OldestWAL = server.OldestWAL
	m.NoSessions = server.NoSessions
	m.SessionFailure = server.SessionFailure
	m.ProtectsCommits = server.ProtectsCommits
	if server.IsStandby() {
		m.ReplayDelayed = server.Delayed() && !server.Streams()
		m.SyncedSlots = server.Logical.ValidFailoverSlots()
	}
	return m
}

// awaited compares the next record with the published one. It describes a change that other nodes
// are waiting for, or returns "" if there is none.
func (v View) awaited(next stored.Member) string {
	before, there := v.Records.Member(v.Name)
	isRecorded := v.Records.Quorum.Value.InD(quorum.Member{Node: v.Name, Incarnation: next.Incarnation})
	for _, news := range []struct {
		what string
		is   bool
	}{
		{"an operator had removed the node", slices.Contains(v.Records.Removals, v.Name)},
		{"there is no record", !there}, // it expired with an earlier session
		{"copy started", v.Busy},
		{"long operation", (before.Progress == nil) != (next.Progress == nil) ||
			next.Progress != nil && v.Wall.Sub(before.Sampled).Abs() >= progressInterval*v.Timing.Observe},
		{"role", before.Role != next.Role},
		{"state", before.State != next.State},
		{"sessions", before.SessionFailure.Code != next.SessionFailure.Code},
		{"full disk", before.NoRoom != next.NoRoom},
		{"question to the leader", before.Rejoin != next.Rejoin},
		{"incarnation", before.Incarnation != next.Incarnation},
		{"preserved data", (before.Preserved == "") != (next.Preserved == "")},
		{"maintenance", before.Maintenance != next.Maintenance},
		{"promised term", before.Pledge != next.Pledge},
		{"synchronized slots", !slices.Equal(before.SyncedSlots, next.SyncedSlots)},
		{"warm buffers", before.Cold() != next.Cold()},
		{"upstream", before.Follows != next.Follows},
		{"evidence", evidenceChanged(before.Fitness, next.Fitness)},
		{"position for the next primary", !isRecorded && v.Records.Failover.Value.Open() && before.XlogLSN != next.XlogLSN},
		{"suspicion", before.Missing != next.Missing},
		{"unreachable primary", before.Unreachable != next.Unreachable || !slices.Equal(before.Reaches, next.Reaches)},
		{"quorum on disk", !v.Leads && isRecorded && before.SeenQuorum != next.SeenQuorum},
		{"remembered records", (before.Remembers == nil) != (next.Remembers == nil)},
		{"scheduled restart", (before.ScheduledRestart == nil) != (next.ScheduledRestart == nil)},
	} {
		if news.is {
			return news.what
		}
	}
	return ""
}

// evidenceChanged reports whether the evidence has changed in a way that other nodes wait for.
func evidenceChanged(before, next *stored.Fitness) bool {
	if before == nil || next == nil {
		return false
	}
	return before.Recent != next.Recent ||
		before.CollationsMatch != next.CollationsMatch ||
		before.CollationProblem != next.CollationProblem ||
		!slices.Equal(before.Unopened, next.Unopened)
}

// guard returns the condition for the next write of members/<host>.
func (v View) guard(key string) dcs.Guard {
	for _, known := range [][]stored.Host{v.Records.Members, v.Records.Garbled} {
		for _, h := range known {
			if h.Name == v.Name {
				return h.Guard(key)
			}
		}
	}
	return dcs.Guard{Key: key, Absent: true}
}
