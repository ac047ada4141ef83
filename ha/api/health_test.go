package api_test

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// statusFunc adapts a function to the Status method of a node.
type statusFunc func() ha.NodeStatus

func (w statusFunc) Status() ha.NodeStatus { return w() }

// primaryStatus returns the status of a primary that accepts clients.
func primaryStatus() ha.NodeStatus {
	return ha.NodeStatus{
		Name: "a", Cluster: "orders", AgentVersion: "1.2", At: time.Now(), WritableUntil: time.Now().Add(time.Minute), Timing: ha.Timing{}.Defaults(),
		Server: pg.Status{
			Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true, Flushed: 4096, Timeline: 3, Version: 150018, SystemID: "77",
			StartedAt: time.Date(2026, 1, 2, 3, 4, 5, 6000, time.UTC), Senders: []pg.Walsender{{Name: "b.1", State: "streaming", Sync: "quorum", Priority: 1}},
		},
		Settings: ha.Settings{Priority: 1, Tags: record.Tags{Free: map[string]string{"zone": "x"}}},
		Records:  &stored.Cluster{Leader: stored.Lock{Holder: "a"}}, ReadAt: time.Unix(1000, 0),
	}
}

// standbyStatus returns the status of its replica in sync mode.
func standbyStatus() ha.NodeStatus {
	records := &stored.Cluster{Leader: stored.Lock{Holder: "a"}}
	records.Status.Value.Flushed = 4096
	records.Quorum.Value.Config = quorum.Config{
		Mode: quorum.ModeSync, Primary: quorum.Member{Node: "a", Incarnation: "1"}, Members: []quorum.Member{{Node: "b", Incarnation: "2"}}, K: 1,
	}
	return ha.NodeStatus{
		Name: "b", Cluster: "orders", At: time.Now(), Timing: ha.Timing{}.Defaults(), Local: localstate.LocalState{Incarnation: "2", Maintenance: true},
		Server: pg.Status{
			Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RoleStandby, GateOpen: true, Replayed: 4000, Received: 4096, ReceivedValid: true,
			Receiver: &pg.Receiver{State: "streaming"},
		},
		Settings: ha.Settings{NoFailover: true, NoSync: true}, Records: records, ReadAt: time.Now(),
	}
}

func healthOf(t *testing.T, status func() ha.NodeStatus, credentials *api.Credentials) http.Handler {
	t.Helper()
	return newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Health: api.NodeHealth(statusFunc(status)), Credentials: credentials})
}

func TestHealthOfPrimary(t *testing.T) {
	t.Parallel()
	h := healthOf(t, primaryStatus, nil)
	for _, path := range []string{"/", "/primary", "/primary?lag=1&tag_zone=y"} {
		response := do(h, request(http.MethodGet, path, ""))
		require.Equal(t, http.StatusOK, response.Code, path)
		require.Equal(t, "application/json", response.Header().Get("Content-Type"))
		require.JSONEq(t, `{"state":"running","postmaster_start_time":"2026-01-02 03:04:05.000006+00:00","role":"primary","server_version":150018,
			"xlog":{"location":4096},"timeline":3,"replication":[{"application_name":"b.1","state":"streaming","sync_state":"quorum","sync_priority":1}],
			"dcs_last_seen":1000,"tags":{"zone":"x","failover_priority":1},"database_system_identifier":"77",
			"patroni":{"version":"4.1.4","scope":"orders","name":"a"},"pghad":{"version":"1.2"}}`, response.Body.String())
	}
	require.Equal(t, 503, do(h, request(http.MethodGet, "/replica", "")).Code)
	require.Equal(t, 200, do(h, request(http.MethodGet, "/read-only?tag_zone=x", "")).Code)
	require.Equal(t, 503, do(h, request(http.MethodGet, "/read-only?tag_zone=y", "")).Code)

	lost := healthOf(t, func() ha.NodeStatus {
		status := primaryStatus()
		status.WritableUntil = time.Time{}
		return status
	}, nil)
	response := do(lost, request(http.MethodGet, "/primary", ""))
	require.Equal(t, 503, response.Code)
	require.Contains(t, response.Body.String(), `"role":"demoted"`)
}

func TestHealthOfStandby(t *testing.T) {
	t.Parallel()
	h := healthOf(t, standbyStatus, nil)
	response := do(h, request(http.MethodGet, "/sync?lag=96", ""))
	require.Equal(t, 200, response.Code)
	var body map[string]any
	require.NoError(t, json.Unmarshal(response.Body.Bytes(), &body))
	require.Equal(t, "replica", body["role"])
	require.Equal(t, "streaming", body["replication_state"])
	require.Equal(t, map[string]any{"received_location": 4096.0, "replayed_location": 4000.0, "replayed_timestamp": nil, "paused": false}, body["xlog"])
	require.Equal(t, map[string]any{"nofailover": true, "nosync": true}, body["tags"])
	require.Equal(t, true, body["sync_standby"])
	require.Equal(t, true, body["pause"])
	require.Equal(t, 503, do(h, request(http.MethodGet, "/replica?lag=95", "")).Code)
	for _, path := range []string{"/primary", "/leader", "/standby-leader", "/async", "/quorum"} {
		require.Equal(t, 503, do(h, request(http.MethodGet, path, "")).Code, path)
	}
}

// TestHealthMethods verifies that HEAD and OPTIONS return the same status as GET, without a body.
func TestHealthMethods(t *testing.T) {
	t.Parallel()
	h := healthOf(t, primaryStatus, nil)
	for path, want := range map[string]int{"/": 200, "/replica": 503, "/liveness": 200, "/readiness": 200} {
		require.Equal(t, want, do(h, request(http.MethodGet, path, "")).Code, path)
		require.Equal(t, want, do(h, request(http.MethodHead, path, "")).Code, path)
		response := do(h, request(http.MethodOptions, path, ""))
		require.Equal(t, want, response.Code, path)
		require.Empty(t, response.Body.String())
	}
	require.Empty(t, do(h, request(http.MethodGet, "/liveness", "")).Body.String())

	response := do(h, request(http.MethodPost, "/", "{}"))
	require.Equal(t, 405, response.Code)
	require.Equal(t, "GET, HEAD, OPTIONS", response.Header().Get("Allow"))
	for _, path := range []string{"/foo-primary", "/primary/", "/PRIMARY", "/replica/x"} {
		require.Equal(t, 404, do(h, request(http.MethodGet, path, "")).Code, path)
	}
	response = do(h, request(http.MethodGet, "/replica?lag=much", ""))
	require.Equal(t, 400, response.Code)
	require.Equal(t, `invalid lag: "much" is not a size; use a number of bytes or a number with a unit, such as 16kB or 10MB`, errorMessage(t, response))
}

// TestHealthNeedsNoPassword verifies that health checks require no password but respect the
// allowlist, while promise requests still require one.
func TestHealthNeedsNoPassword(t *testing.T) {
	t.Parallel()
	h := healthOf(t, primaryStatus, open(t, api.CredentialsConfig{
		Username: "pghad", Password: "x", Allow: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")},
	}))
	code := func(remote, method, path string) int {
		r := request(method, path, goodBody).WithContext(local("10.0.0.1"))
		r.RemoteAddr = remote
		return do(h, r).Code
	}
	require.Equal(t, 200, code("10.0.0.9:1", http.MethodGet, "/primary"))
	require.Equal(t, 403, code("10.0.1.9:1", http.MethodGet, "/primary"))
	require.Equal(t, 401, code("10.0.0.9:1", http.MethodPost, "/peer/promise"))
}

// TestHealthWithHAProxyRequests verifies that HTTP/1.0 requests without a Host header work.
func TestHealthWithHAProxyRequests(t *testing.T) {
	t.Parallel()
	server, err := api.Listen(t.Context(), api.ServerConfig{Address: "127.0.0.1:0"})
	require.NoError(t, err)
	handler, err := api.NewHandler(api.HandlerConfig{Promiser: member(alwaysPromise), Health: api.NodeHealth(statusFunc(primaryStatus))})
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- server.Serve(handler) }()
	t.Cleanup(func() {
		require.NoError(t, server.Close(context.WithoutCancel(t.Context())))
		require.NoError(t, <-served)
	})
	for asked, want := range map[string]int{"OPTIONS /": 200, "OPTIONS /replica": 503, "GET /replica?lag=1MB": 503, "HEAD /primary": 200} {
		conn, err := net.Dial("tcp", server.Addr().String())
		require.NoError(t, err)
		_, err = io.WriteString(conn, asked+" HTTP/1.0\r\n\r\n")
		require.NoError(t, err)
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		require.NoError(t, err)
		require.Equal(t, want, response.StatusCode, asked)
		require.NoError(t, response.Body.Close())
		_, err = io.Copy(io.Discard, conn) // until the server closes the connection
		require.NoError(t, err)
		require.NoError(t, conn.Close())
	}
}

// TestSummary verifies that Health.Summary reports the same state as GET /patroni.
func TestSummary(t *testing.T) {
	t.Parallel()
	lost := primaryStatus()
	lost.WritableUntil = time.Time{}
	stopped := standbyStatus()
	stopped.Server = pg.Status{Process: pg.ProcessCrashed, Health: pg.HealthDead}
	for _, test := range []struct {
		status ha.NodeStatus
		want   api.Summary
	}{
		{primaryStatus(), api.Summary{State: "running", Role: "primary"}},
		{lost, api.Summary{State: "running", Role: "demoted"}},
		{standbyStatus(), api.Summary{State: "running", Role: "replica", Streaming: true, SyncStandby: true}},
		{stopped, api.Summary{State: "crashed", Role: "replica", SyncStandby: true}},
	} {
		health := api.NodeHealth(statusFunc(func() ha.NodeStatus { return test.status })).Health()
		require.Equal(t, test.want, health.Summary(time.Now()))
	}
}

// TestStateNeedsNoPassword verifies that OpenState serves the state endpoints without a password,
// which tools written for Patroni cannot send. Commands still require it, as does the configuration.
func TestStateNeedsNoPassword(t *testing.T) {
	t.Parallel()
	metrics := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "up 1\n") })
	status := primaryStatus()
	status.Records = ordersRecords()
	node := statusFunc(func() ha.NodeStatus { return status })
	answers := func(cfg api.CredentialsConfig) map[string]int {
		cfg.Username, cfg.Password = "pghad", "x"
		h := newHandler(t, api.HandlerConfig{
			Promiser: member(alwaysPromise), Health: api.NodeHealth(node), Cluster: api.NodeCluster(node), Metrics: metrics,
			Operator: newTestStore(t).operator, Credentials: open(t, cfg),
		})
		codes := map[string]int{}
		for _, path := range []string{"/cluster", "/config", "/failsafe", "/history", "/metrics", "/patroni"} {
			codes[path] = do(h, request(http.MethodGet, path, "")).Code
			allowed := request(http.MethodGet, path, "")
			allowed.SetBasicAuth("pghad", "x")
			require.Equal(t, 200, do(h, allowed).Code, path)
		}
		require.Equal(t, 401, do(h, request(http.MethodPatch, "/config", "{}")).Code)
		require.Equal(t, 401, do(h, request(http.MethodPost, "/peer/promise", goodBody)).Code)
		return codes
	}
	require.Equal(t, map[string]int{"/cluster": 401, "/config": 401, "/failsafe": 401, "/history": 401, "/metrics": 401, "/patroni": 401},
		answers(api.CredentialsConfig{}))
	require.Equal(t, map[string]int{"/cluster": 200, "/config": 401, "/failsafe": 200, "/history": 200, "/metrics": 200, "/patroni": 200},
		answers(api.CredentialsConfig{OpenState: true}))
}

// TestMessagesNeedPassword verifies that /cluster quotes what the nodes report only after a login.
func TestMessagesNeedPassword(t *testing.T) {
	t.Parallel()
	status := primaryStatus()
	status.Records = ordersRecords()
	status.Records.Status.Value.Nodes = map[string]stored.NodeStatus{"gone": {Said: "LEAK of an absent node"}}
	node := statusFunc(func() ha.NodeStatus { return status })
	h := newHandler(t, api.HandlerConfig{
		Promiser: member(alwaysPromise), Health: api.NodeHealth(node), Cluster: api.NodeCluster(node),
		Credentials: open(t, api.CredentialsConfig{Username: "pghad", Password: "x", OpenState: true}),
	})
	r := request(http.MethodGet, "/cluster", "")
	require.Contains(t, do(h, r).Body.String(), `"gone"`)
	require.Contains(t, do(h, r).Body.String(), `"details":[]`)
	require.NotContains(t, do(h, r).Body.String(), "LEAK")
	r.SetBasicAuth("pghad", "wrong")
	require.NotContains(t, do(h, r).Body.String(), "LEAK")
	r.SetBasicAuth("pghad", "x")
	require.NotContains(t, do(h, r).Body.String(), `"details":[]`)
	require.Contains(t, do(h, r).Body.String(), "LEAK of an absent node")
}

// TestUnknownHost verifies that, without a password, browser requests for an unknown host name are
// denied (DNS rebinding).
func TestUnknownHost(t *testing.T) {
	t.Parallel()
	h := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Health: api.NodeHealth(statusFunc(primaryStatus)), Credentials: open(t, api.CredentialsConfig{Host: "db1"})})
	for host, want := range map[string]int{
		"127.0.0.1:8008": 200, "[::1]:8008": 200, "[::1]": 200, "localhost": 200, "LOCALHOST:8008": 200, "db1:8008": 200,
		"evil.example:8008": 403, "evil.example": 403, "127.0.0.1.evil.example": 403,
	} {
		byPage, byProgram := request(http.MethodPost, "/peer/promise", goodBody), request(http.MethodPost, "/peer/promise", goodBody)
		byPage.Host, byProgram.Host = host, host
		byPage.Header.Set("Origin", "http://"+host)
		require.Equal(t, want, do(h, byPage).Code, host)
		require.Equal(t, 200, do(h, byProgram).Code, host)
	}
}
