package api_test

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// simulated is a simulated cluster of three nodes, each with a Handler.
type simulated struct {
	*hatest.World

	t       *testing.T
	keys    record.Keys
	reloads atomic.Int32
	stall   atomic.Bool // agents that start while it is set get a stallingServer

	mu       sync.Mutex // guards the fields below
	handlers map[string]*api.Handler
	nodes    map[string]*ha.Node
}

// simulate runs a cluster until it is healthy, and then calls drive.
func simulate(t *testing.T, drive func(*simulated)) {
	t.Helper()
	keys, err := record.NewKeys("service", "sim")
	require.NoError(t, err)
	s := &simulated{t: t, keys: keys, handlers: map[string]*api.Handler{}, nodes: map[string]*ha.Node{}}
	cfg := hatest.Config{Seed: 1, Hosts: []string{"a", "b", "c"}, Postgres: &pgmodel.Config{}, Agent: s.agent}
	hatest.Run(t, cfg, func(w *hatest.World) {
		s.World = w
		w.Start()
		s.await("a healthy cluster", s.healthy)
		drive(s)
	})
}

func (s *simulated) agent(ctx context.Context, env hatest.Env) error {
	if s.stall.Load() {
		env.Postgres = stallingServer{env.Postgres}
	}
	feed := api.NewFeed()
	events := ha.Events{Status: feed.Note}
	if env.Name != "c" { // c is a bare node, which does not apply the cluster-wide configuration
		events.Config = func(ha.ConfigInfo) {}
	}
	node, err := ha.NewNode(ha.NodeConfig{
		Events:  events,
		Cluster: "sim", Name: env.Name, Store: env.Store, Postgres: env.Postgres, Disk: env.Disk, Host: env.Address, Port: env.Port, Place: env.Address,
		Bootstrap: env.Name == "a", Version: "simulated", API: env.API,
		Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger, Effects: env.Effects,
	})
	if err != nil {
		return err
	}
	operator, err := admin.NewOperator(admin.OperatorConfig{
		Store: env.Store, Keys: s.keys, Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger,
	})
	if err != nil {
		return err
	}
	handler, err := api.NewHandler(api.HandlerConfig{
		Promiser: node, Health: api.NodeHealth(node), Cluster: api.NodeCluster(node), Feed: feed, Operator: operator, Server: node, Reload: func() { s.reloads.Add(1) }, Clock: env.Clock, Wall: env.Wall, Logger: env.Logger,
	})
	if err != nil {
		return err
	}
	defer handler.Close()
	s.mu.Lock()
	s.handlers[env.Name], s.nodes[env.Name] = handler, node
	s.mu.Unlock()
	return node.Run(ctx)
}

// TestBareNodeDoesNotAcceptConfig verifies that a node that cannot apply a configuration change
// refuses it, and reports a change that another node has accepted as rejected.
func TestBareNodeDoesNotAcceptConfig(t *testing.T) {
	t.Parallel()
	simulate(t, func(s *simulated) {
		require.Equal(t, http.StatusConflict, s.ask("c", http.MethodPatch, "/config", `{"mode":"sync"}`).status)
		require.Zero(t, s.records().Config.Value.Version)

		require.Equal(t, http.StatusOK, s.ask("b", http.MethodPatch, "/config", `{"mode":"sync"}`).status)
		s.await("c to reject version 1", func() bool { return !slices.Contains(admin.ConfigOf(s.records()).Waiting(1), "c") })
		require.Zero(t, admin.ConfigOf(s.records()).Nodes[2].Version)

		require.Equal(t, http.StatusOK, s.ask("b", http.MethodPut, "/config", `{}`).status)
		s.await("c to accept an empty configuration", func() bool { return admin.ConfigOf(s.records()).Nodes[2].Version == 2 })
	})
}

// records returns the current records in the store.
func (s *simulated) records() stored.Cluster {
	now, err := ha.ReadRecords(context.Background(), s.Store(), s.keys)
	require.NoError(s.t, err)
	return now
}

// healthy reports whether the primary accepts clients and two replicas stream from it.
func (s *simulated) healthy() bool {
	now := s.records()
	_, err := now.InOffice()
	streaming := 0
	for _, sender := range now.Replics.Value.Senders {
		if sender.State == "streaming" && !strings.HasSuffix(sender.Name, "~") {
			streaming++
		}
	}
	copies := slices.ContainsFunc(now.Members, func(h stored.Host) bool { return h.Value.Floor != nil }) // a node below its minimum recovery point cannot be promoted
	return err == nil && !copies && now.Status.Value.Gate == "open" && now.Status.Value.Leader == now.Leader.Holder && streaming == 2 && len(now.Quorum.Value.Members) == 2
}

func (s *simulated) await(what string, is func() bool) {
	s.t.Helper()
	if !s.RunUntil(5*time.Minute, is) {
		require.FailNow(s.t, "timed out waiting for "+what, "%+v", s.records())
	}
}

// pendingRequest is a request in progress.
type pendingRequest struct {
	mu     sync.Mutex
	answer *apiResult
	cancel context.CancelFunc
}

func (a *pendingRequest) answered() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.answer != nil
}

// begin sends a request to a node without waiting for the response.
func (s *simulated) begin(node, method, path, body string) *pendingRequest {
	ctx, cancel := context.WithCancel(local("127.0.0.1"))
	a := &pendingRequest{cancel: cancel}
	s.mu.Lock()
	handler := s.handlers[node]
	s.mu.Unlock()
	s.Operate(func(context.Context, hatest.Env) error {
		r := httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body))
		r.RemoteAddr = "127.0.0.1:4711"
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		answer := apiResult{status: w.Code, body: strings.TrimSpace(w.Body.String())}
		var failure struct {
			Error   string `json:"error"`
			Outcome string `json:"outcome"`
		}
		if json.Unmarshal(w.Body.Bytes(), &failure) == nil {
			answer.error, answer.outcome = failure.Error, failure.Outcome
		}
		a.mu.Lock()
		a.answer = &answer
		a.mu.Unlock()
		return nil
	})
	return a
}

// ask sends a request to a node and waits for the response.
func (s *simulated) ask(node, method, path, body string) apiResult {
	s.t.Helper()
	a := s.begin(node, method, path, body)
	s.await("the response to "+method+" "+path, a.answered)
	a.cancel()
	return *a.answer
}

func TestSwitchover(t *testing.T) {
	t.Parallel()
	simulate(t, func(s *simulated) {
		for body, want := range map[string]apiResult{
			``:                                {status: 400, error: "leader is required; specify the current leader"},
			`{"leader":"a","candidate":"a"}`:  {status: 400, error: "invalid candidate: a is also given as the leader"},
			`{"leader":"b"}`:                  {status: 412, error: "switchover refused: the primary is a, not b"},
			`{"leader":"a","candidate":"x"}`:  {status: 412, error: "switchover refused: x is not a quorum member; only a synchronous standby can take over"},
			`{"leader":"a","to":"b"}`:         {status: 400, error: `invalid JSON: unknown field "to"`},
			`{"leader":"a"} {}`:               {status: 400, error: "invalid JSON: unexpected data after the object"},
			`[]`:                              {status: 400, error: "the request body must be a JSON object"},
			`{"leader":"a","scheduled_at":1}`: {status: 400, error: "invalid JSON: scheduled_at: expected a string, got number"},
			`{"leader":"a","scheduled_at":"2030-01-01T00:00:00"}`:  {status: 400, error: `scheduled_at: "2030-01-01T00:00:00" has no time zone; use a format like 2026-01-31T03:00:00+01:00`},
			`{"leader":"a","scheduled_at":"1999-01-01T00:00:00Z"}`: {status: 422},
			`{"leader":"a","scheduled_at":"soon"}`:                 {status: 422, error: `scheduled_at: invalid time "soon"; use a format like 2026-01-31T03:00:00+01:00`},
		} {
			answer := s.ask("b", http.MethodPost, "/switchover", body)
			require.Equal(t, want.status, answer.status, "%s: %s", body, answer.body)
			require.Equal(t, "refused", answer.outcome)
			if want.error != "" {
				require.Equal(t, want.error, answer.error)
			}
		}
		require.Equal(t, "a", s.records().Leader.Holder)
		answer := s.ask("a", http.MethodPost, "/switchover", `{"leader":"a","candidate":"b"}`)
		require.Equal(t, 200, answer.status, answer.body)
		require.JSONEq(t, `{"message":"Successfully switched over to \"b\"","leader":"b","term":2,"timeline":2}`, answer.body)
		s.await("a healthy cluster", s.healthy)
		answer = s.ask("c", http.MethodPost, "/failover", `{"candidate":"a"}`)
		require.Equal(t, 200, answer.status, "a failover with a leader present must be a switchover: %s", answer.body)
		require.Equal(t, "a", s.records().Leader.Holder)
	})
}

func TestScheduledSwitchover(t *testing.T) {
	t.Parallel()
	simulate(t, func(s *simulated) {
		require.Equal(t, apiResult{404, "no switchover is scheduled", "refused", `{"error":"no switchover is scheduled","outcome":"refused"}`}, s.ask("b", http.MethodDelete, "/switchover", ""))
		const tomorrow = `{"leader":"a","candidate":"c","scheduled_at":"2000-01-02 01:00+01"}`
		answer := s.ask("b", http.MethodPost, "/switchover", tomorrow)
		require.Equal(t, apiResult{status: 202, body: `{"message":"Switchover scheduled"}`}, answer)
		require.Equal(t, 412, s.ask("b", http.MethodPost, "/switchover", tomorrow).status, "a switchover is already scheduled")
		require.Equal(t, time.Date(2000, 1, 2, 0, 0, 0, 0, time.UTC), s.records().Switchover.Value.Due)
		s.await("the record for Patroni's tools", func() bool {
			return s.records().PatroniFailover.Value == `{"member":"c","scheduled_at":"2000-01-02T00:00:00Z"}`
		})
		answer = s.ask("c", http.MethodDelete, "/switchover", "")
		require.Equal(t, apiResult{status: 200, body: `{"message":"scheduled switchover deleted"}`}, answer)
		require.Equal(t, 404, s.ask("c", http.MethodDelete, "/switchover", "").status)
		s.await("the record for Patroni's tools to be empty", func() bool { return s.records().PatroniFailover.Value == "" })

		// patronictl writes its request directly to the store if it cannot reach any node. The
		// cluster removes such a request instead of executing it.
		s.write(s.records().PatroniFailover.Guard(s.keys.PatroniFailover()), dcs.Op{Key: s.keys.PatroniFailover(), Value: []byte(`{"leader": "a", "member": "b"}`)})
		s.await("the request to be removed", func() bool { return s.records().PatroniFailover.Value == "" })
		require.Equal(t, "a", s.records().Leader.Holder)
	})
}

func TestFailover(t *testing.T) {
	t.Parallel()
	simulate(t, func(s *simulated) {
		for body, want := range map[string]string{
			``: "candidate is required: Failover could be performed only to a specific candidate",
			`{"candidate":"b","scheduled_at":"2030-01-01T00:00:00Z"}`: "Failover can't be scheduled: use /switchover",
		} {
			answer := s.ask("b", http.MethodPost, "/failover", body)
			require.Equal(t, 400, answer.status)
			require.Equal(t, want, answer.error)
		}
		// With two of three nodes down, only an operator can decide the election.
		s.KillAgent("a")
		s.KillAgent("c")
		s.await("the leader lock to expire", func() bool { return !s.records().Leader.Held() })
		answer := s.ask("b", http.MethodPost, "/failover", `{"candidate":"b"}`)
		require.Equal(t, 412, answer.status, answer.body)
		require.Contains(t, answer.error, "allow_data_loss")
		require.Equal(t, "refused", answer.outcome)
		require.False(t, s.records().Leader.Held())
		answer = s.ask("b", http.MethodPost, "/failover", `{"candidate":"b","allow_data_loss":true}`)
		require.Equal(t, 200, answer.status, answer.body)
		require.Contains(t, answer.body, `{"message":"Successfully failed over to \"b\"","leader":"b"`)
		require.NotNil(t, s.records().History.Value[len(s.records().History.Value)-1].Loss, "the history must record the possible loss")
	})
}

// stallingServer is a server whose promotions never finish.
type stallingServer struct{ ha.PostgresController }

func (stallingServer) Promote(ctx context.Context, _ pg.Warrant, _ pg.Timeline, _ pg.Position) (pg.Promotion, error) {
	<-ctx.Done()
	return pg.Promotion{}, ctx.Err()
}

func TestFailoverWithoutPromotion(t *testing.T) {
	t.Parallel()
	simulate(t, func(s *simulated) {
		s.stall.Store(true)
		for _, node := range []string{"a", "b", "c"} {
			s.KillAgent(node)
		}
		s.await("the leader lock to expire", func() bool { return !s.records().Leader.Held() })
		s.Start("b")
		s.await("an election", func() bool { return s.records().Failover.Value.Phase == stored.PhaseFencing })
		answer := s.ask("b", http.MethodPost, "/failover", `{"candidate":"b","allow_data_loss":true}`)
		require.Equal(t, http.StatusServiceUnavailable, answer.status, answer.body)
		require.Equal(t, "unknown", answer.outcome)
		require.Contains(t, answer.error, "b is the leader, but its promotion has not finished")
	})
}
