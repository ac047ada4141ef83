package watch

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testlog"
)

// restartable starts watchers that share their memory.
type restartable struct {
	t      *testing.T
	cfg    Config
	w      *Watcher
	memory Memory // written by w, and read once w is closed
}

func (r *restartable) restart() *Watcher {
	r.t.Helper()
	if r.w != nil {
		r.w.Close()
	}
	r.cfg.Memory = r.memory
	r.cfg.Save = func(m Memory) { r.memory = m }
	r.w = startWith(r.t, r.cfg)
	return r.w
}

// awaitRunning waits until a check has found that a server's port responds, and returns the view.
func awaitRunning(t *testing.T, w *Watcher, n *fakeNode) (v View) {
	t.Helper()
	require.Eventually(t, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		v = w.View()
		p := w.probes[n.postgres.Addr().String()]
		return p != nil && p.checked && p.result == running
	}, time.Minute, time.Millisecond)
	return v
}

func (n *fakeNode) set(report Report) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.report = report
}

func TestRestartAfterTheConfiguredAgentHasLeft(t *testing.T) {
	t.Parallel()
	a, b, c := newFakeNode(t, "a"), newFakeNode(t, "b"), newFakeNode(t, "c")
	a.reports(a.server(1, Open), a, b, c)
	b.reports(a.server(1, Open), a, b, c)
	c.reports(a.server(1, Open), a, b, c)
	r := &restartable{t: t, cfg: Config{URLs: []string{c.agent.URL}}}
	await(t, r.restart(), func(v View) bool { return len(v.Replicas) == 2 })

	// Agent b is no longer listed when the last one stops, but it is the only one that comes back.
	c.killAgent()
	b.set(Report{})
	a.reports(a.server(1, Draining), a)
	await(t, r.w, func(v View) bool { return v.Primary.State == Draining && len(v.Replicas) == 0 })
	a.killAgent()
	r.w.Close()
	b.reports(b.server(2, Open), b)
	require.False(t, awaitPrimary(t, r.restart(), b.server(2, Open)).Unverified)
}

func TestRestartWithoutAgents(t *testing.T) {
	t.Parallel()
	for last, want := range map[State]State{Open: Open, Closed: Closed} {
		a := newFakeNode(t, "a")
		a.reports(a.server(1, Open), a)
		r := &restartable{t: t, cfg: Config{URLs: []string{a.agent.URL}}}
		awaitPrimary(t, r.restart(), a.server(1, Open))
		a.reports(a.server(1, last), a)
		awaitPrimary(t, r.w, a.server(1, last))
		a.killAgent()
		await(t, r.w, func(v View) bool { return v.Err != nil })
		for _, w := range []func() *Watcher{func() *Watcher { return r.w }, r.restart} {
			v := awaitRunning(t, w(), a)
			require.Equal(t, a.server(1, want), v.Primary)
			require.Equal(t, want == Open, v.Unverified)
			require.Equal(t, want == Open, v.Problem() == "")
		}
	}
}

// TestMemoryWaitsForTheAgents starts after a switchover. The former primary's port still responds.
func TestMemoryWaitsForTheAgents(t *testing.T) {
	t.Parallel()
	a, b := newFakeNode(t, "a"), newFakeNode(t, "b")
	a.killAgent()
	b.reports(b.server(2, Open), b)
	reachable := make(chan struct{})
	w := startWith(t, Config{
		URLs:   []string{a.agent.URL},
		Memory: Memory{Cluster: "orders", Agents: []string{b.agent.URL}, Primary: a.server(1, Open)},
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			<-reachable
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	})
	first := w.View()
	close(reachable)
	require.Equal(t, Server{State: Closed}, first.Primary)
	awaitPrimary(t, w, b.server(2, Open))
}

func TestMemoryOfAnotherCluster(t *testing.T) {
	t.Parallel()
	a, b := newFakeNode(t, "a"), newFakeNode(t, "b")
	a.reports(a.server(1, Open), a)
	b.killAgent()
	memory := Memory{Cluster: "billing", Agents: []string{a.agent.URL}, Primary: b.server(9, Closed)}

	reused := startWith(t, Config{URLs: []string{b.agent.URL}, Memory: memory})
	v := await(t, reused, func(v View) bool { return v.Err != nil && strings.Contains(v.Err.Error(), `"billing"`) })
	require.Equal(t, Closed, v.Primary.State, "a remembered address must not lead to another cluster")

	awaitPrimary(t, startWith(t, Config{URLs: []string{a.agent.URL}, Memory: memory}), a.server(1, Open))
}

// TestStoppedPrimaryIsNotReopened restarts the server, possibly as a standby, while no agent responds.
func TestStoppedPrimaryIsNotReopened(t *testing.T) {
	t.Parallel()
	a, closed := newFakeNode(t, "a"), listen(t)
	require.NoError(t, closed.Close())
	a.reports(a.server(1, Open), a)
	var down atomic.Bool
	w := startWith(t, Config{URLs: []string{a.agent.URL}, Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		if down.Load() {
			address = closed.Addr().String()
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}})
	awaitPrimary(t, w, a.server(1, Open))
	a.killAgent()
	await(t, w, func(v View) bool { return v.Unverified })
	down.Store(true)
	require.Eventually(t, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.probes[a.postgres.Addr().String()].result == stopped
	}, time.Minute, time.Millisecond)
	down.Store(false)
	require.Equal(t, a.server(1, Closed), awaitRunning(t, w, a).Primary)
}

// The new primary's agent never responds, so that server has never been seen open.
func TestSuccessorIsNotOpenedUnverified(t *testing.T) {
	t.Parallel()
	a, b, c := newFakeNode(t, "a"), newFakeNode(t, "b"), newFakeNode(t, "c")
	b.killAgent()
	a.reports(a.server(1, Open), a, c)
	c.reports(a.server(1, Open), a, c)
	w := startWith(t, Config{URLs: []string{a.agent.URL, c.agent.URL}})
	awaitPrimary(t, w, a.server(1, Open))
	a.killAgent()
	await(t, w, func(v View) bool { return v.Unverified })
	c.reports(b.server(2, Closed), c)
	await(t, w, func(v View) bool { return v.Primary.Term == 2 })
	require.Equal(t, b.server(2, Closed), awaitRunning(t, w, b).Primary)
}

func TestAgentWithoutAStoreIsNoDenial(t *testing.T) {
	t.Parallel()
	a := newFakeNode(t, "a")
	a.reports(a.server(1, Open), a)
	w := start(t, a.agent.URL)
	awaitPrimary(t, w, a.server(1, Open))
	own := Server{Node: "a", State: Closed}

	a.set(Report{Version: "just started", Server: own, Role: RoleNone})
	require.Equal(t, a.server(1, Open), await(t, w, func(v View) bool { return v.Unverified }).Primary)
	a.set(Report{Version: "standby", Server: own, Role: RoleReplica})
	awaitPrimary(t, w, a.server(1, Closed))
	a.set(Report{Version: "primary", Server: own, Role: RoleNone, Unconfirmed: true})
	require.Equal(t, a.server(1, Open), await(t, w, func(v View) bool { return v.Unverified }).Primary)
}

func TestEachConnectionGetsTheCurrentTLS(t *testing.T) {
	t.Parallel()
	a := newFakeNode(t, "a")
	a.reports(a.server(1, Open))
	agent := httptest.NewUnstartedServer(a)
	agent.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	agent.StartTLS()
	t.Cleanup(agent.Close)
	var roots atomic.Pointer[x509.CertPool]
	roots.Store(x509.NewCertPool())
	w := startWith(t, Config{URLs: []string{agent.URL}, TLS: func() *tls.Config { return &tls.Config{RootCAs: roots.Load()} }})
	await(t, w, func(v View) bool { return kindOf(v.Err) == "certificate" })
	trusted := x509.NewCertPool()
	trusted.AddCert(agent.Certificate())
	roots.Store(trusted)
	awaitPrimary(t, w, a.server(1, Open))
}

func TestEachKindOfFailureIsLoggedOnce(t *testing.T) {
	t.Parallel()
	var (
		log      testlog.Buffer
		failures failureLog
	)
	logger := slog.New(slog.NewTextHandler(&log, nil))
	for i := range 100 {
		cause := errors.New(strings.Repeat("x", i))
		for _, err := range []error{io.EOF, &net.OpError{Op: "dial", Err: cause}, &tls.CertificateVerificationError{Err: cause}} {
			failures.add(t.Context(), logger, "https://db1", err)
		}
	}
	require.Equal(t, 3, strings.Count(log.String(), "\n"))
	failures.since = failures.since.Add(-reminderInterval)
	failures.add(t.Context(), logger, "https://db1", io.EOF)
	require.Equal(t, 4, strings.Count(log.String(), "\n"))
}
