// Package follow decides what a node that does not lead does next with its server. It is pure: the same
// state and the same view give the same plan. ha.Node observes, takes a step, and carries out its plan.
//
// State.Step is for a node that has a leader, Elect for one that has none, and Stand for one that cannot elect either.
// What happens to a replica:
//
//   - It gets no stream, although its upstream is there: its server is restarted, with pauses that grow, or,
//     if the WAL that it needs was removed, compared as below (stream.go). One that replays later on purpose
//     is left alone (delay.go).
//   - There is a new leader: the server is just repointed where all its WAL is certain to be part of what the
//     leader holds (Step). Everywhere else it is isolated, and its history compared with that of the leader:
//     it follows, is rewound, or gets a new copy of the data (compare.go and package rejoin).
//   - A rewind or copy fails: it is tried again with pauses that grow, and from another node (copies.go).
//
// Some of it rests on more than each observation shows: what the upstream says of itself, for example. The
// plan is then a question. Its answer belongs into the view, and the same step is taken again.
package follow

import (
	"fmt"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/ha/timing"
	"github.com/pghad/pghad/pg"
)

// Uncounted ends the name under which a copy streams that does not count yet: no synchronous
// setting lists it.
const Uncounted = "~"

// Replica is the server of the node, and what the node remembers of it.
type Replica struct {
	Server     pg.Status
	Disk       pg.OnDisk // valid while no server runs
	Before     Pointed   // where the node has pointed it last, zero if it streams from no node
	Pledge     uint64    // the newest term or election that the node is bound to
	BelowFloor bool      // its data is a copy that does not count yet
	End        *End      // of the term before, if its primary has handed over
}

// Pointed is an upstream, and the term in which the server was pointed there.
type Pointed struct {
	Term     uint64
	Node     string
	Upstream pg.Upstream
}

// End is where the WAL of a primary ends that has handed over.
type End struct {
	From     string
	Own      bool // that was this incarnation of this node
	Position pg.Position
}

// View is what the node knows when it decides.
type View struct {
	Replica

	Now    time.Time
	Timing timing.Timing

	Data      role.Data
	Stateless bool             // there is data, and the node knows nothing of it
	Untouched bool             // a copy was begun, and the data is what it was before
	Aside     rejoin.AsideView // of two data directories, if there are two
	Floor     pg.Position      // the minimum consistent position of a copy that does not count yet, zero while it is made
	Ordered   bool             // an operator has ordered that the data is copied anew
	Crashed   pg.Position      // see localstate.LocalState.Crashed
	Ahead     bool             // see localstate.LocalState.Ahead
	Strayed   pg.Timeline      // of the data, that the cluster has not begun; 0: there is none

	// The term of the leader.
	Term         uint64
	Leader       string
	Timeline     pg.Timeline
	SameTimeline bool // as that of the term in Before
	Promoted     bool // where the timeline begins is recorded
	Barred       bool // the node is bound to a newer one

	Aim      string      // the node to stream from: the leader, or another one that follows it
	Upstream pg.Upstream // its server, zero if the node has to wait
	Why      string      // it has to, or does not stream from the node that its settings name
	Unknown  error       // why the server of Aim is not known

	// The quorum.
	Recorded     bool // this incarnation is a member: its copy may be needed
	Counts       bool // its settings let it be one that commits wait for
	Async        bool // the cluster is in async mode
	CommitsWait  bool // too few other members stream
	CanWait      bool // commits are confirmed without this node, and clients wait for the others
	ElectionOpen bool
	Spared       bool // the leader has answered that the node may discard it
	Beside       bool // or that commits need it, and the acknowledgements of this node as well
	Checkable    bool // it can be found out what keeps a stream away

	// Where a copy of the data may come from.
	Offers    []rejoin.Source // nodes that offer themselves for that, to spare the leader
	Published pg.Position     // what the leader has said in its term that it holds, at 0 if it has not

	Answers
}

// Answers are what the node has found out in this step because a plan has asked for it, zero before.
type Answers struct {
	// LookForData
	Looked  bool
	Deleted bool // the data directory is gone, although the server runs

	Isolated *Isolated // Isolate

	// Identify
	Remote    *pg.Remote
	RemoteErr error // why the upstream cannot be followed, or not be asked

	Primary *Primary // FindPrimary

	// CheckStream
	Checked bool
	Found   error // what keeps the stream away, nil if nothing was found
}

// Isolated is a server that receives no WAL.
type Isolated struct {
	Own     pg.Position // the end of what it holds
	Err     error       // why that is not known
	Lineage pg.Lineage  // of Own, zero if it is not known
}

// Action is what to do.
type Action string

const (
	Wait   Action = "wait"
	Refuse Action = "refuse"         // the leader
	Keep   Action = "keep following" // and do what a replica has to
	Adopt  Action = "adopt"          // the stream that the server has already
	Point  Action = "point"          // the running server at the upstream
	Start  Action = "start"          // the server, as a standby of the upstream

	// The server was pointed at the upstream, and that is not enough.
	Again   Action = "start again"    // it has ended
	Restart Action = "restart"        // it gets no stream
	Blocked Action = "wait and warn"  // it gets none, and a restart would not help
	Replay  Action = "replay at once" // although it replays later on purpose
	Delay   Action = "replay later"   // as before that
	Stop    Action = "stop at once"
	Forget  Action = "forget" // that it was pointed there: the next step begins with that

	// The data.
	Begin    Action = "begin anew"     // as a new incarnation: what the data was is not known
	TakeUp   Action = "take up"        // the data from before a copy that has come to nothing
	Preserve Action = "preserve"       // the data of a standby that is ahead of its primary
	Count    Action = "count the copy" // which has reached its minimum consistent position

	// The data cannot follow as it is: see package rejoin.
	Rewind = Action(rejoin.Rewind)
	Clone  = Action(rejoin.Clone)
	Beside = Action(rejoin.Beside)
	Ask    = Action(rejoin.Ask) // the leader whether this copy is needed

	Later Action = "copy later" // because the last copies have come to nothing

	// There are two data directories: see rejoin.Settle.
	TakeBack = Action(rejoin.TakeBack)
	GiveUp   = Action(rejoin.GiveUp)

	// Questions: see Answers.
	LookForData Action = "is the data there?"
	Isolate     Action = "what does the server hold, isolated?"
	Identify    Action = "what is the upstream?"
	CheckStream Action = "does the upstream send WAL?"
	FindPrimary Action = "which server is the primary of the other cluster?"

	// There is no leader.
	StartAlone Action = "start isolated"   // the server
	Depose     Action = "depose"           // the one that is missed, with the server as it is
	Promised   Action = "keep the promise" // not to vote, and go on streaming
	Abstain    Action = "abstain"
	Rest       Action = "rest" // isolated, on the own data; in Elect, then vote
	Vote       Action = "vote"
	Stay       Action = "stay" // pointed as it is; then vote
)

// Plan is the action, and why, "" if that is plain. With an Err the node has met something that should not be.
type Plan struct {
	Action Action
	Why    string
	Err    error
	From   pg.Upstream // the source of a rewind, zero if that is the upstream
	Source string      // the node that a clone is taken from, "" if that is the upstream
}

// String is for people and tests.
func (p Plan) String() string {
	text := string(p.Action)
	if p.Why != "" {
		text += ": " + p.Why
	}
	if p.Err != nil {
		text += ": " + p.Err.Error()
	}
	if p.Source != "" {
		text += ", from " + p.Source
	}
	return text
}

// State is what a node remembers of its server as a standby, beside what the server shows by itself. An
// agent that was restarted begins without it.
type State struct {
	Stream   Stream
	Delay    Lateness
	Source   Source
	Copies   Copies
	Question string // to the leader, whether this node's copy is needed, "" if none is asked
	Unusable string // why no server starts on its own data, "" if that is not known
	NoRewind string // why a rewind of this data was found impossible, "" if it was not
}

// Step says how the node comes to stream from the leader, and stays there.
func (s *State) Step(v View) Plan {
	toLeader := v.Aim == v.Leader
	bound := v.Pledge == v.Term
	aside := rejoin.Settle(v.Aside)
	switch {
	case v.Stateless:
		return Plan{Action: Begin, Why: "there is data, and no state"}
	case v.Untouched:
		return Plan{Action: TakeUp}
	case v.Barred:
		return Plan{Action: Refuse, Why: fmt.Sprintf("%d, and %s leads term %d", v.Pledge, v.Leader, v.Term)}
	case v.Upstream.IsZero():
		return Plan{Action: Wait, Why: v.Why, Err: v.Unknown}
	case aside.Step == rejoin.TakeBack || aside.Step == rejoin.GiveUp:
		return Plan{Action: Action(aside.Step), Why: aside.Why}
	case v.Ordered:
		return s.compare(v)

	case v.Before == v.Target() && bound:
		return s.keep(v)
	// What the server holds is part of the term's timeline, and so is what it gets there.
	case v.Server.IsStandby() && v.Before.Term == v.Term && v.Before.Node != v.Aim && bound && !v.BelowFloor:
		return s.repoint(v)
	case v.streamsAlready():
		return Plan{Action: Adopt}
	case toLeader && v.StepsOver():
		return Plan{Action: Point}
	case toLeader && v.StepsDown() && !v.Promoted && v.CanWait:
		return Plan{Action: Wait, Why: "waiting for the promotion of " + v.Leader}
	case toLeader && v.StepsDown():
		return Plan{Action: Start}
	// Its copy counts from now on: the same stream, under the name that may be counted.
	case v.Server.IsStandby() && bound && v.Before.Term == v.Term && v.Before.Node == v.Aim && rename(v.Before.Upstream, v.Upstream.Name) == v.Upstream:
		return Plan{Action: Point}
	default:
		return s.compare(v)
	}
}

// repoint points the server at another node of the same term, once that has said what it is. Nothing is
// stopped or isolated for it.
func (s *State) repoint(v View) Plan {
	err := v.RemoteErr
	switch {
	case err != nil:
	case v.Remote == nil:
		return Plan{Action: Identify}
	case v.Remote.Lineage.Timeline != v.Timeline:
		err = fmt.Errorf("%s at %s is on timeline %d, and that of term %d is %d", v.Aim, v.Upstream.Address(), v.Remote.Lineage.Timeline, v.Term, v.Timeline)
	default:
		s.Stream.anew()
		return Plan{Action: Point}
	}
	s.refuse(v, err.Error())
	return Plan{Action: Wait, Err: err}
}

// Target is the upstream that the node is to have.
func (v View) Target() Pointed { return Pointed{v.Term, v.Aim, v.Upstream} }

// Holds is the end of what the server holds, as far as it is known.
func (v View) Holds() pg.Position {
	switch {
	case v.Isolated == nil:
		return v.Server.Held()
	case v.BelowFloor && !v.Server.IsStandby(): // it cannot be opened
		return v.Floor
	default:
		return v.Isolated.Own
	}
}

// pastFloor reports whether the server has flushed all that its copy of the data needs to count.
func (v View) pastFloor() bool {
	held, aside := v.Server.Held(), v.Aside
	aside.Past = true
	step := rejoin.Settle(aside).Step
	return v.Floor != (pg.Position{}) && held.Timeline == v.Timeline && held.Compare(v.Floor) >= 0 && (step == rejoin.Pass || step == rejoin.Leave)
}

// StepsOver reports whether the server has only to be pointed at the successor of the
// primary that it streamed from: that one has handed over its term, and the server holds
// nothing beyond the end of what it wrote. A timeline has one writer, so all of it is part
// of what the successor holds, promoted or not yet.
func (r Replica) StepsOver() bool {
	held := r.Server.Held()
	return r.End != nil && r.Server.IsStandby() && r.Before.Node == r.End.From && r.Before.Term == r.Pledge &&
		!r.BelowFloor && StreamsAs(r.Server, r.Before.Upstream.Name) &&
		held.Timeline == r.End.Position.Timeline && held.LSN <= r.End.Position.LSN
}

// StepsDown reports whether the server is as this node left it when it handed over its
// term: a primary that has ended, cleanly, where the successor's timeline begins. It can be
// started as a standby of that one, and needs no start before to be compared with it. Once:
// after that it is a standby, and compared if it gets no stream.
func (r Replica) StepsDown() bool {
	return r.End != nil && r.End.Own && r.Server.Ended() && r.Disk.Clean && !r.Disk.Standby &&
		r.Disk.Timeline == r.End.Position.Timeline && !r.BelowFloor
}

// streamsAlready reports whether the server streams as it should, on the term's
// timeline: after a restart of the agent, or when the same primary
// has begun another term on the same timeline. A timeline number is used once, so it
// is the same server with the same history.
func (v View) streamsAlready() bool {
	return v.Server.IsStandby() && v.Server.StreamsFrom(v.Upstream) && !v.BelowFloor && v.Server.Receiver.Timeline == v.Timeline &&
		StreamsAs(v.Server, v.Upstream.Name) &&
		(v.Before.Upstream == v.Upstream && v.SameTimeline || v.Before.Term == 0 && v.Pledge == v.Term)
}

// StreamsAs reports whether a server is set to stream under a name that may be
// counted.
func StreamsAs(server pg.Status, name string) bool {
	return strings.Contains(server.Upstream, name) && !strings.Contains(server.Upstream, name+Uncounted)
}

func rename(up pg.Upstream, name string) pg.Upstream {
	up.Name = name
	return up
}

// Aimed says that the server has an upstream: what was asked, and found impossible, on the way there is over.
func (s *State) Aimed() { s.Question, s.NoRewind = "", "" }

// OtherData says that other data lies in the data directory: what was found about the data before says
// nothing of it. It is a copy whose server has not run yet, or not.
func (s *State) OtherData(fresh bool) {
	s.Unusable, s.NoRewind = "", ""
	s.Stream.anew()
	if s.Copies.fresh = fresh; fresh {
		s.Copies.Renewal = Renewal{}
	}
}
