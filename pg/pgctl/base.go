package pgctl

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg/pgctl/internal/trial"
)

// base holds the state that all components of a controller share.
type base struct {
	cfg      Config
	clock    clock.Clock
	log      *slog.Logger
	programs process.Programs // runs PostgreSQL's tools and the user's commands
	trials   trial.Runner
	listings datadir.Listings

	// mu protects the component fields that are documented as protected by mu. It is never held
	// during a blocking call.
	mu     sync.Mutex
	closed bool // protected by mu

	wantsModule  atomic.Bool   // replaces cfg.NoCommitModule, because Reconfigure can change it
	clientWrites atomic.Uint64 // see pg.Status.Writes

	lifetime context.Context // context of background goroutines; canceled by Close
	end      context.CancelFunc
	tasks    sync.WaitGroup // background goroutines, except those that reap child processes
}

// newBase returns the state of a new controller. The lock may be nil; see assemble.
func newBase(cfg Config, lock *os.File) *base {
	b := &base{cfg: cfg, clock: cfg.Clock, log: cfg.Logger}
	b.lifetime, b.end = context.WithCancel(context.Background())
	b.programs = process.Programs{BinDir: cfg.BinDir, User: cfg.account, Lock: lock, Effects: cfg.effects}
	b.trials = trial.Runner{Programs: b.programs, Version: cfg.version, Lifetime: b.lifetime, Logger: b.log}
	b.listings.Clock = cfg.Clock
	b.wantsModule.Store(!cfg.NoCommitModule)
	return b
}

// pause sleeps for one polling interval.
func (b *base) pause(ctx context.Context) error {
	return timectx.Sleep(ctx, b.clock, b.cfg.timeouts.Poll)
}

// withStatementTimeout returns a context for a short controller query.
func (b *base) withStatementTimeout(ctx context.Context, what string) (context.Context, context.CancelFunc) {
	return timectx.With(ctx, b.clock, b.cfg.timeouts.Statement, what)
}

func (b *base) dataPath(name ...string) string {
	return filepath.Join(append([]string{b.cfg.DataDir}, name...)...)
}

func (b *base) statePath(name string) string { return filepath.Join(b.cfg.StateDir, name) }
