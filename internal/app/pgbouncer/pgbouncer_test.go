package pgbouncer_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/pgbouncer"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/watch"
)

// fixture is a real PgBouncer in front of two "primaries", which are proxies for one real server.
type fixture struct {
	*testbed.PgBouncer

	t       *testing.T
	a, b    *testbed.Proxy
	primary atomic.Pointer[watch.Server]
	entry   string // the name in the driver's file
	driver  *pgbouncer.Driver
	stop    func() // stops the driver

	failLogin atomic.Bool // the driver's next console login fails
}

func (f *fixture) View() watch.View { return watch.View{Primary: *f.primary.Load()} }

func (f *fixture) report(at *testbed.Proxy, state watch.State) {
	f.primary.Store(&watch.Server{Node: "node", Address: at.Address(), State: state})
}

func newFixture(t *testing.T, entry string) *fixture {
	t.Helper()
	testbed.Need(t, "/usr/sbin/pgbouncer", "apt-get install pgbouncer")
	server, f := testbed.StartPostgres(t, nil), &fixture{t: t, entry: entry}
	var err error
	for _, proxy := range []**testbed.Proxy{&f.a, &f.b} {
		*proxy, err = testbed.NewProxy(server.Address(), nil)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, (*proxy).Close()) })
	}
	f.PgBouncer, err = testbed.NewPgBouncer(testbed.PgBouncerConfig{
		Dir: filepath.Join(testbed.Dir(t), "pgbouncer"), User: server.Superuser, Password: server.Password, Database: "postgres",
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(f.LogTail())
		}
		require.NoError(t, f.Close())
	})
	f.report(f.a, watch.Open)
	f.startDriver() // before PgBouncer
	require.NoError(t, f.Start(f.ctx()))
	f.awaitMetric("up_to_date 1")
	return f
}

func (f *fixture) ctx() context.Context {
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	f.t.Cleanup(cancel)
	return ctx
}

func (f *fixture) startDriver() {
	console, err := pgconn.ParseConfig(f.Console)
	require.NoError(f.t, err)
	console.AfterConnect = func(context.Context, *pgconn.PgConn) error {
		if f.failLogin.Swap(false) {
			return errors.New("injected failure")
		}
		return nil
	}
	f.driver, err = pgbouncer.New(pgbouncer.Config{
		Console: console, File: f.File, Databases: []pgbouncer.Database{{Name: f.entry, Settings: "dbname=postgres pool_size=2"}},
		Logger: slog.New(slog.NewTextHandler(f.t.Output(), nil)),
	})
	require.NoError(f.t, err)
	ctx, cancel := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	running.Go(func() { f.driver.Run(ctx, f) })
	f.stop = func() { cancel(); running.Wait() }
	f.t.Cleanup(f.stop)
}

// awaitMetric waits until the driver's metrics contain a line that starts with the given text.
func (f *fixture) awaitMetric(text string) {
	f.t.Helper()
	require.NoError(f.t, testbed.Until(f.ctx(), 10*time.Millisecond, text, func(ctx context.Context) error {
		response := httptest.NewRecorder()
		f.driver.Metrics().ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, "/metrics", nil))
		if body := response.Body.String(); !strings.Contains(body, "\npghad_pgbouncer_"+text) {
			return errors.New(body)
		}
		return nil
	}))
}

func (f *fixture) connect(connString string) *pgconn.PgConn {
	conn, err := pgconn.Connect(f.ctx(), connString)
	require.NoError(f.t, err)
	f.t.Cleanup(func() { _ = conn.Conn().Close() })
	return conn
}

// show returns a column of a SHOW command's result, for the rows that mention the test's database.
func (f *fixture) show(what, column string) (values []string, exists bool) {
	results, err := f.connect(f.Console).Exec(f.ctx(), "SHOW "+what).ReadAll()
	require.NoError(f.t, err)
	i := slices.IndexFunc(results[0].FieldDescriptions, func(d pgconn.FieldDescription) bool { return d.Name == column })
	database := max(0, slices.IndexFunc(results[0].FieldDescriptions, func(d pgconn.FieldDescription) bool { return d.Name == "database" }))
	for _, row := range results[0].Rows {
		if i >= 0 && string(row[database]) == "postgres" {
			values = append(values, string(row[i]))
		}
	}
	return values, i >= 0
}

// await waits until the database's "paused" column has the given value.
func (f *fixture) await(paused string) {
	f.t.Helper()
	require.NoError(f.t, testbed.Until(f.ctx(), 50*time.Millisecond, "paused = "+paused, func(context.Context) error {
		if values, _ := f.show("DATABASES", "paused"); !slices.Equal(values, []string{paused}) {
			return errors.New("not yet")
		}
		return nil
	}))
}

// send runs a statement in the background.
func (f *fixture) send(conn *pgconn.PgConn, sql string) <-chan error {
	ctx, done := f.ctx(), make(chan error, 1)
	go func() { done <- conn.Exec(ctx, sql).Close() }()
	return done
}

// TestDriver runs its steps in sequence, so that they can share the servers.
func TestDriver(t *testing.T) {
	t.Parallel()
	for name, entry := range map[string]string{"named": "postgres", "wildcard": "*"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testDriver(t, newFixture(t, entry))
		})
	}
}

func testDriver(t *testing.T, f *fixture) {
	busy, idle := f.connect(f.Conn), f.connect(f.Conn)

	t.Log("a canceled drain keeps the open transaction")
	require.NoError(t, <-f.send(busy, "BEGIN"))
	f.report(f.a, watch.Draining)
	f.await("1")
	f.awaitMetric("paused_databases 1")
	f.awaitMetric(`primary_info{address="` + f.a.Address() + `",node="node",state="draining"} 1`)
	drain := f.driver.WatchConfig(watch.Config{}).Drain
	brief, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	drain(brief)
	require.Error(t, brief.Err(), "the drain must not be confirmed while a transaction is open")
	f.report(f.a, watch.Open)
	f.await("0")
	f.awaitMetric("paused_databases 0")
	require.NoError(t, <-f.send(busy, "SELECT 1"))

	t.Log("a restart of the driver does not reload PgBouncer")
	reloads := func() int {
		log, err := os.ReadFile(filepath.Join(filepath.Dir(f.File), "pgbouncer.log"))
		require.NoError(t, err)
		return strings.Count(string(log), "RELOAD command issued")
	}
	f.stop()
	before := reloads()
	f.startDriver()
	f.awaitMetric("up_to_date 1")
	require.Equal(t, before, reloads())

	t.Log("the driver can log in to a server")
	session, err := f.driver.WatchConfig(watch.Config{}).Login(f.ctx(), f.b.Address())
	require.NoError(t, err)
	require.NoError(t, session.Close(f.ctx()))

	t.Log("a switchover fails no query, even if the driver restarts in the middle")
	f.report(f.a, watch.Draining)
	f.await("1")
	held := f.send(idle, "SELECT 1")
	require.NoError(t, <-f.send(busy, "COMMIT"))
	drain(f.ctx())
	servers, _ := f.show("SERVERS", "state")
	require.Empty(t, servers)
	f.stop()
	require.Empty(t, held)
	f.a.Cut()
	f.report(f.b, watch.Open)
	f.startDriver()
	require.Equal(t, []string{f.a.Address()}, f.driver.WatchConfig(watch.Config{}).Servers)
	require.NoError(t, <-held)
	require.Greater(t, reloads(), before)
	f.a.Heal()

	t.Log("transactions that are stuck on a frozen server do not block the pool")
	stuck := []*pgconn.PgConn{busy, f.connect(f.Conn)}
	for _, conn := range stuck {
		require.NoError(t, <-f.send(conn, "BEGIN"))
	}
	f.b.Cut()
	first, second := f.send(stuck[0], "COMMIT"), f.send(stuck[1], "COMMIT")
	f.report(f.a, watch.Open)
	require.Error(t, <-first)
	require.Error(t, <-second)
	f.awaitMetric("stuck_clients_total 2")
	f.awaitMetric("paused_databases 0")
	_, canKillClients := f.show("CLIENTS", "id")
	require.Equal(t, canKillClients, <-f.send(idle, "SELECT 1") == nil, "only PgBouncer 1.24 and later keep the other clients")
	require.NoError(t, <-f.send(f.connect(f.Conn), "SELECT 1"))
	f.b.Heal()

	t.Log("a restarted PgBouncer is paused again, and then follows the primary")
	f.report(f.a, watch.Closed)
	f.await("1")
	require.NoError(t, f.Kill())
	require.NoError(t, f.Start(f.ctx()))
	// A wildcard's database exists only while it has clients. The login waits if it is already paused.
	go func(ctx context.Context) {
		if conn, err := pgconn.Connect(ctx, f.Conn); err == nil {
			<-ctx.Done()
			_ = conn.Conn().Close()
		}
	}(f.ctx())
	f.await("1")
	f.a.Cut()
	f.report(f.b, watch.Open)
	f.awaitMetric(`primary_info{address="` + f.b.Address())
	require.NoError(t, <-f.send(f.connect(f.Conn), "SELECT 1"))
}

// TestCancelDuringFailover covers a cancel request that is stuck on the former primary too.
func TestCancelDuringFailover(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "postgres")
	console, stuck := f.connect(f.Console), f.connect(f.Conn)
	require.NoError(t, <-f.send(stuck, "BEGIN"))
	f.a.Cut()
	commit := f.send(stuck, "COMMIT")
	request, err := (&pgproto3.CancelRequest{ProcessID: stuck.PID(), SecretKey: stuck.SecretKey()}).Encode(nil)
	require.NoError(t, err)
	canceler, err := net.Dial(stuck.Conn().RemoteAddr().Network(), stuck.Conn().RemoteAddr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = canceler.Close() })
	_, err = canceler.Write(request)
	require.NoError(t, err)
	require.NoError(t, timectx.Pause(t.Context(), time.Second)) // No failover is faster.

	f.report(f.b, watch.Open)
	require.ErrorAs(t, <-commit, new(*pgconn.PgError))
	require.NoError(t, <-f.send(f.connect(f.Conn), "SELECT pg_sleep(1.5)"), "query_timeout must be restored")
	require.NoError(t, <-f.send(console, "SHOW VERSION"))
}

// TestInterruptedReload interrupts the driver after it has written the file and before it reloads
// PgBouncer. Only the wildcard admits a client of the database postgres0.
func TestInterruptedReload(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	t.Run("the pass fails", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t, "postgres")
		f.stop()
		f.entry = "*"
		f.failLogin.Store(true)
		f.startDriver()
		f.awaitMetric("up_to_date 1")
		require.False(t, f.failLogin.Load())
		require.NoError(t, <-f.send(f.connect(f.Conn+"0"), "SELECT 1"))
	})
	t.Run("the driver restarts", func(t *testing.T) {
		t.Parallel()
		f := newFixture(t, "*")
		f.stop()
		require.NoError(t, f.Kill())
		require.NoError(t, os.Rename(f.File, f.File+".new"))
		require.NoError(t, os.WriteFile(f.File, nil, 0o644))
		require.NoError(t, f.Start(f.ctx()))
		require.NoError(t, os.Rename(f.File+".new", f.File))
		f.startDriver()
		f.awaitMetric("up_to_date 1")
		require.NoError(t, <-f.send(f.connect(f.Conn+"0"), "SELECT 1"))
	})
}

// slowConn delays its writes until fast is true.
type slowConn struct {
	net.Conn

	fast *atomic.Bool
}

func (c slowConn) Write(p []byte) (int, error) {
	if !c.fast.Load() {
		time.Sleep(300 * time.Millisecond)
	}
	return c.Conn.Write(p)
}

// TestSeveralDatabases verifies that one stuck transaction affects only its own database.
func TestSeveralDatabases(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f := newFixture(t, "*")
	var conns []*pgconn.PgConn
	for i := range 4 {
		conns = append(conns, f.connect(f.Conn+strconv.Itoa(i)))
	}
	// PgBouncer hides a database if its maintenance task runs during the only client's login.
	slow, err := pgconn.ParseConfig(f.Conn)
	require.NoError(t, err)
	var loggedIn atomic.Bool
	slow.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
		return slowConn{conn, &loggedIn}, nil
	}
	conn, err := pgconn.ConnectConfig(f.ctx(), slow)
	require.NoError(t, err)
	defer conn.Conn().Close() //nolint:errcheck // the test has ended
	loggedIn.Store(true)
	conns = append(conns, conn)

	require.NoError(t, <-f.send(conns[0], "BEGIN"))
	f.a.Cut()
	f.report(f.a, watch.Closed)
	f.awaitMetric("paused_databases 5")
	var results []<-chan error
	for _, conn := range conns {
		results = append(results, f.send(conn, "SELECT 1"))
	}
	f.report(f.b, watch.Open)
	require.Error(t, <-results[0])
	for _, result := range results[1:] {
		require.NoError(t, <-result)
	}
}

// TestErrorsLeaveNothingPaused verifies that a database resumes despite failures that concern others.
func TestErrorsLeaveNothingPaused(t *testing.T) {
	t.Parallel()
	f := newFixture(t, "*")
	conn := f.connect(f.Conn)
	f.connect(f.Conn + strings.Repeat("x", 63-len("postgres"))) // The console cannot parse this name in quotes.
	f.report(f.a, watch.Closed)
	f.awaitMetric("paused_databases 1")
	f.awaitMetric("up_to_date 0")
	f.a.Cut()
	f.report(f.b, watch.Open)
	require.NoError(t, <-f.send(conn, "SELECT 1"))
	f.awaitMetric("paused_databases 0")

	t.Log("a file that cannot be written matters only if the primary has moved")
	f.report(f.b, watch.Closed)
	f.awaitMetric("paused_databases 1")
	require.NoError(t, errors.Join(os.Remove(f.File), os.Mkdir(f.File, 0o755)))
	f.report(f.b, watch.Open)
	require.NoError(t, <-f.send(conn, "SELECT 1"))
}

// TestServerParametersAreRefreshed stands in for an upgrade, which changes server_version at the same
// address. PgBouncer caches all reported parameters together.
func TestServerParametersAreRefreshed(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	f := newFixture(t, "postgres")
	const name = "default_transaction_read_only"
	require.NoError(t, <-f.send(f.connect(f.Conn), "ALTER DATABASE postgres SET "+name+" = on"))
	require.Equal(t, "off", f.connect(f.Conn).ParameterStatus(name))
	f.report(f.a, watch.Draining)
	f.await("1")
	f.driver.WatchConfig(watch.Config{}).Drain(f.ctx())
	f.report(f.a, watch.Open)
	f.await("0")
	require.Equal(t, "on", f.connect(f.Conn).ParameterStatus(name))
}

func TestForeignFileIsKept(t *testing.T) {
	t.Parallel()
	path, content := filepath.Join(t.TempDir(), "pgbouncer.ini"), []byte("[pgbouncer]\n")
	require.NoError(t, os.WriteFile(path, content, 0o600))
	_, err := pgbouncer.New(pgbouncer.Config{File: path})
	require.Error(t, err)
	after, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, content, after)
	_, err = pgbouncer.New(pgbouncer.Config{File: filepath.Join(t.TempDir(), "missing", "file")})
	require.ErrorIs(t, err, os.ErrNotExist)
}

func TestParseDatabase(t *testing.T) {
	t.Parallel()
	db, err := pgbouncer.ParseDatabase("orders = dbname=shop pool_size=5")
	require.NoError(t, err)
	require.Equal(t, pgbouncer.Database{Name: "orders", Settings: "dbname=shop pool_size=5"}, db)
	for _, text := range []string{"", "a*", "pgbouncer", "a b", "a=host=db1", "a=user=x port = 1", "a=x\n[pgbouncer]"} {
		_, err := pgbouncer.ParseDatabase(text)
		require.Error(t, err, "%q", text)
	}
}
