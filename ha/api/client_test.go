package api_test

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/quorum"
)

// TestClientRoundTrip verifies that requests and responses arrive unchanged.
func TestClientRoundTrip(t *testing.T) {
	t.Parallel()
	asked := make(chan ha.PromiseRequest, 1)
	answers := make(chan ha.Promise, 1)
	peer := serve(t, func(_ context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
		asked <- ask
		return <-answers, nil
	}, nil, nil)
	client := newClient(t, nil)
	for _, want := range []ha.Promise{
		{Given: true, Member: promiseRequest().Member},
		{Given: false, Member: promiseRequest().Member, Why: "this node sees election 8 (fencing)"},
	} {
		answers <- want
		got, err := client.AskPromise(t.Context(), peer, promiseRequest())
		require.NoError(t, err)
		require.Equal(t, want, got)
		require.Equal(t, promiseRequest(), <-asked)
	}
	for want, given := range map[string]ha.Promise{
		`response is from member "b.3", not "b.2": "new incarnation"`: {Given: true, Member: quorum.Member{Node: "b", Incarnation: "3"}, Why: "new incarnation"},
		`response does not identify the member: "nothing here"`:       {Why: "nothing here"},
		`response is from member "", not "b.2": ""`:                   {Given: true},
	} {
		answers <- given
		_, err := client.AskPromise(t.Context(), peer, promiseRequest())
		require.EqualError(t, err, "could not request a promise from b: "+peer.APIURL+": "+want)
		<-asked
	}
}

// fakePeer returns a peer that is served by the given handler.
func fakePeer(t *testing.T, answer http.HandlerFunc) ha.Peer {
	t.Helper()
	server := httptest.NewServer(answer)
	t.Cleanup(server.Close)
	return ha.Peer{Name: "b", APIURL: server.URL}
}

// promiseHandler returns a handler that sends a valid promise response. The change map overrides
// individual fields of the response.
func promiseHandler(change map[string]any) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var q map[string]any
		if err := json.NewDecoder(r.Body).Decode(&q); err != nil {
			panic(err)
		}
		answer := map[string]any{"given": true}
		for _, key := range []string{"format", "id", "cluster", "term", "member"} {
			answer[key] = q[key]
		}
		for key, value := range change {
			if answer[key] = value; value == nil {
				delete(answer, key)
			}
		}
		w.Header().Set("Content-Type", "application/json")
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			panic(err)
		}
	}
}

func text(status int, contentType, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", contentType)
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

// TestClientRejectsInvalidResponses verifies that every invalid response causes a descriptive
// error.
func TestClientRejectsInvalidResponses(t *testing.T) {
	t.Parallel()
	const kind = "application/json"
	tests := []struct {
		name   string
		answer http.HandlerFunc
		want   string
	}{
		{"another member", promiseHandler(map[string]any{"member": "c.9"}), `response is from member "c.9", not "b.2": ""`},
		{"another incarnation", promiseHandler(map[string]any{"member": "b.3"}), `response is from member "b.3", not "b.2": ""`},
		{"no member", promiseHandler(map[string]any{"member": nil}), `response is from member "", not "b.2": ""`},
		{"another term", promiseHandler(map[string]any{"term": 8}), "response is for term 8, not 7"},
		{"no term", promiseHandler(map[string]any{"term": nil}), "response is for term 0, not 7"},
		{"another cluster", promiseHandler(map[string]any{"cluster": "/service/x/"}), `response is from cluster "/service/x/"`},
		{"another request", promiseHandler(map[string]any{"id": "old"}), "response belongs to another request"},
		{"given is missing", promiseHandler(map[string]any{"given": nil}), "unexpected response: \"given\" is missing"},
		{"null", promiseHandler(map[string]any{"given": json.RawMessage("null")}), "unexpected response: \"given\" is missing"},
		{"given is not a boolean", promiseHandler(map[string]any{"given": "yes"}), "unexpected response: invalid JSON: json: cannot unmarshal string into Go struct field wireResponse.given of type bool"},
		{"unknown field", promiseHandler(map[string]any{"unless": "it rains"}), `unexpected response: invalid JSON: json: unknown field "unless"`},
		{"later format", promiseHandler(map[string]any{"format": 2}), "unexpected response: unsupported format 2; this node supports format 1"},
		{"empty", text(200, kind, ""), "unexpected response: invalid JSON: unexpected end of JSON input"},
		{"empty object", text(200, kind, "{}"), "unexpected response: unsupported format 0; this node supports format 1"},
		{"page", text(200, "text/html", "<html>welcome"), `unexpected response: Content-Type is "text/html"`},
		{"no JSON", text(200, kind, "<html>welcome"), "unexpected response: invalid JSON: invalid character '<' looking for beginning of value"},
		{"no content", text(204, kind, ""), "unexpected response: status 204 (No Content)"},
		{"accepted", text(202, kind, "{}"), "unexpected response: status 202 (Accepted)"},
		{"refused", text(503, kind, `{"error":"too\nmany"}`), `unexpected response: status 503: "too\nmany"`},
		{"gateway", text(502, "text/html", "<html>bad gateway"), "unexpected response: status 502 (Bad Gateway)"},
		{"unknown status", text(599, kind, "null"), "unexpected response: status 599 (unknown)"},
		{"too long", text(200, kind, "{"+strings.Repeat(" ", 17000)+"}"), "no response: body is larger than 16384 bytes"},
		{"endless", func(w http.ResponseWriter, r *http.Request) {
			for r.Context().Err() == nil {
				_, _ = w.Write(make([]byte, 4096))
			}
		}, "no response: body is larger than 16384 bytes"},
		{"packed", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", kind)
			w.Header().Set("Content-Encoding", "gzip")
			_, _ = io.WriteString(gzip.NewWriter(w), "{}")
		}, `unexpected response: invalid JSON: invalid character '\x1f' looking for beginning of value`},
		{"elsewhere", func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "http://127.0.0.1:1/", http.StatusTemporaryRedirect)
		}, "unexpected response: status 307 (Temporary Redirect)"},
		{"gone", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, "no response: EOF"},
		{"half", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", kind)
			w.Header().Set("Content-Length", "100")
			_, _ = io.WriteString(w, "{")
			_ = http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		}, "no response: unexpected EOF"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			peer := fakePeer(t, tt.answer)
			_, err := newClient(t, nil).AskPromise(within(t, testTimeout), peer, promiseRequest())
			require.EqualError(t, err, "could not request a promise from b: "+peer.APIURL+": "+tt.want)
		})
	}
	t.Run("valid response", func(t *testing.T) {
		t.Parallel()
		promise, err := newClient(t, nil).AskPromise(within(t, testTimeout), fakePeer(t, promiseHandler(nil)), promiseRequest())
		require.NoError(t, err)
		require.True(t, promise.Given)
	})
}

// TestClientAgainstOtherProtocols verifies that a server that does not speak valid HTTP causes an
// error.
func TestClientAgainstOtherProtocols(t *testing.T) {
	t.Parallel()
	for name, greeting := range map[string]string{
		"not HTTP":        "SSH-2.0-OpenSSH\r\n",
		"endless header":  "HTTP/1.1 200 OK\r\nX: " + strings.Repeat("x", 1<<20),
		"endless interim": strings.Repeat("HTTP/1.1 100 Continue\r\n\r\n", 1000),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			var wait sync.WaitGroup
			wait.Go(func() {
				for {
					conn, err := listener.Accept()
					if err != nil {
						return
					}
					_, _ = bufio.NewReader(conn).ReadString('\n')
					_, _ = io.WriteString(conn, greeting)
					_ = conn.Close()
				}
			})
			t.Cleanup(func() { require.NoError(t, listener.Close()); wait.Wait() })
			_, err = newClient(t, nil).AskPromise(within(t, testTimeout), ha.Peer{Name: "b", APIURL: "http://" + listener.Addr().String()}, promiseRequest())
			require.ErrorContains(t, err, "no response: ")
		})
	}
}

func TestClientAddress(t *testing.T) {
	t.Parallel()
	client := newClient(t, nil)
	const bad = "the node's published API URL is invalid: expected http://host:port or https://host:port"
	for url, want := range map[string]string{
		"":                       "the node has not published an API URL",
		"10.0.0.1:8008":          bad,
		"ftp://10.0.0.1:8008":    bad,
		"http://":                bad,
		"http://:8008":           bad,
		"http://u:hunter2@b:1/":  bad,
		"unix:///tmp/x":          bad,
		"http://127.0.0.1:70000": "http://127.0.0.1:70000: no response: dial tcp: address 70000: invalid port",
	} {
		_, err := client.AskPromise(within(t, testTimeout), ha.Peer{Name: "b", APIURL: url}, promiseRequest())
		require.EqualError(t, err, "could not request a promise from b: "+want, url)
	}
	peer := serve(t, alwaysPromise, nil, nil)
	for _, rest := range []string{"", "/", "/patroni", "/x?y#z"} {
		_, err := client.AskPromise(within(t, testTimeout), ha.Peer{Name: "b", APIURL: peer.APIURL + rest}, promiseRequest())
		require.NoError(t, err, "the path and query must be ignored")
	}
	client.Close()
	_, err := client.AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.NoError(t, err, "a client must remain usable after Close")
}

// TestClientTimeout verifies that a request to an unresponsive member times out, and that the next
// request uses a new connection.
func TestClientTimeout(t *testing.T) {
	t.Parallel()
	mock := clock.NewMock()
	arrived, release := make(chan struct{}), make(chan struct{})
	peer := serve(t, func(ctx context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
		select {
		case arrived <- struct{}{}:
			<-ctx.Done() // the client disconnected
			close(release)
			return ha.Promise{}, ctx.Err()
		case <-release:
			return alwaysPromise(ctx, ask)
		}
	}, nil, nil)
	client := api.NewClient(api.ClientConfig{Clock: mock, Timeout: time.Second})
	t.Cleanup(client.Close)
	failed := make(chan error, 1)
	go func() {
		_, err := client.AskPromise(t.Context(), peer, promiseRequest())
		failed <- err
	}()
	<-arrived
	mock.Add(time.Second)
	err := <-failed
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.EqualError(t, err, "could not request a promise from b: "+peer.APIURL+": no response: waiting for the response took longer than 1s: context deadline exceeded")
	<-release
	_, err = client.AskPromise(t.Context(), peer, promiseRequest())
	require.NoError(t, err)

	client.Close() // a renewal on an open connection could finish before the cancellation closes it
	ended, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("the term has ended"))
	_, err = client.AskPromise(ended, peer, promiseRequest())
	require.EqualError(t, err, "could not request a promise from b: "+peer.APIURL+": no response: the term has ended")
}

// TestClientKeepsConnections verifies that the client reuses a connection, and reconnects without
// an error after the server closes it.
func TestClientKeepsConnections(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	connections := 0
	server := httptest.NewUnstartedServer(promiseHandler(nil))
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			mu.Lock()
			connections++
			mu.Unlock()
		}
	}
	server.Start()
	t.Cleanup(server.Close)
	client := newClient(t, nil)
	peer := ha.Peer{Name: "b", APIURL: server.URL}
	for range 5 {
		_, err := client.AskPromise(within(t, testTimeout), peer, promiseRequest())
		require.NoError(t, err)
	}
	server.CloseClientConnections()
	_, err := client.AskPromise(within(t, testTimeout), peer, promiseRequest())
	require.NoError(t, err)
	mu.Lock()
	defer mu.Unlock()
	require.Equal(t, 2, connections)
}

// TestClientUsesNoProxy verifies that the client ignores proxy settings in the environment.
func TestClientUsesNoProxy(t *testing.T) {
	proxied := make(chan string, 10)
	proxy := fakePeer(t, func(w http.ResponseWriter, r *http.Request) {
		proxied <- r.Host
		w.WriteHeader(http.StatusTeapot)
	})
	t.Setenv("HTTP_PROXY", proxy.APIURL)
	t.Setenv("http_proxy", proxy.APIURL)
	// The name does not resolve, so only a proxy could return a response.
	_, err := newClient(t, nil).AskPromise(within(t, testTimeout), ha.Peer{Name: "b", APIURL: "http://pghad.invalid:8008"}, promiseRequest())
	require.Error(t, err)
	require.NotContains(t, err.Error(), fmt.Sprint(http.StatusTeapot))
	require.Empty(t, proxied)
}

// refuser returns a node that refuses every promise, as ha.Node does for a probe.
func refuser(self quorum.Member) member {
	return func(_ context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
		if ask.Cluster != "/service/orders/" {
			return ha.Promise{}, errors.New("promise: this node belongs to another cluster")
		}
		return ha.Promise{Member: self, Why: "refused"}, nil
	}
}

// TestProbe verifies that a probe detects the problems that would make a real promise request fail.
func TestProbe(t *testing.T) {
	t.Parallel()
	secret := open(t, api.CredentialsConfig{Username: "pghad", Password: "hunter2"})
	wrong := open(t, api.CredentialsConfig{Username: "pghad", Password: "hunter3"})
	b := serve(t, refuser(quorum.Member{Node: "b", Incarnation: "2"}), secret, nil)
	fresh := serve(t, refuser(quorum.Member{}), secret, nil)
	other := serve(t, refuser(quorum.Member{Node: "c", Incarnation: "2"}), secret, nil)
	tests := []struct {
		name        string
		peer        ha.Peer
		credentials *api.Credentials
		cluster     string
		want        string
	}{
		{"right", b, secret, "/service/orders/", ""},
		{"has given no promise yet", fresh, secret, "/service/orders/", ""},
		{"wrong password", b, wrong, "/service/orders/", `status 401: "invalid user name or password"`},
		{"another cluster", b, secret, "/service/invoices/", `status 503: "could not process promise request: promise: this node belongs to another cluster"`},
		{"another node", other, secret, "/service/orders/", "response is from node c, not b"},
		{"no address", ha.Peer{Name: "b"}, secret, "/service/orders/", "the node has not published an API URL"},
		{"connection refused", ha.Peer{Name: "b", APIURL: "http://127.0.0.1:1"}, secret, "/service/orders/", "http://127.0.0.1:1: no response: "},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			err := newClient(t, tt.credentials).ProbePeer(t.Context(), tt.peer, tt.cluster)
			if tt.want == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, tt.want)
		})
	}
}
