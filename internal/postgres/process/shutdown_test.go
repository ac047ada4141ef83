package process_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/test/testbed"
)

// plainServer is a server without a controller.
type plainServer struct {
	*testbed.PostgresServer
	t       *testing.T
	dataDir string
}

func startPlainServer(t *testing.T, parameters map[string]string) plainServer {
	t.Helper()
	s := plainServer{PostgresServer: testbed.StartPostgres(t, parameters), t: t}
	s.dataDir = s.value("SHOW data_directory")
	return s
}

func (s plainServer) value(sql string) string {
	s.t.Helper()
	values, err := s.Query(s.t.Context(), sql)
	require.NoError(s.t, err)
	return strings.Join(values, " ")
}

func (s plainServer) connect(options string) *pgconn.PgConn {
	s.t.Helper()
	conninfo := fmt.Sprintf("host=%s port=%d user=%s password=%s dbname=postgres ", s.Host(), s.Port(), s.Superuser, s.Password)
	conn, err := pgconn.Connect(s.t.Context(), conninfo+options)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = conn.Conn().Close() })
	return conn
}

func (s plainServer) await(condition string) {
	s.t.Helper()
	require.Eventually(s.t, func() bool { return s.value("SELECT ("+condition+")::text") == "true" }, time.Minute, 20*time.Millisecond)
}

// shutDown returns the reported lines, and whether the server has written its shutdown checkpoint.
func (s plainServer) shutDown(onReport func()) (lines string, clean bool, err error) {
	s.t.Helper()
	shutdown := process.Shutdown{DataDir: s.dataDir, Patience: time.Minute, Report: func(line string) {
		lines += line + "\n"
		onReport()
	}}
	err = shutdown.Run(s.t.Context())
	control, errControl := datadir.ReadControl(s.dataDir)
	require.NoError(s.t, errControl)
	return lines, control.Clean(), err
}

func TestShutdownDisconnectsClientsThatNeverConfirm(t *testing.T) {
	t.Parallel()
	for kind, command := range map[string]string{
		"logical":  "START_REPLICATION SLOT changes LOGICAL 0/0 (proto_version '1', publication_names 'everything')",
		"physical": "START_REPLICATION 0/1000000",
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := startPlainServer(t, map[string]string{"wal_level": "logical", "wal_sender_timeout": "0"})
			s.value("CREATE PUBLICATION everything FOR ALL TABLES")
			s.value("SELECT pg_create_logical_replication_slot('changes', 'pgoutput')::text")
			frontend := s.connect("replication=database").Frontend()
			frontend.Send(&pgproto3.Query{String: command})
			require.NoError(t, frontend.Flush())
			s.await("SELECT count(*) = 1 FROM pg_stat_replication WHERE state <> 'startup'")
			s.value("CREATE TABLE t AS SELECT generate_series(1, 1000)")

			lines, clean, err := s.shutDown(func() {})
			require.NoError(t, err)
			require.True(t, clean)
			require.Regexp(t, `disconnected process \d+ \(walsender `+s.Superuser, lines)
		})
	}
}

func TestShutdownLetsOnlyTheRunningArchiveCommandFinish(t *testing.T) {
	t.Parallel()
	const command = "echo start >>archived; until test -e proceed; do sleep 0.05; done; echo end >>archived"
	s := startPlainServer(t, map[string]string{"archive_mode": "on", "archive_command": command})
	for _, table := range []string{"a", "b"} {
		s.value("CREATE TABLE " + table + " ()")
		s.value("SELECT pg_switch_wal()::text")
	}
	s.await("(pg_stat_file('archived', true)).size > 0")

	lines, clean, err := s.shutDown(func() {
		require.NoError(t, os.WriteFile(filepath.Join(s.dataDir, "proceed"), nil, 0o600))
	})
	require.NoError(t, err)
	require.True(t, clean)
	require.Contains(t, lines, "waiting for archive_command")
	archived, err := os.ReadFile(filepath.Join(s.dataDir, "archived"))
	require.NoError(t, err)
	require.Equal(t, "start\nend\n", string(archived))
}

func TestShutdownWithoutProgressBecomesImmediate(t *testing.T) {
	t.Parallel()
	s := startPlainServer(t, nil)
	session := int(s.connect("").PID())
	require.NoError(t, syscall.Kill(session, syscall.SIGSTOP))

	var lines string
	shutdown := process.Shutdown{DataDir: s.dataDir, Patience: 2 * time.Second}
	shutdown.Report = func(line string) {
		lines += line + "\n"
		if strings.Contains(line, "immediately") {
			shutdown.Patience = time.Minute
			require.NoError(t, syscall.Kill(session, syscall.SIGKILL)) // The postmaster would do so after 5 s.
		}
	}
	require.ErrorIs(t, shutdown.Run(t.Context()), process.ErrNotClean)
	require.Contains(t, lines, "waiting for process "+strconv.Itoa(session))
}
