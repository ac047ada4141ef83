package api_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/watch"
)

// watchedNode is a primary whose API uses TLS and a password.
type watchedNode struct {
	url         string
	tls         *tls.Config
	credentials *api.Credentials
	status      atomic.Pointer[ha.NodeStatus]
	feed        *api.Feed
	handler     *api.Handler
}

func newWatchedNode(t *testing.T, maxWatchers int) *watchedNode {
	t.Helper()
	ca := testbed.NewAuthority(t, "ca")
	files := newNode(t, ca, ca).CredentialsConfig
	files.Username, files.Password = "admin", "secret"
	n := &watchedNode{tls: &tls.Config{RootCAs: x509.NewCertPool()}, credentials: open(t, files), feed: api.NewFeed()}
	n.tls.RootCAs.AddCert(ca.Cert)
	n.set(func(*ha.NodeStatus) {})
	node := statusFunc(func() ha.NodeStatus { return *n.status.Load() })
	server, err := api.Listen(t.Context(), api.ServerConfig{Address: "127.0.0.1:0", Credentials: n.credentials, MaxWatchers: maxWatchers})
	require.NoError(t, err)
	handler, err := api.NewHandler(api.HandlerConfig{
		Promiser: member(alwaysPromise), Health: api.NodeHealth(node), Cluster: api.NodeCluster(node), Feed: n.feed, Credentials: n.credentials,
	})
	require.NoError(t, err)
	n.handler = handler
	served := make(chan error, 1)
	go func() { served <- server.Serve(handler) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		require.NoError(t, server.Close(ctx))
		require.NoError(t, <-served)
	})
	n.url = api.URL(server.Addr().String(), true)
	return n
}

// set publishes the status of a healthy primary with the given change.
func (n *watchedNode) set(change func(*ha.NodeStatus)) {
	status := primaryStatus()
	status.Term, status.Records, status.ReadAt, status.WritableUntil = 3, ordersRecords(), time.Now(), time.Now().Add(time.Hour)
	status.Records.Members[0].Value.APIURL = ""
	change(&status)
	n.status.Store(&status)
	n.feed.Note(status)
}

// get sends a request without a password on a new connection.
func (n *watchedNode) get(t *testing.T, path string) *http.Response {
	t.Helper()
	request, err := http.NewRequestWithContext(within(t, testTimeout), http.MethodGet, n.url+path, nil)
	require.NoError(t, err)
	response, err := (&http.Transport{TLSClientConfig: n.tls, DisableKeepAlives: true}).RoundTrip(request)
	require.NoError(t, err)
	t.Cleanup(func() { _ = response.Body.Close() })
	return response
}

func readReport(t *testing.T, body io.Reader) (report watch.Report) {
	t.Helper()
	require.NoError(t, json.NewDecoder(body).Decode(&report))
	return report
}

//nolint:bodyclose // get closes the body
func TestWatchReports(t *testing.T) {
	t.Parallel()
	n := newWatchedNode(t, 0)
	replica := func(s *ha.NodeStatus) {
		s.Name, s.Term, s.WritableUntil, s.Server = "b", 0, time.Time{}, standbyStatus().Server
	}
	for name, c := range map[string]struct {
		change       func(*ha.NodeStatus)
		role         string
		own, primary watch.State
	}{
		"primary":             {func(*ha.NodeStatus) {}, watch.RolePrimary, watch.Open, watch.Open},
		"draining":            {func(s *ha.NodeStatus) { s.Leaving = true }, watch.RolePrimary, watch.Draining, watch.Draining},
		"cannot commit":       {func(s *ha.NodeStatus) { s.CannotCommit = "no standby" }, watch.RolePrimary, watch.Open, watch.Open},
		"restarting":          {func(s *ha.NodeStatus) { s.Leaving, s.Server.GateOpen = true, false }, watch.RolePrimary, watch.Closed, watch.Closed},
		"no write lease":      {func(s *ha.NodeStatus) { s.WritableUntil = time.Time{} }, watch.RolePrimary, watch.Closed, watch.Closed},
		"stepped down":        {func(s *ha.NodeStatus) { s.Term, s.WritableUntil = 0, time.Time{} }, watch.RoleNone, watch.Closed, watch.Closed},
		"replica":             {replica, watch.RoleReplica, watch.Open, watch.Open},
		"witness":             {func(s *ha.NodeStatus) { replica(s); s.Witness = true }, watch.RoleNone, watch.Closed, watch.Open},
		"draining replica":    {func(s *ha.NodeStatus) { replica(s); s.Leaving = true }, watch.RoleReplica, watch.Draining, watch.Open},
		"replica, old record": {func(s *ha.NodeStatus) { replica(s); s.ReadAt = time.Unix(1, 0) }, watch.RoleReplica, watch.Open, watch.Closed},
	} {
		n.set(c.change)
		report := readReport(t, n.get(t, "/watch").Body)
		require.Equal(t, c.role, report.Role, name)
		require.Equal(t, c.own, report.State, name)
		require.Equal(t, watch.Server{Node: "a", Address: "a:5432", Term: 3, Timeline: 2, State: c.primary}, report.Primary, name)
	}
}

// TestWatchWithoutAStore verifies what an agent reports about its server if it has no write lease.
//
//nolint:bodyclose // get closes the body
func TestWatchWithoutAStore(t *testing.T) {
	t.Parallel()
	n := newWatchedNode(t, 0)
	for name, c := range map[string]struct {
		change      func(*ha.NodeStatus)
		role        string
		unconfirmed bool
	}{
		"primary":            {func(*ha.NodeStatus) {}, watch.RoleNone, true},
		"empty store":        {func(s *ha.NodeStatus) { s.Records = &stored.Cluster{} }, watch.RoleNone, true},
		"outdated records":   {func(s *ha.NodeStatus) { s.Term, s.Records = 3, ordersRecords() }, watch.RolePrimary, true},
		"another leader":     {func(s *ha.NodeStatus) { s.Name, s.Records = "b", ordersRecords() }, watch.RoleNone, false},
		"not in maintenance": {func(s *ha.NodeStatus) { s.Local.Maintenance = false }, watch.RoleNone, false},
		"stopping":           {func(s *ha.NodeStatus) { s.Leaving = true }, watch.RoleNone, false},
		"closed to clients":  {func(s *ha.NodeStatus) { s.Server.GateOpen = false }, watch.RoleNone, false},
		"standby":            {func(s *ha.NodeStatus) { s.Server = standbyStatus().Server }, watch.RoleReplica, false},
	} {
		n.set(func(s *ha.NodeStatus) {
			s.Term, s.WritableUntil, s.Records, s.Local.Maintenance = 0, time.Time{}, nil, true
			c.change(s)
		})
		report := readReport(t, n.get(t, "/watch").Body)
		require.Equal(t, []any{watch.Closed, c.role, c.unconfirmed}, []any{report.State, report.Role, report.Unconfirmed}, name)
	}
}

//nolint:bodyclose // get closes the body
func TestWatchWaitsAndIsLimited(t *testing.T) {
	t.Parallel()
	n := newWatchedNode(t, 4) // two per address
	version := readReport(t, n.get(t, "/watch").Body).Version
	var waiting []*http.Response
	for len(waiting) < 2 { // the first connection may not have been released yet
		if r := n.get(t, "/watch?version="+version); r.StatusCode == http.StatusOK { // returns at the first keepalive
			waiting = append(waiting, r)
		}
	}
	require.Equal(t, http.StatusServiceUnavailable, n.get(t, "/watch").StatusCode)
	require.Equal(t, http.StatusOK, n.get(t, "/primary").StatusCode)

	expired := *n.status.Load()
	expired.WritableUntil = time.Now()
	n.status.Store(&expired) // without Feed.Note, as if the node's loop hung
	for _, r := range waiting {
		require.Equal(t, watch.Closed, readReport(t, r.Body).Primary.State)
	}
}

//nolint:bodyclose // get closes the body
func TestDrainingClients(t *testing.T) {
	t.Parallel()
	n := newWatchedNode(t, 0)
	// Clients are forgotten after a short time, so each step repeats its request until the result is seen.
	expect := func(path string, busy, unconfirmed bool) {
		t.Helper()
		require.Eventually(t, func() bool {
			n.get(t, path)
			b, u := n.handler.DrainingClients()
			return b == busy && u == unconfirmed
		}, testTimeout, time.Millisecond, path)
	}
	expect("/health", false, false)
	expect("/watch", false, false)
	open := readReport(t, n.get(t, "/watch").Body).Version
	n.set(func(s *ha.NodeStatus) { s.Leaving = true })
	expect("/watch?client=x&version="+open, true, false)
	expect("/watch?client=x&version="+readReport(t, n.get(t, "/watch").Body).Version, false, false)
	expect("/primary", false, true)
	require.Equal(t, http.StatusBadRequest, n.get(t, "/watch?client="+strings.Repeat("x", 65)).StatusCode)

	n = newWatchedNode(t, 0)
	expect("/watch?version=outdated", false, true)
}

// TestThousandWatchers verifies that watchers use up neither the connections nor the request rates
// of heartbeats and health checks, even if all of them come from the same address.
//
//nolint:bodyclose // get closes the body
func TestThousandWatchers(t *testing.T) {
	t.Parallel()
	prove.Only(t, "applications")
	n := newWatchedNode(t, 0)
	n.tls.CurvePreferences = []tls.CurveID{tls.X25519} // the cheapest handshake
	peer := newClient(t, n.credentials)
	checkOthers := func() {
		require.Equal(t, http.StatusOK, n.get(t, "/health").StatusCode)
		promise, err := peer.AskPromise(within(t, testTimeout), ha.Peer{Name: "b", APIURL: n.url}, promiseRequest())
		require.NoError(t, err)
		require.True(t, promise.Given)
	}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		if "https://"+address != n.url {
			return nil, net.ErrClosed // the records contain fictitious addresses
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	var watchers []*watch.Watcher
	defer func() {
		var closing sync.WaitGroup
		for _, w := range watchers {
			closing.Go(w.Close)
		}
		closing.Wait()
	}()
	awaitAll := func(state watch.State) {
		ctx := within(t, 2*testTimeout)
		for _, w := range watchers {
			for v := w.View(); v.Primary.State != state; v = w.View() {
				select {
				case <-v.Changed:
				case <-ctx.Done():
					require.FailNow(t, "timed out", "%+v", v)
				}
			}
		}
	}
	for len(watchers) < 1000 {
		for range 50 {
			w, err := watch.Start(watch.Config{URLs: []string{n.url}, TLS: func() *tls.Config { return n.tls }, Dial: dial})
			require.NoError(t, err)
			watchers = append(watchers, w)
		}
		checkOthers()
		awaitAll(watch.Open)
	}
	for _, state := range []watch.State{watch.Draining, watch.Open, watch.Draining, watch.Open} {
		n.set(func(s *ha.NodeStatus) { s.Leaving = state == watch.Draining })
		checkOthers()
		awaitAll(state)
	}
}
