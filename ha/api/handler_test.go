package api_test

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
)

const goodBody = `{"format":1,"id":"x","cluster":"/service/orders/","term":7,"nonce":"n","primary":"a.1","member":"b.2","for":10000000000}`

// local returns a request context for a server that listens on the given IP address.
func local(ip string) context.Context {
	return context.WithValue(context.Background(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(ip), Port: 8008})
}

func request(method, path, body string) *http.Request {
	r := httptest.NewRequestWithContext(local("127.0.0.1"), method, path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	r.RemoteAddr = "127.0.0.1:4711"
	return r
}

func do(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// errorMessage returns the error of a response. The body must contain no other field.
func errorMessage(t *testing.T, response *httptest.ResponseRecorder) string {
	t.Helper()
	require.Equal(t, "application/json", response.Header().Get("Content-Type"))
	require.Equal(t, "no-store", response.Header().Get("Cache-Control"))
	var fields map[string]string
	require.NoError(t, json.NewDecoder(response.Body).Decode(&fields))
	require.Len(t, fields, 1)
	return fields["error"]
}

func newHandler(t *testing.T, cfg api.HandlerConfig) *api.Handler {
	t.Helper()
	h, err := api.NewHandler(cfg)
	require.NoError(t, err)
	return h
}

func TestHandlerPromise(t *testing.T) {
	t.Parallel()
	asked := make(chan ha.PromiseRequest, 2)
	h := newHandler(t, api.HandlerConfig{Promiser: member(func(_ context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
		asked <- ask
		return ha.Promise{Given: ask.Nonce == "n", Member: ask.Member, Why: "<why>"}, nil
	})})
	response := do(h, request(http.MethodPost, "/peer/promise", goodBody))
	require.Equal(t, http.StatusOK, response.Code)
	require.JSONEq(t, `{"format":1,"id":"x","cluster":"/service/orders/","term":7,"member":"b.2","given":true,"why":"<why>"}`, response.Body.String())
	want := promiseRequest()
	want.Nonce = "n"
	require.Equal(t, want, <-asked)

	response = do(h, request(http.MethodPost, "/peer/promise", strings.Replace(goodBody, `"n"`, `"m"`, 1)))
	require.Equal(t, http.StatusOK, response.Code, "a refused promise is a valid response")
	require.Contains(t, response.Body.String(), `"given":false`)
}

func TestHandlerRefuses(t *testing.T) {
	t.Parallel()
	h := newHandler(t, api.HandlerConfig{Promiser: member(func(context.Context, ha.PromiseRequest) (ha.Promise, error) {
		return ha.Promise{}, errors.New("test error")
	})})
	body := func(old, now string) *http.Request {
		return request(http.MethodPost, "/peer/promise", strings.Replace(goodBody, old, now, 1))
	}
	kind := func(contentType string) *http.Request {
		r := body("", "")
		r.Header.Set("Content-Type", contentType)
		return r
	}
	tests := []struct {
		name   string
		r      *http.Request
		status int
		want   string
	}{
		{"node returns an error", body("", ""), 503, "could not process promise request: test error"},
		{"charset", kind("Application/JSON; charset=UTF-8"), 503, "could not process promise request: test error"},
		{"unknown path", request(http.MethodPost, "/", goodBody), 404, `unknown path "/"`},
		{"trailing slash", request(http.MethodPost, "/peer/promise/", goodBody), 404, `unknown path "/peer/promise/"`},
		{"path with dots", request(http.MethodPost, "/x/../peer/promise", goodBody), 404, `unknown path "/x/../peer/promise"`},
		{"part of a path", request(http.MethodGet, "/peer", ""), 404, `unknown path "/peer"`},
		{"method", request(http.MethodGet, "/peer/promise", ""), 405, `method "GET" is not allowed`},
		{"form data", kind("application/x-www-form-urlencoded"), 415, "Content-Type must be application/json"},
		{"no content type", kind(""), 415, "Content-Type must be application/json"},
		{"another charset", kind("application/json; charset=latin1"), 415, "Content-Type must be application/json"},
		{"nothing", request(http.MethodPost, "/peer/promise", ""), 400, "invalid JSON: unexpected end of JSON input"},
		{"null", request(http.MethodPost, "/peer/promise", "null"), 400, "unsupported format 0; this node supports format 1"},
		{"trailing data", request(http.MethodPost, "/peer/promise", goodBody+"{}"), 400, "invalid JSON: invalid character '{' after top-level value"},
		{"unknown field", body(`"id"`, `"size":1,"id"`), 400, `invalid JSON: json: unknown field "size"`},
		{"later format", body(`"format":1`, `"format":2,"size":1`), 400, "unsupported format 2; this node supports format 1"},
		{"no format", body(`"format":1,`, ``), 400, "unsupported format 0; this node supports format 1"},
		{"no id", body(`"x"`, `""`), 400, "id must have 1 to 64 characters"},
		{"long id", body(`"x"`, `"`+strings.Repeat("x", 65)+`"`), 400, "id must have 1 to 64 characters"},
		{"no cluster", body(`"cluster":"/service/orders/",`, ``), 400, "cluster is required"},
		{"no term", body(`"term":7,`, ``), 400, "term is required"},
		{"negative term", body(`7`, `-7`), 400, "cannot unmarshal number -7"},
		{"no primary", body(`"a.1"`, `""`), 400, "primary is required"},
		{"no member", body(`"b.2"`, `""`), 400, "member is required"},
		{"member without incarnation", body(`"b.2"`, `"b"`), 400, `member "b"`},
		{"no duration", body(`,"for":10000000000`, ``), 400, `invalid value 0 for "for"`},
		{"negative duration", body(`:10000000000`, `:-1`), 400, `invalid value -1 for "for"`},
		{"excessive duration", body(`:10000000000`, `:3600000000001`), 400, `invalid value 3600000000001 for "for"`},
		{"long body", body(`"n"`, `"`+strings.Repeat("n", 20000)+`"`), 413, "body is larger than 16384 bytes"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			response := do(h, tt.r)
			require.Equal(t, tt.status, response.Code)
			require.Contains(t, errorMessage(t, response), tt.want)
			if tt.status == http.StatusMethodNotAllowed {
				require.Equal(t, "POST", response.Header().Get("Allow"))
			}
		})
	}
}

// TestHandlerWithoutCredentials verifies that a Handler without authentication denies requests on
// non-loopback addresses.
func TestHandlerWithoutCredentials(t *testing.T) {
	t.Parallel()
	h := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise)})
	for ip, want := range map[string]int{"127.0.0.1": 200, "::1": 200, "10.0.0.1": 403, "0.0.0.0": 403} {
		response := do(h, request(http.MethodPost, "/peer/promise", goodBody).WithContext(local(ip)))
		require.Equal(t, want, response.Code, ip)
	}
	r := request(http.MethodPost, "/peer/promise", goodBody).WithContext(context.Background())
	response := do(h, r)
	require.Equal(t, 403, response.Code, "an unknown local address must be treated as public")
	require.Equal(t, api.ErrUnprotected.Error(), errorMessage(t, response))
}

func TestHandlerPassword(t *testing.T) {
	t.Parallel()
	logs := newTestLog()
	mock := clock.NewMock()
	h := newHandler(t, api.HandlerConfig{
		Promiser: member(alwaysPromise), Credentials: open(t, api.CredentialsConfig{Username: "pghad", Password: "hunter2"}),
		Clock: mock, Logger: logs.logger(),
	})
	tests := []struct{ user, password, want string }{
		{"pghad", "hunter2", ""},
		{"pghad", "hunter3", "invalid user name or password"},
		{"pghad", "", "invalid user name or password"},
		{"Pghad", "hunter2", "invalid user name or password"},
		{"", "", "user name and password are required"},
	}
	for _, tt := range tests {
		r := request(http.MethodPost, "/peer/promise", goodBody).WithContext(local("10.0.0.1"))
		if tt.user != "" {
			r.SetBasicAuth(tt.user, tt.password)
		}
		response := do(h, r)
		if tt.want == "" {
			require.Equal(t, http.StatusOK, response.Code)
			continue
		}
		require.Equal(t, http.StatusUnauthorized, response.Code)
		require.Equal(t, `Basic realm="pghad", charset="UTF-8"`, response.Header().Get("WWW-Authenticate"))
		require.Equal(t, tt.want, errorMessage(t, response))
	}
	require.Equal(t, http.StatusUnauthorized, do(h, request(http.MethodGet, "/peer/promise", "")).Code, "authentication must be checked before the method")

	// The first denial is logged immediately, and the next one after a minute.
	mock.Add(time.Minute)
	do(h, request(http.MethodPost, "/peer/promise", goodBody))
	require.Equal(t, []string{
		`level=WARN msg="API request denied" path=/peer/promise from=127.0.0.1:4711 reason="invalid user name or password" others_not_logged=0`,
		`level=WARN msg="API request denied" path=/peer/promise from=127.0.0.1:4711 reason="user name and password are required" others_not_logged=4`,
	}, logs.lines())
}

func TestHandlerSurvivesPanic(t *testing.T) {
	t.Parallel()
	logs := newTestLog()
	h := newHandler(t, api.HandlerConfig{Logger: logs.logger(), Promiser: member(func(_ context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
		if ask.Nonce == "n" {
			panic("oh")
		}
		return alwaysPromise(t.Context(), ask)
	})})
	for range 20 { // more than maxConcurrentPromises
		response := do(h, request(http.MethodPost, "/peer/promise", goodBody))
		require.Equal(t, 500, response.Code)
		require.Equal(t, "internal error; see the agent's log", errorMessage(t, response))
	}
	require.Contains(t, logs.lines()[0], "panic=oh")
	response := do(h, request(http.MethodPost, "/peer/promise", strings.Replace(goodBody, `"n"`, `"m"`, 1)))
	require.Equal(t, http.StatusOK, response.Code)
}

// TestHandlerLimits verifies that the rate limit applies per address and recovers over time.
func TestHandlerLimits(t *testing.T) {
	t.Parallel()
	mock := clock.NewMock()
	h := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Clock: mock})
	status := func(remote string) int {
		r := request(http.MethodPost, "/peer/promise", goodBody)
		r.RemoteAddr = remote
		return do(h, r).Code
	}
	for range 100 {
		require.Equal(t, 200, status("10.0.0.9:1"))
	}
	require.Equal(t, 429, status("10.0.0.9:2"), "the port does not matter")
	require.Equal(t, 200, status("10.0.0.8:1"))
	mock.Add(20 * time.Millisecond)
	require.Equal(t, 200, status("10.0.0.9:1"))
	require.Equal(t, 429, status("10.0.0.9:1"))
	mock.Add(time.Minute)
	require.Equal(t, 200, status("10.0.0.9:1"))
}

// TestHandlerConcurrencyLimit verifies that excess concurrent requests are rejected instead of
// queued.
func TestHandlerConcurrencyLimit(t *testing.T) {
	t.Parallel()
	const most = 16
	entered, release := make(chan struct{}, most), make(chan struct{})
	h := newHandler(t, api.HandlerConfig{Promiser: member(func(_ context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
		entered <- struct{}{}
		<-release
		return alwaysPromise(context.Background(), ask)
	})})
	statuses := make(chan int, most)
	for range most {
		go func() { statuses <- do(h, request(http.MethodPost, "/peer/promise", goodBody)).Code }()
	}
	for range most {
		<-entered
	}
	response := do(h, request(http.MethodPost, "/peer/promise", goodBody))
	require.Equal(t, 503, response.Code)
	require.Equal(t, "1", response.Header().Get("Retry-After"))
	require.Equal(t, "too many concurrent promise requests; retry later", errorMessage(t, response))
	close(release)
	for range most {
		require.Equal(t, 200, <-statuses)
	}
	require.Equal(t, 200, do(h, request(http.MethodPost, "/peer/promise", goodBody)).Code)
}

func TestHandlerNeedsNode(t *testing.T) {
	t.Parallel()
	_, err := api.NewHandler(api.HandlerConfig{})
	require.EqualError(t, err, "handler: Promiser is required")
}
