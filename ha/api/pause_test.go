package api_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// TestPause verifies that Patroni's tools can start and end maintenance mode through /config, and
// see it in the config record.
func TestPause(t *testing.T) {
	t.Parallel()
	simulate(t, func(s *simulated) {
		shows := func(config string) {
			t.Helper()
			s.RunUntil(time.Second, func() bool { return false }) // c responds with the records that it last observed
			require.JSONEq(t, config, s.ask("c", http.MethodGet, "/config", "").body)
		}
		now := s.records()
		require.True(t, now.Config.Exists(), "Patroni's tools fail if the record is missing")
		require.Zero(t, now.Config.Value)
		shows(`{}`)

		answer := s.ask("b", http.MethodPatch, "/config", `{"pause":true}`)
		require.Equal(t, apiResult{status: 200, body: `{"pause":true}`}, answer)
		now = s.records()
		require.Equal(t, record.MaintenanceOn, now.Maintenance.Mode.Value)
		require.Equal(t, record.Config{Pause: true}, now.Config.Value)
		shows(`{"pause":true}`)
		require.Equal(t, 200, s.ask("a", http.MethodPatch, "/config", `{"pause":true}`).status, "pausing twice must succeed")

		// A request with other keys keeps the pause state and cannot change it.
		answer = s.ask("b", http.MethodPut, "/config", `{"pause":true,"mode":"quorum"}`)
		require.Equal(t, 200, answer.status, answer.body)
		require.JSONEq(t, `{"pause":true,"mode":"quorum"}`, answer.body)
		require.JSONEq(t, `{"pause":true}`, s.ask("b", http.MethodPatch, "/config", `{"mode":null}`).body)
		now = s.records()
		require.True(t, now.Config.Value.Pause)
		require.EqualValues(t, 2, now.Config.Value.Version)
		require.Empty(t, now.Config.Value.Values)
		for body, want := range map[string]string{
			`{"pause":null,"mode":"sync"}`: "pause is currently true; to change it, send a PATCH with no other keys",
			`{"pause":"later"}`:            "pause: expected true, false or null",
		} {
			answer = s.ask("b", http.MethodPatch, "/config", body)
			require.Equal(t, 400, answer.status)
			require.Equal(t, want, answer.error)
		}
		require.Equal(t, 400, s.ask("b", http.MethodPut, "/config", `{"pause":false}`).status)

		// The leader repairs a record with the wrong pause state.
		s.write(now.Config.Guard(s.keys.Config()), dcs.Op{Key: s.keys.Config(), Value: stored.EncodeWithPause(now.Config.Value, false)})
		s.await("the record to show maintenance mode", func() bool { return s.records().Config.Value.Pause })

		answer = s.ask("c", http.MethodPatch, "/config", `{"pause":null}`)
		require.Equal(t, apiResult{status: 200, body: `{}`}, answer)
		now = s.records()
		require.False(t, now.Maintenance.On())
		require.False(t, now.Config.Value.Pause)
		require.EqualValues(t, 2, now.Config.Value.Version)
		s.await("a healthy cluster", s.healthy)
	})
}

// write changes a record directly in the store.
func (s *simulated) write(guard dcs.Guard, op dcs.Op) {
	s.t.Helper()
	_, err := s.Store().Commit(s.t.Context(), dcs.Txn{If: []dcs.Guard{guard}, Then: []dcs.Op{op}})
	require.NoError(s.t, err)
}
