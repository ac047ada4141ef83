package suite_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/watch"
	"github.com/pghad/pghad/pgxha"
)

// stallWindow is the documented time after which a drain provides no second connection.
const stallWindow = 800 * time.Millisecond

// fakeAgent serves a report that the test controls. It responds without waiting for a change.
type fakeAgent struct {
	url    string
	report atomic.Pointer[watch.Report]
}

func startAgent(t *testing.T) *fakeAgent {
	t.Helper()
	a := &fakeAgent{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(a.report.Load())
	}))
	t.Cleanup(server.Close)
	a.url = server.URL
	a.set(watch.Report{})
	return a
}

func (a *fakeAgent) set(r watch.Report) {
	r.Version = fmt.Sprint(r)
	a.report.Store(&r)
}

// announce makes the agent report the server as the primary, and waits until the pool knows.
func (f *fixture) announce(a *fakeAgent, server *testbed.PostgresServer, term uint64, s watch.State) {
	f.t.Helper()
	primary := watch.Server{Node: server.Address(), Address: server.Address(), Term: term, State: s}
	a.set(watch.Report{Server: primary, Role: watch.RolePrimary, Primary: primary})
	f.awaitStat("the report", func(stat pgxha.Stat) bool { return stat.Address == primary.Address && stat.State == string(s) })
}

func (f *fixture) awaitStat(what string, good func(pgxha.Stat) bool) {
	f.t.Helper()
	require.NoError(f.t, testbed.Until(f.t.Context(), time.Millisecond, what, func(context.Context) error {
		if stat := f.Stat(); !good(stat) {
			return fmt.Errorf("%+v", stat)
		}
		return nil
	}))
}

// awaitWaiting waits until the given number of requests is on hold.
func (f *fixture) awaitWaiting(want int64) {
	f.t.Helper()
	f.awaitStat("requests on hold", func(stat pgxha.Stat) bool { return stat.Waiting == want && stat.Holding })
}

// copyServer starts a writable copy of the fixture's server.
func (f *fixture) copyServer() *testbed.PostgresServer {
	f.t.Helper()
	twin, err := testbed.NewPostgres(testbed.PostgresConfig{Dir: testbed.Dir(f.t)})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, twin.Kill()) })
	twin.Password = f.server.Password
	require.NoError(f.t, twin.CopyFrom(f.t.Context(), f.server.Host(), f.server.Port(), f.server.Superuser, f.server.Password))
	require.NoError(f.t, twin.Start(f.t.Context()))
	return twin
}

const portSQL = "SELECT inet_server_port()"

// startQuery runs portSQL on the pool in the background. The result is the port or an error.
func (f *fixture) startQuery() <-chan any {
	result := make(chan any, 1)
	go func() {
		var port int
		if err := f.pool.QueryRow(f.t.Context(), portSQL).Scan(&port); err != nil {
			result <- err
			return
		}
		result <- port
	}()
	return result
}

// TestFollow moves the primary between two servers, of which the connection string has only one.
func TestFollow(t *testing.T) {
	t.Parallel()
	ctx, agent := t.Context(), startAgent(t)
	f := &fixture{t: t, server: startServer(t)}
	a, b := f.server, f.copyServer()
	f.connect(agent.url)
	f.announce(agent, a, 1, watch.Open)
	require.Equal(t, a.Port(), <-f.startQuery())

	// A drain holds new queries, but not those of an open transaction. A connection that is merely
	// checked out does not lift the hold.
	listener, err := f.pool.Acquire(ctx)
	require.NoError(t, err)
	defer listener.Release()
	tx, err := f.pool.Begin(ctx)
	require.NoError(t, err)
	f.announce(agent, a, 1, watch.Draining)
	require.NoError(t, tx.Commit(ctx))
	held := f.startQuery()
	brief, cancel := context.WithTimeout(ctx, stallWindow)
	defer cancel()
	require.ErrorIs(t, f.pool.Ping(brief), context.DeadlineExceeded)
	f.announce(agent, b, 2, watch.Open)
	require.Equal(t, b.Port(), <-held)
	_, err = listener.Conn().WaitForNotification(ctx)
	require.Error(t, err, "a connection to the former primary must return an error")
	listener.Release()

	// A transaction that needs a second connection can finish during a drain. The test restarts the
	// drain in case this process was too slow to use the window.
	tx, err = f.pool.Begin(ctx)
	require.NoError(t, err)
	require.NoError(t, testbed.Until(ctx, pollInterval, "a second connection", func(context.Context) error {
		f.announce(agent, b, 2, watch.Open)
		f.announce(agent, b, 2, watch.Draining)
		brief, cancel := context.WithTimeout(ctx, 2*stallWindow)
		defer cancel()
		return f.pool.Ping(brief)
	}))
	require.NoError(t, tx.Commit(ctx))

	// A query does not fail if the server is down before the agents report it.
	f.announce(agent, b, 2, watch.Open)
	require.NoError(t, b.Kill())
	held = f.startQuery()
	f.announce(agent, a, 3, watch.Open)
	require.Equal(t, a.Port(), <-held)

	// Write leaves a frozen server as soon as another one is the primary.
	require.NoError(t, b.Start(ctx))
	var port int
	_, err = f.Write(ctx, f.pool, pgx.TxOptions{}, func(tx pgx.Tx) error {
		if f.runs.Add(1) == 1 {
			require.NoError(t, a.Pause())
			f.announce(agent, b, 4, watch.Open)
		}
		return tx.QueryRow(ctx, portSQL).Scan(&port)
	})
	require.NoError(t, errors.Join(err, a.Resume()))
	require.Equal(t, b.Port(), port)

	stat := f.Stat()
	require.Equal(t, []any{b.Address(), "open", false, int64(3)}, []any{stat.Address, stat.State, stat.Holding, stat.PrimaryChanges})
	require.Positive(t, stat.HeldTime)

	f.Close()
	require.ErrorContains(t, f.pool.Ping(ctx), "cluster is closed")
}

// TestPrimaryIsFoundWithoutALeader loses the leader during a drain, as in maintenance mode.
func TestPrimaryIsFoundWithoutALeader(t *testing.T) {
	t.Parallel()
	f, agent := newGuidedFixture(t, nil)
	f.announce(agent, f.server, 1, watch.Draining)
	held := f.startQuery()
	f.awaitWaiting(1)
	agent.set(watch.Report{Node: "replica"})
	require.Equal(t, f.server.Port(), <-held)
}

// TestReadIsNeverStale uses a diverged server, whose WAL position is far ahead of the commit.
func TestReadIsNeverStale(t *testing.T) {
	t.Parallel()
	ctx, first, second := t.Context(), startAgent(t), startAgent(t)
	f := &fixture{t: t, server: startServer(t)}
	f.connect(first.url, second.url)
	f.announce(first, f.server, 1, watch.Open)
	before, err := f.insert(ctx, 1)
	require.NoError(t, err)
	diverged := f.copyServer()
	_, err = diverged.Query(ctx, "SELECT pg_switch_wal(); INSERT INTO rows VALUES (0); SELECT pg_switch_wal()")
	require.NoError(t, err)
	after, err := f.insert(ctx, 2)
	require.NoError(t, err)
	second.set(watch.Report{Node: "r", Address: diverged.Address(), State: watch.Open, Role: watch.RoleReplica})
	f.awaitStat("the replica", func(stat pgxha.Stat) bool { return stat.Replicas == 1 })

	read := func(ctx context.Context, token pgxha.Token) (port int, err error) {
		err = f.Read(ctx, f.pool, token, func(tx pgx.Tx) error { return tx.QueryRow(ctx, portSQL).Scan(&port) })
		return port, err
	}
	for _, token := range []pgxha.Token{"", before} {
		require.NoError(t, testbed.Until(ctx, pollInterval, "a read on the replica", func(ctx context.Context) error {
			if port, err := read(ctx, token); port != diverged.Port() {
				return errors.Join(err, errors.New("the primary was used"))
			}
			return nil
		}))
	}
	requirePrimary := func() {
		port, err := read(ctx, after)
		require.NoError(t, err)
		require.Equal(t, f.server.Port(), port)
	}
	requirePrimary()
	f.sql("DELETE FROM pghad.commit_markers") // as if the token were a day old
	requirePrimary()
	require.NoError(t, diverged.Pause())
	requirePrimary()
	require.NoError(t, diverged.Resume())

	// A former primary, which no standby confirms, does not serve the read either.
	f.sql("DELETE FROM pghad.commit_markers")
	f.requireStandby("absent")
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		_, err := read(waiting, after)
		done <- err
	}()
	f.awaitSession("wait_event = 'SyncRep'", done)
	cancel()
	require.ErrorIs(t, <-done, context.Canceled)

	for _, token := range []pgxha.Token{"x", "A.0", ".1", "A'B.1", "A.1.1"} {
		_, err := read(ctx, token)
		require.Error(t, err, token)
	}
}
