// Package switchover decides the steps of a planned change of the primary: accept the request, wait
// for the target to catch up, stop, and hand over, or fail and continue as before. It performs no
// I/O; ha.SwitchoverCoordinator executes the plan.
//
// Each phase is recorded before its work is done, so that the next leader can continue from it.
// Before the commit point, a switchover can be rolled back and the cluster keeps its primary. After
// it, either the target takes over or an election decides.
//
// A switchover can be scheduled for a later time. It then names no primary, and whichever node is
// the primary at that time starts it, if the target is still eligible. If no primary starts it
// within the tolerance, it fails instead of running late. The primary's wall clock decides, even if
// it is wrong.
//
// # Requirements for the caller
//
// Only the leader calls Decide, with a valid lease, and it writes each phase conditional on the
// lock's token. Elapsed is measured from when that node first saw the phase, so a new leader allows
// the full time again. After a failed HandOver, set HandoverFailure to the reason, even if the
// server was restarted in between.
package switchover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// Phase is the state of a switchover.
type Phase string

const (
	None      Phase = ""
	Scheduled Phase = "scheduled" // requested
	Preparing Phase = "preparing" // accepted; the target catches up while writes continue
	Stopping  Phase = "stopping"  // the primary is stopping; a rollback is still possible
	Committed Phase = "committed" // only the target or a new election can proceed
	Done      Phase = "done"
	Failed    Phase = "failed" // refused or rolled back
)

// Open reports whether a switchover is requested or in progress.
func (p Phase) Open() bool {
	switch p {
	case Scheduled, Preparing, Stopping, Committed:
		return true
	default:
		return false
	}
}

// MaxLag is the maximum receive and replay lag of the target, in bytes, at which the primary is
// stopped. The remaining WAL is sent and replayed while clients cannot write. If the primary writes
// more than MaxLag per second, the limit is one second of WAL instead.
const MaxLag = 1 << 20

// slotTimeout is how long a switchover waits for failover slots that it may abandon. It waits twice
// as long before it fails for their sake.
const slotTimeout = 7 * time.Second

// DefaultTolerance is how late a scheduled switchover may start by default.
const DefaultTolerance = 5 * time.Minute

// Candidate is a recorded member that could take over.
type Candidate struct {
	Member     quorum.Member
	Streams    bool   // this incarnation is streaming from the primary
	Lag        uint64 // bytes of WAL that it has not flushed
	ReplayLag  uint64 // bytes of WAL that it has not replayed
	Priority   int    // higher is preferred
	NoFailover bool   // it may not become the leader
	BelowFloor bool   // it has not reached its minimum recovery point
	Unknown    bool   // its record is unreadable or belongs to another incarnation
	NoSessions bool   // its server refuses every connection
	Unfit      bool   // there is evidence that it could not serve as the primary
	// MissingSlots is the comma-separated list of the primary's failover slots that the candidate
	// has not synchronized.
	MissingSlots string
	Cold         bool // it is still loading the primary's shared buffers
}

func (c Candidate) hasPublishedStatus() bool          { return !c.Unknown }
func (c Candidate) reachedMinimumRecoveryPoint() bool { return !c.BelowFloor }

// isAvailable reports whether the node could take over once it has caught up.
func (c Candidate) isAvailable() bool { return c.fault() == "" && c.Streams }

// fault returns the reason why a node cannot be the target regardless of its lag, or "".
func (c Candidate) fault() string {
	switch {
	case c.Member.IsWitness():
		return fmt.Sprintf("%s is a witness and cannot become the leader", c.Member.Node)
	case c.NoFailover:
		return fmt.Sprintf("%s may not become the leader (nofailover)", c.Member.Node)
	case !c.hasPublishedStatus():
		return fmt.Sprintf("the agent of %s has not published its status", c.Member.Node)
	case !c.reachedMinimumRecoveryPoint():
		return fmt.Sprintf("the clone on %s is not consistent yet", c.Member.Node)
	case c.NoSessions: // the primary could not confirm that it has the shutdown checkpoint
		return fmt.Sprintf("PostgreSQL on %s accepts no connections yet", c.Member.Node)
	default:
		return ""
	}
}

// lagProblem describes how the target lags, or returns "" if the target is close enough to the
// primary. The speed argument is the primary's WAL rate in bytes per second.
func (c Candidate) lagProblem(speed uint64) string {
	limit := max(MaxLag, speed)
	switch {
	case !c.Streams:
		return fmt.Sprintf("%s is not streaming", c.Member.Node)
	case c.Lag > limit:
		return fmt.Sprintf("%s is %d bytes of WAL behind; the limit is %d", c.Member.Node, c.Lag, limit)
	case c.ReplayLag > limit:
		return fmt.Sprintf("%s has %d bytes of WAL to replay; the limit is %d", c.Member.Node, c.ReplayLag, limit)
	default:
		return ""
	}
}

// Request describes a requested switchover.
type Request struct {
	Hostname    string        // the current primary; may be "" if Due is set
	Timeline    pg.Timeline   // the primary's timeline; 0 matches any
	Destination string        // the target; "" selects the best candidate
	Due         time.Time     // the scheduled time; zero means immediately
	Tolerance   time.Duration // how long after Due it may start; 0 means DefaultTolerance
	// AbandonSlots lets the switchover lose logical slots: those that exist only on the primary, and
	// failover slots that the target still lacks after a brief wait. Otherwise it fails.
	AbandonSlots bool
}

// SlotProblem returns the reason why the request must be refused for the sake of the primary's local
// slots, or ""; see [pg.Logical.LocalSlots].
func (r Request) SlotProblem(localSlots []string) string {
	if r.AbandonSlots || len(localSlots) == 0 {
		return ""
	}
	return "these logical replication slots exist only on the primary and would be lost: " + strings.Join(localSlots, ", ") +
		"; use failover slots (PostgreSQL 17 and later), or give up the slots with pghad switchover --abandon-slots"
}

// Waits reports whether the request is not due yet at the wall-clock time now.
func (r Request) Waits(now time.Time) bool { return now.Before(r.Due) }

// tolerance returns the requested or default tolerance.
func (r Request) tolerance() time.Duration {
	if r.Tolerance <= 0 {
		return DefaultTolerance
	}
	return r.Tolerance
}

// expiryReason returns a reason if the request is too late to start, or "".
func (r Request) expiryReason(now time.Time) string {
	if r.Due.IsZero() || !now.After(r.Due.Add(r.tolerance())) {
		return ""
	}
	return fmt.Sprintf("the switchover was scheduled for %s but could not start within %s, so it was dropped",
		r.Due.UTC().Format(time.RFC3339), r.tolerance())
}

// View is the input of the leader's decision.
type View struct {
	Self     quorum.Member
	Term     uint64
	Timeline pg.Timeline
	Recorded quorum.Config

	Phase          Phase
	RecordsProblem string // why the switchover records are unreadable, or ""
	Request        Request
	Accepted       uint64        // the term in which the request was accepted
	Target         quorum.Member // the target chosen at that time
	TargetTerm     uint64        // the target's term, once committed

	Candidates            []Candidate // all other recorded members
	LocalSlots            []string    // the primary's logical slots that no candidate can have
	Speed                 uint64      // the primary's WAL rate in bytes per second; 0 if unknown
	Maintenance           bool
	Busy                  string // what must finish first, such as a quorum change, or ""
	CheckpointHasFinished bool   // a checkpoint has finished since the request was accepted
	Lossless              bool   // this term began with an election that is known to have lost no commit
	HandoverFailure       string // why the handover failed; "" if it has not been tried

	Now     time.Time     // the leader's wall clock
	Elapsed time.Duration // time since this node first saw the phase, or since it became due
	Prepare time.Duration // the timeout for preparing
	// AwaitFastFailover is how long the target may delay the result, or zero if it has nothing to wait for.
	AwaitFastFailover time.Duration
}

func (v View) wasAcceptedInAnotherTerm() bool { return v.Accepted != v.Term }
func (v View) preparationTimedOut() bool      { return v.Elapsed > v.Prepare }

// Action identifies what the leader should do next.
type Action string

const (
	Idle       Action = "idle"
	Accept     Action = "accept" // record the phase Preparing with Target
	Fail       Action = "fail"   // record the phase Failed with Why; nothing else changes
	Checkpoint Action = "checkpoint"
	Wait       Action = "wait"
	Stop       Action = "stop" // record the phase Stopping
	HandOver   Action = "hand-over"
	Finish     Action = "finish" // record the phase Done
)

// Plan is an action and its reason.
type Plan struct {
	Action Action
	Target quorum.Member
	Why    string
}

// String formats the plan for logs and tests.
func (p Plan) String() string {
	s := string(p.Action)
	if p.Target != (quorum.Member{}) {
		s += " " + p.Target.String()
	}
	if p.Why != "" {
		s += ": " + p.Why
	}
	return s
}

// Decide returns the leader's next action.
func Decide(v View) Plan {
	switch {
	case v.RecordsProblem != "":
		return Plan{Action: Fail, Why: v.RecordsProblem}
	case v.Phase == Scheduled:
		return decideScheduled(v)
	// The result waits for fast failover. Without it, a failure of this host would cost a whole TTL.
	case v.Phase == Committed && v.TargetTerm == v.Term && v.Elapsed < v.AwaitFastFailover:
		return Plan{Action: Wait, Target: v.Self, Why: "waiting for fast failover to become available"}
	// This leader is the target, so the switchover has succeeded. The cases below would report it
	// to the waiting client as failed.
	case v.Phase == Committed && v.TargetTerm == v.Term:
		return Plan{Action: Finish, Target: v.Self}
	case !v.Phase.Open():
		return Plan{Action: Idle}
	// The handover failed, but the requester has got what it asked for.
	case v.wasAcceptedInAnotherTerm() && v.Self == v.Target && v.Lossless:
		return Plan{Action: Finish, Target: v.Self, Why: fmt.Sprintf("the handover did not complete, but %s won the election that followed", v.Self.Node)}
	case v.Phase == Committed:
		return Plan{Action: Fail, Why: fmt.Sprintf("%s did not take over in term %d; %s is the leader in term %d", v.Target.Node, v.TargetTerm, v.Self.Node, v.Term)}
	case v.wasAcceptedInAnotherTerm():
		return Plan{Action: Fail, Why: fmt.Sprintf("the primary of term %d did not complete the switchover; %s is the leader in term %d", v.Accepted, v.Self.Node, v.Term)}
	case v.Phase == Preparing:
		return decidePreparing(v)
	case v.HandoverFailure != "":
		return Plan{Action: Fail, Why: v.HandoverFailure}
	case v.Maintenance:
		return Plan{Action: Fail, Why: "maintenance mode was enabled"}
	}
	// A primary that was killed in this phase may return after the target has failed.
	if c, ok := v.target(); !ok || !c.isAvailable() {
		return Plan{Action: Fail, Why: targetProblem(v)}
	}
	return Plan{Action: HandOver, Target: v.Target}
}

// targetProblem returns the reason why the target cannot take over right now, or "".
func targetProblem(v View) string {
	c, ok := v.target()
	if !ok {
		return fmt.Sprintf("%s is no longer a quorum member", v.Target)
	}
	return cmp.Or(c.fault(), c.lagProblem(v.Speed), v.Busy)
}

// target returns the chosen candidate.
func (v View) target() (Candidate, bool) {
	for _, c := range v.Candidates {
		if c.Member == v.Target {
			return c, true
		}
	}
	return Candidate{}, false
}

func decideScheduled(v View) Plan {
	r := v.Request
	if r.Waits(v.Now) {
		return Plan{Action: Idle}
	}
	expired := r.expiryReason(v.Now)
	// Only a request for a later time may omit the primary, which can change until then.
	appliesToAnyPrimary := r.Hostname == "" && !r.Due.IsZero()
	switch {
	case expired != "":
		return Plan{Action: Fail, Why: expired}
	case r.Hostname != v.Self.Node && !appliesToAnyPrimary:
		return Plan{Action: Fail, Why: fmt.Sprintf("the request names %q as the primary, but the primary is %s", r.Hostname, v.Self.Node)}
	case r.Timeline != 0 && r.Timeline != v.Timeline:
		return Plan{Action: Fail, Why: fmt.Sprintf("the request is for timeline %d, but the primary is on timeline %d", r.Timeline, v.Timeline)}
	case v.Maintenance:
		return Plan{Action: Fail, Why: "cannot switch over in maintenance mode"}
	}
	if why := cmp.Or(Impossible(v.Self, v.Candidates, r.Destination), r.SlotProblem(v.LocalSlots)); why != "" {
		return Plan{Action: Fail, Why: why}
	}
	if target, ok := Choose(v.Candidates, r.Destination); ok {
		return Plan{Action: Accept, Target: target}
	}
	if v.preparationTimedOut() {
		return Plan{Action: Fail, Why: fmt.Sprintf("no eligible target was streaming within %s", v.Prepare)}
	}
	return Plan{Action: Wait, Why: "no eligible target is streaming"}
}

func decidePreparing(v View) Plan {
	why := targetProblem(v)
	target, ok := v.target()
	if !ok {
		return Plan{Action: Fail, Why: why}
	}
	// A slot may have been created since the request was accepted.
	if problem := v.Request.SlotProblem(v.LocalSlots); problem != "" {
		return Plan{Action: Fail, Why: problem}
	}
	lacks := target.Member.Node + " has not synchronized these logical replication slots: " + target.MissingSlots
	timeout := min(v.Prepare/2, slotTimeout)
	if !v.Request.AbandonSlots {
		timeout = min(v.Prepare, 2*slotTimeout)
	}
	switch {
	case why != "" || target.MissingSlots == "":
	case v.Elapsed <= timeout:
		why = lacks
	case !v.Request.AbandonSlots:
		return Plan{Action: Fail, Why: lacks + "; a slot is synchronized only while its consumer is running; " +
			"start the consumers and retry, or give up the slots with pghad switchover --abandon-slots"}
	}
	// A cold cache never fails a switchover, so most of the time remains for the checkpoint.
	if why == "" && target.Cold && v.Elapsed < v.Prepare/3 {
		why = target.Member.Node + " is warming its shared buffers"
	}
	if why == "" && !v.CheckpointHasFinished && v.preparationTimedOut() {
		why = "the checkpoint has not finished"
	}
	switch {
	case v.Maintenance:
		return Plan{Action: Fail, Why: "maintenance mode was enabled"}
	case v.preparationTimedOut() && why != "":
		return Plan{Action: Fail, Why: fmt.Sprintf("not ready within %s: %s", v.Prepare, why)}
	case v.preparationTimedOut():
		return Plan{Action: Fail, Why: fmt.Sprintf("not ready within %s", v.Prepare)}
	case why != "":
		return Plan{Action: Wait, Target: v.Target, Why: why}
	case !v.CheckpointHasFinished:
		return Plan{Action: Checkpoint, Target: v.Target}
	default:
		return Plan{Action: Stop, Target: v.Target}
	}
}

// Impossible returns the reason why the primary cannot hand over to destination, or to any node if
// destination is "", regardless of lag. It returns "" if a switchover is possible. The candidates
// are all recorded members except the primary.
func Impossible(primary quorum.Member, candidates []Candidate, destination string) string {
	if destination == "" {
		var faults []string
		for _, c := range candidates {
			fault := c.fault()
			if fault == "" {
				return ""
			}
			faults = append(faults, fault)
		}
		if len(faults) == 0 {
			return fmt.Sprintf("%s is the only recorded node, so there is no node to switch over to", primary.Node)
		}
		return "no node can take over: " + strings.Join(faults, "; ")
	}
	if destination == primary.Node {
		return destination + " is already the primary"
	}
	for _, c := range candidates {
		if c.Member.Node == destination {
			return c.fault()
		}
	}
	return destination + " is not a quorum member; only a synchronous standby can take over"
}

// Choose returns the target of a switchover. If destination is not "", it is the target. Otherwise
// Choose prefers streaming candidates that are fit, then those that have all failover slots, then those
// that have caught up, then the highest priority, then the lowest lag. It returns false if no eligible
// candidate is streaming.
func Choose(candidates []Candidate, destination string) (quorum.Member, bool) {
	possible := slices.DeleteFunc(slices.Clone(candidates), func(c Candidate) bool {
		isWanted := destination == "" || c.Member.Node == destination
		return !c.isAvailable() || !isWanted
	})
	if len(possible) == 0 {
		return quorum.Member{}, false
	}
	if fit := slices.DeleteFunc(slices.Clone(possible), func(c Candidate) bool { return c.Unfit }); len(fit) > 0 {
		possible = fit
	}
	best := slices.MinFunc(possible, func(a, b Candidate) int {
		return cmp.Or(
			cmp.Compare(min(len(a.MissingSlots), 1), min(len(b.MissingSlots), 1)),
			cmp.Compare(lagRank(a), lagRank(b)),
			cmp.Compare(b.Priority, a.Priority),
			cmp.Compare(a.Lag+a.ReplayLag, b.Lag+b.ReplayLag),
			a.Member.Compare(b.Member),
		)
	})
	return best.Member, true
}

func lagRank(c Candidate) int {
	if c.lagProblem(0) != "" {
		return 1
	}
	return 0
}
