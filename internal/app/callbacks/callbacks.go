package callbacks

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// State is the state of a node's PostgreSQL server as clients see it.
type State string

const (
	// Unknown means that the server is not responding or has not been checked yet. It triggers no
	// commands.
	Unknown State = ""
	Stopped State = "stopped"
	Replica State = "replica"
	// Primary means that client access is open and the node holds a write lease.
	Primary State = "primary"
)

// Config holds the commands, each as a program and its arguments. An empty command is skipped. As
// in Patroni, callbacks receive three more arguments: the action, the role and the cluster name.
type Config struct {
	Cluster      string
	OnStart      []string
	OnStop       []string
	OnRestart    []string
	OnReload     []string
	OnRoleChange []string
	// PoolerOpen and PoolerClose are retried until they succeed.
	PoolerOpen  []string
	PoolerClose []string
	Timeout     time.Duration // a command is killed after this time
	// Announce, if not nil, publishes the state. It is retried until it succeeds, and then repeated
	// periodically because the published state can be lost.
	Announce func(context.Context, State) error
}

const (
	minBackoff       = time.Second // initial backoff for pooler commands and announcements
	maxBackoff       = 30 * time.Second
	announceTimeout  = 5 * time.Second
	announceInterval = time.Minute
	untilChanged     = time.Duration(1<<63 - 1)
)

// Runner runs the commands. SetState, Reloaded and Configure are safe for concurrent use.
type Runner struct {
	logger *slog.Logger

	mu      sync.Mutex // protects the next four fields; never held while a command runs
	cfg     Config
	state   State // the latest state
	reloads int
	changed chan struct{} // closed on the next change

	reported progress // owned by runCallback
	pooler   pooler   // owned by syncPooler

	// openTried is true if pooler.open has finished since the node became the primary.
	openTried atomic.Bool

	pause time.Duration // backoff after a failed announcement; owned by announce
}

// New returns a Runner. It runs no commands until Run is called.
func New(cfg Config, logger *slog.Logger) *Runner {
	return &Runner{logger: logger, cfg: cfg, changed: make(chan struct{})}
}

// Configure replaces the commands.
func (r *Runner) Configure(cfg Config) { r.change(func() { r.cfg = cfg }) }

// Unused reports whether nothing is configured that depends on the state.
func (r *Runner) Unused() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.cfg
	commands := slices.Concat(c.OnStart, c.OnStop, c.OnRestart, c.OnReload, c.OnRoleChange, c.PoolerOpen, c.PoolerClose)
	return c.Announce == nil && len(commands) == 0
}

// SetState records the current state of the server. Unknown is ignored.
func (r *Runner) SetState(state State) {
	if _, before, _, _ := r.snapshot(); state != before && state != Unknown {
		r.change(func() { r.state = state })
	}
}

// Reloaded records that the server's configuration was reloaded.
func (r *Runner) Reloaded() { r.change(func() { r.reloads++ }) }

func (r *Runner) change(set func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	set()
	close(r.changed)
	r.changed = make(chan struct{})
}

func (r *Runner) snapshot() (cfg Config, state State, reloads int, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.cfg, r.state, r.reloads, r.changed
}

// Run runs the commands until ctx is canceled.
func (r *Runner) Run(ctx context.Context) {
	var wait sync.WaitGroup
	for _, step := range []func(context.Context) time.Duration{r.runCallback, r.syncPooler, r.announce} {
		wait.Go(func() {
			for ctx.Err() == nil {
				_, _, _, changed := r.snapshot()
				pause := step(ctx)
				if pause == 0 {
					continue
				}
				again := time.NewTimer(pause)
				select {
				case <-changed:
				case <-again.C:
				case <-ctx.Done():
				}
				again.Stop()
			}
		})
	}
	wait.Wait()
}

// Finish runs the commands for the final state. It must be called after Run has returned.
func (r *Runner) Finish(ctx context.Context, state State) {
	r.SetState(state)
	var wait sync.WaitGroup
	wait.Go(func() { r.runCallback(ctx) })
	wait.Go(func() { r.syncPooler(ctx) })
	wait.Go(func() { r.announce(ctx) })
	wait.Wait()
}

// announce publishes the latest state. It returns how long to wait before calling it again.
func (r *Runner) announce(ctx context.Context) time.Duration {
	cfg, state, _, _ := r.snapshot()
	if cfg.Announce == nil || state == Unknown {
		return untilChanged
	}
	requestCtx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	if err := cfg.Announce(requestCtx, state); err != nil {
		r.pause = min(max(minBackoff, 2*r.pause), maxBackoff)
		r.logger.WarnContext(ctx, "could not publish the node's role; retrying", "role", string(state), "error", err)
		return r.pause
	}
	r.pause = 0
	return announceInterval
}

// runCallback runs the callback that is due, if any. It returns how long to wait before calling it
// again.
func (r *Runner) runCallback(ctx context.Context) time.Duration {
	cfg, state, reloads, _ := r.snapshot()
	action, command := r.reported.next(cfg, state, reloads)
	if action == "" {
		return untilChanged
	}
	if len(command) > 0 {
		command = slices.Concat(command, []string{action, string(r.reported.role), cfg.Cluster})
		_ = r.run(ctx, cfg.Timeout, action, command, func(newest State) bool { return newest != state }) // run logs the error.
	}
	return 0
}

// progress tracks what has been reported to the callbacks.
type progress struct {
	state   State // the last reported state
	role    State // the last reported role, Primary or Replica
	reloads int
}

// next returns the action that is due and its command. The action is empty if none is due.
func (p *progress) next(cfg Config, state State, reloads int) (action string, command []string) {
	before := *p
	p.state = state
	p.reloads = reloads
	if state == Primary || state == Replica {
		p.role = state
	}
	switch {
	case state == before.state && reloads != before.reloads && p.role == state:
		return "on_reload", cfg.OnReload
	case state == before.state, state == Stopped && before.state == Unknown:
		return "", nil
	case state == Stopped:
		return "on_stop", cfg.OnStop
	case before.role == Unknown:
		return "on_start", cfg.OnStart
	case before.role != state:
		return "on_role_change", cfg.OnRoleChange
	}
	return "on_restart", cfg.OnRestart
}

// pooler is the last known state of the connection pooler. It is unknown at startup.
type pooler struct {
	known, open bool
	pause       time.Duration
}

// PoolerClosed reports whether PoolerOpen is configured and has not run yet for this primary. A
// failed attempt counts as a run, so that a broken pooler does not hide the primary from clients
// that connect directly.
func (r *Runner) PoolerClosed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.cfg.PoolerOpen) > 0 && !r.openTried.Load()
}

// syncPooler opens the connection pooler on a primary and closes it on any other node. It returns
// how long to wait before calling it again.
func (r *Runner) syncPooler(ctx context.Context) time.Duration {
	cfg, state, _, _ := r.snapshot()
	open := state == Primary
	action := "pooler.close"
	command := cfg.PoolerClose
	if open {
		action = "pooler.open"
		command = cfg.PoolerOpen
	}
	upToDate := r.pooler.known && r.pooler.open == open
	if state == Unknown || len(command) == 0 || upToDate {
		r.openTried.Store(open)
		return untilChanged
	}
	if !open {
		r.openTried.Store(false)
	}
	err := r.run(ctx, cfg.Timeout, action, command, func(newest State) bool { return open != (newest == Primary) })
	r.openTried.Store(open)
	if err == nil {
		r.pooler = pooler{known: true, open: open}
		return 0
	}
	r.pooler = pooler{pause: min(max(minBackoff, 2*r.pooler.pause), maxBackoff)}
	return r.pooler.pause
}
