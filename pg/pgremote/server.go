// Package pgremote accesses a PostgreSQL server that is started, stopped and promoted by something
// else, such as repmgr, Patroni or an operator. It implements the operations that ha/syncrep needs
// using only SQL.
package pgremote

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/jackc/pgx/v5"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Server is a primary or standby server. Each method call opens a new session, so that it sees the
// configuration that the postmaster loaded most recently.
type Server struct {
	cfg   *pgx.ConnConfig
	clock clock.Clock
}

var _ pg.SyncSetter = (*Server)(nil)

// Connect returns a Server for a connection string in URI or keyword/value format. It does not open
// a connection.
//
// The user must be a superuser. In PostgreSQL 15 and later, it can instead be a member of
// pg_monitor and pg_checkpoint that has permission to run ALTER SYSTEM SET
// synchronous_standby_names and to call pg_reload_conf.
//
// Nothing else may set synchronous_standby_names on the server, including its command line.
func Connect(conninfo string) (*Server, error) {
	cfg, err := pgx.ParseConfig(conninfo)
	if err != nil {
		return nil, fmt.Errorf("invalid connection string: %w", err)
	}
	return &Server{cfg: cfg, clock: clock.New()}, nil
}

// withConn runs f in a new session. The driver may cancel a running statement when ctx is done.
// That is safe because none of the statements in this package waits for a standby, so a
// cancellation cannot acknowledge an unreplicated commit.
func (s *Server) withConn(ctx context.Context, op string, f func(*pgx.Conn) error) error {
	conn, err := pgx.ConnectConfig(ctx, s.cfg.Copy())
	if err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }() // a failed close loses no data
	if err := f(conn); err != nil {
		return fmt.Errorf("%s: %w", op, err)
	}
	return nil
}

// Started returns the postmaster's start time.
func (s *Server) Started(ctx context.Context) (at time.Time, err error) {
	err = s.withConn(ctx, "query postmaster start time", func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SELECT pg_postmaster_start_time()").Scan(&at)
	})
	return at, err
}

const pollInterval = 10 * time.Millisecond

// SetSync implements pg.SyncSetter. It writes the setting to postgresql.auto.conf and also works on
// a standby.
func (s *Server) SetSync(ctx context.Context, setting pg.SyncSetting) error {
	value := "'" + strings.ReplaceAll(setting.String(), "'", "''") + "'"
	err := s.withConn(ctx, "set synchronous_standby_names", func(conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, "ALTER SYSTEM SET synchronous_standby_names = "+value); err != nil {
			return err
		}
		_, err := conn.Exec(ctx, "SELECT pg_reload_conf()")
		return err
	})
	for err == nil {
		var view pg.SyncView
		if view, err = s.SyncView(ctx); err != nil || view.Setting.Equal(setting) {
			return err
		}
		if ctxErr := timectx.Sleep(ctx, s.clock, pollInterval); ctxErr != nil {
			return fmt.Errorf("synchronous_standby_names is still '%s' after the reload; check whether it is set on the command line: %w", view.Setting, ctxErr)
		}
	}
	return err
}

// SyncView implements pg.SyncSetter.
func (s *Server) SyncView(ctx context.Context) (view pg.SyncView, err error) {
	err = s.withConn(ctx, "query synchronous replication state", func(conn *pgx.Conn) error {
		var setting, flush string
		err := conn.QueryRow(ctx, `SELECT current_setting('synchronous_standby_names'),
 CASE WHEN pg_is_in_recovery() THEN '0/0' ELSE pg_current_wal_flush_lsn()::text END`).Scan(&setting, &flush)
		if err != nil {
			return err
		}
		if view.Setting, err = pg.ParseSyncSetting(setting); err != nil {
			return err
		}
		if view.Flush, err = pg.ParseLSN(flush); err != nil {
			return err
		}
		view.Senders, err = senders(ctx, conn)
		return err
	})
	return view, err
}

func senders(ctx context.Context, conn *pgx.Conn) ([]pg.Walsender, error) {
	rows, err := conn.Query(ctx, `SELECT pid, application_name, state, coalesce(flush_lsn, '0/0')::text,
 coalesce(replay_lsn, '0/0')::text, sync_state, sync_priority
 FROM pg_stat_replication WHERE state IS NOT NULL ORDER BY application_name, pid`)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (s pg.Walsender, err error) {
		var flush, replay string
		if err := row.Scan(&s.PID, &s.Name, &s.State, &flush, &replay, &s.Sync, &s.Priority); err != nil {
			return s, err
		}
		if s.Flush, err = pg.ParseLSN(flush); err != nil {
			return s, err
		}
		s.Replay, err = pg.ParseLSN(replay)
		return s, err
	})
}

// Checkpoint implements pg.SyncSetter.
func (s *Server) Checkpoint(ctx context.Context) error {
	return s.withConn(ctx, "checkpoint", func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "CHECKPOINT")
		return err
	})
}
