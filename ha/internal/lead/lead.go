// Package lead decides what the leader of a cluster does next. It is pure: the same state and the same view give the same
// plan. ha.Node observes, takes a step, and carries out its plan.
//
// What happens to a leader:
//
//   - It has won an election: its server is promoted, and admits clients when enough members hold all that they
//     could see (gate.go).
//   - Its server has crashed: it is started again in place, on its timeline, as long as that works: that is faster than a
//     promotion elsewhere. When it does not, or has more WAL to replay than a promotion takes, the leader resigns, and
//     others are elected. Where the others cannot elect without this node, recovery goes on for as long as it advances
//     (recovery.go).
//   - Its server does not answer, or cannot write: after a TTL the leader resigns (doubt).
//   - The store is away: the primary serves as long as it may, and writes no record (withoutStore). When the store is back
//     it gets a lease again, or steps down where another node has been elected (withoutLease).
//
// A plan may be a question. Its answer belongs into the view, and the same step is taken again.
package lead

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/timing"
	"github.com/pghad/pghad/pg"
)

// leastStart is how long a server may still be written to that is started in place: a start that outlasts the write lease is for
// nothing, and its server is stopped again.
const leastStart = 250 * time.Millisecond

// MaxStarts is how often a crashed primary is started in place before its leader resigns.
const MaxStarts = 2

// View is what the leader knows when it decides.
type View struct {
	Now    time.Time
	Timing timing.Timing

	StoreErr    string // "" if the store was read
	Unsaved     bool   // it was, and StoreErr says why this node cannot save what it must remember of it
	Maintenance bool   // no server is started or stopped

	// The leadership.
	Term     uint64
	Lease    bool          // the lease of `leader` is in force
	Vanished bool          // it is, its key has vanished from the store, and the server may be written to without it
	Lasts    time.Duration // for how long the server may be written to if nothing renews that
	Stopping bool          // the server is about to be stopped for a switchover
	Pledged  bool          // this node has promised the next term, to hand over: that is finished, or rolled back in a new one

	// What the store shows of it.
	Holder   string // of `leader`, "" if there is none
	Own      bool   // that is a holding of this node's
	Same     bool   // it is the very holding of this leadership, by its token
	Election uint64 // the newest one
	Won      bool   // that is the one which this leader has won, by its nonce
	Primary  string // the recorded one
	Recorded bool   // that is this incarnation of the node

	// The recorded quorum.
	Quorum  quorum.Config
	Settled bool // one record is in force, and the outcome of no write is unknown
	Kept    bool // that record is on this node's disk

	// The server.
	Server      pg.Status
	Suspended   bool        // the server is paused until the primary knows whether it has been replaced
	Replacement string      // see Replacement
	Reserved    pg.Timeline // the timeline of the term
	Former      pg.Position // after a switchover: where it begins, if the copy of the former primary is enough to admit clients; else zero
	WasStandby  bool        // a server that has ended had not been promoted
	Begun       bool        // the history says where the data of this term begins
	Switched    bool        // and the same of the promotion to the server's timeline, if there was one
	Recovery    Recovery    // of a server that has ended, or is being started in place
	// Unverified means that the server crashed as a primary and that a RecoveryCheck is possible.
	// Check is the result of that check, or nil before it has run.
	Unverified bool
	Check      *RecoveryCheck
	Refuge     string // a member that can lead and has room on its disk, "" if there is none or no need

	Answers
}

// Answers are what the leader has found out in this step because a plan has asked for it, zero before.
type Answers struct {
	Tried       bool  // TryWrite
	CannotWrite error // why the server has not written anything, nil if it has

	Prepared   bool  // Prepare
	Unprepared error // why the server cannot be promoted yet

	NotPromoted error // why Promote has failed
}

// Action is what to do.
type Action string

const (
	Wait   Action = "wait"
	Watch  Action = "watch"            // wait, and look again soon
	Regain Action = "regain the lease" // for a server that has gone on without it

	Resolve  Action = "resolve the switchover"
	GiveWay  Action = "give way" // step down: another leader has taken over
	StepDown Action = "step down"
	Resign   Action = "resign" // step down: the server cannot serve

	StartStandby  Action = "start a standby"
	CheckRecovery Action = "check the recovery" // of a crashed primary: see RecoveryCheck
	StartPrimary  Action = "start the primary"  // in place, on the timeline that it has
	Promote       Action = "promote"            // the standby, to the reserved timeline
	RecordSwitch  Action = "record the switch"  // of timelines, which the end of a promotion has left unrecorded
	Await         Action = "await the members"  // which are to hold what clients would see
	OpenToClients Action = "open to clients"
	Serve         Action = "serve" // and keep the records

	// These come before another plan: the step is taken again when they are done.
	LetGo    Action = "let go of the lease" // whose key has vanished
	Settle   Action = "settle the record"   // of the quorum: no write of it may land later
	Prepare  Action = "prepare the server"  // for its promotion: is it ready?
	TryWrite Action = "can the server write?"
	MoveAway Action = "ask for a switchover"
)

// Plan is the action, and why: what the leader waits for or why it steps down, "" if it just
// goes on.
type Plan struct {
	Action Action
	Why    string
	Err    error // Why as an error that callers may know, nil if it is none
	// Written is set when the leader resigns because its WAL is damaged. It is the highest position
	// that the primary is known to have written.
	Written pg.Position
	// Abstain keeps a resigning node out of the next election, which it would otherwise win.
	Abstain bool
}

// String is for people and tests.
func (p Plan) String() string {
	if p.Why == "" {
		return string(p.Action)
	}
	return string(p.Action) + ": " + p.Why
}

// State is what a leader remembers of its term. An agent that was restarted begins without it.
type State struct {
	Won      time.Time // the term, in an election; zero if it was taken up
	Promoted bool      // the server has been seen as the primary of the term's timeline
	Admitted bool      // clients have been admitted
	Served   pg.Status // the last look at the server as that primary, with the members that streamed
	Full     FullDisk

	failures int // starts in place that have failed one after another
	barrier  barrier
	acks     acks
	failure  string    // the latest symptom since unwell
	tried    time.Time // when it was last tried whether the server can write
	unwell   time.Time // since when it could not answer or write, zero if it can
}

// Step says what the leader does next.
func (s *State) Step(v View) Plan {
	s.barrier.note(v)
	s.acks.note(v)
	switch {
	case v.Suspended && v.StoreErr == "" && !v.Same:
		return Plan{Action: GiveWay, Why: "the leader lock was lost while PostgreSQL was suspended"}
	case v.Suspended:
		return Plan{Action: Watch, Why: "PostgreSQL is suspended until the standbys or the store confirm that it is still the primary"}
	case v.Vanished:
		return Plan{Action: LetGo}
	case v.StoreErr != "":
		return s.withoutStore(v)
	case !v.Lease:
		return s.withoutLease(v)
	case v.Pledged:
		return Plan{Action: Resolve}
	// The lease is in force, and the lock or the records are those of another term.
	case !v.Same:
		return Plan{Action: GiveWay, Why: "`leader` is another incarnation"}
	case !v.Won:
		return Plan{Action: GiveWay, Why: fmt.Sprintf("election %d is newer than term %d", v.Election, v.Term)}
	case !v.Recorded:
		return Plan{Action: GiveWay, Why: "the recorded primary is " + v.Primary}

	case v.Maintenance && !v.Server.IsPrimary():
		return Plan{Action: Wait, Why: fmt.Sprintf("maintenance is on: the server is %s and is left so", v.Server.Process)}
	case v.Recovery.Runs:
		return recovering(v)
	case v.Server.IsStandby():
		return s.promote(v)
	case v.Server.IsPrimary():
		return s.serve(v)
	case !v.Server.Ended():
		return s.doubt(v, Silence(v.Server.Process, v.Server.Err), Watch)
	default:
		return s.start(v)
	}
}

// promote makes the standby of a node that was elected the primary.
func (s *State) promote(v View) Plan {
	switch {
	case !v.Prepared:
		return Plan{Action: Prepare}
	case v.Unprepared != nil:
		return s.doubt(v, v.Unprepared.Error(), Watch)
	case v.NotPromoted != nil:
		err := fmt.Errorf("promotion: %w", v.NotPromoted)
		return Plan{Action: Resign, Why: err.Error(), Err: err}
	default:
		s.Admitted = s.Admitted || v.Former != (pg.Position{}) // the gate stays open
		return Plan{Action: Promote}
	}
}

// start brings back a server that has ended.
func (s *State) start(v View) Plan {
	switch {
	case v.WasStandby && s.failures >= MaxStarts:
		return Plan{Action: Resign, Why: fmt.Sprintf("the server did not start before its promotion in %d attempts", s.failures)}
	case v.WasStandby:
		s.failures++
		return Plan{Action: StartStandby}
	case !v.Begun && !s.Promoted:
		// Which timeline the data is on is not known, and an election can hurt nothing.
		return Plan{Action: Resign, Why: "the server ended in the middle of its promotion"}
	case s.failures >= MaxStarts:
		return Plan{Action: Resign, Why: fmt.Sprintf("the server did not start in place in %d attempts", s.failures)}
	case v.Recovery.Successor != "" && v.Recovery.Total >= LongReplay:
		return v.Recovery.handOver()
	case !v.Settled:
		return Plan{Action: Settle}
	}
	return s.startPrimary(v, "")
}

// serve is for a server that runs as a primary.
func (s *State) serve(v View) Plan {
	if v.Server.Timeline != v.Reserved { // the term knows nothing of it
		why := fmt.Sprintf("the server is on timeline %d, the term's is %d", v.Server.Timeline, v.Reserved)
		return s.resign(v, Plan{Action: Wait, Why: why, Err: fmt.Errorf("%w: %s", pg.ErrWrongTimeline, why)})
	}
	s.Promoted, s.Served = true, v.Server
	switch {
	case v.Replacement != "" && s.Stalled(v.Now) >= 2*v.Timing.Observe && !v.Maintenance:
		return Plan{Action: Resign, Abstain: true, Why: "commits are stalled because the standbys cannot reach this primary, and " + v.Replacement + " can replace it"}
	case !v.Switched:
		return Plan{Action: RecordSwitch}
	case !v.Server.GateOpen:
		return s.admit(v, "")
	}
	s.failures = 0
	if s.Full.leaves(v) {
		return Plan{Action: MoveAway}
	}
	return s.tryWrite(v, Plan{Action: Serve})
}

// tryWrite goes on with a plan, and proves once per Observe that the server can still write, unless that is to end in a moment.
func (s *State) tryWrite(v View, plan Plan) Plan {
	switch {
	case v.Stopping:
	case v.CannotWrite != nil:
		if s.unwell.IsZero() {
			s.unwell = s.tried
		}
		return s.doubt(v, "self-check: "+v.CannotWrite.Error(), plan.Action)
	case v.Tried:
		s.unwell = time.Time{}
	case v.Now.Sub(s.tried) >= v.Timing.Observe:
		s.tried = v.Now
		return Plan{Action: TryWrite}
	}
	return plan
}

// doubt has the leader resign when the server has not been able to answer or to write for a whole TTL. One failed look proves
// nothing: meanwhile it goes on.
func (s *State) doubt(v View, why string, meanwhile Action) Plan {
	if s.unwell.IsZero() {
		s.unwell = v.Now
	}
	s.failure = why
	plan := Plan{Action: meanwhile, Why: why}
	if v.Now.Sub(s.unwell) >= v.Timing.TTL {
		return s.resign(v, plan)
	}
	return plan
}

// resign is for a server that cannot serve. In maintenance nothing is given up, and the leader goes on as in plan.
func (s *State) resign(v View, plan Plan) Plan {
	if v.Maintenance {
		return Plan{Action: plan.Action, Why: "maintenance is on, nothing is done about: " + plan.Why}
	}
	plan.Action = Resign
	return plan
}

// IsFailing reports whether the server has been in doubt for long. It is not to keep others from an election for as long as
// its term may last.
func (s *State) IsFailing(now time.Time, t timing.Timing) bool {
	return !s.unwell.IsZero() && now.Sub(s.unwell) >= t.TTL/2
}

// Patience is for how long a recovery may not be seen to advance. The checkpoint at its end takes as long
// as there is memory to write, and shows nothing of that.
const (
	Patience           = time.Minute
	CheckpointPatience = 10 * time.Minute
)

// recovering: the server is being started in place, and that has taken longer than a moment.
func recovering(v View) Plan {
	r := v.Recovery
	switch {
	case v.Server.IsPrimary():
		return Plan{Action: Wait} // the start is about to end
	case r.Successor != "" && r.left() > 0 && r.left() <= time.Second:
		return Plan{Action: Wait, Why: r.String()}
	case r.Successor != "":
		return r.handOver()
	case r.Still >= CheckpointPatience || r.Still >= Patience && !r.Ends:
		return Plan{Action: Resign, Why: fmt.Sprintf("%s, and that has not advanced for %s", r, r.Still.Round(time.Second))}
	}
	return Plan{Action: Wait, Why: r.String() + "; too few replicas stream for another node to lead"}
}

func (r Recovery) handOver() Plan {
	return Plan{Action: Resign, Why: fmt.Sprintf("%s, and %s can lead at once", r, r.Successor)}
}

// Silence says that a server does not answer, and why, if that is known.
func Silence(process pg.Process, err string) string {
	text := fmt.Sprintf("PostgreSQL is %s and does not answer", process)
	if err != "" {
		text += ": " + err
	}
	return text
}

// withoutStore: the primary serves as long as it may, and writes no record.
func (s *State) withoutStore(v View) Plan {
	why := v.StoreErr
	if !v.Unsaved {
		why = "the store does not answer: " + why
	}
	if !v.Lease && !v.Maintenance {
		why += fmt.Sprintf("; on promises of members for another %s", v.Lasts.Round(time.Millisecond))
	}
	switch {
	case v.Maintenance:
		return Plan{Action: Wait, Why: why}
	case v.Server.IsPrimary() && v.Server.GateOpen:
		return s.tryWrite(v, Plan{Action: Wait, Why: why})
	case v.Recovery.Runs && !v.Server.IsPrimary():
		return Plan{Action: Wait, Why: v.Recovery.String() + "; " + why}
	case v.Recovery.Runs:
		return Plan{Action: Wait, Why: why}
	case v.Server.Ended() && !v.Lease && v.Lasts < leastStart:
		return Plan{Action: Wait, Why: why + "; PostgreSQL is not started for so short a time"}
	case v.Server.Ended() && v.Settled && s.Promoted && !v.Pledged && s.failures < MaxStarts:
		return s.startPrimary(v, why) // the record in force is known, and so is the setting
	case v.Server.IsPrimary() && v.Settled && !v.Kept:
		// Should the store come back without that record, this node would vouch for the one
		// before, which may ask for more copies of what clients have seen.
		return Plan{Action: Wait, Why: why + "; clients are not admitted by a record of the quorum that is not on this node's disk yet"}
	case v.Server.IsPrimary() && v.Settled:
		return s.admit(v, why)
	default:
		return Plan{Action: Wait, Why: why}
	}
}

// withoutLease: the server has gone on by promises or in maintenance, and the store answers
// again.
func (s *State) withoutLease(v View) Plan {
	switch {
	case v.Holder != "" && !v.Own:
		return Plan{Action: GiveWay, Why: v.Holder + " holds `leader`"}
	case !v.Recorded:
		return Plan{Action: GiveWay, Why: "the recorded primary is " + v.Primary}
	case v.Server.IsPrimary() && v.Server.Timeline == v.Reserved && v.Lasts < v.leastRegain():
		return Plan{Action: Watch, Why: fmt.Sprintf("too late to take `leader` again, the write lease expires in %s", v.Lasts.Round(time.Millisecond))}
	case v.Server.IsPrimary() && v.Server.Timeline == v.Reserved:
		return Plan{Action: Regain}
	case v.Maintenance:
		return Plan{Action: Wait, Why: "maintenance is on, the lease has ended, and the server does not serve in the term's timeline"}
	case v.Server.Health == pg.HealthUnknown:
		return s.doubt(v, "the lease has ended, and the server does not answer", Watch)
	default:
		return Plan{Action: StepDown, Why: "the lease has ended, and the server does not serve in the term's timeline"}
	}
}

// leastRegain is how long the server must be writable yet if the leader is to take its lock again: it must have that before
// the server would be stopped. Promises may last little longer than two requests, and are renewed all the time: enough for
// one must do. Where they are brief they are never longer.
func (v View) leastRegain() time.Duration {
	if v.Timing.Promise() > 0 {
		return min(v.Timing.Request, v.Timing.AskEvery())
	}
	return v.Timing.Request
}
