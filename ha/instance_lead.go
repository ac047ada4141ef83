package ha

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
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
// context of serve is canceled when the term ends, and Lead returns the error of serve. Lead also
// ends the term after a switchover, so serve need not act on the outcomes.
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
	pause, err := i.node.perform(ctx, i.step.plan, i.step.seen, i.step.urgent)
	return i.endAction(ctx, pause, cmp.Or(err, i.neglectedPiece()))
}

// StepDown ends this node's term, for example because a health check of your own has failed. Call
// it in place of [Instance.Lead]. It stops the server immediately, and then releases the leader
// lock. If the other nodes can elect a leader by themselves, this node stays out of that election.
// In maintenance mode, StepDown does nothing and returns admin.ErrRefused.
//
// Use a switchover for a planned change of the primary; see ha/admin.
func (i *Instance) StepDown(ctx context.Context, reason string) error {
	if err := i.beginAction("StepDown", role.Lead); err != nil {
		return err
	}
	return i.endAction(ctx, 0, i.resign(ctx, reason))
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
		n.isolatedAt = n.cfg.Clock.Now()
	}
	return n.leader.stepDown(ctx, v.server, fmt.Errorf("%w: %s", ErrResigned, reason))
}

func errInsideLead(method string) error {
	return fmt.Errorf("%w: %s must not be called from the function that Lead calls", ErrOutOfOrder, method)
}

// quorumChanges is what an Instance knows about the steps of its caller's tracker.
type quorumChanges struct {
	recorded quorum.Config // as last read or written
	lastStep time.Time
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
		i.noteQuorumStep(info)
		if callersOnStep != nil {
			callersOnStep(info)
		}
	}
}

func (i *Instance) noteQuorumStep(info QuorumStepInfo) {
	if !info.Done || info.Err != nil {
		return
	}
	i.changes.lastStep = i.node.cfg.Clock.Now()
	if info.Step.Kind == quorum.WriteRecord {
		i.changes.recorded = info.Step.Record
	}
}

// runPieces implements leader.runPieces with the caller's function. The step is done early only if
// the term is being handed over.
func (i *Instance) runPieces(ctx context.Context, v observation) (done bool, pause time.Duration, err error) {
	l := i.node.leader
	term := l.activeTerm
	i.tracker.cfg.Self = l.self() // A re-clone since the last term has changed the incarnation.
	term.tracker = i.tracker
	l.prepareTracker(ctx, v)
	i.changes.recorded = v.recorded()

	err = i.callServe(ctx, v)
	// Until this call, the write lease and any switchover must allow for each record that was
	// proposed.
	if i.tracker.Settled() {
		term.writeLease.Settle(i.changes.recorded)
	}
	if l.coordinator.Pledged(term.Office) {
		return true, 0, err // The next step resolves the handover.
	}
	quorumIsChanging := l.cfg.Clock.Since(i.changes.lastStep) < l.cfg.Timing.Observe || term.widening.waits
	if quorumIsChanging || l.switchoverPending(v.records) {
		return false, shortPause, err
	}
	return false, l.cfg.Timing.Observe, err
}

func (i *Instance) callServe(ctx context.Context, v observation) error {
	l := i.node.leader
	lease := l.activeTerm.writeLease
	changing, cancel := lease.QuorumChangeContext(ctx)
	defer cancel()
	scope, end := context.WithCancelCause(changing)
	defer end(fmt.Errorf("%w: Primary.Lock was used after Lead had returned", ErrOutOfOrder))

	trackerSteps := i.tracker.steps
	coordinatorSteps := l.coordinator.steps
	err := i.serve(ctx, Primary{
		Switchover: l.switchoverSeen(v.records, v.server),
		Quorum:     l.quorumSeen(v.records),
		Lock:       scopedLock{LeaderLock: lease.LeaderLock(), scope: scope},
	})
	// An error or a switchover is a reason to leave out the tracker.
	excused := err != nil || l.switchoverPending(v.records)
	now := l.cfg.Clock.Now()
	i.neglect.tracker.note(i.tracker.steps == trackerSteps && !excused, now)
	i.neglect.coordinator.note(l.coordinator.steps == coordinatorSteps && err == nil, now)
	return err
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
