package api

import (
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

// healthyPrimary returns the Health of a primary that accepts writes.
func healthyPrimary() Health {
	return Health{
		cluster: "orders", name: "a", version: "1.0",
		server: pg.Status{
			Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true, Flushed: 5 << 20,
			Senders: []pg.Walsender{{Name: "b.1", State: "streaming", Sync: "quorum", Priority: 1}},
		},
		writableUntil: noon.Add(time.Second), admitted: true,
		seenStore: noon.Add(-time.Second), ttl: 10 * time.Second, Leader: "a", leaderLSN: 5 << 20, mode: quorum.ModeQuorum, maxLag: 1 << 20,
	}
}

// healthyReplica returns the Health of a streaming replica whose replay is 1 MiB behind. It has
// received half of the missing WAL.
func healthyReplica() Health {
	return Health{
		cluster: "orders", name: "b", version: "1.0",
		server: pg.Status{
			Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RoleStandby, GateOpen: true,
			Replayed: 4 << 20, Received: 4<<20 + 512<<10, ReceivedValid: true, Receiver: &pg.Receiver{State: "streaming"},
		},
		seenStore: noon.Add(-time.Second), ttl: 10 * time.Second, Leader: "a", leaderLSN: 5 << 20, mode: quorum.ModeQuorum, member: true,
		maxLag: 1 << 20, tags: map[string]any{"zone": "x", "clonefrom": true, "failover_priority": 1},
	}
}

const (
	primaryPaths = "/ /primary /master /leader /read-write"
	readPaths    = "/read-only /read-only-sync /read-only-synchronous /read-only-quorum"
	replicaPaths = "/replica /slave /read-only"
)

// TestChecks verifies which health checks pass in each state of a node.
func TestChecks(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name   string
		of     func() Health
		change func(*Health)
		want   string
	}{
		{"primary", healthyPrimary, func(*Health) {}, primaryPaths + " " + readPaths + " /health /liveness /readiness"},
		{"primary during a store outage", healthyPrimary, func(h *Health) { h.seenStore = noon.Add(-time.Hour) }, primaryPaths + " " + readPaths + " /health /liveness /readiness"},
		{"primary with an expired write lease", healthyPrimary, func(h *Health) { h.writableUntil = noon }, "/health /liveness"},
		{"primary without a write lease", healthyPrimary, func(h *Health) { h.writableUntil = time.Time{} }, "/health /liveness"},
		{"primary that is about to be stopped for a switchover", healthyPrimary, func(h *Health) { h.leaving = true }, "/health /liveness"},
		{"primary whose pooler is being opened", healthyPrimary, func(h *Health) { h.PoolerClosed = true }, "/health /liveness"},
		{"preserved or stray replica", healthyReplica, func(h *Health) { h.diverged = true }, "/health /liveness"},
		{"replica with another collation version", healthyReplica, func(h *Health) { h.miscollated = true }, "/health /liveness"},
		{"replica that has stopped replaying", healthyReplica, func(h *Health) { h.replayStopped = true }, "/health /liveness"},
		{"replica that is about to be stopped", healthyReplica, func(h *Health) { h.leaving = true }, "/health /liveness"},
		{"primary not yet open to clients", healthyPrimary, func(h *Health) { h.server.GateOpen = false }, "/health /liveness"},
		{
			"primary briefly unresponsive", healthyPrimary,
			func(h *Health) {
				h.server = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthUnknown, GateOpen: true, UnknownSince: noon.Add(-time.Second)}
			},
			primaryPaths + " " + readPaths + " /liveness /readiness",
		},
		{
			"primary unresponsive for half a TTL", healthyPrimary,
			func(h *Health) {
				h.server = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthUnknown, GateOpen: true, UnknownSince: noon.Add(-5 * time.Second)}
			},
			"/liveness",
		},
		{
			"unresponsive before it was opened to clients", healthyPrimary,
			func(h *Health) {
				h.admitted = false
				h.server = pg.Status{Process: pg.ProcessRunning, Health: pg.HealthUnknown, GateOpen: true, UnknownSince: noon.Add(-time.Second)}
			},
			"/liveness",
		},
		{"primary whose server has crashed", healthyPrimary, func(h *Health) {
			h.server = pg.Status{Process: pg.ProcessCrashed, Health: pg.HealthDead, GateOpen: true}
		}, "/liveness"},
		{"quorum standby", healthyReplica, func(*Health) {}, replicaPaths + " /quorum /read-only-quorum /health /liveness /readiness"},
		{"sync standby", healthyReplica, func(h *Health) { h.mode = quorum.ModeSync }, replicaPaths + " /sync /synchronous /read-only-sync /read-only-synchronous /health /liveness /readiness"},
		{"asynchronous standby", healthyReplica, func(h *Health) { h.member = false }, replicaPaths + " /async /asynchronous /health /liveness /readiness"},
		{"leader of a standby cluster", healthyReplica, func(h *Health) { h.Leader, h.standbyLeader, h.member, h.mode = "b", true, false, "" }, "/leader /standby-leader /standby_leader /read-only /health /liveness /readiness"},
		{"standby leader during a store outage", healthyReplica, func(h *Health) {
			h.Leader, h.standbyLeader, h.seenStore = "b", true, noon.Add(-time.Hour)
		}, replicaPaths + " /health /liveness /readiness"},
		{"standby about to be promoted", healthyReplica, func(h *Health) { h.writableUntil = noon.Add(time.Second) }, replicaPaths + " /quorum /read-only-quorum /health /liveness /readiness"},
		{"standby during a store outage", healthyReplica, func(h *Health) { h.seenStore = noon.Add(-10 * time.Second) }, replicaPaths + " /health /liveness /readiness"},
		{"standby that does not stream", healthyReplica, func(h *Health) { h.server.Receiver = nil }, replicaPaths + " /quorum /read-only-quorum /health /liveness"},
		{"standby with noloadbalance", healthyReplica, func(h *Health) { h.tags["noloadbalance"] = true }, "/health /liveness /readiness"},
		{"standby that is far behind", healthyReplica, func(h *Health) { h.maxLag = 1<<20 - 1 }, replicaPaths + " /quorum /read-only-quorum /health /liveness"},
		{"standby whose agent hangs", healthyReplica, func(h *Health) { h.hangs = true }, "/health"},
		{"standby whose agent hangs in maintenance mode", healthyReplica, func(h *Health) { h.hangs, h.maintenance = true, true }, "/health /liveness"},
		{"witness", healthyReplica, func(h *Health) { h.witness = true }, "/liveness"},
		{"witness outside the quorum", healthyReplica, func(h *Health) { h.witness, h.member = true, false }, "/liveness"},
		{"unknown state", func() Health { return Health{} }, func(*Health) {}, "/liveness"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			h := tt.of()
			tt.change(&h)
			a := h.evaluate(noon, limits{})
			var passed []string
			for path, c := range checks() {
				if c.passes(a) {
					passed = append(passed, path)
				}
			}
			require.ElementsMatch(t, strings.Fields(tt.want), passed)
		})
	}
}

// TestNoPrimaryWithoutWriteLease verifies the primary and replica checks for every combination of
// their inputs.
func TestNoPrimaryWithoutWriteLease(t *testing.T) {
	t.Parallel()
	both := []bool{false, true}
	count := 0
	for _, until := range []time.Time{{}, noon.Add(-1), noon, noon.Add(1), noon.Add(time.Hour)} {
		for _, process := range []pg.Process{"", pg.ProcessStopped, pg.ProcessCrashed, pg.ProcessStarting, pg.ProcessRunning, pg.ProcessStopping} {
			for _, health := range []pg.Health{"", pg.HealthUnknown, pg.HealthAlive, pg.HealthDead} {
				for _, role := range []pg.Role{"", pg.RoleUnknown, pg.RolePrimary, pg.RoleStandby} {
					for _, gate := range both {
						for _, admitted := range both {
							for _, since := range []time.Time{{}, noon.Add(-time.Second), noon.Add(-time.Hour)} {
								h := healthyPrimary()
								h.writableUntil, h.admitted = until, admitted
								h.server = pg.Status{Process: process, Health: health, Role: role, GateOpen: gate, UnknownSince: since}
								a := h.evaluate(noon, limits{})
								count++
								serves := health == pg.HealthAlive && role == pg.RolePrimary
								silent := health != pg.HealthAlive && admitted && process == pg.ProcessRunning && since.Equal(noon.Add(-time.Second))
								require.Equal(t, until.After(noon) && gate && (serves || silent), a.primary, "%+v", h)
								require.Equal(t, gate && health == pg.HealthAlive && role == pg.RoleStandby, a.replica, "%+v", h)
								require.Equal(t, a.primary, h.body(a).Role == "primary")
							}
						}
					}
				}
			}
		}
	}
	require.Equal(t, 5*6*4*4*2*2*3, count)
}

// TestCheckLimits verifies the query parameters that restrict replica checks.
func TestCheckLimits(t *testing.T) {
	t.Parallel()
	tests := []struct {
		query  string
		change func(*Health)
		want   bool // whether /replica passes
	}{
		{"lag=1048576", nil, true},
		{"lag=1048575", nil, false},
		{"lag=1MB", nil, true},
		{"lag=1023kB", nil, false},
		{"lag=0.5MB", nil, false},
		{"lag=", nil, true},
		{"lag=1MB", func(h *Health) { h.seenStore = time.Time{} }, true},                          // lag is known from the stream
		{"lag=1MB", func(h *Health) { h.server.Receiver = nil }, true},                            // lag is known from the store
		{"lag=1TB", func(h *Health) { h.seenStore, h.server.Receiver = time.Time{}, nil }, false}, // lag is unknown
		{"", func(h *Health) { h.seenStore, h.server.Receiver = time.Time{}, nil }, true},
		{"replication_state=streaming", nil, true},
		{"replication_state=stream", nil, false},
		{"replication_state=streaming", func(h *Health) { h.server.Receiver = nil }, false},
		{"tag_zone=x", nil, true},
		{"tag_zone=x&tag_clonefrom=true&tag_failover_priority=1", nil, true},
		{"tag_zone=x&tag_clonefrom=false", nil, false},
		{"tag_zone=y", nil, false},
		{"tag_rack=1", nil, false},
		{"tag_rack=", nil, false},
	}
	for _, tt := range tests {
		query, err := url.ParseQuery(tt.query)
		require.NoError(t, err)
		l, err := readLimits(query)
		require.NoError(t, err, tt.query)
		h := healthyReplica()
		if tt.change != nil {
			tt.change(&h)
		}
		require.Equal(t, tt.want, h.evaluate(noon, l).replica && h.tagged(l.tags), tt.query)
	}

	// Readiness uses the replay position by default, and the receive position with mode=write.
	ready := func(query string) bool {
		values, err := url.ParseQuery(query)
		require.NoError(t, err)
		l, err := readLimits(values)
		require.NoError(t, err)
		return healthyReplica().evaluate(noon, l).ready
	}
	require.False(t, ready("lag=600kB"))
	require.False(t, ready("lag=600kB&mode=apply"))
	require.True(t, ready("lag=600kB&mode=write"))
	require.False(t, ready("lag=500kB&mode=write"))
}

func TestCheckLimitsRefused(t *testing.T) {
	t.Parallel()
	for query, want := range map[string]string{
		"lag=much":      `invalid lag: "much"`,
		"lag=-1":        `invalid lag: "-1"`,
		"lag=1 mile":    `invalid lag: "1 mile"`,
		"lag=1e9":       `invalid lag: "1e9"`,
		"lag=MB":        `invalid lag: "MB"`,
		"lag=9999999TB": `invalid lag: "9999999TB"`,
		"mode=read":     `invalid mode "read"`,
	} {
		values, err := url.ParseQuery(query)
		require.NoError(t, err)
		_, err = readLimits(values)
		require.ErrorContains(t, err, want)
	}
}

// TestChecksHaveAllNames verifies that all of Patroni's health check paths exist.
func TestChecksHaveAllNames(t *testing.T) {
	t.Parallel()
	require.Equal(t, strings.Fields("/ /async /asynchronous /health /leader /liveness /master /primary /quorum /read-only /read-only-quorum "+
		"/read-only-sync /read-only-synchronous /read-write /readiness /replica /slave /standby-leader /standby_leader /sync /synchronous"),
		slices.Sorted(maps.Keys(checks())))
}

// TestChecksOfManyBalancers verifies that many load balancers behind one address are not rate
// limited, and do not use up the limit for other requests.
func TestChecksOfManyBalancers(t *testing.T) {
	t.Parallel()
	handler, err := NewHandler(HandlerConfig{Promiser: member(alwaysPromise), Health: NodeHealth(benchNode{}), Clock: clock.NewMock()})
	require.NoError(t, err)
	ask := func(method, path string, body io.Reader) int {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, body))
		return w.Code
	}
	first := ask(http.MethodGet, "/primary", nil)
	for range 500 {
		require.Equal(t, first, ask(http.MethodGet, "/primary", nil))
	}
	require.NotEqual(t, http.StatusTooManyRequests, first)
	require.NotEqual(t, http.StatusTooManyRequests, ask(http.MethodPost, promisePath, strings.NewReader("{}")))
}
