package api_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/api"
)

func TestAsk(t *testing.T) {
	t.Parallel()
	credentials := open(t, api.CredentialsConfig{Username: "pghad", Password: "x"})
	feed := api.NewFeed()
	keeper := server{}
	listening, err := api.Listen(t.Context(), api.ServerConfig{Address: "127.0.0.1:0", Credentials: credentials})
	require.NoError(t, err)
	handler := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Operator: newTestStore(t).operator, Feed: feed, Server: &keeper, Credentials: credentials})
	served := make(chan error, 1)
	go func() { served <- listening.Serve(handler) }()
	peer := ha.Peer{Name: "b", APIURL: api.URL(listening.Addr().String(), false)}
	client, ctx := newClient(t, credentials), within(t, testTimeout)

	var config map[string]any
	require.NoError(t, client.Ask(ctx, peer, http.MethodPatch, "/config", map[string]any{"mode": "async"}, &config))
	require.Equal(t, map[string]any{"mode": "async"}, config)
	require.NoError(t, client.Ask(ctx, peer, http.MethodPost, "/restart", nil, nil))
	for _, test := range []struct{ told, want error }{
		{admin.ErrRefused, admin.ErrRefused}, {ha.ErrUnfinished, dcs.ErrAmbiguous},
	} {
		keeper.err = test.told
		err := client.Ask(ctx, peer, http.MethodPost, "/restart", nil, nil)
		require.ErrorIs(t, err, test.want)
		status, is := errors.AsType[*api.StatusError](err)
		require.True(t, is)
		require.Equal(t, 503, status.Status)
		require.ErrorContains(t, err, peer.APIURL+"/restart: status 503: "+test.told.Error())
	}
	err = newClient(t, nil).Ask(ctx, peer, http.MethodPost, "/restart", nil, nil)
	require.ErrorContains(t, err, "status 401: user name and password are required")

	feed.Note(statusWithLeader("a", 7))
	enough := errors.New("enough")
	var seen []api.Event
	follow := func(after string, count int) error {
		return client.Follow(ctx, peer, after, func(e api.Event) error {
			if seen = append(seen, e); len(seen) == 1 {
				feed.Note(statusWithLeader("b", 8))
			}
			if len(seen) == count {
				return enough
			}
			return nil
		})
	}
	require.ErrorIs(t, follow("", 2), enough)
	require.ErrorIs(t, follow(seen[1].ID, 3), enough)
	require.Equal(t, []api.EventType{api.EventState, api.EventElection, api.EventLeader}, []api.EventType{seen[0].Type, seen[1].Type, seen[2].Type})

	require.NoError(t, listening.Close(within(t, testTimeout)))
	require.NoError(t, <-served)
	err = client.Ask(ctx, peer, http.MethodPost, "/restart", nil, nil)
	require.ErrorIs(t, err, dcs.ErrAmbiguous, "a request without a response has an unknown outcome")
	require.Error(t, client.Follow(ctx, peer, "", func(api.Event) error { return nil }))
}

// FuzzCommands verifies that any body for a command gets a JSON response and never an internal
// error.
func FuzzCommands(f *testing.F) {
	endpoints := []string{
		"PATCH /config", "PUT /config", "POST /switchover", "POST /failover", "POST /restart", "POST /reinitialize", "POST /reload", "DELETE /switchover", "DELETE /restart",
		"POST /peer/promise",
	}
	for n := range endpoints {
		for _, body := range []string{
			``, `{}`, `[`, `{"mode":"async","postgres":{"parameters":{"a":null}}}`, `{"leader":"a","candidate":"b","scheduled_at":"2030-01-01T00:00+01"}`,
			`{"schedule":"2030-01-01 00:00:00Z","role":"primary","postgres_version":"9.6.24","timeout":1e300,"restart_pending":true}`, `{"timeout":"1h","postgres_version":"15"}`, goodBody,
		} {
			f.Add(uint8(n), []byte(body))
		}
	}
	f.Fuzz(func(t *testing.T, which uint8, body []byte) {
		h := fullHandler(t, newTestStore(t))
		method, path, _ := strings.Cut(endpoints[int(which)%len(endpoints)], " ")
		answer := do(h, request(method, path, string(body)))
		require.NotEqual(t, http.StatusInternalServerError, answer.Code, answer.Body)
		require.Equal(t, "application/json", answer.Header().Get("Content-Type"))
	})
}
