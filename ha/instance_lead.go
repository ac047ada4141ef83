package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/internal/clusterstate"
)

// Primary holds the inputs of the pieces that run on the primary. They are valid until the function
// that received them returns; see [Instance.Lead].
type Primary struct {
	Switchover SwitchoverSeen // for SwitchoverCoordinator.Step
	Quorum     QuorumSeen     // for QuorumTracker.Step
	Lock       LeaderLock     // for QuorumTracker.Step
}

// Lead keeps this node's server running as the primary. After an election, it promotes the server.
// It opens client access once the quorum has everything that clients could see. It restarts a
// crashed server in place, and steps down if the server cannot serve or another node has taken
// over.
//
// While the server is a healthy primary and the store is available, Lead calls serve, which must
// run one step of the Instance's [SwitchoverCoordinator] and one of its [QuorumTracker]. The
// context of serve is canceled when the term ends, and Lead returns the error of serve or of a piece.
// Lead also ends the term after a switchover, so serve need not act on the outcomes.
//
// If serve leaves out a piece for Timing.TTL, Lead returns [ErrOutOfOrder] after doing its own
// work. If the program leaves out Lead for as long, the node steps down.
func (i *Instance) Lead(ctx context.Context, serve func(context.Context, Primary) error) error {
	if serve == nil {
		return fmt.Errorf("instance: Lead requires a function that runs the Tracker and the Coordinator: %w", dcs.ErrInvalid)
	}
	if err := i.beginAction("Lead", role.Lead); err != nil {
		return err
	}
	i.serve = serve
	defer func() { i.serve = nil }()
	i.neglect.lead = omission{}
	out, err := i.node.perform(ctx, i.step.step)
	return i.endAction(ctx, out, cmp.Or(err, i.neglectedPiece()))
}

// StepDown ends this node's term, for example because a health check of your own has failed. Call
// it in place of [Instance.Lead]. It stops the server immediately, releases the leader lock, and
// stays out of the election.
//
// StepDown returns admin.ErrRefused if the other nodes could not elect a leader by themselves, or if
// the cluster is in maintenance mode. It has then done nothing, so call Lead instead.
//
// Use a switchover for a planned change of the primary; see ha/admin.
func (i *Instance) StepDown(ctx context.Context, reason string) error {
	if err := i.beginAction("StepDown", role.Lead); err != nil {
		return err
	}
	if refusal := i.stepDownRefusal(); refusal != "" {
		i.step.due = role.Lead
		return fmt.Errorf("%w: the leader does not step down, because %s: %s", admin.ErrRefused, refusal, reason)
	}
	return i.endAction(ctx, outcome{}, i.resign(ctx, reason))
}

// stepDownRefusal returns why a step-down would leave the cluster without a primary, or "".
func (i *Instance) stepDownRefusal() string {
	v := i.step.seen
	switch {
	case i.node.memory.State().Maintenance:
		return "the cluster is in maintenance mode"
	case v.storeErr != nil:
		return "the store is unavailable"
	case !clusterstate.CanElectWithoutPrimary(v.records):
		return "no other node could be elected"
	}
	return ""
}

func (i *Instance) resign(ctx context.Context, reason string) error {
	n := i.node
	v := i.step.seen
	// No election starts in maintenance mode, so the cluster would be left without a primary.
	if n.memory.State().Maintenance {
		return fmt.Errorf("%w: the leader does not step down in maintenance mode: %s", admin.ErrRefused, reason)
	}
	// This node has the most WAL, so it would usually win again.
	if v.storeErr == nil && clusterstate.CanElectWithoutPrimary(v.records) {
		n.leader.abstainingSince = n.cfg.Clock.Now()
	}
	return n.leader.stepDown(ctx, v.server, fmt.Errorf("%w: %s", ErrResigned, reason))
}

func errInsideLead(method string) error {
	return fmt.Errorf("%w: %s must not be called from the function that Lead calls", ErrOutOfOrder, method)
}

// connectTracker lets the node follow the steps of the tracker, which the caller runs.
func (i *Instance) connectTracker() {
	l := i.node.leader
	l.runPieces = i.runPieces
	l.coordinator.cfg.Tracker = i.tracker
	cfg := &i.tracker.cfg
	i.tracker.holdWidening = l.holdWidening // This protects commits against a restored store; see widening.
	callersOnStep := cfg.OnStep
	cfg.OnStep = func(info QuorumStepInfo) {
		l.noteQuorumStep(info)
		if callersOnStep != nil {
			callersOnStep(info)
		}
	}
}

// runPieces implements leader.runPieces with the caller's function. It applies the results of the
// pieces as a Node does, whatever the function has done with them.
func (i *Instance) runPieces(ctx context.Context, v observation) (done bool, out outcome, err error) {
	l := i.node.leader
	term := l.activeTerm
	i.tracker.cfg.Self = l.self() // A re-clone since the last term has changed the incarnation.
	term.tracker = i.tracker
	term.quorumIsStable = false
	term.trackerIdle = false // A tracker that has not run may have work to do.
	l.prepareTracker(ctx, v)
	switchoverDue := !l.noSwitchoverDue(v.records)

	changing, cancel := term.writeLease.QuorumChangeContext(ctx)
	defer cancel()
	err = i.callServe(ctx, changing, v)
	if errors.Is(err, writelease.ErrWaived) {
		err = nil // The tracker continues once afterTrackerStep has revoked the waiver.
	}
	i.noteOmissions(switchoverDue, err)

	pause := l.cfg.Timing.Observe
	// The tracker comes first, because the result of a switchover can end the term.
	if step := i.tracker.last; step != nil {
		busy, failure := l.afterTrackerStep(changing, *step)
		err = cmp.Or(err, failure)
		if busy {
			pause = shortPause
		}
	}
	if step := l.coordinator.last; step != nil && switchoverDue {
		done, out, failure := l.afterSwitchoverStep(ctx, *step)
		out.pause = min(out.pause, pause)
		return done, out, cmp.Or(err, failure)
	}
	return false, outcome{pause: pause}, err
}

// callServe calls the caller's function. The quorum may be changed until the context changing is done.
func (i *Instance) callServe(ctx, changing context.Context, v observation) error {
	l := i.node.leader
	scope, end := context.WithCancelCause(changing)
	defer end(fmt.Errorf("%w: Primary.Lock was used after Lead had returned", ErrOutOfOrder))
	i.tracker.last = nil
	l.coordinator.last = nil
	return i.serve(ctx, Primary{
		Switchover: l.switchoverSeen(v.records, v.server),
		Quorum:     l.quorumSeen(v.records),
		Lock:       scopedLock{LeaderLock: l.activeTerm.writeLease.LeaderLock(), scope: scope},
	})
}

// noteOmissions records which pieces the caller's function has left out. An error is a reason to leave
// out either, and a switchover is a reason to leave out the tracker.
func (i *Instance) noteOmissions(switchoverDue bool, err error) {
	now := i.node.cfg.Clock.Now()
	i.neglect.tracker.note(i.tracker.last == nil && err == nil && !switchoverDue, now)
	i.neglect.coordinator.note(i.node.leader.coordinator.last == nil && err == nil, now)
}

// scopedLock is a LeaderLock that is valid only until its scope is canceled.
type scopedLock struct {
	LeaderLock

	scope context.Context
}

func (s scopedLock) Check() error {
	if err := context.Cause(s.scope); err != nil {
		return err
	}
	return s.LeaderLock.Check()
}

// bound returns a context that is also canceled with the scope. A request of the tracker that hangs
// must not keep the loop from saving the write lease.
func (s scopedLock) bound(ctx context.Context) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(s.scope, func() { cancel(context.Cause(s.scope)) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}
