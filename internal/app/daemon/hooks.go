package daemon

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/callbacks"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

const (
	// hookPollInterval is the interval at which the node's status is polled for state changes.
	hookPollInterval = 100 * time.Millisecond
	// unusedHookPollInterval applies while nothing is configured. The state is still tracked, so that
	// a callback that is added later does not run for an old change.
	unusedHookPollInterval = time.Second
	// hookShutdownTimeout is how long pghad waits for the final callbacks when it exits.
	hookShutdownTimeout = 10 * time.Second
)

// hooks runs the user's callbacks when the state of PostgreSQL changes.
type hooks struct {
	runner     *callbacks.Runner
	announce   func(context.Context, callbacks.State) error // may be nil
	configured chan struct{}                                // wakes run after a change of the commands
}

func newHooks(cfg *config.Config, announce func(context.Context, callbacks.State) error, logger *slog.Logger) *hooks {
	h := &hooks{announce: announce, configured: make(chan struct{}, 1)}
	h.runner = callbacks.New(h.commandsOf(cfg), logger)
	return h
}

func (h *hooks) commandsOf(cfg *config.Config) callbacks.Config {
	c := cfg.Callbacks
	return callbacks.Config{
		Cluster:      cfg.Cluster,
		OnStart:      c.OnStart,
		OnStop:       c.OnStop,
		OnRestart:    c.OnRestart,
		OnReload:     c.OnReload,
		OnRoleChange: c.OnRoleChange,
		PoolerOpen:   cfg.Pooler.Open,
		PoolerClose:  cfg.Pooler.Close,
		Timeout:      c.Timeout,
		Announce:     h.announce,
	}
}

// configure switches to the callbacks in cfg. If any changed key is in the postgres section, it
// also triggers the reload callback.
func (h *hooks) configure(cfg *config.Config, changed []string) {
	if h == nil {
		return
	}
	h.runner.Configure(h.commandsOf(cfg))
	select {
	case h.configured <- struct{}{}:
	default:
	}
	if slices.ContainsFunc(changed, func(key string) bool { return strings.HasPrefix(key, "postgres.") }) {
		h.runner.Reloaded()
	}
}

// withPooler makes the health checks wait for pooler.open. Otherwise a load balancer would send
// clients to a pooler that still rejects them.
func (h *hooks) withPooler(cfg *api.HandlerConfig) error {
	cfg.Health = poolerHealth{cfg.Health, h.runner}
	return nil
}

// poolerHealth adds the state of the connection pooler to a node's health.
type poolerHealth struct {
	node   api.HealthReporter
	runner *callbacks.Runner
}

// Health implements api.HealthReporter.
func (p poolerHealth) Health() api.Health {
	health := p.node.Health()
	health.PoolerClosed = p.runner.PoolerClosed()
	return health
}

// run reports the node's state to the callbacks until ctx is canceled. It then checks the server
// directly, because the node may have left it running.
func (h *hooks) run(ctx context.Context, node interface{ Status() ha.NodeStatus }, server interface {
	Status(ctx context.Context) (pg.Status, error)
},
) {
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})
	go func() {
		defer close(done)
		h.runner.Run(running)
	}()
	for ctx.Err() == nil {
		h.runner.SetState(callbackState(node.Status(), time.Now()))
		interval := hookPollInterval
		if h.runner.Unused() {
			interval = timectx.UntilTick(unusedHookPollInterval)
		}
		select {
		case <-time.After(interval):
		case <-h.configured:
		case <-ctx.Done():
		}
	}
	stop()
	<-done
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), hookShutdownTimeout)
	defer cancel()
	if left, err := server.Status(last); err == nil && left.Health == pg.HealthDead {
		h.runner.Finish(last, callbacks.Stopped)
	}
}

// callbackState returns the state of the server as clients see it.
func callbackState(status ha.NodeStatus, now time.Time) callbacks.State {
	switch s := status.Server; {
	case status.At.IsZero():
	case s.Health == pg.HealthDead:
		return callbacks.Stopped
	case s.Health != pg.HealthAlive:
	case s.Role == pg.RoleStandby:
		return callbacks.Replica
	case s.Role == pg.RolePrimary && status.Admitted && status.WritableUntil.After(now):
		return callbacks.Primary
	}
	return callbacks.Unknown
}
