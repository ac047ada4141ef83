// Package outage measures how long clients cannot commit. It performs no I/O, and no decision depends on it.
//
// Every node keeps the time of the last write that it knows of, so that whichever node ends an outage
// can report all of it. There are three kinds of evidence. A primary sees its standbys acknowledge
// WAL. A standby receives WAL, which the primary's self-check writes even while clients are idle. And
// the store has the last leader's status, which is all that remains after every host has restarted.
package outage

import (
	"cmp"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// View is an observation of a node.
type View struct {
	Wall         time.Time
	Name         string
	Server       pg.Status
	Sampled      time.Time // when Server was read; a store that does not respond delays Wall
	PromisedTerm uint64
	Records      *stored.Cluster // nil unless the store is available and current
}

// Tracker holds one node's knowledge. The zero value knows of no write.
type Tracker struct {
	lastWrite   time.Time
	wasPrimary  bool   // this node made that write
	interrupted bool   // this node's server has been unable to commit since that write
	suspected   bool   // the leader has met one obstacle since that write, which did not count
	stopped     bool   // this node has given its reason to stop since that write
	why         string // see stored.Outage

	received pg.LSN       // by the standby, as of the last observation
	readAt   time.Time    // when the records were last read
	revision dcs.Revision // of `status` at that time
	term     uint64       // of that status
}

// Observe processes an observation.
func (t *Tracker) Observe(v View) {
	if v.Records != nil {
		t.readStatus(v)
	}
	if t.receivesCommits(v) || t.findsServingPrimary(v.Server) {
		t.noteOthersWrite(v.Sampled)
	}
	t.received = v.Server.Received
	if v.Records != nil && !t.wasPrimary {
		t.why = cmp.Or(v.Records.LastingOutage().Why, t.why)
	}
	// A server that does not respond may still serve clients. The leader decides that; see Blocked.
	isClosedPrimary := v.Server.IsPrimary() && !v.Server.GateOpen
	if v.Server.Ended() || v.Server.IsStandby() || isClosedPrimary {
		t.interrupted = true
	}
}

// readStatus takes the last known write from a status that is new to this node.
func (t *Tracker) readStatus(v View) {
	status := v.Records.Status
	sampled := v.Records.Replics.Value.Sampled
	// This agent may publish a status before it has seen a commit, so only its predecessor's is evidence.
	isOwn := status.Value.Leader == v.Name && !t.readAt.IsZero()
	switch last := status.Value.Outages.Last(); {
	case isOwn, status.Revision == t.revision:
	case last.Lasts():
		t.noteOthersWrite(earlier(last.From, v.Wall))
	case status.Value.Gate == "open" && status.Value.CannotCommit == "":
		// The status was written between two reads, which limits the error from the leader's clock.
		t.noteOthersWrite(earlier(later(sampled, t.readAt), v.Wall))
	}
	t.readAt = v.Wall
	t.revision = status.Revision
	t.term = status.Value.Term
}

// receivesCommits reports whether the standby has new WAL that a serving primary has written.
func (t *Tracker) receivesCommits(v View) bool {
	switch {
	case !v.Server.IsStandby() || t.received == 0 || v.Server.Received <= t.received:
		return false
	case v.PromisedTerm > t.term:
		return false // The WAL is from another voter, or from a primary that may not serve yet.
	case v.Records == nil:
		return true
	}
	// A primary also writes WAL while it shuts down, and while its commits wait for other standbys.
	isStopping := v.Records.SwitchoverState.Value == record.SwitchoverStopping
	return !isStopping && !v.Records.Status.Value.Outages.Last().Lasts()
}

// findsServingPrimary reports whether the server has kept serving while this node had no agent.
func (t *Tracker) findsServingPrimary(server pg.Status) bool {
	isNewAgent := !t.wasPrimary && !t.interrupted
	return isNewAgent && server.IsPrimary() && server.GateOpen && server.WaitingCommit == 0
}

func (t *Tracker) noteOthersWrite(at time.Time) {
	if at.After(t.lastWrite) {
		t.lastWrite = at
		t.wasPrimary = false
		t.why = ""
	}
}

// Committed records that this node, as the leader, has seen that clients can commit. It returns the
// outage that this ends, if there is one.
func (t *Tracker) Committed(wall time.Time) (ended stored.Outage, ends bool) {
	ended = t.Lasting()
	if ends = ended.Lasts(); ends {
		ended.To = later(forRecords(wall), ended.From)
	}
	t.lastWrite = wall
	t.wasPrimary = true
	t.interrupted = false
	t.suspected = false
	t.stopped = false
	t.why = ""
	return ended, ends
}

// Blocked records that this node, as the leader, has seen that clients cannot commit. The first reason
// is kept, because the later ones are its consequences.
func (t *Tracker) Blocked(why string, wall time.Time, timeouts timing.Timing) {
	// An agent that was paused finds its request timed out, although the server may have kept serving.
	wasPaused := wall.Sub(t.lastWrite) > timeouts.Request+2*timeouts.Observe
	if wasPaused && !t.interrupted && !t.suspected {
		t.suspected = true
		return
	}
	t.interrupted = true
	if t.wasPrimary {
		t.why = cmp.Or(t.why, why)
	}
}

// Stops records why this node stops its primary or steps down. The first such reason replaces an obstacle.
func (t *Tracker) Stops(why string) {
	if t.wasPrimary && !t.stopped {
		t.stopped = true
		t.why = why
	}
}

// Lasting returns the outage that would end if this node's server committed now, or the zero value.
func (t *Tracker) Lasting() stored.Outage {
	if !t.interrupted || t.lastWrite.IsZero() {
		return stored.Outage{}
	}
	return stored.Outage{From: forRecords(t.lastWrite), Why: t.why}
}

// Own is like Lasting, but returns the zero value unless this node made the last known write.
func (t *Tracker) Own() stored.Outage {
	if !t.wasPrimary {
		return stored.Outage{}
	}
	return t.Lasting()
}

func forRecords(wall time.Time) time.Time { return wall.UTC().Truncate(time.Millisecond) }

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
