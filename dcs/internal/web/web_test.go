package web_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/web"
)

const unreachable = "http://127.0.0.1:1"

func client(t *testing.T, endpoints ...string) *web.Client {
	t.Helper()
	c, err := web.New(web.Config{Endpoints: endpoints})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

// TestOutcome verifies that requests that were definitely not applied are distinguished from those
// that may have been.
func TestOutcome(t *testing.T) {
	t.Parallel()
	put := web.Request{Method: http.MethodPut, Path: "/k", Body: []byte("v")}

	_, err := client(t, unreachable).Do(t.Context(), put)
	require.ErrorIs(t, err, dcs.ErrUnavailable, "connection refused")

	arrived := make(chan struct{})
	silent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // the server detects a disconnect only after reading the body
		close(arrived)
		<-r.Context().Done()
	}))
	defer silent.Close()
	ctx, leave := context.WithCancel(t.Context())
	go func() { <-arrived; leave() }()
	_, err = client(t, silent.URL).Do(ctx, put)
	require.ErrorIs(t, err, dcs.ErrAmbiguous, "no response")
	require.ErrorIs(t, err, context.Canceled)

	broken := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer broken.Close()
	_, err = client(t, broken.URL).Do(t.Context(), put)
	require.ErrorIs(t, err, dcs.ErrAmbiguous, "connection broken before the response")
}

// TestNextEndpoint verifies that the next endpoint is used after one is unreachable.
func TestNextEndpoint(t *testing.T) {
	t.Parallel()
	on := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer on.Close()
	c := client(t, unreachable, on.URL)
	get := web.Request{Method: http.MethodGet, Path: "/"}
	_, err := c.Do(t.Context(), get)
	require.ErrorIs(t, err, dcs.ErrUnavailable)
	_, err = c.Do(t.Context(), get)
	require.NoError(t, err)
}

// TestRefusal verifies that a status that could come from a gateway leaves the outcome of a write
// unknown, unless NothingDone is set.
func TestRefusal(t *testing.T) {
	t.Parallel()
	for status, transient := range map[int]bool{
		http.StatusBadRequest: false, http.StatusUnauthorized: false, http.StatusForbidden: false, http.StatusRequestTimeout: true,
		http.StatusTooManyRequests: true, 499: true, http.StatusNotFound: true, http.StatusInternalServerError: true, http.StatusBadGateway: true,
		http.StatusServiceUnavailable: true, http.StatusGatewayTimeout: true,
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, "not\n today")
		}))
		defer server.Close()
		for _, tt := range []struct {
			request     web.Request
			nothingDone bool
			want        error
		}{
			{web.Request{Method: http.MethodGet}, false, dcs.ErrUnavailable},
			{web.Request{Method: http.MethodPost, Reads: true}, false, dcs.ErrUnavailable},
			{web.Request{Method: http.MethodPut}, false, dcs.ErrAmbiguous},
			{web.Request{Method: http.MethodPut}, true, dcs.ErrUnavailable},
		} {
			tt.request.Path = "/"
			answer, err := client(t, server.URL).Do(t.Context(), tt.request)
			require.NoError(t, err)
			answer.NothingDone = tt.nothingDone
			err = answer.Refusal()
			require.ErrorContains(t, err, "not today")
			if !transient {
				tt.want = dcs.ErrDenied
			}
			require.ErrorIs(t, err, tt.want, "status %d of %+v", status, tt.request)
			require.Equal(t, !errors.Is(tt.want, dcs.ErrAmbiguous), dcs.SurelyNotDone(err))
		}
	}
}
