package ha

import (
	"context"
	"errors"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Exit specifies what happens to a node's server and locks when the context of Run is canceled. It
// is taken from NodeConfig.Exit, unless the context was canceled with [Exit.Cause].
type Exit string

// Cause returns an error that selects this exit mode when it is used to cancel the context of Run.
// See [context.WithCancelCause].
func (e Exit) Cause() error { return &exitError{e} }

type exitError struct{ exit Exit }

func (e *exitError) Error() string { return "node is exiting: " + string(e.exit) }

func (e Exit) valid() bool { return e == ExitHandOver || e == ExitStop || e == ExitKeep }

const (
	// ExitHandOver makes a primary switch over to the best quorum member, if there is one, and then
	// behaves like ExitStop. It also falls back to ExitStop if the switchover fails or times out,
	// if other nodes are exiting too, or if an operator has scheduled a switchover, which is not
	// overwritten.
	ExitHandOver Exit = "hand-over"
	// ExitStop drains the server, performs a fast shutdown and releases the locks. A replica
	// first notifies the primary. If the primary cannot keep its write lease without this node, the
	// replica waits until the primary has shut down cleanly; see NodeConfig.StoreHosts.
	ExitStop Exit = "stop"
	// ExitPause is like ExitStop, for a program that keeps running and will start another Node. A
	// replica does not notify the primary, and a primary waits for all of its replication clients.
	// It is valid only with [Exit.Cause].
	ExitPause Exit = "pause"
	// ExitKeep leaves the server running and the locks in place until they expire. A Node that is
	// started with the same Disk before then takes over both without affecting clients. It is
	// intended for servers that run under a guard (see pg.FeatureGuard), which stops the primary
	// if the agent does not return.
	ExitKeep Exit = "keep"
)

// errKept is the cause of a term's end when the server is left running for the next agent.
var errKept = errors.New("the agent is exiting and leaves PostgreSQL running")

// errOthersExit is the reason for exiting without a switchover.
var errOthersExit = errors.New("other nodes are exiting too")

// exit shuts the node down after the loop has ended. The watches are still running.
func (n *Node) exit(ctx context.Context) error {
	n.applySettings()
	how := n.settings.Exit
	if asked, ok := errors.AsType[*exitError](context.Cause(ctx)); ok && (asked.exit.valid() || asked.exit == ExitPause) {
		how = asked.exit
	}
	ctx = context.WithoutCancel(ctx)
	switch how {
	case ExitKeep:
		return n.leaveServer(ctx)
	case ExitHandOver:
		if err := n.handOverAtExit(ctx); err != nil {
			n.cfg.Logger.WarnContext(ctx, "could not switch over before exiting; stopping PostgreSQL", "error", err)
		}
	case ExitStop, ExitPause:
	}
	return n.shutdown(ctx, how)
}

// leaveServer exits without stopping the server or releasing the locks.
func (n *Node) leaveServer(ctx context.Context) error {
	if !n.isWitness() {
		n.cfg.Logger.InfoContext(ctx, "exiting; PostgreSQL keeps running and the locks remain until they expire")
	}
	n.leader.leaveServer(ctx, errKept, true)
	return n.abandonLocks(ctx)
}

// abandonLocks stops renewing the node's locks, which remain until they expire.
func (n *Node) abandonLocks(ctx context.Context) error {
	closing, cancel := n.request(ctx, "closing the locker")
	defer cancel()
	return n.locker.Abandon(closing)
}

// handOverAtExit requests a switchover to the best member, as an operator would, and continues the
// reconcile loop until the term has ended.
func (n *Node) handOverAtExit(ctx context.Context) error {
	if !n.leader.active() || n.memory.State().Maintenance {
		return nil
	}
	if n.leader.strandsSuccessor(n.observed) {
		return errors.New("too few nodes would remain for another primary to keep its write lease")
	}
	departures := &n.leader.activeTerm.departures
	if departures.Waiting() || departures.Deserted() {
		return errOthersExit
	}
	operator, err := n.operator()
	if err != nil {
		return err
	}
	ctx, cancel := n.whileWorking(ctx, operator.SwitchoverBound(), "switchover before exit")
	defer cancel()
	defer context.AfterFunc(ctx, n.notify)()
	request := admin.SwitchoverRequest{From: n.cfg.Name, By: "shutdown of " + n.cfg.Name, AbandonSlots: true}
	n.leader.exitSwitchover, err = operator.ScheduleSwitchover(ctx, request)
	if err != nil {
		return err
	}
	for storeSeen := n.cfg.Clock.Now(); n.leader.active() && n.leader.exitSwitchover != "" && ctx.Err() == nil; {
		// The target may be among those nodes, and would then never take over.
		if departures.Waiting() {
			n.cancelHandOver(ctx, operator)
			return errOthersExit
		}
		pause, err := n.step(ctx)
		if err != nil {
			return err
		}
		// A switchover needs the store. If all agents are exiting, an embedded store will not come back.
		// A short outage, such as an election among the store's servers, is tolerated.
		if n.status.StoreErr == "" {
			storeSeen = n.cfg.Clock.Now()
		} else if n.leader.active() && n.cfg.Clock.Since(storeSeen) >= 2*n.cfg.Timing.Request {
			return errors.New(n.status.StoreErr)
		}
		if n.leader.active() {
			n.sleep(pause)
		}
	}
	switch {
	case !n.leader.active():
		return nil
	case n.leader.exitSwitchover == "":
		return errors.New("the switchover failed")
	}
	return context.Cause(ctx)
}

// superviseYield supervises the primary's shutdown in a switchover.
func (n *Node) superviseYield(ctx context.Context) (_ context.Context, end func()) {
	ctx, endStep := n.superviseStep(ctx, stepShutdown)
	return ctx, func() {
		endStep()
		// Another node has begun to exit during this node's own exit. The whole cluster is probably
		// being stopped, and the target would then never archive the last WAL.
		if n.leader.exitSwitchover != "" && n.leader.activeTerm.departures.Waiting() {
			n.finishArchiving()
		}
	}
}

// cancelHandOver withdraws the switchover of handOverAtExit. One that has already started cannot be
// canceled, and is closed by the next leader.
func (n *Node) cancelHandOver(ctx context.Context, operator *admin.Operator) {
	ctx, cancel := n.request(ctx, "canceling the switchover")
	defer cancel()
	if err := operator.CancelSwitchover(ctx, n.leader.exitSwitchover, "shutdown of "+n.cfg.Name); err != nil {
		n.cfg.Logger.DebugContext(ctx, "could not cancel the switchover", "error", err)
	}
}

// shutdown stops the server, releases the locks, and waits for the node's goroutines. The leader
// lock is released only after all server processes have exited.
func (n *Node) shutdown(ctx context.Context, how Exit) error {
	if n.memory.State().Maintenance {
		if !n.isWitness() {
			n.cfg.Logger.InfoContext(ctx, "exiting in maintenance mode; PostgreSQL keeps running")
		}
		n.leader.leaveServer(ctx, lock.ErrReleased, false)
		return n.closeLocker(ctx)
	}
	if err := n.stopAtExit(ctx, how); err != nil {
		n.cfg.Logger.ErrorContext(ctx, "could not stop the server; the locks remain until they expire", "error", err)
		n.server.stuck.Store(true)
		if n.leader.active() {
			n.leader.closeTerm(ctx, err)
		}
		return err
	}
	// The store is about to stop with this agent. A node that won an election in its last moments
	// would be promoted, only to be stopped when its write lease expires.
	if how != ExitPause && n.leader.strandsSuccessor(n.observed) {
		n.leader.closeTerm(ctx, lock.ErrReleased)
		return n.abandonLocks(ctx)
	}
	if n.leader.active() {
		n.leader.endTerm(ctx, true, lock.ErrReleased)
	}
	return n.closeLocker(ctx)
}

// stopAtExit stops the server as gently as the node's role allows.
func (n *Node) stopAtExit(ctx context.Context, how Exit) error {
	if n.leader.suspended() { // A suspended server cannot shut down cleanly, and must not be resumed.
		return n.server.stop(ctx, pg.StopImmediate)
	}
	if !n.leader.active() && how != ExitPause {
		n.announceDeparture(ctx)
	}
	n.drainServer(ctx)
	n.afterDrain()
	if !n.leader.active() || how == ExitPause {
		return n.server.stopWithin(ctx, n.cfg.Timing.TTL)
	}
	if err := n.stopPrimary(ctx, n.cfg.Timing.TTL); err != nil {
		return err
	}
	// A successor archives the remaining WAL itself, and must not have to wait for the archive.
	if !n.leader.hasSuccessor(n.observed) {
		n.finishArchiving()
	}
	return nil
}

func (n *Node) closeLocker(ctx context.Context) error {
	closing, cancel := timectx.With(ctx, n.cfg.Clock, n.cfg.Timing.Request, "releasing locks")
	defer cancel()
	if err := n.locker.Close(closing); err != nil {
		n.cfg.Logger.WarnContext(ctx, "could not release locks; they will expire", "error", err)
	}
	return nil
}
