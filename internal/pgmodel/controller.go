package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/pg"
)

// errStopRequested is the error of an operation that Stop interrupted.
var errStopRequested = errors.New("server is being stopped")

var _ pg.Controller = (*Controller)(nil)

// Controller implements pg.Controller for one simulated server, for the lifetime of one agent
// process.
//
// Each operation is a sequence of named effects, and the Controller calls its Runner before each
// one. The names of read-only effects start with "look/".
type Controller struct {
	pg.Unsupported

	c   *Cluster
	s   *server
	run Runner

	mu     sync.Mutex // never held while blocking
	busy   bool       // an operation that modifies the server is running
	cancel context.CancelCauseFunc
	stops  int // number of Stop calls in progress

	cancelStop context.CancelCauseFunc // cancels the latest Stop

	// The remaining fields are protected by the cluster's lock.
	kept           *process // server process that the persistent status session is connected to
	confirmed      uint64   // latest settings revision observed to be in effect
	written        *selfWrite
	launched       *process // the server process that this controller started last
	syncUnverified bool     // the last SyncView had no session
	upstreams      []string // the addresses that this process was pointed at
}

// Controller returns a new controller for a node, to be used by one agent process. If the agent
// dies, its remaining effects never happen, but the server continues any work that it has already
// been given.
func (c *Cluster) Controller(node string, run Runner) (*Controller, error) {
	s := c.server(node)
	if s == nil {
		return nil, fmt.Errorf("could not create controller: unknown node %q", node)
	}
	return &Controller{c: c, s: s, run: run}, nil
}

const awaitTurn = "turn"

// begin acquires the operation lock. If a Stop is already in progress, begin waits for it to
// finish, whereas a Stop that arrives later aborts the wait. The returned context is canceled when
// ctx is canceled or Stop is called. The caller must call done.
func (k *Controller) begin(ctx context.Context, what string) (_ context.Context, done func(), err error) {
	for {
		k.mu.Lock()
		stopping := k.stops > 0
		if !stopping && !k.busy {
			ctx, cancel := context.WithCancelCause(ctx)
			k.busy, k.cancel = true, cancel
			k.mu.Unlock()
			return ctx, k.finish, nil
		}
		k.mu.Unlock()
		over := func() bool { return !k.stopping() }
		if !stopping {
			over = k.free
		}
		if err := k.run.Await(ctx, awaitTurn, over); err != nil {
			return nil, nil, fmt.Errorf("%s: wait for previous operation: %w", what, err)
		}
		if !stopping && k.stopping() {
			return nil, nil, fmt.Errorf("%s: %w", what, errStopRequested)
		}
	}
}

func (k *Controller) stopping() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.stops > 0
}

func (k *Controller) free() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !k.busy || k.stops > 0
}

func (k *Controller) finish() {
	k.mu.Lock()
	cancel := k.cancel
	k.busy, k.cancel = false, nil
	k.mu.Unlock()
	if cancel != nil {
		cancel(nil)
	}
}

// effect calls the Runner and then applies change, unless the operation was canceled in the
// meantime.
func (k *Controller) effect(ctx context.Context, name string, change func() error) error {
	if err := k.run.Effect(ctx, name); err != nil {
		return err
	}
	return k.c.do(k.s.Name+"/agent/"+name, func() error {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		return change()
	})
}

// await waits until the done callback returns true. The callback runs with the cluster's lock held.
// If the condition already holds, await does not call the Runner.
func (k *Controller) await(ctx context.Context, what string, done func() bool) error {
	if locked(k.c, done) {
		return nil
	}
	err := k.run.Await(ctx, what, func() bool { return locked(k.c, done) })
	if err != nil {
		return fmt.Errorf("wait for %s: %w", what, err)
	}
	return nil
}

// session waits until the server accepts or rejects a new connection. If the connection is
// accepted, it calls the given function with the cluster's lock held.
func (k *Controller) session(ctx context.Context, name string, use func(*process) error) error {
	return k.sessionOrFiles(ctx, name, func(p *process) error {
		if p.sessionless() {
			return pg.ErrNoSessions
		}
		return use(p)
	})
}

// sessionOrFiles is like session, for an operation that also works on a standby without sessions.
func (k *Controller) sessionOrFiles(ctx context.Context, name string, use func(*process) error) error {
	if err := k.run.Effect(ctx, name); err != nil {
		return err
	}
	err := k.await(ctx, "an answer of the postmaster", func() bool {
		p := k.s.proc
		return p == nil || !p.unresponsive()
	})
	if err != nil {
		return err
	}
	return k.c.do(k.s.Name+"/agent/"+name, func() error {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		p := k.s.proc
		switch {
		case p == nil || !p.postmaster.alive:
			return pg.ErrNotRunning
		case !p.ready():
			return errors.New("server is starting up or shutting down")
		case k.s.locksOut():
			return pg.ErrNoSessions
		}
		return use(p)
	})
}

func (k *Controller) now() time.Time {
	if c, ok := k.run.(Clock); ok {
		return c.Now()
	}
	if k.c.cfg.Now != nil {
		return k.c.cfg.Now()
	}
	return time.Time{}
}

// running reports whether the postmaster is running.
func (k *Controller) running() bool { return locked(k.c, k.s.running) }

func (s *server) running() bool { return s.proc != nil && s.proc.postmaster.alive }

// configure saves a change to the settings and reloads the server if it is running. It returns once
// a new session would see the change.
func (k *Controller) configure(ctx context.Context, name string, edit func(*settings)) error {
	var revision uint64
	err := k.effect(ctx, name, func() error {
		d := &k.s.disk
		edit(&d.wanted)
		k.noteUpstream()
		d.wanted.Revision++
		revision = d.wanted.Revision
		if k.s.running() {
			d.files = d.wanted
		}
		return nil
	})
	if err != nil || !k.running() {
		return err
	}
	err = k.effect(ctx, "reload", func() error {
		if k.s.running() {
			k.s.proc.postmaster.reload = true
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = k.await(ctx, "the new configuration", func() bool {
		return !k.s.running() || !k.s.proc.unresponsive() && k.s.proc.postmaster.read.Revision >= revision
	})
	if err == nil && !k.running() {
		return pg.ErrNotRunning
	}
	if err == nil && locked(k.c, k.s.locksOut) {
		return pg.ErrNoSessions
	}
	if err == nil {
		locked(k.c, func() bool { k.confirmed = revision; return true })
	}
	return err
}

// finishReload completes an interrupted settings change, which would otherwise take effect
// unexpectedly at the next reload.
func (k *Controller) finishReload(ctx context.Context) error {
	ctx, done, err := k.begin(ctx, "apply pending settings")
	if err != nil {
		return err
	}
	defer done()
	if locked(k.c, k.settingsApplied) {
		return nil
	}
	return k.configure(ctx, "settle/settings", func(*settings) {})
}

// settingsApplied reports whether the most recently written settings are in effect.
func (k *Controller) settingsApplied() bool {
	return !k.s.running() || k.s.proc.postmaster.read.Revision == k.s.disk.wanted.Revision
}

// gateOpen reports whether client access is known to be enabled. It returns false if the server
// runs with a settings revision that this controller has neither confirmed nor found in its state
// file.
func (k *Controller) gateOpen(p *process) bool {
	read := p.postmaster.read
	if read.Revision != k.s.disk.wanted.Revision && read.Revision != k.confirmed {
		return false
	}
	k.confirmed = read.Revision
	return read.GateOpen
}

// Supports implements pg.Controller. The model has no guard; package ha/hatest adds one.
func (k *Controller) Supports(feature pg.Feature) bool {
	if slices.Contains(k.c.cfg.Features, feature) {
		return !k.s.Witness || feature == pg.FeatureAccess // the others need data files
	}
	return slices.Contains([]pg.Feature{
		pg.FeatureNoGuard, pg.FeatureSuspend, pg.FeatureProbe, pg.FeatureStoppedPosition,
		pg.FeatureCheckStream, pg.FeatureRewindBeside,
	}, feature) || feature == pg.FeatureProgress && !k.s.Witness
}

// Status implements pg.Controller.
func (k *Controller) Status(ctx context.Context) (pg.Status, error) {
	sampled := k.now()
	err := k.run.Effect(ctx, "look/status")
	if err == nil {
		err = k.await(ctx, "status", k.answers)
	}
	return locked(k.c, func() pg.Status {
		status := k.s.status(err)
		status.SampledAt = sampled
		if k.s.running() {
			status.GateOpen = k.gateOpen(k.s.proc) && !k.s.sessionless()
		}
		return status
	}), nil
}

// answers reports whether a status query would complete now, either by succeeding on the persistent
// session or a new one, or by being rejected immediately.
func (k *Controller) answers() bool {
	p := k.s.proc
	if p == nil || !p.postmaster.alive || p.postmaster.stopping != "" {
		return true
	}
	if p.suspended() {
		return false
	}
	if p == k.kept && !p.starting() && !k.c.without(RuleFrozenPostmaster) {
		return true // rule C18: a frozen postmaster does not affect existing sessions
	}
	if p.postmaster.frozen {
		return false
	}
	if !p.starting() {
		k.kept = p
	}
	return true
}

// status samples the server's state. If the status query got no response, the unanswered argument
// is the reason.
func (s *server) status(unanswered error) pg.Status {
	status := pg.Status{Generation: s.generation, Process: s.ended, Health: pg.HealthDead, Boot: fmt.Sprintf("%s.%d", s.Name, s.boots)}
	p := s.proc
	if p == nil {
		return status
	}
	if !p.postmaster.alive {
		status.Process, status.Health = p.postmaster.outcome(), pg.HealthUnknown
		status.Err = "postmaster has exited but its child processes are still running"
		return status
	}
	status.Postgres, status.Process, status.Health = p.pid, pg.ProcessRunning, pg.HealthUnknown
	status.SessionFailure = p.sessionFailure()
	switch {
	case p.postmaster.stopping != "":
		status.Process, status.Err = pg.ProcessStopping, "server is shutting down"
	case p.starting():
		status.Process, status.Err = pg.ProcessStarting, "server is starting up"
	case unanswered != nil:
		status.Err = unanswered.Error()
	case s.locksOut():
		status.Err = status.SessionFailure.Message
	default:
		status.Health = pg.HealthAlive
		p.fill(&status)
	}
	return status
}

func (p *process) fill(status *pg.Status) {
	s := p.s
	status.Version, status.SystemID = s.c.cfg.Version, s.disk.systemID
	status.Upstream = conninfo(p.postmaster.read.Upstream)
	status.Sync = p.postmaster.read.Sync
	status.Senders = p.sync.show(p, status.Sync)
	status.Slots, status.SlotsFrom = s.disk.slotNames(), s.disk.slotsFrom()
	status.StartedAt, status.Logical.FailoverSlots = p.started, s.c.cfg.Logical
	if s.disk.room > 0 {
		status.DiskFull = "no space left for WAL"
		status.NoSpace = true
	}
	if p.phase == phasePrimary {
		status.Role, status.Flushed, status.Writes = pg.RolePrimary, p.flushed(), p.commits
		status.Timeline = s.disk.wal.timelineAt(status.Flushed)
		status.Lineage = s.disk.lineageOf(status.Timeline)
		return
	}
	status.Role = pg.RoleStandby
	status.Received, status.ReceivedValid = p.received.lsn, p.received.valid
	if status.Replayed = p.replayed; s.Witness {
		status.OldestWAL = s.disk.wal.from
	}
	status.LowLimits = s.lowLimits()
	if u := p.startup; u != nil {
		status.ReplayPaused, status.Startup = u.paused, u.wait(p)
	}
	if r := p.receiver; r != nil && (r.state != receiverConnecting || s.c.without(RuleConnectingIsHidden)) {
		state := "streaming"
		switch r.state {
		case receiverWaiting:
			state = "waiting"
		case receiverRestarting:
			state = "restarting"
		case receiverConnecting, receiverStreaming:
		}
		status.Receiver = &pg.Receiver{State: state, Host: r.up.Host, Port: r.up.Port, Slot: r.up.Slot, Timeline: r.timeline, PID: r.pid}
	}
	if status.NoSessions = p.sessionless(); status.NoSessions {
		end := p.endInFiles()
		status.Received, status.ReceivedValid, status.Replayed = end, true, end
		status.Slots, status.SlotsFrom, status.Logical = nil, nil, pg.Status{}.Logical
		status.ReplayPaused, status.Startup, status.Senders = false, "", nil
	}
	status.Timeline = s.disk.wal.timelineAt(status.Held().LSN)
	status.Lineage = s.disk.lineageOf(status.Timeline)
}

// conninfo formats an upstream as a primary_conninfo value.
func conninfo(up pg.Upstream) string {
	if up.IsZero() {
		return ""
	}
	return fmt.Sprintf("host=%s port=%d application_name=%s", up.Host, up.Port, up.Name)
}

// WaitChange implements pg.Controller.
func (k *Controller) WaitChange(ctx context.Context, seen uint64) (uint64, error) {
	err := k.await(ctx, "a start or an end of the server", func() bool { return k.s.generation != seen })
	return locked(k.c, func() uint64 { return k.s.generation }), err
}

// OnDisk implements pg.Controller.
func (k *Controller) OnDisk(ctx context.Context) (pg.OnDisk, error) {
	var found pg.OnDisk
	err := k.effect(ctx, "look/disk", func() error {
		d := &k.s.disk
		if !k.s.running() {
			d.cloning = false // discard an interrupted clone
		}
		if err := d.complete(); err != nil {
			return fmt.Errorf("inspect data directory of %s: %w", k.s.Name, err)
		}
		found = pg.OnDisk{
			SystemID: d.systemID, Version: fmt.Sprint(k.c.cfg.Version / 10000),
			Clean: d.clean(), State: d.control.State, Standby: d.signal, Timeline: d.control.Timeline,
			Checkpoint: d.control.Checkpoint, Kept: d.kept != nil,
			Unlogged: d.clean() && !d.signal, // The model assumes that every server has such tables.
		}
		return nil
	})
	return found, err
}

// complete returns an error if the data is missing or incomplete and must not be started.
func (d *disk) complete() error {
	switch {
	case d.unfinished != "":
		return fmt.Errorf("%s was interrupted: %w", d.unfinished, pg.ErrIncompleteCopy)
	case !d.present:
		return pg.ErrNoData
	}
	return nil
}

// SelfCheck implements pg.Controller. If a call returns before its write completes, later calls fail
// without starting another write until that write has completed.
func (k *Controller) SelfCheck(ctx context.Context) error {
	err := k.session(ctx, "self-check", func(p *process) error {
		w := k.written
		switch {
		case !p.writable():
			return errors.New("server is not a primary")
		case w == nil || w.by != p:
			k.written = &selfWrite{by: p, mark: p.insert(KindFiller, nil)}
		case !w.done(k.c):
			return errors.New("previous write has not completed")
		}
		return nil
	})
	if err == nil {
		w := locked(k.c, func() *selfWrite { return k.written })
		err = k.await(ctx, "the flush", func() bool { return k.s.proc != w.by || w.done(k.c) })
		if err == nil && locked(k.c, func() bool { k.written = nil; return k.s.proc != w.by }) {
			err = pg.ErrNotRunning
		}
	}
	if err != nil {
		return fmt.Errorf("self-check of %s: %w", k.s.Name, err)
	}
	return nil
}

// CheckProgress implements pg.Controller. The model's disks never hang.
func (k *Controller) CheckProgress(ctx context.Context) error {
	if k.run.Effect(ctx, "look/progress") != nil {
		return nil //nolint:nilerr // a check that did not run has found nothing
	}
	if locked(k.c, func() bool { return k.s.proc != nil && k.s.proc.unresponsive() }) {
		return errors.New("the postmaster has been suspended by another program")
	}
	return nil
}

// selfWrite is a write issued by SelfCheck.
type selfWrite struct {
	by   *process
	mark *Record
}

func (w *selfWrite) done(c *Cluster) bool {
	waits := w.by.sync.defined && w.mark.End > w.by.sync.flush && c.without(RuleLocalReturns)
	return w.mark.End <= w.by.flushed() && !waits
}
