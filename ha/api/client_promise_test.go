package api_test

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
)

// serveCounting serves a node and counts its HTTP requests.
func serveCounting(t *testing.T, node member) (peer ha.Peer, requests *atomic.Int64) {
	t.Helper()
	handler := newHandler(t, api.HandlerConfig{Promiser: node})
	requests = new(atomic.Int64)
	peer = fakePeer(t, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		handler.ServeHTTP(w, r)
	})
	t.Cleanup(handler.Close)
	return peer, requests
}

// TestPromiseRenewal verifies that renewals need only one HTTP request but still reach the node
// every time, and that a refusal includes its reason and can be retried.
func TestPromiseRenewal(t *testing.T) {
	t.Parallel()
	const refused = "this node sees election 8"
	asked, gives := 0, true
	peer, requests := serveCounting(t, func(_ context.Context, q ha.PromiseRequest) (ha.Promise, error) {
		asked++
		if q.Ended || gives {
			return ha.Promise{Given: true, Member: q.Member}, nil
		}
		return ha.Promise{Member: q.Member, Why: refused}, nil
	})
	client := newClient(t, nil)
	for _, step := range []struct {
		gives, ended bool
		times        int
		requests     int64 // cumulative
	}{
		{gives: true, times: 80, requests: 1}, // enough for the renewal byte to wrap around
		{gives: false, times: 2, requests: 2}, // the first refusal arrives on the upgraded connection
		{gives: true, times: 5, requests: 3},
		{gives: true, ended: true, times: 1, requests: 4}, // the end of a term always uses a full request
	} {
		gives, asked = step.gives, 0
		for range step.times {
			q := promiseRequest()
			q.Ended = step.ended
			promise, err := client.AskPromise(within(t, testTimeout), peer, q)
			require.NoError(t, err)
			require.Equal(t, step.gives, promise.Given)
			require.Equal(t, promiseRequest().Member, promise.Member)
			require.Equal(t, !step.gives, promise.Why == refused)
		}
		require.Equal(t, step.times, asked)
		require.Equal(t, step.requests, requests.Load())
	}
	other := promiseRequest()
	other.Term++
	_, err := client.AskPromise(within(t, testTimeout), peer, other)
	require.NoError(t, err)
	require.Equal(t, int64(5), requests.Load(), "a different promise needs a full request")
}

// TestLatePromiseDoesNotBlockOthers verifies that a request does not wait for the response to the
// previous one.
func TestLatePromiseDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	var asked atomic.Int64
	entered, leave := make(chan struct{}), make(chan struct{})
	peer, _ := serveCounting(t, func(_ context.Context, q ha.PromiseRequest) (ha.Promise, error) {
		if asked.Add(1) == 2 {
			close(entered)
			<-leave
		}
		return ha.Promise{Given: true, Member: q.Member}, nil
	})
	client := newClient(t, nil)
	asks := func() error {
		_, err := client.AskPromise(within(t, testTimeout), peer, promiseRequest())
		return err
	}
	require.NoError(t, asks())
	late := make(chan error, 1)
	go func() { late <- asks() }()
	<-entered
	for range 3 {
		require.NoError(t, asks())
	}
	close(leave)
	require.NoError(t, <-late)
	require.NoError(t, asks())
}

// TestPromiseOfOlderNode verifies that a node without the renewal protocol gets a full request
// every time.
func TestPromiseOfOlderNode(t *testing.T) {
	t.Parallel()
	handler := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise)})
	var requests atomic.Int64
	peer := fakePeer(t, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		r.Header.Del("Upgrade")
		handler.ServeHTTP(w, r)
	})
	client := newClient(t, nil)
	for range 3 {
		promise, err := client.AskPromise(within(t, testTimeout), peer, promiseRequest())
		require.NoError(t, err)
		require.Equal(t, ha.Promise{Given: true, Member: promiseRequest().Member}, promise)
	}
	require.Equal(t, int64(3), requests.Load())
}

// TestPromiseAfterRestart verifies that a stale connection to a restarted agent does not cause an
// error.
func TestPromiseAfterRestart(t *testing.T) {
	t.Parallel()
	var handler atomic.Pointer[api.Handler]
	peer := fakePeer(t, func(w http.ResponseWriter, r *http.Request) { handler.Load().ServeHTTP(w, r) })
	client := newClient(t, nil)
	for range 3 {
		former := handler.Swap(newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise)}))
		if former != nil {
			former.Close()
		}
		for range 2 {
			_, err := client.AskPromise(within(t, testTimeout), peer, promiseRequest())
			require.NoError(t, err)
		}
	}
	handler.Load().Close()
}

// TestRenewalTimeout verifies that the timeout also applies on an upgraded connection.
func TestRenewalTimeout(t *testing.T) {
	t.Parallel()
	asked, leave := 0, make(chan struct{})
	peer, _ := serveCounting(t, func(_ context.Context, q ha.PromiseRequest) (ha.Promise, error) {
		if asked++; asked == 2 {
			<-leave
		}
		return ha.Promise{Given: true, Member: q.Member}, nil
	})
	t.Cleanup(func() { close(leave) })
	client := newClient(t, nil)
	_, err := client.AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.NoError(t, err)
	_, err = client.AskPromise(within(t, 50*time.Millisecond), peer, promiseRequest())
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.ErrorContains(t, err, "could not request a promise from b: "+peer.APIURL+": no response: ")
}
