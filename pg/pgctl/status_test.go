package pgctl_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// wiretap is a proxy between a controller and its server's socket that counts traffic.
type wiretap struct {
	mu          sync.Mutex
	connections int
	cancels     int // cancel requests
	flights     int // round trips: client messages that follow a server response
	open        []net.Conn
}

// tap replaces a running server's socket with a wiretap.
func (n *node) tap() *wiretap {
	n.tb.Helper()
	socket := filepath.Join(n.cfg.StateDir, fmt.Sprintf(".s.PGSQL.%d", n.cfg.Port))
	behind := socket + ".behind"
	require.NoError(n.tb, os.Rename(socket, behind))
	listener, err := net.Listen("unix", socket)
	require.NoError(n.tb, err)
	listener.(*net.UnixListener).SetUnlinkOnClose(false) //nolint:errcheck // Listen returns this type for a Unix socket
	require.NoError(n.tb, os.Chmod(socket, 0o777))
	w := &wiretap{}
	var tasks sync.WaitGroup
	tasks.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			tasks.Go(func() { w.serve(conn, behind) })
		}
	})
	n.tb.Cleanup(func() {
		require.NoError(n.tb, listener.Close())
		w.mu.Lock()
		for _, conn := range w.open {
			_ = conn.Close() // it may already be closed
		}
		w.mu.Unlock()
		tasks.Wait()
		require.NoError(n.tb, os.Rename(behind, socket))
	})
	return w
}

// serve relays one connection. Peer authentication still works, because the proxy runs as the same
// user as the controller.
func (w *wiretap) serve(conn net.Conn, behind string) {
	defer conn.Close() //nolint:errcheck // relaying has finished
	server, err := net.Dial("unix", behind)
	if err != nil {
		return
	}
	defer server.Close() //nolint:errcheck // relaying has finished
	w.mu.Lock()
	w.connections++
	w.open = append(w.open, conn, server)
	w.mu.Unlock()
	const cancelRequest = 80877102
	answered, first := true, true
	go func() {
		defer conn.Close() //nolint:errcheck // relaying has finished
		buffer := make([]byte, 64<<10)
		for {
			n, err := server.Read(buffer)
			if err != nil {
				return
			}
			w.mu.Lock()
			answered = true
			w.mu.Unlock()
			if _, err := conn.Write(buffer[:n]); err != nil {
				return
			}
		}
	}()
	buffer := make([]byte, 64<<10)
	for {
		n, err := conn.Read(buffer)
		if err != nil {
			if !errors.Is(err, io.EOF) {
				_ = server.Close()
			}
			return
		}
		w.mu.Lock()
		if first && n >= 8 && binary.BigEndian.Uint32(buffer[4:]) == cancelRequest {
			w.cancels++
		}
		if answered {
			w.flights++
		}
		answered, first = false, false
		w.mu.Unlock()
		if _, err := server.Write(buffer[:n]); err != nil {
			return
		}
	}
}

func (w *wiretap) counts() (connections, flights, cancels int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.connections, w.flights, w.cancels
}

// longTimeouts keeps status queries from timing out on a busy host. A step that expects a timeout
// uses shortCtx.
func longTimeouts(cfg *pgctl.Config) { cfg.Timeouts().Statement = testTimeout / 3 }

// shortCtx returns a context for a call that the server will not answer.
func (n *node) shortCtx() context.Context {
	ctx, cancel := context.WithTimeout(n.ctx(), 200*time.Millisecond)
	n.tb.Cleanup(cancel)
	return ctx
}

// TestStatusIsOneRoundTrip verifies that Status reuses its connection and needs one round trip.
func TestStatusIsOneRoundTrip(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", longTimeouts)
	require.NoError(t, a.Close())
	a.open()
	w := a.tap()
	require.Equal(t, pg.HealthAlive, a.status().Health)
	for range 5 {
		_, before, _ := w.counts()
		require.Equal(t, pg.HealthAlive, a.status().Health)
		connections, after, _ := w.counts()
		require.Equal(t, 1, after-before)
		require.Equal(t, 1, connections)
	}
}

// TestSessionsAreClosedNeverCanceled verifies that an interrupted query closes its connection
// instead of sending a cancel request.
func TestSessionsAreClosedNeverCanceled(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", longTimeouts)
	blocker, err := a.connect("postgres")
	require.NoError(t, err)
	defer blocker.Close(a.ctx()) //nolint:errcheck // a failed close loses no data
	_, err = blocker.Exec(a.ctx(), "BEGIN; LOCK pg_catalog.pg_replication_origin, pg_catalog.pg_authid IN ACCESS EXCLUSIVE MODE").ReadAll()
	require.NoError(t, err)
	w := a.tap()
	status, err := a.Status(a.shortCtx())
	require.NoError(t, err)
	require.Equal(t, pg.HealthUnknown, status.Health)
	require.NoError(t, blocker.Close(a.ctx()))
	a.await("the server responds again", func() bool { return a.status().Health == pg.HealthAlive })
	_, _, cancels := w.counts()
	require.Zero(t, cancels)
	require.NotContains(t, a.log(), "canceling statement")
}

// TestStatusUnknownSince verifies that an unresponsive server has HealthUnknown, and that
// UnknownSince is the time of the first unanswered query.
func TestStatusUnknownSince(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", longTimeouts)
	status := a.status()
	require.Zero(t, status.UnknownSince)
	require.False(t, status.AnsweredAt.Before(status.SampledAt))
	thaw := a.freeze(status.Postgres)
	require.NoError(t, a.Close())
	a.cfg.Timeouts().Statement = 200 * time.Millisecond
	a.open() // a new controller has no session and cannot open one
	require.Contains(t, a.status().Err, "status query", "StatementTimeout must limit the query")

	require.NoError(t, a.Close())
	longTimeouts(&a.cfg)
	a.open()
	first, err := a.Status(a.shortCtx())
	require.NoError(t, err)
	require.Equal(t, pg.HealthUnknown, first.Health)
	require.Equal(t, first.SampledAt, first.UnknownSince)
	require.Zero(t, first.AnsweredAt)
	require.NotEmpty(t, first.Err)
	second, err := a.Status(a.shortCtx())
	require.NoError(t, err)
	require.Equal(t, first.UnknownSince, second.UnknownSince)
	require.True(t, second.SampledAt.After(first.SampledAt))
	thaw()
	a.await("the server responds", func() bool { return a.status().Health == pg.HealthAlive })
	require.Zero(t, a.status().UnknownSince)
	a.crash()
	require.Zero(t, a.status().UnknownSince, "UnknownSince must be zero for a dead server")
}

func TestStatusPendingRestart(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", longTimeouts)
	require.Empty(t, a.status().Pending)
	require.NoError(t, a.Close())
	a.cfg.Parameters["max_connections"] = "31"
	a.open()
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	require.Equal(t, []string{"max_connections"}, a.status().Pending)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.Empty(t, a.status().Pending)
}

// TestStatusReadsSettingsAfterReload verifies that Status reads pg_settings, which is expensive, only
// when its content can have changed.
func TestStatusReadsSettingsAfterReload(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", longTimeouts)
	skipsSettings := func() bool {
		before := a.LastSettings()
		return a.status().Health == pg.HealthAlive && a.LastSettings() == before
	}
	a.await("a status omits the settings", skipsSettings)
	a.sql("ALTER SYSTEM SET max_files_per_process = 777")
	a.sql("SELECT pg_reload_conf()")
	a.await("a restart is pending", func() bool { return len(a.status().Pending) > 0 })
	a.await("a status omits the settings again", skipsSettings)
	require.Equal(t, []string{"max_files_per_process"}, a.status().Pending)
}

// TestRecoveryProgress verifies the progress that is computed from the WAL file that recovery has
// reached. Recycled segments must not count toward the total.
func TestRecoveryProgress(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", fullSegments, longTimeouts)
	a.sql("CHECKPOINT")
	var files []string
	for range 3 {
		a.sql("SELECT pg_logical_emit_message(true, 'pghad', 'x')")
		files = append(files, a.sql("SELECT pg_walfile_name(pg_switch_wal())"))
	}
	a.sql("SELECT pg_logical_emit_message(true, 'pghad', 'x')")
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	const segment = 16 << 20
	none, all := datadir.Recovery(a.cfg.DataDir, files[0])
	require.Zero(t, none)
	require.Greater(t, all, uint64(3*segment))
	require.LessOrEqual(t, all, uint64(4*segment))
	done, total := datadir.Recovery(a.cfg.DataDir, files[2])
	require.Equal(t, all, total)
	require.Greater(t, done, uint64(segment))
	require.Less(t, done, total)
	done, total = datadir.Recovery(a.cfg.DataDir, "none")
	require.Zero(t, done+total)
}

// TestStatusOfARecovery verifies that Status shows the current WAL file during a long recovery.
func TestStatusOfARecovery(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", longTimeouts)
	backup := a.baseBackup()
	b := newNode(t, "b")
	out, err := exec.CommandContext(b.ctx(), "cp", "-a", backup, b.cfg.DataDir).CombinedOutput()
	require.NoError(t, err, string(out))
	segments, err := filepath.Glob(b.walFile("0*"))
	require.NoError(t, err)
	for _, segment := range segments[1:] {
		require.NoError(t, os.Remove(segment))
	}
	require.NoError(t, os.Truncate(segments[0], 0)) // recovery waits for its first record
	ctx, cancel := context.WithCancel(b.ctx())
	defer cancel()
	started := make(chan error, 1)
	go func() { started <- b.StartStandby(ctx, pg.Upstream{}) }()
	b.await("recovery begins", func() bool { return b.status().Recovering == filepath.Base(segments[0]) })
	cancel()
	require.Error(t, <-started)
	status := b.status()
	require.Equal(t, pg.HealthUnknown, status.Health)
	require.Equal(t, pg.ProcessStarting, status.Process)
	require.Equal(t, filepath.Base(segments[0]), status.Recovering)
}

// TestSelfCheckOfAStoppedPostmaster verifies that SelfCheck fails if the postmaster is suspended,
// although existing sessions can still write.
func TestSelfCheckOfAStoppedPostmaster(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", longTimeouts)
	require.NoError(t, a.SelfCheck(a.ctx()))
	thaw := a.freeze(a.status().Postgres)
	require.ErrorIs(t, a.SelfCheck(a.shortCtx()), context.DeadlineExceeded)
	require.Equal(t, pg.HealthAlive, a.status().Health, "the persistent session still responds")
	thaw()
	a.await("the self-check succeeds again", func() bool { return a.SelfCheck(a.ctx()) == nil })
}

// TestSelfCheckOfAnIdlePostmaster verifies that checks leave an idle postmaster asleep, and still
// notice at once when clients cannot reach it.
func TestSelfCheckOfAnIdlePostmaster(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", longTimeouts)
	postmaster := a.status().Postgres
	read := func(name string) string {
		text, _ := os.ReadFile(procfs.Path(postmaster, name)) // the kernel may not provide the file
		return string(text)
	}
	if read("wchan") == "" || read("task/"+strconv.Itoa(postmaster)+"/children") == "" {
		testbed.Skipf(t, "the kernel does not show what the postmaster is doing")
	}
	wakes := func() bool {
		switches := regexp.MustCompile(`\nvoluntary_ctxt_switches:\s*\d+`)
		time.Sleep(50 * time.Millisecond) // the backend of the previous check counts as new until it has exited
		before := switches.FindString(read("status"))
		require.NoError(t, a.SelfCheck(a.ctx()))
		// A postmaster that has forked counts the switch only when it goes back to sleep.
		a.await("the postmaster sleeps", func() bool { stat, _ := procfs.Read(postmaster); return stat.State == 'S' })
		return switches.FindString(read("status")) != before
	}
	settle := func() { a.await("a check that starts no backend", func() bool { return !wakes() }) }

	settle()
	session, err := a.connect("client")
	require.NoError(t, err)
	require.True(t, wakes(), "a new child may be a backend that hangs while it starts")
	require.NoError(t, session.Close(a.ctx()))

	settle()
	thaw := a.freeze(postmaster)
	a.await("the postmaster is suspended", func() bool { stat, _ := procfs.Read(postmaster); return stat.State == 'T' })
	require.ErrorIs(t, a.SelfCheck(a.shortCtx()), context.DeadlineExceeded)
	thaw()
	a.await("the self-check succeeds again", func() bool { return a.SelfCheck(a.ctx()) == nil })

	settle()
	require.NoError(t, os.Remove(filepath.Join(a.cfg.StateDir, ".s.PGSQL."+strconv.Itoa(a.cfg.Port))))
	require.ErrorIs(t, a.SelfCheck(a.ctx()), os.ErrNotExist)
}

func TestWritesOmitSelfChecks(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", longTimeouts)
	check := func() uint64 {
		require.NoError(t, a.SelfCheck(a.ctx()))
		return a.status().Writes
	}
	var idle uint64
	a.await("two self-checks without a write between them", func() bool { idle = check(); return check() == idle }) // autovacuum may write
	a.sql("CREATE TABLE written (i int)")
	require.NotEqual(t, idle, check())
}

// TestStatusWithMonitoringRole verifies that the monitoring role can read the full status but has
// no other privileges.
func TestStatusWithMonitoringRole(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	monitored := func(cfg *pgctl.Config) { cfg.MonitorUser = "watcher" }
	a := newPrimary(t, "a", longTimeouts, monitored)
	b := newStandby(t, "b", a, longTimeouts, monitored)
	for _, n := range []*node{a, b} {
		status := n.status()
		require.Equal(t, pg.HealthAlive, status.Health)
		require.NotEmpty(t, status.SystemID)
		require.Equal(t, "1", n.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = 'watcher'"))
		require.Equal(t, "f", n.sql("SELECT rolsuper FROM pg_roles WHERE rolname = 'watcher'"))
	}
	require.Equal(t, "b", a.status().Senders[0].Name)
	require.NotEmpty(t, b.status().Startup)
	require.NotEmpty(t, b.status().Upstream)
	watcher, err := a.connect("watcher")
	require.NoError(t, err)
	_, err = watcher.Exec(a.ctx(), "SELECT i FROM t").ReadAll()
	require.ErrorContains(t, err, "permission denied")
	require.NoError(t, watcher.Close(a.ctx()))

	// If the role does not exist, Status falls back to the superuser.
	require.NoError(t, a.Close())
	a.cfg.MonitorUser = "nobody"
	a.open()
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	require.Equal(t, pg.HealthAlive, a.status().Health)
	for _, statement := range pgctl.MonitoringRole("nobody") {
		a.sql(statement)
	}
	require.NoError(t, a.Close())
	a.open()
	require.Equal(t, pg.HealthAlive, a.status().Health)
	require.Equal(t, "1", a.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = 'nobody'"))

	// It also falls back if a role setting blocks the login, as a login trigger can.
	a.sql("ALTER ROLE nobody SET session_preload_libraries = 'missing'")
	_, err = a.connect("nobody")
	require.ErrorContains(t, err, "58P01")
	require.NoError(t, a.Close())
	a.open()
	require.Equal(t, pg.HealthAlive, a.status().Health)
}

// TestStatusDuringStart verifies that Status does not mistake the processes of a server that was
// started during the call for the remains of the previous one.
func TestStatusDuringStart(t *testing.T) {
	t.Parallel()
	a := newNode(t, "a")
	a.initialize()
	stopped := a.status()
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))

	status, err := a.ResumeStatus(a.ctx(), stopped)
	require.NoError(t, err)
	require.Equal(t, pg.ProcessRunning, status.Process, status.Err)
}
