package replace

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// Host provides what the daemon derives from a configuration.
type Host interface {
	// Controller returns the configuration of the node's PostgreSQL controller. Unless binDir is empty,
	// it overrides postgres.bin_dir.
	Controller(cfg *config.Config, binDir string, logger *slog.Logger) pgctl.Config
	// Outage returns an error if the cluster accepts no writes, or if a node or store member is down.
	Outage(ctx context.Context, cfg *config.Config, store dcs.Store, records stored.Cluster) error
}

// Agent holds the state of data replacements from one run of the node to the next. For each run, the
// daemon calls Resume, NewRun and ResumePrimary, then Run.Background and Run.CollectStatistics
// alongside the node, and finally Run.Finish.
type Agent struct {
	Logger *slog.Logger

	host      Host
	store     dcs.Store
	serveIdle func(context.Context, *config.Config)
	// online is the replacement for which the last run has ended, or nil.
	online *onlineReplacement
}

// NewAgent returns an Agent, which calls serveIdle to keep the REST API up while no node runs.
func NewAgent(host Host, store dcs.Store, serveIdle func(context.Context, *config.Config), logger *slog.Logger) *Agent {
	return &Agent{Logger: logger, host: host, store: store, serveIdle: serveIdle}
}

// Close releases the lock that holds off failovers.
func (a *Agent) Close() { a.setOnline(nil) }

func (a *Agent) setOnline(next *onlineReplacement) {
	if a.online != nil {
		a.online.unlock()
	}
	a.online = next
}

// Node is the node of one run.
type Node struct {
	*ha.Node

	Config func() *config.Config // the configuration in effect
	Peers  *api.Client           // nil without a REST API
}

// Run serves the requests for an online upgrade or restore during one run of the node. It accepts at
// most one of them, and then stops the node.
type Run struct {
	*Agent

	lifetime context.Context // canceled when the node starts to stop
	cancel   context.CancelCauseFunc
	node     Node

	step       atomic.Pointer[string]     // the current step of a request, for its progress
	unarchived atomic.Pointer[pg.Warning] // see Warnings
	accepted   atomic.Pointer[onlineReplacement]

	busy      sync.Mutex   // held during a request; guards the field below
	rehearsed UpgradeOrder // the version and the term of the last successful rehearsal
}

// NewRun prepares one run of the node. The caller must call Finish.
func (a *Agent) NewRun(ctx context.Context) *Run {
	lifetime, cancel := context.WithCancelCause(ctx)
	return &Run{Agent: a, lifetime: lifetime, cancel: cancel}
}

// Attach sets the node before the REST API is served. It returns the context to run the node with.
func (o *Run) Attach(node Node) context.Context {
	o.node = node
	o.checkRetired()
	return o.lifetime
}

// StopNode stops the node. For a data replacement, the node always drains and stops its server,
// regardless of on_exit.
func (o *Run) StopNode(cause error) {
	if errors.Is(cause, ErrReplaced) {
		cause = errors.Join(cause, ha.ExitPause.Cause())
	}
	o.cancel(cause)
}

// AfterDrain implements ha.NodeConfig.AfterDrain.
func (o *Run) AfterDrain(ctx context.Context) {
	if r := o.accepted.Load(); r != nil && errors.Is(context.Cause(o.lifetime), ErrReplaced) {
		r.afterDrain(ctx)
	}
}

// Finish performs the accepted replacement, if any, after the node has stopped with the given error.
// It reports whether the node must run again. Otherwise the agent exits with the returned error.
func (o *Run) Finish(ctx context.Context, cfg *config.Config, stopped error) (again bool, _ error) {
	o.StopNode(nil)
	o.busy.Lock() // waits for the current request
	o.setOnline(o.accepted.Load())
	o.busy.Unlock()
	if o.online != nil {
		o.serveIdle(ctx, cfg)
		if err := o.online.finish(ctx, stopped); err != nil {
			return false, err
		}
	}
	switch replaced := errors.Is(stopped, ErrReplaced); {
	case ctx.Err() != nil && replaced:
		return false, nil // cancellation is a normal shutdown
	case ctx.Err() != nil, stopped == nil, !replaced && !isBehind(ctx, cfg, o.store, o.Logger):
		return false, stopped
	}
	o.serveIdle(ctx, cfg)
	awaitClaimRelease(ctx, cfg, o.store, o.Logger)
	return true, nil
}
