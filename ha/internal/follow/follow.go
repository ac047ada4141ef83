// Package follow decides what a node that is not the leader does next with its server. It performs
// no I/O: the same state and view always give the same plan. ha.Node builds the view and executes
// the plan.
//
// [State.Step] decides for a node that has a leader, [Elect] for a node that has none, and
// [ServeReads] for a node that cannot take part in an election either. The main cases are:
//
//   - A server that cannot stream from a reachable upstream is restarted with backoff. If the WAL
//     that it needs was removed, it is compared as described below (stream.go). A delayed standby
//     is left alone (delay.go).
//   - A standby whose limits are lower than the primary's is restarted too (stream.go).
//   - When there is a new leader, the server is simply pointed at it if all of the local WAL is
//     certain to be part of the leader's history. Otherwise the server is isolated and the
//     histories are compared. The node then follows, is rewound, or is re-cloned (compare.go and
//     package rejoin).
//   - A node that only lacks WAL that its upstream has removed gets that WAL from the archive, and is
//     re-cloned if that fails (archive.go).
//   - A failed rewind or clone is retried with backoff, and from another node if possible
//     (copies.go).
//
// Some plans request information that an observation does not include, such as the upstream's
// timeline history. The caller adds the result to the view and decides again.
package follow

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// Uncounted is appended to the application name of a clone that is not consistent yet, and of a voter
// that is catching up, so that the name never matches synchronous_standby_names.
const Uncounted = "~"

// Replica describes the local server and the node's knowledge of it.
type Replica struct {
	Server       pg.Status
	Disk         pg.OnDisk // valid only while no server is running
	Current      Target    // the upstream that the node last configured, or zero
	PromisedTerm uint64    // the node's promised term
	Inconsistent bool      // the data is a copy that has not reached its minimum recovery point
	End          *End      // the end of the previous term, if it ended with a switchover
	Present      bool      // there is a complete data directory
	Creating     bool      // the data was initialized for a bootstrap that has not succeeded
	Stateless    bool      // data is present, but the node has no saved state
	Election     uint64    // the ID of the newest election in the store
	Cascades     bool      // the node is configured to stream from another standby
}

// Target is an upstream together with the term in which it was configured.
type Target struct {
	Term     uint64
	Node     string
	Upstream pg.Upstream
}

// End is the final WAL position of a primary that handed over in a switchover.
type End struct {
	From     string
	Own      bool // that primary was this incarnation of this node
	Position pg.Position
}

// View is the input of the follower's decision.
type View struct {
	Replica

	Now    time.Time
	Timing timing.Timing

	Data             role.Data
	Untouched        bool             // a copy was started but left the data unchanged
	RewindsAlongside bool             // the controller can rewind without changing the old data
	Aside            rejoin.AsideView // the old data directory, if one is being kept
	MinRecoveryPoint pg.Position      // the minimum recovery point of a copy; zero while copying
	CloneRequested   bool             // an operator requested a re-clone
	Crashed          pg.Position      // see localstate.LocalState.Crashed
	Ahead            bool             // see localstate.LocalState.Ahead
	GivenUp          bool             // see safeguard.GivenUp
	DivergedTimeline pg.Timeline      // a local timeline that the cluster did not start, or 0

	// These fields describe the leader's term.
	Term         uint64
	Leader       string
	Timeline     pg.Timeline
	SameTimeline bool // the term in Current had the same timeline
	Promoted     bool // the timeline's switch point is recorded
	Barred       bool // the node's promised term rules out this term

	UpstreamNode string      // the node to stream from: the leader or a cascading source
	Upstream     pg.Upstream // that node's server; zero if this node must wait
	Why          string      // why the node must wait or cannot use its configured source
	Unknown      error       // why the address of that node's server is unknown

	// These fields describe the node's role in the quorum.
	Recorded     bool // this incarnation is a member, so its copy may be needed
	Counts       bool // the node's settings allow commits to wait for it
	CommitsWait  bool // too few other members are streaming
	CanWait      bool // clients are waiting for other nodes, which can commit without this one
	ElectionOpen bool
	MayDiscard   bool   // the leader has answered that the node may discard its data
	Beside       bool   // the leader needs this node's data and its acknowledgments, so the old data must be kept
	Checkable    bool   // the controller can diagnose a missing stream
	Work         uint64 // changes while a server that does not stream is replaying WAL; 0 if unknown
	HasArchive   bool   // the controller can fetch WAL from an archive
	Witness      bool   // the node stores only WAL

	// Possible sources for a clone.
	Offers    []rejoin.Source // nodes with the clonefrom tag
	Published pg.Position     // the leader's published position in this term; LSN 0 if none

	Answers
}

// Answers holds the results that plans have requested in this step. Each is nil until then.
type Answers struct {
	Directory *Directory  // from CheckData
	Isolated  *Isolated   // from Isolate
	Remote    *pg.Remote  // from Identify, if it succeeded
	RemoteErr error       // from Identify: why the upstream could not be queried or cannot be followed
	Diagnosis *Diagnosis  // from CheckStream
	Compared  *Comparison // from CompareWAL
	Primary   *Primary    // from FindPrimary
}

// Directory describes the data directory of a running server.
type Directory struct{ Deleted bool }

// Diagnosis is the result of CheckStream.
type Diagnosis struct {
	Obstacle error // what prevents streaming, or nil if no cause was found
}

// obstacle returns what is known to prevent streaming, or nil.
func (a Answers) obstacle() error {
	if a.Diagnosis == nil {
		return nil
	}
	return a.Diagnosis.Obstacle
}

// Isolated describes a server that no longer receives WAL.
type Isolated struct {
	Own     pg.Position // the end of the local WAL
	Err     error       // set if that position is unknown
	Lineage pg.Lineage  // the lineage of Own; zero if unknown
}

// Action identifies what the node should do.
type Action string

const (
	Wait        Action = "wait"
	Refuse      Action = "refuse"         // refuse to follow the leader
	Keep        Action = "keep following" // and do a replica's routine work
	Adopt       Action = "adopt"          // accept the server's existing stream
	SetUpstream Action = "point"          // point the running server at the upstream
	Start       Action = "start"          // start the server as a standby of the upstream

	// Actions for a server that already points at its upstream.
	StartAgain    Action = "start again"       // the server has exited
	Restart       Action = "restart"           // the server is not streaming
	RaiseLimits   Action = "raise the limits"  // restart the streaming server once the cluster can spare it
	Blocked       Action = "wait and warn"     // the server is not streaming, and a restart would not help
	DisableDelay  Action = "disable the delay" // replay immediately despite a configured delay
	RestoreDelay  Action = "restore the delay" // undo DisableDelay
	Stop          Action = "stop immediately"
	ClearUpstream Action = "forget" // forget the upstream, so that the next step starts over

	// Actions on the data.
	NewIncarnation Action = "new incarnation" // the data's origin is unknown
	ReuseData      Action = "reuse the data"  // a failed copy left it unchanged
	Preserve       Action = "preserve"        // stop for good, because the upstream has different WAL on the same timeline
	Hold           Action = "hold"            // leave the data alone in this step
	Detach         Action = "detach"          // remove the upstream without a restart
	MarkConsistent Action = "count the copy"  // it has reached its minimum recovery point

	CatchUp Action = "catch up" // fetch removed WAL from the archive, and then follow

	// Actions for data that cannot follow in its current state. See package rejoin.
	Rewind                 = Action(rejoin.Rewind)
	Clone                  = Action(rejoin.Clone)
	CloneAlongside         = Action(rejoin.Beside)
	RewindAlongside Action = "rewind-beside"    // rewind, and keep the old data until that has succeeded
	AskToDiscard           = Action(rejoin.Ask) // ask the leader whether this copy is needed

	Backoff Action = "copy later" // backoff after failed copies

	// Actions for two data directories. See rejoin.Settle.
	RestoreOldData = Action(rejoin.TakeBack)
	DeleteOldData  = Action(rejoin.GiveUp)

	// Requests for information. See Answers.
	CheckData   Action = "check the data directory"
	Isolate     Action = "isolate and read the position"
	Identify    Action = "identify the upstream"
	CheckStream Action = "diagnose the stream"
	CompareWAL  Action = "compare the WAL"
	FindPrimary Action = "find the source primary"

	// Actions for a cluster without a leader.
	StartAlone   Action = "start isolated"   // start the server without an upstream
	Depose       Action = "depose"           // depose the suspected leader without touching the server
	Promised     Action = "keep the promise" // keep streaming and do not vote yet
	Abstain      Action = "abstain"
	StayIsolated Action = "rest" // isolate the server; in Elect, vote afterward
	Vote         Action = "vote"
	Stay         Action = "stay" // keep the upstream, and vote
)

// Plan is an action with its reason and its arguments. Why is "" for routine actions. Err is set if
// the node has run into an error.
type Plan struct {
	Action Action
	Why    string
	Err    error

	To        Target        // the upstream
	Source    string        // for Clone, the node to copy from; "" for the upstream
	Isolation Isolation     // for Isolate and StayIsolated
	Needed    bool          // for Restart: commits are waiting, so do not wait for other restarts
	For       time.Duration // for Promised: the remaining time of the promise not to vote
}

// String formats the plan for logs and tests.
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

// State is what a node remembers about its standby between steps. It is lost when the agent
// restarts.
type State struct {
	Stream   Stream
	Delay    ReplayDelay
	Replay   Replay
	Source   Source
	Copies   Copies
	Tail     Tail
	Question string // ID of the pending request to discard the data, or ""
	Unusable string // why the server cannot start on the local data, or ""
	NoRewind string // why the data cannot be rewound, or ""

	Last     pg.Fingerprint // the last record that arrived through a verified connection
	verified *int           // the PID of the WAL receiver whose connection was verified
}

// Step returns the next action for streaming from the leader.
func (s *State) Step(v View) Plan { return v.withArguments(s.step(v)) }

// withArguments adds the arguments that follow from the view to a plan.
func (v View) withArguments(plan Plan) Plan {
	plan.To = cmp.Or(plan.To, v.Target())
	plan.Isolation = v.Isolation()
	plan.Needed = v.Recorded && v.CommitsWait
	// The operator may have requested the re-clone because the server does not start. A restart
	// would also be needed to isolate a standby without sessions.
	isolatesServer := plan.Action == Isolate && plan.Isolation != NoData
	hasSessions := v.Server.IsStandby() && v.Server.SessionFailure.IsZero()
	if v.CloneRequested && isolatesServer && !hasSessions {
		plan.Isolation = StopServer
	}
	return plan
}

func (s *State) step(v View) Plan {
	toLeader := v.UpstreamNode == v.Leader
	handedOverToLeader := toLeader && v.HandedOverCleanly()
	oldData, oldDataIsDue := v.settleOldData()
	switch {
	case v.Stateless:
		return Plan{Action: NewIncarnation, Why: "the node has data but no saved state"}
	case v.Untouched:
		return Plan{Action: ReuseData}
	// An election for the promised term may rely on this node's position. That election would miss
	// any commit that this node acknowledged to an older primary.
	case v.Barred:
		return Plan{Action: Refuse, Why: fmt.Sprintf("%d, but %s is the leader of term %d", v.PromisedTerm, v.Leader, v.Term)}
	case v.Upstream.IsZero():
		return Plan{Action: Wait, Why: v.Why, Err: v.Unknown}
	case oldDataIsDue:
		return oldData
	case v.CloneRequested:
		return s.compare(v)
	case v.isPreserved() && v.Data == role.DataPresent:
		return v.stayPreserved()

	case v.Current == v.Target() && v.promisedThisTerm():
		return s.keep(v)
	case v.Server.IsStandby() && v.hasDivergedWAL(): // no shortcut applies to such WAL
		return s.compare(v)
	// Both the local WAL and the new upstream's WAL are part of the term's timeline.
	case v.followsThisTerm() && v.Current.Node != v.UpstreamNode && !v.Inconsistent:
		return s.repoint(v)
	case v.streamsAlready():
		return Plan{Action: Adopt}
	case toLeader && v.CanRepoint():
		return Plan{Action: SetUpstream}
	case handedOverToLeader && !v.Promoted && v.CanWait:
		return Plan{Action: Wait, Why: "waiting for the promotion of " + v.Leader}
	case handedOverToLeader:
		return Plan{Action: Start}
	// The clone has become consistent, so keep the upstream but use the regular application name.
	case v.followsThisTerm() && v.hasUpstreamApartFromName():
		return Plan{Action: SetUpstream}
	default:
		return s.compare(v)
	}
}

// settleOldData returns the plan that restores or deletes an old data directory, and reports
// whether either is due.
func (v View) settleOldData() (plan Plan, due bool) {
	turn := rejoin.Settle(v.Aside)
	if turn.Step != rejoin.TakeBack && turn.Step != rejoin.GiveUp {
		return Plan{}, false
	}
	return Plan{Action: Action(turn.Step), Why: turn.Why}, true
}

// isPreserved reports whether the node has stopped replicating, because it may hold commits that
// its upstream lacks.
func (v View) isPreserved() bool { return v.Ahead }

// promisedThisTerm reports whether the leader's term is the node's promised term.
func (v View) promisedThisTerm() bool { return v.PromisedTerm == v.Term }

// followsThisTerm reports whether the server is a standby whose upstream was set in the leader's
// term, and the node has not promised another term since.
func (v View) followsThisTerm() bool {
	return v.Server.IsStandby() && v.Current.Term == v.Term && v.promisedThisTerm()
}

// hasDivergedWAL reports whether the local WAL has reached a timeline that the cluster did not
// start.
func (v View) hasDivergedWAL() bool {
	return v.DivergedTimeline != 0 && v.Holds().Timeline >= v.DivergedTimeline
}

// hasUpstreamApartFromName reports whether the server points at the desired upstream, although
// possibly with another application name.
func (v View) hasUpstreamApartFromName() bool {
	return v.Current.Node == v.UpstreamNode && rename(v.Current.Upstream, v.Upstream.Name) == v.Upstream
}

// repoint switches the server to another upstream in the same term, after checking that upstream's
// timeline. The server does not need to be stopped or isolated.
func (s *State) repoint(v View) Plan {
	err := v.RemoteErr
	switch {
	case err != nil:
	case v.Remote == nil:
		return Plan{Action: Identify}
	case v.Remote.Lineage.Timeline != v.Timeline:
		err = fmt.Errorf("%s at %s is on timeline %d, but term %d is on timeline %d", v.UpstreamNode, v.Upstream.Address(), v.Remote.Lineage.Timeline, v.Term, v.Timeline)
	default:
		return Plan{Action: SetUpstream}
	}
	s.refuse(v, err.Error())
	return Plan{Action: Wait, Err: err}
}

// Target returns the desired upstream.
func (v View) Target() Target { return Target{v.Term, v.UpstreamNode, v.Upstream} }

// Holds returns the end of the local WAL, as far as it is known.
func (v View) Holds() pg.Position {
	switch {
	case v.Isolated == nil:
		return v.Server.Held()
	case v.isUnqueryableCopy():
		return v.MinRecoveryPoint
	default:
		return v.Isolated.Own
	}
}

// reachedConsistency reports whether a copy has flushed WAL up to its minimum recovery point.
func (v View) reachedConsistency() bool {
	if v.MinRecoveryPoint == (pg.Position{}) {
		return false
	}
	held := v.Server.Held()
	if held.Timeline != v.Timeline || held.Compare(v.MinRecoveryPoint) < 0 {
		return false
	}
	// An old data directory that must be restored or deleted comes first.
	oldData := v.Aside
	oldData.Past = true
	step := rejoin.Settle(oldData).Step
	return step == rejoin.Pass || step == rejoin.Leave
}

// CanRepoint reports whether the server can simply be pointed at the target of a switchover. The
// server must have streamed from the former primary and must have no WAL beyond that primary's
// final position. A timeline has only one writer, so the target has all of that WAL too, whether or
// not it has been promoted yet.
func (r Replica) CanRepoint() bool {
	if r.End == nil || !r.Server.IsStandby() || r.Inconsistent {
		return false
	}
	followedFormerPrimary := r.Current.Node == r.End.From && r.Current.Term == r.PromisedTerm
	stillHasUpstream := StreamsAs(r.Server, r.Current.Upstream.Name)
	hasNoLaterWAL := r.End.Position.Covers(r.Server.Held())
	return followedFormerPrimary && stillHasUpstream && hasNoLaterWAL
}

// HandedOverCleanly reports whether the server is still as this node left it after a switchover: a
// primary that was shut down cleanly at the position where the new timeline begins. Such a server
// can be started as a standby of the new primary without comparing timeline histories. This applies
// only to the first start. Afterward the server is a standby, and the histories are compared if it
// cannot stream.
func (r Replica) HandedOverCleanly() bool {
	handedOver := r.End != nil && r.End.Own
	if !handedOver || r.Inconsistent {
		return false
	}
	shutDownAsPrimary := r.Server.Ended() && r.Disk.Clean && !r.Disk.Standby
	return shutDownAsPrimary && r.Disk.Timeline == r.End.Position.Timeline
}

// streamsAlready reports whether the server is already streaming from the desired upstream on the
// term's timeline. This happens after a restart of the agent, or when the same primary starts
// another term on the same timeline. Timeline IDs are never reused, so it is the same server with
// the same history.
func (v View) streamsAlready() bool {
	if !v.streamsFromUpstream() || v.Inconsistent {
		return false
	}
	if v.Server.Receiver.Timeline != v.Timeline {
		return false
	}
	samePrimary := v.Current.Upstream == v.Upstream && v.SameTimeline
	agentRestarted := v.Current.Term == 0 && v.promisedThisTerm()
	return samePrimary || agentRestarted
}

// streamsFromUpstream reports whether the server streams from the desired upstream's address, with
// the desired application name. If so, Server.Receiver is not nil.
func (v View) streamsFromUpstream() bool {
	return v.Server.IsStandby() &&
		v.Server.StreamsFrom(v.Upstream) &&
		StreamsAs(v.Server, v.Upstream.Name)
}

// StreamsAs reports whether the server is configured to stream with the given application name,
// without the Uncounted suffix.
func StreamsAs(server pg.Status, name string) bool {
	return strings.Contains(server.Upstream, name) && !strings.Contains(server.Upstream, name+Uncounted)
}

func rename(up pg.Upstream, name string) pg.Upstream {
	up.Name = name
	return up
}

// UpstreamSet records that the server has an upstream. It clears the pending request to discard the
// data, and any rewind failure.
func (s *State) UpstreamSet() {
	s.Question = ""
	s.NoRewind = ""
}

// DataReplaced clears everything that was known about the previous data directory. The fresh
// argument is true for a copy whose server has not run yet.
func (s *State) DataReplaced(fresh bool) {
	s.Unusable = ""
	s.NoRewind = ""
	s.Last = pg.Fingerprint{}
	s.verified = nil
	s.Stream.reset()
	s.Copies.fresh = fresh
	if fresh {
		s.Copies.Reclone = Reclone{}
	}
}
