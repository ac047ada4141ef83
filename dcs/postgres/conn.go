package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/recovery"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/outcome"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	minBackoff = 50 * time.Millisecond
	maxBackoff = time.Second

	// poolSize limits each of the store's two pools. Connections are opened on demand, and a
	// lightly loaded store uses one from each pool.
	poolSize = 4
	// These defaults keep an unreachable host from occupying a pool slot for minutes.
	defaultConnectTimeout = 5 * time.Second
	defaultPingTimeout    = 2 * time.Second

	// replicationCanceled is set in a connection's CustomData when the server has stopped waiting
	// for a synchronous standby.
	replicationCanceled = "pghad.replication_canceled"
)

// SQLSTATE codes that the store handles outside of classify.
const (
	codeReadOnly    = "25006"
	codeDeadlock    = "40P01"
	codeLockTimeout = "55P03"
)

var (
	// errStandby rejects a standby, which may not have replayed all acknowledged commits yet.
	errStandby = fmt.Errorf("%w: the server is a standby; if the connection string lists several hosts, add target_session_attrs=read-write",
		dcs.ErrUnavailable)
	errNotReplicated = errors.New("the wait for synchronous replication was canceled")
)

// openPools creates the store's pools from the application's connection settings.
func (s *Store) openPools() (err error) {
	var cfg *pgxpool.Config
	if s.cfg.Pool != nil {
		cfg = s.cfg.Pool.Config()
	} else if cfg, err = pgxpool.ParseConfig(s.cfg.ConnString); err != nil {
		return err
	} else {
		cfg.BeforeConnect = rereadCredentials(s.cfg.ConnString)
	}
	cfg.MaxConns = poolSize
	cfg.MinConns = 0
	cfg.MinIdleConns = 0
	cfg.PingTimeout = cmp.Or(cfg.PingTimeout, defaultPingTimeout)
	cfg.ConnConfig.ConnectTimeout = cmp.Or(cfg.ConnConfig.ConnectTimeout, defaultConnectTimeout)
	s.replanMode = cfg.ConnConfig.DefaultQueryExecMode
	if s.replanMode == pgx.QueryExecModeCacheStatement {
		s.replanMode = pgx.QueryExecModeCacheDescribe
	}
	onNotice := cfg.ConnConfig.OnNotice
	cfg.ConnConfig.OnNotice = func(conn *pgconn.PgConn, notice *pgconn.Notice) {
		// A COMMIT that is canceled while it waits for a standby succeeds with only a warning.
		// The warning has no SQLSTATE of its own, and its text depends on lc_messages.
		if notice.Routine == "SyncRepWaitForLSN" {
			conn.CustomData()[replicationCanceled] = true
		}
		if onNotice != nil {
			onNotice(conn, notice)
		}
	}
	if s.pool, err = pgxpool.NewWithConfig(context.Background(), cfg); err != nil {
		return err
	}
	if s.renewalPool, err = pgxpool.NewWithConfig(context.Background(), cfg.Copy()); err != nil {
		s.pool.Close()
	}
	return err
}

// Exposure supplies the result of [dcs.Exposure]. An sslmode that falls back to plain text, such as
// prefer, counts as no TLS.
func (s *Store) Exposure() error {
	cfg := s.pool.Config().ConnConfig
	for _, server := range append(cfg.Fallbacks, &pgconn.FallbackConfig{Host: cfg.Host, TLSConfig: cfg.TLSConfig}) {
		link := exposure.Link{Service: "PostgreSQL", Addresses: []string{server.Host}, TLS: server.TLSConfig != nil, Login: true}
		if err := link.Check(); err != nil {
			return err
		}
	}
	return nil
}

// rereadCredentials returns a hook that loads the password file and the certificates for each connection.
func rereadCredentials(connString string) func(context.Context, *pgx.ConnConfig) error {
	parse := recovery.KeepLast(func() (*pgconn.Config, error) { return pgconn.ParseConfig(connString) })
	return func(_ context.Context, cfg *pgx.ConnConfig) error {
		// A changed environment or service file must not move the store to another server.
		sameServer := func(a, b *pgconn.FallbackConfig) bool { return a.Host == b.Host && a.Port == b.Port }
		now, err := parse()
		if err == nil && now.Host == cfg.Host && slices.EqualFunc(now.Fallbacks, cfg.Fallbacks, sameServer) {
			cfg.Password = cmp.Or(now.Password, cfg.Password)
			cfg.TLSConfig = now.TLSConfig
			cfg.Fallbacks = now.Fallbacks
		}
		return nil
	}
}

// call describes a method call for its error messages.
type call struct {
	op, object string
	writes     bool
}

// interrupted returns the error for a call whose context ended before it could have any effect. It
// returns nil while the context is alive.
func (c call) interrupted(ctx context.Context) error {
	if c.writes {
		return outcome.NotSent(ctx, c.op, c.object)
	}
	return outcome.Read(ctx, c.op, c.object)
}

// request is a function that runs statements on a connection. It must call the sent callback before
// it sends anything that could commit. From then on, losing the connection makes the outcome
// unknown.
type request func(ctx context.Context, conn *pgx.Conn, sent func()) error

// do runs a request that is not batched.
func (s *Store) do(ctx context.Context, pool *pgxpool.Pool, c call, run request) error {
	if err := cmp.Or(context.Cause(ctx), context.Cause(s.ctx)); err != nil {
		return s.callError(ctx, c, err)
	}
	running, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(s.ctx, func() { cancel(dcs.ErrClosed) })()
	return s.callError(ctx, c, s.exec(running, pool, run))
}

// callError returns the error to report for a call that ended with err.
func (s *Store) callError(ctx context.Context, c call, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, dcs.ErrAmbiguous), errors.Is(err, dcs.ErrConflict), errors.Is(err, dcs.ErrSessionLost):
	case ctx.Err() != nil:
		if last := s.connectErr.Load(); last != nil {
			return fmt.Errorf("%w; last connection error: %w", c.interrupted(ctx), *last)
		}
		return c.interrupted(ctx)
	case s.ctx.Err() != nil:
		err = dcs.ErrClosed
	}
	return fmt.Errorf("%s %s: %w", c.op, c.object, err)
}

// exec runs a request. As long as the request has not been sent, exec reconnects with backoff until
// ctx ends. Every error wraps a sentinel of package dcs.
func (s *Store) exec(ctx context.Context, pool *pgxpool.Pool, run request) error {
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		sent := false
		disconnected, err := s.attempt(ctx, pool, func(conn *pgx.Conn) error { return run(ctx, conn, func() { sent = true }) })
		switch {
		case err == nil:
			return nil
		case sent && !rejected(err):
			return fmt.Errorf("%w: %w", dcs.ErrAmbiguous, errors.Join(err, context.Cause(ctx)))
		case !disconnected || !transient(err) || timectx.Sleep(ctx, s.cfg.Clock, backoff) != nil:
			return s.classify(err)
		}
	}
}

// attempt calls run with a pooled connection. It reports whether the connection failed.
func (s *Store) attempt(ctx context.Context, pool *pgxpool.Pool, run func(*pgx.Conn) error) (disconnected bool, err error) {
	pooled, err := pool.Acquire(ctx)
	if err != nil {
		if last := err; ctx.Err() == nil {
			s.connectErr.Store(&last)
		}
		return true, err
	}
	s.connectErr.Store(nil)
	conn := pooled.Conn()
	finish := s.rule.Begin(s.cfg.Clock, strconv.FormatBool(pool == s.renewalPool))
	if err = run(conn); finish(err) {
		pool.Reset() // The other connections probably share the fault.
	}
	switch {
	case conn.IsClosed():
		// Remove the connection from the pool. Otherwise it would occupy its slot for up to 15 s
		// while pgx tries to reach the server.
		pooled.Hijack()
		return err != nil && !rejected(err), err
	case errors.Is(err, errStandby) || sqlState(err) == codeReadOnly:
		_ = conn.Close(ctx) // a new connection may reach the current primary
	}
	pooled.Release() // closes a connection that is still in a transaction
	return false, err
}

// newTransaction returns a pipeline that starts a write transaction. The caller adds its statements
// and calls commit, so that no row lock is held across a network round trip.
func newTransaction() *pgx.Batch {
	pipeline := &pgx.Batch{}
	pipeline.Queue(beginSQL)
	pipeline.Queue(settingsSQL)
	return pipeline
}

// commit sends a pipeline from newTransaction, followed by COMMIT. It succeeds only if the
// synchronous standbys, if there are any, have acknowledged the commit.
func commit(ctx context.Context, conn *pgx.Conn, pipeline *pgx.Batch) error {
	delete(conn.PgConn().CustomData(), replicationCanceled)
	pipeline.Queue(commitSQL)
	err := conn.SendBatch(ctx, pipeline).Close()
	if err == nil && conn.PgConn().CustomData()[replicationCanceled] != nil {
		return errNotReplicated
	}
	return err
}

// sqlState returns the SQLSTATE of err, or "" if the error did not come from the server.
func sqlState(err error) string {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.Code
	}
	return ""
}

// transient reports whether reconnecting can fix a connection error: the server is unreachable,
// starting, shutting down, or out of connection slots.
func transient(err error) bool {
	switch sqlState(err) {
	case "", "57P01", "57P02", "57P03", "53300":
		return true
	}
	return false
}

// rejected reports whether err proves that nothing was committed. A FATAL error does not, because
// it can arrive after the commit.
func rejected(err error) bool {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.SeverityUnlocalized == "ERROR"
	}
	return dcs.SurelyNotDone(err)
}

// classify wraps the error of a request that had no effect in the matching sentinel of package dcs.
func (s *Store) classify(err error) error {
	if dcs.SurelyNotDone(err) {
		return err
	}
	switch sqlState(err) {
	case "28000", "28P01", "3D000":
		return fmt.Errorf("%w: %w", dcs.ErrDenied, err)
	case "42501":
		return fmt.Errorf("%w: %w; the role needs %s", leasing.ErrMissingPrivileges, err, s.sql.privileges)
	case "42P01", "3F000":
		return fmt.Errorf("%w: the store's tables do not exist; call Migrate once: %w", dcs.ErrUnavailable, err)
	case codeReadOnly:
		return errStandby
	case "22021", "22P05":
		return fmt.Errorf("%w: the database encoding cannot represent a character: %w", dcs.ErrInvalid, err)
	}
	return fmt.Errorf("%w: %w", dcs.ErrUnavailable, err)
}
