package api_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRestart(t *testing.T) {
	t.Parallel()
	simulate(t, func(s *simulated) {
		for body, want := range map[string]apiResult{
			`{"role":"master"}`:                         {status: 400, error: `invalid role "master": expected primary or replica`},
			`{"postgres_version":"new"}`:                {status: 400, error: `invalid postgres_version "new"; use a format like 15.18`},
			`{"timeout":0}`:                             {status: 400, error: `invalid timeout "0s": expected a positive duration of at most 24h, in seconds or with a unit such as 2m`},
			`{"schedule":"2000-01-05T00:00"}`:           {status: 400, error: `schedule: "2000-01-05T00:00" has no time zone; use a format like 2026-01-31T03:00:00+01:00`},
			`{"member":"a"}`:                            {status: 400, error: `invalid JSON: unknown field "member"`},
			`{"role":"replica","timeout":30}`:           {status: 503, error: "refused: restart conditions are not satisfied: the server is a primary"},
			`{"restart_pending":true,"timeout":"1m"}`:   {status: 503, error: "refused: restart conditions are not satisfied: no setting is pending a restart"},
			`{"postgres_version":"9.6.24","timeout":9}`: {status: 503},
		} {
			answer := s.ask("a", http.MethodPost, "/restart", body)
			require.Equal(t, want.status, answer.status, "%s: %s", body, answer.body)
			require.Equal(t, "refused", answer.outcome)
			if want.error != "" {
				require.Equal(t, want.error, answer.error)
			}
		}
		for _, node := range []string{"b", "a"} {
			before := s.nodes[node].Status().Server.Generation
			answer := s.ask(node, http.MethodPost, "/restart", `{"timeout":"2m"}`)
			require.Equal(t, apiResult{status: 200, body: `{"message":"restarted successfully"}`}, answer)
			require.Greater(t, s.nodes[node].Status().Server.Generation, before)
			s.await("a healthy cluster", s.healthy)
			require.Equal(t, "a", s.records().Leader.Holder, "a restart must not cause a failover")
			require.EqualValues(t, 1, s.records().Failover.Value.ID)
		}
		// Concurrent restart requests are executed one at a time.
		first, second := s.begin("b", http.MethodPost, "/restart", ""), s.begin("c", http.MethodPost, "/restart", "")
		s.await("both responses", func() bool { return first.answered() && second.answered() })
		require.Equal(t, [2]int{200, 200}, [2]int{first.answer.status, second.answer.status}, "%v %v", first.answer, second.answer)

		require.Equal(t, 202, s.ask("c", http.MethodPost, "/reload", "").status)
		require.EqualValues(t, 1, s.reloads.Load())
	})
}

func TestScheduledRestart(t *testing.T) {
	t.Parallel()
	simulate(t, func(s *simulated) {
		const soon = `{"schedule":"2000-01-01T00:10:00Z","role":"replica"}`
		require.Equal(t, 404, s.ask("b", http.MethodDelete, "/restart", "").status)
		require.Equal(t, apiResult{status: 202, body: `{"message":"Restart scheduled"}`}, s.ask("b", http.MethodPost, "/restart", soon))
		require.Equal(t, 409, s.ask("b", http.MethodPost, "/restart", soon).status)
		s.RunFor(5 * time.Second)
		require.Contains(t, s.ask("c", http.MethodGet, "/cluster", "").body, `"scheduled_restart":{"schedule":"2000-01-01T00:10:00Z","role":"replica"}`)
		require.Equal(t, 200, s.ask("b", http.MethodDelete, "/restart", "").status)
		require.Equal(t, 404, s.ask("b", http.MethodDelete, "/restart", "").status)

		require.Equal(t, 202, s.ask("b", http.MethodPost, "/restart", soon).status)
		s.KillAgent("b") // the schedule survives an agent restart
		s.RunFor(time.Second)
		s.Start("b")
		s.await("b to stream", func() bool { return s.nodes["b"].Status().Server.Streams() })
		before := s.nodes["b"].Status().Server.Generation
		s.RunUntil(20*time.Minute, func() bool { return s.nodes["b"].Status().Server.Generation > before })
		require.GreaterOrEqual(t, s.Now(), 10*time.Minute)
		s.await("a healthy cluster", s.healthy)
		require.Equal(t, 404, s.ask("b", http.MethodDelete, "/restart", "").status)
	})
}

func TestReinitialize(t *testing.T) {
	t.Parallel()
	simulate(t, func(s *simulated) {
		answer := s.ask("a", http.MethodPost, "/reinitialize", "")
		require.Equal(t, 503, answer.status)
		require.Contains(t, answer.error, "cannot re-clone the leader")

		before := s.nodes["b"].Status().Local.Incarnation
		answer = s.ask("b", http.MethodPost, "/reinitialize", `{"from_leader":true,"force":true}`)
		require.Equal(t, apiResult{status: 200, body: `{"message":"reinitialize started"}`}, answer)
		s.await("a healthy cluster", s.healthy)
		require.NotEqual(t, before, s.nodes["b"].Status().Local.Incarnation, "a re-clone must create a new incarnation")

		// Without c, commits wait for b.
		s.KillAgent("c")
		require.NoError(t, s.Cluster().KillPostmaster("c"))
		s.await("c to stop streaming", func() bool { return s.records().Status.Value.Nodes["c"].Stream != "streaming" })
		answer = s.ask("b", http.MethodPost, "/reinitialize", "")
		require.Equal(t, 503, answer.status, answer.body)
		require.Equal(t, "refused", answer.outcome)
		require.Contains(t, answer.error, "this node's data is needed")
		s.RunFor(30 * time.Second)
		require.Equal(t, "streaming", s.records().Status.Value.Nodes["b"].Stream, "b must keep streaming")
	})
}
