package pgctl_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// testTimeout limits every wait in these tests. Only a failing test reaches it.
const testTimeout = 90 * time.Second

// needPostgres is like testbed.NeedPostgres, but when run as root it also requires the postgres
// user.
func needPostgres(tb testing.TB) string {
	tb.Helper()
	dir := testbed.NeedPostgres(tb)
	if _, err := user.Lookup("postgres"); os.Geteuid() == 0 && err != nil {
		if os.Getenv("CI") == "true" {
			tb.Fatalf("running these tests as root requires the postgres user: %v", err)
		}
		testbed.Skipf(tb, "running these tests as root requires the postgres user: %v", err)
	}
	return dir
}

// node is a test server and its controller.
type node struct {
	*pgctl.Controller
	tb   testing.TB
	cfg  pgctl.Config
	name string
}

// newNode creates a controller with its own directories and port. At the end of the test, the
// server is stopped and the directories are removed.
func newNode(tb testing.TB, name string, edit ...func(*pgctl.Config)) *node {
	tb.Helper()
	bin := needPostgres(tb)
	root, err := os.MkdirTemp("", "pgctl") //nolint:usetesting // the server's user needs access, and the socket path must be short
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, testbed.RemoveAll(root)) })
	require.NoError(tb, os.Chmod(root, 0o755))
	cfg := pgctl.Config{
		BinDir:              bin,
		DataDir:             filepath.Join(root, "data"),
		StateDir:            filepath.Join(root, "state"),
		ListenHost:          "127.0.0.1",
		Port:                freePort(tb),
		Name:                name,
		ReplicationPassword: `s:e\cr'et"`,
		Parameters:          map[string]string{"shared_buffers": "16MB", "max_connections": "30", "autovacuum": "off"},
		InitArgs:            usualInitArgs(),
		NoCommitModule:      true,            // see withModule
		NoGuard:             true,            // see underGuard
		SelfCheckTimeout:    testTimeout / 3, // a check that must time out uses shortCtx
		HBA:                 []string{"local all client trust"},
		Logger:              slog.New(slog.NewTextHandler(tb.Output(), &slog.HandlerOptions{Level: slog.LevelError + 1})),
	}
	cfg.Timeouts().Connect = testTimeout / 3 // connecting can be slow on a busy host
	for _, change := range edit {
		change(&cfg)
	}
	n := &node{tb: tb, cfg: cfg, name: name}
	n.open()
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		require.NoError(tb, n.Stop(ctx, pg.StopImmediate))
		require.NoError(tb, n.Close())
		if tb.Failed() {
			tb.Logf("log of %s:\n%s", name, n.log())
		}
	})
	return n
}

// open creates a new controller, as a restarted agent does.
func (n *node) open() {
	n.tb.Helper()
	controller, err := pgctl.New(n.cfg)
	require.NoError(n.tb, err)
	n.Controller = controller
}

// freePort returns a port below the ephemeral range, so that an outgoing connection of a parallel
// test cannot take it before the server listens.
func freePort(tb testing.TB) int {
	tb.Helper()
	ports, err := testbed.FreePorts(1)
	require.NoError(tb, err)
	return ports[0]
}

func (n *node) log() string {
	text, err := os.ReadFile(filepath.Join(n.cfg.StateDir, "postgresql.log"))
	if err != nil {
		return err.Error()
	}
	return string(text)
}

func (n *node) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	n.tb.Cleanup(cancel)
	return ctx
}

// up returns this node as the upstream for the named standby.
func (n *node) up(standby string) pg.Upstream {
	return pg.Upstream{Host: "127.0.0.1", Port: n.cfg.Port, Name: standby}
}

// connect opens a client session as user.
func (n *node) connect(user string) (*pgconn.PgConn, error) {
	return pgconn.Connect(n.ctx(), fmt.Sprintf("host=%s port=%d user=%s dbname=postgres sslmode=disable", n.cfg.StateDir, n.cfg.Port, user))
}

// sql runs a statement as the superuser and returns the first value.
func (n *node) sql(statement string) string {
	n.tb.Helper()
	value, err := n.trySQL(statement)
	require.NoError(n.tb, err, statement)
	return value
}

// replayIsPaused reports whether replay is paused. PostgreSQL 13 reports only that a pause was
// requested, but it replays nothing further after that.
func (n *node) replayIsPaused() bool {
	n.tb.Helper()
	version, err := bindir.Version(n.cfg.BinDir)
	require.NoError(n.tb, err)
	if version < 140000 {
		return n.sql("SELECT pg_is_wal_replay_paused()") == "t"
	}
	return n.sql("SELECT pg_get_wal_replay_pause_state()") == "paused"
}

func (n *node) trySQL(statement string) (string, error) {
	conn, err := n.connect("postgres")
	if err != nil {
		return "", err
	}
	defer conn.Close(n.ctx()) //nolint:errcheck // a failed close loses no data
	results, err := conn.Exec(n.ctx(), statement).ReadAll()
	if err != nil {
		return "", err
	}
	last := results[len(results)-1]
	if len(last.Rows) == 0 {
		return "", nil
	}
	return string(last.Rows[0][0]), nil
}

func (n *node) status() pg.Status {
	n.tb.Helper()
	status, err := n.Status(n.ctx())
	require.NoError(n.tb, err)
	return status
}

// await polls until the ok function returns true. Use it for conditions that provide no
// notification. The interval grows, because most checks start a backend.
func (n *node) await(what string, ok func() bool) {
	n.tb.Helper()
	for began := time.Now(); !ok(); time.Sleep(5*time.Millisecond + time.Since(began)/10) {
		require.Less(n.tb, time.Since(began), testTimeout, what)
	}
}

// awaitStreaming waits until the standby is streaming and has replayed everything that the primary
// has flushed.
func (n *node) awaitStreaming(primary *node) {
	n.tb.Helper()
	target, err := pg.ParseLSN(primary.sql("SELECT pg_current_wal_flush_lsn()"))
	require.NoError(n.tb, err)
	n.await("standby "+n.name+" streams up to "+target.String(), func() bool {
		status := n.status()
		return status.Streams() && status.Held().LSN >= target && status.Replayed >= target
	})
}

// requireSync makes every later commit wait for the named standby. SetSync alone is not enough,
// because commits wait only after the checkpointer has reloaded (rule X4 in package pgtest).
func (n *node) requireSync(standby string) {
	n.tb.Helper()
	require.NoError(n.tb, n.SetSync(n.ctx(), anyOf(1, standby)))
	for range 2 {
		require.NoError(n.tb, n.Checkpoint(n.ctx()))
	}
}

// longKillAfter lets Status wait for the children of a killed postmaster, even on a busy host.
func longKillAfter(cfg *pgctl.Config) { cfg.Timeouts().KillAfter = testTimeout / 3 }

// kill9 sends SIGKILL to the postmaster and returns its PID.
func (n *node) kill9() int {
	n.tb.Helper()
	pid := n.status().Postgres
	require.NotZero(n.tb, pid)
	require.NoError(n.tb, syscall.Kill(pid, syscall.SIGKILL))
	return pid
}

// crash kills the postmaster and waits until the controller notices.
func (n *node) crash() {
	n.tb.Helper()
	seen := n.status().Generation
	n.kill9()
	_, err := n.WaitChange(n.ctx(), seen)
	require.NoError(n.tb, err)
}

// warrant is a write lease that is valid while err is nil.
type warrant struct{ err error }

func (w warrant) Check() error     { return w.err }
func (w warrant) Until() time.Time { return time.Now().Add(time.Hour) }

// newPrimary returns a running primary that has a table t and a role named client.
func newPrimary(tb testing.TB, name string, edit ...func(*pgctl.Config)) *node {
	tb.Helper()
	n := newNode(tb, name, edit...)
	n.initialize()
	require.NoError(tb, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}))
	require.NoError(tb, n.OpenGate(n.ctx()))
	n.sql("CREATE ROLE client LOGIN; CREATE TABLE t(i int); GRANT ALL ON t TO client")
	return n
}

// newStandby returns a standby that streams from primary with the given application name.
func newStandby(tb testing.TB, name string, primary *node, edit ...func(*pgctl.Config)) *node {
	tb.Helper()
	n := newNode(tb, name, edit...)
	_, err := n.Clone(n.ctx(), primary.up(name))
	require.NoError(tb, err)
	require.NoError(tb, n.SetSync(n.ctx(), anyOf(1, "nobody")))
	require.NoError(tb, n.StartStandby(n.ctx(), primary.up(name)))
	n.awaitStreaming(primary)
	return n
}

func anyOf(k int, names ...string) pg.SyncSetting {
	return pg.SyncSetting{Method: pg.SyncAny, K: k, Names: names}
}

func atoi(tb testing.TB, text string) int {
	tb.Helper()
	n, err := strconv.Atoi(strings.TrimSpace(text))
	require.NoError(tb, err)
	return n
}
