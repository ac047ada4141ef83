package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"

	"github.com/pghad/pghad/internal/pgquote"
)

// Session is a controller connection to a server. If a context is done during a query, Session
// closes the connection and does nothing else. In particular, it does not send the cancel request
// that pgx would send, because canceling makes PostgreSQL acknowledge a commit that is still
// waiting for its standbys.
type Session struct {
	Conn *pgconn.PgConn
	// Substitute is true if the session is on another database than requested, or is a replication
	// connection.
	Substitute bool
	// Streamed counts the bytes that StreamWAL has received.
	Streamed atomic.Uint64
}

// sessionSettings override the user's server, database and role settings in the controller's
// sessions. They ensure that a session does not wait for standbys, has no timeout other than the
// caller's, does not resolve names in user schemas, uses nothing that a standby rejects, and does
// not clutter the log. They also keep its privileges, the meaning of its SQL and the format of its
// results, all of which the owner of a database could change.
var sessionSettings = map[string]string{
	"application_name":                    "pghad",
	"synchronous_commit":                  "local",
	"statement_timeout":                   "0",
	"lock_timeout":                        "0",
	"idle_in_transaction_session_timeout": "0",
	"default_transaction_isolation":       "read committed",
	"default_transaction_read_only":       "off",
	"default_transaction_deferrable":      "off",
	"row_security":                        "on",
	"search_path":                         "pg_catalog",
	"jit":                                 "off",
	"client_encoding":                     "UTF8",
	"local_preload_libraries":             "",
	"post_auth_delay":                     "0",
	"geqo":                                "off",
	"work_mem":                            "4MB",
	"hash_mem_multiplier":                 "1",
	"max_parallel_workers_per_gather":     "0",
	"role":                                "none",
	"exit_on_error":                       "off",
	"standard_conforming_strings":         "on",
	"quote_all_identifiers":               "off",
	"transform_null_equals":               "off",
	"array_nulls":                         "on",
	"bytea_output":                        "hex",
	"extra_float_digits":                  "1",
	"datestyle":                           "ISO",
	"intervalstyle":                       "postgres",
	"timezone":                            "GMT",
}

// superuserSettings can be set only by a superuser.
var superuserSettings = map[string]string{
	"log_statement": "none", "log_min_duration_statement": "-1", "session_preload_libraries": "", "session_replication_role": "replica", // disables event triggers
	"pgaudit.log": "none", // a placeholder if pgaudit is not loaded
}

// Options formats settings as a value for libpq's options parameter.
func Options(settings map[string]string) string {
	var options []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if name != "application_name" && name != "client_encoding" { // libpq sets these itself
			options = append(options, "-c "+name+"="+strings.ReplaceAll(settings[name], " ", `\ `))
		}
	}
	return strings.Join(options, " ")
}

// SettingsOf returns the session settings for a server version and for a superuser or an ordinary
// user.
func SettingsOf(version int, superuser bool) map[string]string {
	settings := maps.Clone(sessionSettings)
	if version >= 140000 {
		settings["idle_session_timeout"] = "0"
	}
	if version >= 170000 {
		settings["transaction_timeout"] = "0"
	}
	if superuser {
		maps.Copy(settings, superuserSettings)
		if version >= 170000 {
			settings["event_triggers"] = "off" // login triggers would run before the first query
		}
	}
	return settings
}

// Address holds the address and credentials for a connection.
type Address struct {
	Host, User, Password, Database string
	Port                           int
	TLS                            TLS // the zero value disables TLS
	Purpose                        Purpose
}

// baseConfig is the shared configuration of connections without TLS. It is cached because parsing
// reads the environment and several files, and the controller connects to the local server
// frequently.
var baseConfig = sync.OnceValues(func() (*pgconn.Config, error) {
	return pgconn.ParseConfig("host=localhost user=postgres dbname=postgres sslmode=disable")
})

func (to Address) config() (*pgconn.Config, error) {
	if to.TLS.Mode != "" && to.TLS.Mode != "disable" {
		conninfo := []string{
			"host=" + pgquote.Conninfo(to.Host),
			"port=" + strconv.Itoa(to.Port),
			"user=" + pgquote.Conninfo(to.User),
			"password=" + pgquote.Conninfo(to.Password),
			"dbname=" + pgquote.Conninfo(to.Database),
			to.TLS.String(),
		}
		return pgconn.ParseConfig(strings.Join(conninfo, " "))
	}
	base, err := baseConfig()
	if err != nil {
		return nil, err
	}
	config := base.Copy()
	config.Host = to.Host
	config.Port = uint16(to.Port) //nolint:gosec // a port fits in uint16
	config.User = to.User
	config.Database = to.Database
	config.Fallbacks = nil
	return config, nil
}

// Dial opens a connection that never sends a cancel request.
func Dial(ctx context.Context, to Address, settings map[string]string) (*pgconn.PgConn, error) {
	config, err := to.config()
	if err != nil {
		return nil, fmt.Errorf("could not connect to %s: %w", net.JoinHostPort(to.Host, strconv.Itoa(to.Port)), err)
	}
	// Override any values that came from this process's environment.
	config.Password = to.Password
	config.ValidateConnect = nil
	config.RuntimeParams = settings
	config.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler { return closeOnCancel{conn.Conn()} }
	var connected atomic.Bool
	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if connected.Load() {
			return nil, errors.New("cancel requests are disabled")
		}
		return Target{Network: network, Address: addr, Database: to.Database, Purpose: to.Purpose}.Dial(ctx)
	}
	conn, err := Connect(ctx, config)
	connected.Store(true)
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return nil, fmt.Errorf("%w: %w", cause, err)
		}
		return nil, err
	}
	return conn, nil
}

// closeOnCancel interrupts a query whose context is done by closing its connection.
type closeOnCancel struct{ conn net.Conn }

func (h closeOnCancel) HandleCancel(context.Context) { _ = h.conn.Close() } // the query returns the error

func (h closeOnCancel) HandleUnwatchAfterCancel() {}

// Rows runs one statement with the simple query protocol, in one round trip.
func (s *Session) Rows(ctx context.Context, sql string) ([][]string, error) {
	rows, err := Query(ctx, s.Conn, sql)
	if err != nil {
		return nil, WithCause(ctx, err)
	}
	return rows, nil
}

// Row runs a statement that must return exactly one row. NULL is returned as "".
func (s *Session) Row(ctx context.Context, sql string) ([]string, error) {
	rows, err := s.Rows(ctx, sql)
	if err != nil {
		return nil, err
	}
	if len(rows) != 1 {
		return nil, fmt.Errorf("expected one row, got %d for query %s", len(rows), sql)
	}
	return rows[0], nil
}

func (s *Session) Exec(ctx context.Context, sql string) error {
	_, err := s.Rows(ctx, sql)
	return err
}

// Close closes the session without waiting for the server.
func (s *Session) Close() { _ = s.Conn.Conn().Close() } // a failed close loses no data

// WithCause adds the context's cancellation cause, if any, to err.
func WithCause(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

// sslRequest is the SSLRequest message of the PostgreSQL protocol.
var sslRequest = []byte{0, 0, 0, 8, 4, 210, 22, 47}

// Probe checks that the postmaster can fork a backend. It sends an SSLRequest, which the new
// backend answers with one byte without using the rest of the server. A postmaster that is
// suspended or cannot fork does not answer.
func Probe(ctx context.Context, path string) error {
	conn, err := Target{Network: "unix", Address: path, Purpose: "fork test"}.Dial(ctx)
	if err == nil {
		defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // interrupts the read or write
		if _, err = conn.Write(sslRequest); err == nil {
			_, err = io.ReadFull(conn, make([]byte, 1))
		}
		_ = conn.Close() // no session was started
	}
	if err != nil {
		return fmt.Errorf("postmaster did not start a backend: %w", WithCause(ctx, err))
	}
	return nil
}
