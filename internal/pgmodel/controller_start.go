package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// Init implements pg.Controller.
func (k *Controller) Init(ctx context.Context) error {
	ctx, done, err := k.begin(ctx, "initialize data directory")
	if err != nil {
		return err
	}
	defer done()
	err = k.effect(ctx, "init/begin", func() error {
		d := &k.s.disk
		switch {
		case k.s.proc != nil:
			return errors.New("server is running")
		case d.present && d.unfinished != "init":
			return errors.New("directory is not empty; remove or rename its contents")
		}
		d.present, d.unfinished = true, "init"
		return nil
	})
	if err == nil {
		err = k.effect(ctx, "init/end", func() error { k.s.initdb(); return nil })
	}
	if err != nil {
		return fmt.Errorf("initialize data directory on %s: %w", k.s.Name, err)
	}
	return nil
}

// initdb populates the data directory with a new database cluster.
func (s *server) initdb() {
	wanted := s.disk.wanted
	s.disk = disk{
		present: true, systemID: s.c.newSystem(), histories: map[pg.Timeline]pg.History{}, slots: map[string]*slot{},
		wanted: wanted, files: wanted,
	}
	w := &s.disk.wal
	r := s.c.newRecord(nil, 1, KindShutdown, nil)
	w.records, w.durable, w.from = []*Record{r}, r.End, firstLSN
	s.disk.control = control{State: stateShutDown, Checkpoint: r.Start, Timeline: 1}
}

// StartStandby implements pg.Controller.
func (k *Controller) StartStandby(ctx context.Context, up pg.Upstream) error {
	ctx, done, err := k.begin(ctx, "start as a standby")
	if err != nil {
		return err
	}
	defer done()
	if err := k.startStandby(ctx, up); err != nil {
		return fmt.Errorf("start %s as a standby of %s: %w", k.s.Name, up.Address(), err)
	}
	return nil
}

// startStandby starts the server as a standby of up. If it is already running, it is reconfigured,
// or restarted if it has run with placeholder history files (rule X13 in the package
// documentation). The caller must hold the operation lock.
func (k *Controller) startStandby(ctx context.Context, up pg.Upstream) error {
	edit := func(s *settings) { s.Upstream, s.GateOpen = up, true }
	if !k.running() {
		return k.start(ctx, edit, nil)
	}
	if err := k.awaitReady(ctx, nil); err != nil {
		return err
	}
	if locked(k.c, func() bool { return k.s.running() && k.s.proc.phase >= phasePromoting }) {
		return errors.New("server is running as a primary; stop it first")
	}
	if locked(k.c, func() bool { return !up.IsZero() && k.needsRestartFor(up) }) {
		return k.restart(ctx, up)
	}
	restart := locked(k.c, k.s.disk.hasPlaceholders)
	if !restart {
		return k.configure(ctx, "standby/settings", edit)
	}
	if err := k.stop(ctx, pg.StopFast); err != nil {
		return err
	}
	return k.start(ctx, edit, nil)
}

// StartPrimary implements pg.Controller.
func (k *Controller) StartPrimary(ctx context.Context, warrant pg.Warrant, setting pg.SyncSetting) error {
	if err := k.s.needsData(); err != nil {
		return err
	}
	ctx, done, err := k.begin(ctx, "start as a primary")
	if err != nil {
		return err
	}
	defer done()
	switch {
	case warrant == nil:
		err = pg.ErrNoWarrant
	case k.running():
		err = errors.New("server is already running; stop it first, or promote it")
	default:
		err = k.start(ctx, func(s *settings) { s.Upstream, s.GateOpen, s.Sync = pg.Upstream{}, false, setting }, warrant)
	}
	if err != nil {
		return fmt.Errorf("start %s as a primary: %w", k.s.Name, err)
	}
	return nil
}

// start starts the server, provided that its data is complete, and waits until the controller can
// connect. The server starts as a primary if a write lease is given, and as a standby otherwise.
func (k *Controller) start(ctx context.Context, edit func(*settings), warrant pg.Warrant) error {
	if err := k.drain(ctx); err != nil {
		return err
	}
	err := k.effect(ctx, "start/prepare", func() error {
		d := &k.s.disk
		d.cloning = false
		if err := d.complete(); err != nil {
			return err
		}
		if d.outline {
			return fmt.Errorf("the rewound data has not been merged with the retained data: %w", pg.ErrIncompleteCopy)
		}
		d.removePlaceholders()
		d.signal = warrant == nil
		edit(&d.wanted)
		d.wanted.Revision++
		d.files = d.wanted
		return nil
	})
	if err != nil {
		return err
	}
	err = k.effect(ctx, "start/launch", func() error {
		if k.s.proc != nil {
			return errors.New("server is already running")
		}
		if err := check(warrant); err != nil {
			return err
		}
		refusal := k.s.startError()
		if k.s.has(NoStart) {
			refusal = &pg.FaultError{Kind: pg.ErrParameter}
		}
		k.s.launch()
		k.launched, k.upstreams = k.s.proc, nil
		k.noteUpstream()
		if refusal != nil {
			return fmt.Errorf("server exited during startup: %w", refusal)
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = k.awaitReady(ctx, warrant)
	if err != nil && locked(k.c, func() bool { return k.s.proc == nil && k.s.lowLimit }) {
		return k.start(ctx, edit, warrant) // with the limit that the WAL requires
	}
	return err
}

// drain waits for the children of a dead postmaster to exit, and kills them after a timeout.
func (k *Controller) drain(ctx context.Context) error {
	gone := func() bool { return k.s.proc == nil || k.s.proc.postmaster.alive }
	err := k.await(ctx, "the end of the old processes", gone)
	if errors.Is(err, ErrImpatient) {
		return k.effect(ctx, "start/kill", func() error {
			if !gone() {
				k.s.proc.end(pg.ProcessCrashed)
			}
			return nil
		})
	}
	return err
}

func check(warrant pg.Warrant) error {
	if warrant == nil {
		return nil
	}
	if err := warrant.Check(); err != nil {
		if errors.Is(err, pg.ErrNoWarrant) {
			return err
		}
		return fmt.Errorf("%w: %w", pg.ErrNoWarrant, err)
	}
	return nil
}

// awaitReady waits until the controller can connect. If a primary's write lease expires during the
// wait, it performs an immediate shutdown.
func (k *Controller) awaitReady(ctx context.Context, warrant pg.Warrant) error {
	lacksWAL := func() bool { // an isolated standby has replayed all its WAL and is not consistent
		p := k.s.proc
		return k.s.running() && p.starting() && p.startup != nil && p.startup.state == startupSleeping &&
			k.s.disk.wanted.Upstream.IsZero() && p.replayed < k.s.disk.control.Minimum
	}
	err := k.await(ctx, "the end of recovery", func() bool {
		return !k.s.running() || k.s.proc.ready() || check(warrant) != nil || lacksWAL()
	})
	if err != nil {
		return err
	}
	if locked(k.c, lacksWAL) {
		missing := &pg.FaultError{Kind: pg.ErrCorrupt, Err: errors.New("WAL ends before the minimum recovery point")}
		return errors.Join(missing, k.stop(ctx, pg.StopImmediate))
	}
	if err := check(warrant); err != nil {
		return errors.Join(err, k.stop(context.WithoutCancel(ctx), pg.StopImmediate))
	}
	if !k.running() {
		return errors.New("server exited during startup")
	}
	if warrant != nil && locked(k.c, k.s.locksOut) {
		return errors.Join(pg.ErrNoSessions, k.stop(context.WithoutCancel(ctx), pg.StopImmediate))
	}
	locked(k.c, func() bool { k.kept = k.s.proc; return true })
	return nil
}

// Stop implements pg.Controller. It cancels any running operation, including another Stop.
func (k *Controller) Stop(ctx context.Context, mode pg.StopMode) error {
	if mode != pg.StopFast && mode != pg.StopImmediate {
		return fmt.Errorf("stop %s: invalid shutdown mode %q; use %s or %s", k.s.Name, mode, pg.StopFast, pg.StopImmediate)
	}
	ctx, cancelOwn := context.WithCancelCause(ctx)
	defer cancelOwn(nil)
	k.mu.Lock()
	k.stops++
	cancel, cancelEarlier, overtakes := k.cancel, k.cancelStop, k.stops > 1
	k.cancelStop = cancelOwn
	k.mu.Unlock()
	if cancel != nil {
		cancel(errStopRequested)
	}
	defer func() {
		k.mu.Lock()
		k.stops--
		k.mu.Unlock()
	}()
	if overtakes {
		// The signal comes first, so the earlier Stop may still see the server exit and succeed.
		if err := errors.Join(k.signalStop(ctx, mode), k.run.Effect(ctx, "stop/overtake")); err != nil {
			return fmt.Errorf("stop %s: %w", k.s.Name, err)
		}
		cancelEarlier(errStopRequested)
	}
	what := awaitStopped
	if mode == pg.StopFast {
		what = awaitFastShutdown
	}
	if err := k.stopAwaiting(ctx, mode, what); err != nil {
		return fmt.Errorf("stop %s: %w", k.s.Name, err)
	}
	return nil
}

// These name the waits in Stop. A fast shutdown has no timeout other than the caller's context.
const (
	awaitStopped      = "the end of the server that is stopped"
	awaitFastShutdown = "the fast shutdown"
)

// stop shuts the server down. The caller must hold the operation lock or have canceled its holder.
func (k *Controller) stop(ctx context.Context, mode pg.StopMode) error {
	return k.stopAwaiting(ctx, mode, "the end of the server")
}

func (k *Controller) signalStop(ctx context.Context, mode pg.StopMode) error {
	return k.effect(ctx, "stop/signal-"+string(mode), func() error {
		if p := k.s.proc; p != nil && p.postmaster.stopping != pg.StopImmediate {
			p.postmaster.stopping = mode
		}
		return nil
	})
}

func (k *Controller) stopAwaiting(ctx context.Context, mode pg.StopMode, what string) error {
	gone := func() bool { return k.s.proc == nil }
	if locked(k.c, gone) {
		return nil
	}
	err := k.signalStop(ctx, mode)
	if err != nil {
		return err
	}
	if mode == pg.StopFast {
		if err := k.await(ctx, what, gone); err != nil {
			return fmt.Errorf("shutdown is still in progress: %w", err)
		}
		return nil
	}
	// A frozen process does not react to SIGQUIT, so follow up with SIGKILL.
	err = k.await(ctx, what, func() bool { return gone() || k.s.proc.stuck() })
	if err == nil && locked(k.c, gone) {
		return nil
	}
	return k.effect(context.WithoutCancel(ctx), "stop/kill", func() error {
		if k.s.proc != nil {
			k.s.proc.end(pg.ProcessStopped)
		}
		return nil
	})
}

// stuck reports whether a process that must exit is frozen.
func (p *process) stuck() bool {
	if p.postmaster.alive {
		return p.postmaster.frozen
	}
	return p.childBlocksShutdown() || p.checkpointer.frozen || slices.ContainsFunc(p.senders, func(w *sender) bool { return w.frozen })
}
