package watch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/ports"
)

// fakeNode is an agent and the port of its PostgreSQL server.
type fakeNode struct {
	name     string
	agent    *httptest.Server
	postgres net.Listener

	mu     sync.Mutex
	report Report
	login  error // the result of a login; sessions fail while it is not nil
	frozen bool  // neither the agent nor PostgreSQL responds
	held   []net.Conn
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	address, err := ports.Address()
	require.NoError(t, err)
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
	require.NoError(t, err)
	return listener
}

func newFakeNode(t *testing.T, name string) *fakeNode {
	t.Helper()
	n := &fakeNode{name: name, postgres: listen(t)}
	var tasks sync.WaitGroup
	tasks.Go(func() {
		for conn, err := n.postgres.Accept(); err == nil; conn, err = n.postgres.Accept() {
			if _, frozen := n.state(); frozen {
				n.held = append(n.held, conn)
			} else {
				_ = conn.Close()
			}
		}
	})
	n.agent = &httptest.Server{Listener: listen(t), Config: &http.Server{Handler: n, ReadHeaderTimeout: time.Minute}}
	n.agent.Start()
	t.Cleanup(func() {
		n.killAgent()
		_ = n.postgres.Close()
		tasks.Wait()
		for _, conn := range n.held {
			_ = conn.Close()
		}
	})
	return n
}

func (n *fakeNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for ; r.Context().Err() == nil; sleep(r.Context(), 10*time.Millisecond) {
		switch report, frozen := n.state(); {
		case frozen:
		case report.Version != r.URL.Query().Get("version"):
			if err := json.NewEncoder(w).Encode(report); err != nil {
				panic(http.ErrAbortHandler)
			}
			return
		default:
			_, _ = io.WriteString(w, "\n")
			_ = http.NewResponseController(w).Flush()
		}
	}
}

func (n *fakeNode) state() (Report, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.report, n.frozen
}

func (n *fakeNode) freeze() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.frozen = true
}

func (n *fakeNode) setLogin(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.login = err
}

func (n *fakeNode) Ping(context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.login
}

func (n *fakeNode) Close(context.Context) error { return nil }

func (n *fakeNode) killAgent() {
	_ = n.agent.Listener.Close()
	n.agent.CloseClientConnections()
	n.agent.Close()
}

func (n *fakeNode) server(term uint64, state State) Server {
	return Server{Node: n.name, Address: n.postgres.Addr().String(), Term: term, State: state}
}

// reports makes the node report the given primary and agents.
func (n *fakeNode) reports(primary Server, agents ...*fakeNode) {
	report := Report{Cluster: "orders", Server: n.server(0, Open), Role: RoleReplica, Primary: primary}
	if primary.Node == n.name {
		report.Server, report.Role = primary, RolePrimary
	}
	for _, a := range agents {
		report.Agents = append(report.Agents, a.agent.URL)
	}
	report.Version = fmt.Sprint(report)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.report = report
}

// startCluster returns a primary, a replica, and a Watcher that was given only the replica's URL.
func startCluster(t *testing.T) (a, b *fakeNode, w *Watcher) {
	t.Helper()
	a, b = newFakeNode(t, "a"), newFakeNode(t, "b")
	a.reports(a.server(1, Open), a, b)
	b.reports(a.server(1, Closed), a, b)
	w = start(t, b.agent.URL)
	awaitPrimary(t, w, a.server(1, Open))
	return a, b, w
}

func start(t *testing.T, urls ...string) *Watcher {
	t.Helper()
	return startWith(t, Config{URLs: urls})
}

// logIn returns a Config.Login for the given nodes.
func logIn(nodes ...*fakeNode) func(context.Context, string) (Session, error) {
	return func(ctx context.Context, address string) (Session, error) {
		n := nodes[slices.IndexFunc(nodes, func(n *fakeNode) bool { return n.postgres.Addr().String() == address })]
		return n, n.Ping(ctx)
	}
}

func startWith(t *testing.T, cfg Config) *Watcher {
	t.Helper()
	w, err := Start(cfg)
	require.NoError(t, err)
	t.Cleanup(w.Close)
	return w
}

func await(t *testing.T, w *Watcher, done func(View) bool) View {
	t.Helper()
	timeout := time.After(time.Minute)
	for {
		v := w.View()
		if done(v) {
			return v
		}
		select {
		case <-v.Changed:
		case <-timeout:
			require.FailNow(t, "timed out", "last view: %+v", v)
		}
	}
}

func awaitPrimary(t *testing.T, w *Watcher, want Server) View {
	t.Helper()
	return await(t, w, func(v View) bool { return v.Primary == want })
}

func TestSwitchoverAndRestart(t *testing.T) {
	t.Parallel()
	a, b, w := startCluster(t)
	require.Equal(t, []Server{b.server(0, Open)}, w.View().Replicas)
	b.reports(a.server(1, Open), a, b)
	a.reports(a.server(1, Draining), a, b)
	require.EqualValues(t, 1, awaitPrimary(t, w, a.server(1, Draining)).Epoch)
	a.reports(a.server(1, Open), a, b)
	require.EqualValues(t, 2, awaitPrimary(t, w, a.server(1, Open)).Epoch)
	a.reports(Server{}, a, b) // b has not noticed that a has stepped down
	awaitPrimary(t, w, a.server(1, Closed))
	b.reports(b.server(2, Open), a, b)
	v, err := w.Await(t.Context())
	require.NoError(t, err)
	require.Equal(t, b.server(2, Open), v.Primary)
	require.EqualValues(t, 3, v.Epoch)
}

func TestHighestTermWins(t *testing.T) {
	t.Parallel()
	a, b, w := startCluster(t)
	b.reports(b.server(2, Open), a, b) // a still claims term 1
	awaitPrimary(t, w, b.server(2, Open))
}

func TestFrozenPrimary(t *testing.T) {
	t.Parallel()
	a, b, w := startCluster(t)
	b.reports(a.server(1, Open), a, b)
	a.freeze()
	awaitPrimary(t, w, a.server(1, Closed))
}

func TestPrimaryOutlivesAgents(t *testing.T) {
	t.Parallel()
	a, b, w := startCluster(t)
	b.killAgent()
	await(t, w, func(v View) bool { return len(v.Replicas) == 0 })
	a.killAgent()
	v := await(t, w, func(v View) bool { return v.Err != nil })
	require.Equal(t, a.server(1, Open), v.Primary)
	require.NoError(t, a.postgres.Close())
	awaitPrimary(t, w, a.server(1, Closed))
}

// The other nodes do not know that the primary is draining, so their reports must not reopen it as
// soon as its agent stops responding. They do reopen it if it is still running some time later.
func TestDrainingPrimaryLosesAgent(t *testing.T) {
	t.Parallel()
	a, b, w := startCluster(t)
	b.reports(a.server(1, Open), a, b)
	a.reports(a.server(1, Draining), a, b)
	awaitPrimary(t, w, a.server(1, Draining))
	killed := time.Now()
	a.killAgent()
	awaitPrimary(t, w, a.server(1, Open))
	require.GreaterOrEqual(t, time.Since(killed), stopGrace/2)
}

// TestPrimaryIsFoundWithoutAgents loses all agents during the drain of a switchover.
func TestPrimaryIsFoundWithoutAgents(t *testing.T) {
	t.Parallel()
	a, b := newFakeNode(t, "a"), newFakeNode(t, "b")
	b.setLogin(ErrStandby)
	a.reports(a.server(1, Draining), a, b)
	b.reports(a.server(1, Open), a, b)
	w := startWith(t, Config{URLs: []string{a.agent.URL, b.agent.URL}, Login: logIn(a, b)})
	await(t, w, func(v View) bool { return v.Primary.State == Draining && len(v.Replicas) == 1 })
	a.killAgent()
	b.killAgent()
	a.setLogin(ErrStandby) // its port still responds
	b.setLogin(nil)
	awaitPrimary(t, w, b.server(1, Open))
	b.setLogin(ErrStandby)
	awaitPrimary(t, w, b.server(1, Closed))
	a.setLogin(errors.New("too many clients"))
	require.Equal(t, b.server(1, Closed), awaitRunning(t, w, a).Primary, "a former primary needs a login to be used again")
}

// TestPrimaryIsFoundWithoutALeader starts in maintenance mode, after the primary's agent has stopped.
func TestPrimaryIsFoundWithoutALeader(t *testing.T) {
	t.Parallel()
	a, b := newFakeNode(t, "a"), newFakeNode(t, "b")
	b.setLogin(ErrStandby)
	b.reports(Server{}, b)
	address := a.server(0, Open).Address
	w := startWith(t, Config{URLs: []string{b.agent.URL}, Login: logIn(a, b), Servers: []string{address}})
	awaitPrimary(t, w, Server{Address: address, State: Open})

	// A new leader excludes the former primary, although that server still accepts logins.
	b.reports(b.server(2, Closed), b)
	v := awaitPrimary(t, w, b.server(2, Closed))
	select {
	case <-v.Changed:
		require.Fail(t, "the view changed", "%+v", w.View())
	case <-time.After(searchDelay + minProbeInterval):
	}
}

// TestAliasDoesNotEndADrain gives the watcher a second name for a primary whose agent is lost in a drain.
func TestAliasDoesNotEndADrain(t *testing.T) {
	t.Parallel()
	a := newFakeNode(t, "a")
	a.reports(a.server(1, Draining))
	w := startWith(t, Config{
		URLs: []string{a.agent.URL}, Servers: []string{"alias:5432"},
		Login: func(context.Context, string) (Session, error) { return a, nil },
	})
	awaitPrimary(t, w, a.server(1, Draining))
	a.killAgent()
	require.Equal(t, a.server(1, Open), await(t, w, func(v View) bool { return v.Primary.State == Open }).Primary)
}

func TestDrainIsConfirmedByTheNextPoll(t *testing.T) {
	t.Parallel()
	a := newFakeNode(t, "a")
	a.reports(a.server(1, Draining))
	var drained atomic.Bool
	confirmed := make(chan bool, 1)
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if query := r.URL.Query(); query.Get("version") != "" && len(confirmed) == 0 {
			confirmed <- drained.Load() && query.Get("client") != ""
		}
		a.ServeHTTP(w, r)
	}))
	t.Cleanup(agent.Close)
	startWith(t, Config{URLs: []string{agent.URL}, Drain: func(ctx context.Context) {
		sleep(ctx, 50*time.Millisecond)
		drained.Store(true)
	}})
	require.True(t, <-confirmed)
}

func TestPrimaryWithOlderAgent(t *testing.T) {
	t.Parallel()
	old := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(old.Close)
	alone := start(t, old.URL)
	await(t, alone, func(v View) bool { return errors.Is(v.Err, errUnsupported) })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := alone.Await(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, errUnsupported)
	alone.Close()
	_, err = alone.Await(t.Context())
	require.ErrorIs(t, err, ErrClosed)

	a, b := newFakeNode(t, "a"), newFakeNode(t, "b")
	b.reports(a.server(1, Open), b)
	awaitPrimary(t, start(t, old.URL, b.agent.URL), a.server(1, Open))
}

func TestInvalidURLs(t *testing.T) {
	t.Parallel()
	for _, urls := range [][]string{nil, {""}, {"db1:8008"}, {"ftp://db1"}, {"https://:8008"}, {"https://db1:8008/watch"}, {"https://user:secret@db1"}} {
		_, err := Start(Config{URLs: urls})
		require.Error(t, err, "%q", urls)
	}
	require.Equal(t, []string{"https://db1:8008", "https://[::1]:8008"}, URLs([]string{"db1", "db1", "::1"}, true))
}
