package postgres

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/recovery"
)

// Config configures a Store. Exactly one of Pool and ConnString is required.
type Config struct {
	// Pool supplies the connection settings and hooks. The store opens its own connections with
	// them, so a busy pool cannot delay a renewal. The store never closes Pool.
	Pool *pgxpool.Pool
	// ConnString is a libpq connection string or URL, for applications that do not use pgxpool.
	ConnString string
	// Tables is the prefix of the table names, optionally qualified with a schema. For example,
	// "app.locks" selects app.locks_keys, app.locks_sessions and app.locks_head. Stores with
	// different prefixes are independent. The default is "pghad".
	Tables string
	// Look is the interval at which watches poll the tables when no notification arrives. The
	// default is 2 s. A transaction-mode pooler such as PgBouncer does not forward notifications,
	// so behind one a watch can take this long to report a change.
	Look time.Duration
	// Clock measures timeouts and session expiry. The default is the system clock.
	Clock clock.Clock
	// Logger receives warnings about stalled transactions and about writes that the database has
	// lost. The default discards all messages.
	Logger *slog.Logger
}

const (
	defaultTables       = "pghad"
	defaultPollInterval = 2 * time.Second
)

// Store implements [dcs.Store] on three tables of a PostgreSQL database.
type Store struct {
	cfg Config
	sql statements

	// Renewals have a separate pool so that no other request can occupy their connection.
	pool, renewalPool *pgxpool.Pool
	connectErr        atomic.Pointer[error] // why the last connection attempt failed, or nil
	// replanMode is the query mode for reads. It does not cache plans, because a plan that was cached
	// while the table was small would keep scanning it sequentially after it has grown. Write
	// transactions avoid that with settingsSQL instead.
	replanMode pgx.QueryExecMode

	reads    batcher[*readRequest]
	checks   batcher[*checkRequest]
	writes   batcher[*writeRequest]
	expiries batcher[struct{}]
	// lockFirst is the number of upcoming write batches that will lock the head row before they
	// take their snapshot; see contendedBatches. Only sendWrites uses it.
	lockFirst int

	rule    recovery.Rule
	owned   ownedKeys
	watches watchSet
	expiry  expiryState

	ctx     context.Context // canceled by Close
	cancel  context.CancelCauseFunc
	spawnMu sync.Mutex // orders spawn against Close
	workers sync.WaitGroup
}

var _ dcs.Store = (*Store)(nil)

var tablesPattern = regexp.MustCompile(`^([A-Za-z_][A-Za-z0-9_]{0,62}\.)?[A-Za-z_][A-Za-z0-9_]{0,40}$`)

// Open returns a Store. It does not connect to the database. The caller must call [Store.Close].
func Open(cfg Config) (*Store, error) {
	cfg.Tables = cmp.Or(cfg.Tables, defaultTables)
	if cfg.Look <= 0 {
		cfg.Look = defaultPollInterval
	}
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	switch {
	case (cfg.Pool == nil) == (cfg.ConnString == ""):
		return nil, fmt.Errorf("postgres: exactly one of Pool and ConnString must be set: %w", dcs.ErrInvalid)
	case !tablesPattern.MatchString(cfg.Tables):
		return nil, fmt.Errorf("postgres: invalid Tables %q: use a name such as locks or app.locks, made of letters, digits and underscores: %w",
			cfg.Tables, dcs.ErrInvalid)
	}
	s := &Store{cfg: cfg, sql: statementsFor(cfg.Tables)}
	if err := s.openPools(); err != nil {
		return nil, fmt.Errorf("postgres: invalid connection settings: %w: %w", err, dcs.ErrInvalid)
	}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	s.reads = batcher[*readRequest]{store: s, send: s.sendReads}
	s.checks = batcher[*checkRequest]{store: s, send: s.sendChecks}
	s.writes = batcher[*writeRequest]{store: s, send: s.sendWrites, writes: true, newFilter: independentWrites}
	s.expiries = batcher[struct{}]{store: s, send: s.sendExpiry}
	s.watches.changed = make(chan struct{}, 1)
	s.expiry.epoch = cfg.Clock.Now()
	return s, nil
}

// Close implements [dcs.Store]. It closes the store's own connections and leaves Config.Pool open.
func (s *Store) Close() error {
	s.spawnMu.Lock()
	s.cancel(dcs.ErrClosed)
	s.spawnMu.Unlock()
	s.watches.closeAll()
	s.workers.Wait()
	s.pool.Close()
	s.renewalPool.Close()
	return nil
}

// spawn runs f in a goroutine that Close waits for. It does nothing if the store is closed.
func (s *Store) spawn(f func()) {
	s.spawnMu.Lock()
	defer s.spawnMu.Unlock()
	if s.ctx.Err() == nil {
		s.workers.Go(f)
	}
}
