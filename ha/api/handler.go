package api

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/watch"
)

// Request rate limits. A quorum member gets about one request per second. Health checks have higher
// limits: they are served from memory, many load balancers may share one address, and a load
// balancer treats a refused check as a failed node.
var (
	requestsPerAddress = rate{perSecond: 50, burst: 100}
	requestsTotal      = rate{perSecond: 500, burst: 1000}
	checksPerAddress   = rate{perSecond: 1000, burst: 2000}
	checksTotal        = rate{perSecond: 2000, burst: 4000}
)

// maxConcurrentPromises is the maximum number of concurrent calls to the Promiser.
const maxConcurrentPromises = 16

// Promiser handles a primary's requests for a promise, by which a node agrees not to elect another
// primary for a limited time. *ha.Node implements it.
type Promiser interface {
	// Promise gives or refuses a promise. An error means that no decision was made. It is called
	// concurrently and should not block. The context is canceled when the client disconnects.
	Promise(ctx context.Context, ask ha.PromiseRequest) (ha.Promise, error)
}

// HandlerConfig configures a Handler. Only Promiser is required.
type HandlerConfig struct {
	Promiser Promiser
	// Health is called for each health check. If it is nil, there are no health checks.
	Health HealthReporter
	// Cluster provides the data for /cluster, /history and /config. If it is nil, those endpoints
	// do not exist.
	Cluster ClusterReporter
	// Ping checks whether the PostgreSQL server at address (host:port) responds; pgctl.Ping is an
	// implementation. With Ping, GET /cluster reports a failed primary immediately. Without it, the
	// failure shows only after the replicas or the store have detected it.
	Ping func(ctx context.Context, address string) error
	// Explain serves GET /why. If it is nil, the endpoint does not exist.
	Explain Explainer
	// Feed provides the events for GET /events. If it is nil, the endpoint does not exist.
	// Together with Health and Cluster, it also enables GET /watch.
	Feed *Feed
	// Operator executes requests that change the cluster. If it is nil, those endpoints do not
	// exist.
	Operator *admin.Operator
	// Server restarts and re-clones the node's PostgreSQL server. If it is nil, those endpoints do
	// not exist.
	Server ServerKeeper
	// Reload makes the node reload its configuration. The response waits for it. If it is nil, POST /reload
	// does not exist.
	Reload func()
	// CheckReload returns an error if a reload would fail, for example because the file is invalid.
	// If it is nil, reloads are not checked in advance.
	CheckReload func() error
	// ConfigRules validates changes to the cluster configuration. By default, a PATCH merges any keys
	// into the configuration, and a PUT replaces it.
	ConfigRules ConfigRules
	// Metrics serves GET /metrics, protected by Credentials; see package ha/metrics. If it is nil,
	// the endpoint does not exist.
	Metrics http.Handler
	// Routes adds endpoints, protected by Credentials. A key is a method and an exact path, such as
	// "GET /app/status". The path must not be one of the API's own.
	Routes map[string]http.Handler
	// Credentials authenticate clients. If it is nil, any client on the loopback interface is
	// allowed.
	Credentials *Credentials

	Clock  clock.Clock      // nil means the system clock
	Wall   func() time.Time // wall clock for scheduled operations; nil means Clock.Now
	Logger *slog.Logger     // nil disables logging
}

// Handler serves a node's REST API. Run it in a Server, or in your own http.Server with
// Credentials.ServerTLS as its TLSConfig.
type Handler struct {
	cfg          HandlerConfig
	routes       map[string]route // by exact path
	limiter      *limiter
	checks       map[string]check // health checks by path
	checked      *limiter         // rate limiter for health checks
	heartbeats   *limiter         // separate rate limiter for promise requests, so that reads cannot starve them
	polls        *limiter         // separate rate limiter for GET /watch
	watched      watchState
	followers    followers
	promiseSlots chan struct{} // semaphore for promise requests
	commandSlots chan struct{} // semaphore for commands
	streams      chan struct{} // semaphore for event streams
	denied       *throttledLog

	lifetime context.Context // canceled by Close
	end      context.CancelFunc
}

// route holds the endpoints of one path, by method.
type route map[string]endpoint

type endpoint struct {
	access access
	serve  http.HandlerFunc
}

// access is the authentication that an endpoint requires, in addition to an allowed address.
type access int

const (
	accessProtected access = iota // requires the configured credentials
	accessState                   // like accessProtected, unless CredentialsConfig.OpenState is set
	accessOpen                    // requires no credentials
)

// NewHandler validates cfg and returns a Handler.
func NewHandler(cfg HandlerConfig) (*Handler, error) {
	if cfg.Promiser == nil {
		return nil, errors.New("handler: Promiser is required")
	}
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	if cfg.Wall == nil {
		cfg.Wall = cfg.Clock.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	h := &Handler{
		cfg:          cfg,
		limiter:      newLimiter(cfg.Clock, requestsPerAddress, requestsTotal),
		checks:       checks(),
		checked:      newLimiter(cfg.Clock, checksPerAddress, checksTotal),
		heartbeats:   newLimiter(cfg.Clock, requestsPerAddress, requestsTotal),
		polls:        newLimiter(cfg.Clock, watchRequests, watchRequests),
		promiseSlots: make(chan struct{}, maxConcurrentPromises),
		commandSlots: make(chan struct{}, maxCommands),
		streams:      make(chan struct{}, maxStreams),
		denied:       &throttledLog{clock: cfg.Clock, logger: cfg.Logger, message: "API request denied"},
	}
	h.lifetime, h.end = context.WithCancel(context.Background())
	h.routes = map[string]route{
		promisePath: {http.MethodPost: {accessProtected, h.promise}},
	}
	if cfg.Health != nil {
		for path, c := range h.checks {
			serve := func(w http.ResponseWriter, r *http.Request) { h.check(w, r, c) }
			h.routes[path] = route{
				http.MethodGet:     {accessOpen, serve},
				http.MethodHead:    {accessOpen, serve},
				http.MethodOptions: {accessOpen, serve},
			}
		}
	}
	h.routes["/openapi.json"] = route{http.MethodGet: {accessOpen, serveOpenAPI}, http.MethodHead: {accessOpen, serveOpenAPI}}
	for path, serve := range h.stateRoutes() {
		h.routes[path] = route{http.MethodGet: {accessState, serve}, http.MethodHead: {accessState, serve}}
	}
	if cfg.Cluster != nil { // Any parameter or access rule can contain a credential.
		h.add(http.MethodGet, "/config", h.cluster(readConfig))
		h.add(http.MethodHead, "/config", h.cluster(readConfig))
	}
	if cfg.Feed != nil {
		h.add(http.MethodGet, "/events", h.events)
	}
	if cfg.Feed != nil && cfg.Health != nil && cfg.Cluster != nil {
		h.routes[watch.Path] = route{http.MethodGet: {accessOpen, h.watch}}
		cfg.Feed.onStatus(func() { h.refreshWatch(0) })
	}
	if cfg.Explain != nil {
		h.add(http.MethodGet, "/why", h.why)
	}
	if cfg.Explain != nil && cfg.Cluster != nil && cfg.Feed != nil {
		for path, serve := range pageRoutes() {
			h.add(http.MethodGet, path, serve)
		}
	}
	if cfg.Operator != nil {
		h.add(http.MethodPatch, "/config", h.writeConfig(false))
		h.add(http.MethodPut, "/config", h.writeConfig(true))
		h.addCommand(http.MethodPost, "/switchover", http.StatusPreconditionFailed, h.switchover)
		h.addCommand(http.MethodDelete, "/switchover", http.StatusConflict, h.cancelSwitchover)
		h.addCommand(http.MethodPost, "/failover", http.StatusPreconditionFailed, h.failover)
	}
	if cfg.Server != nil {
		h.addCommand(http.MethodPost, "/restart", http.StatusServiceUnavailable, h.restart)
		h.addCommand(http.MethodDelete, "/restart", http.StatusServiceUnavailable, h.cancelRestart)
		h.addCommand(http.MethodPost, "/reinitialize", http.StatusServiceUnavailable, h.reinitialize)
	}
	if cfg.Reload != nil {
		h.addCommand(http.MethodPost, "/reload", http.StatusServiceUnavailable, h.reload)
	}
	if err := h.addCustomRoutes(); err != nil {
		h.Close()
		return nil, err
	}
	return h, nil
}

// add registers an endpoint that requires authentication.
func (h *Handler) add(method, path string, serve http.HandlerFunc) {
	if _, known := h.routes[path]; !known {
		h.routes[path] = route{}
	}
	h.routes[path][method] = endpoint{accessProtected, serve}
}

// Close cancels long-running requests so that the server can shut down. Server calls it
// automatically.
func (h *Handler) Close() { h.end() }

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer h.recoverPanic(w, r)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	limiter := h.limiter
	if _, check := h.checks[r.URL.Path]; check {
		limiter = h.checked
	} else if r.URL.Path == promisePath {
		limiter = h.heartbeats
	} else if r.URL.Path == watch.Path {
		limiter = h.polls
	}
	if !withinRateLimit(w, r, limiter) {
		return
	}
	at, known := h.routes[r.URL.Path]
	if !known {
		fail(w, http.StatusNotFound, fmt.Sprintf("unknown path %q", r.URL.Path))
		return
	}
	found, known := at[r.Method]
	if !known && at[http.MethodGet].access == accessOpen {
		found.access = accessOpen
	}
	if !h.admits(w, r, found.access) {
		return
	}
	if !known {
		w.Header().Set("Allow", strings.Join(slices.Sorted(maps.Keys(at)), ", "))
		fail(w, http.StatusMethodNotAllowed, fmt.Sprintf("method %q is not allowed", r.Method))
		return
	}
	found.serve(w, r)
}

// withinRateLimit reports whether a request is within the rate limit. If it is not, it sends the
// error response.
func withinRateLimit(w http.ResponseWriter, r *http.Request, limiter *limiter) bool {
	if limiter.allow(sourceOf(r.RemoteAddr)) {
		return true
	}
	w.Header().Set("Retry-After", "1")
	w.Header().Set("Connection", "close")
	fail(w, http.StatusTooManyRequests, "too many requests; reduce the request rate")
	return false
}

// admits reports whether a request is authorized. If it is not, it sends the error response.
func (h *Handler) admits(w http.ResponseWriter, r *http.Request, to access) bool {
	d := h.admit(r, to)
	if d == nil {
		d = h.admitChange(r)
	}
	if d != nil {
		h.deny(w, r, d)
	}
	return d == nil
}

// admit returns the reason to deny a request, or nil. If no authentication is configured, it denies
// all requests for protected endpoints that arrive on a non-loopback address, because that is a
// configuration error.
func (h *Handler) admit(r *http.Request, to access) *denial {
	credentials := h.cfg.Credentials
	if to == accessOpen || to == accessState && credentials.stateIsOpen() {
		return credentials.admitAddress(r)
	}
	if !credentials.Protected() {
		local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
		switch {
		case !isLoopback(local):
			return &denial{status: http.StatusForbidden, reason: ErrUnprotected.Error()}
		case r.Header.Get("Origin") != "" && !credentials.isOwnHost(r.Host): // browsers send Origin with every request that can change state
			return &denial{status: http.StatusForbidden, reason: fmt.Sprintf("%q is not a known name of this host, and no password is set; open the web UI by IP address or as localhost", r.Host)}
		}
	}
	return credentials.admit(r)
}

func (h *Handler) deny(w http.ResponseWriter, r *http.Request, d *denial) {
	if !d.expected {
		h.denied.warn(r.Context(), "path", r.URL.Path, "from", r.RemoteAddr, "reason", d.reason)
	}
	if d.status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Basic realm="pghad", charset="UTF-8"`)
	}
	if d.status == http.StatusForbidden { // A client can present a renewed certificate only on a new connection.
		w.Header().Set("Connection", "close")
	}
	fail(w, d.status, d.reason)
}

// recoverPanic logs a handler's panic and responds with status 500. The node keeps running.
func (h *Handler) recoverPanic(w http.ResponseWriter, r *http.Request) {
	reason := recover()
	if reason == nil {
		return
	}
	if reason == http.ErrAbortHandler { //nolint:errorlint // net/http panics with the unwrapped sentinel
		panic(reason)
	}
	h.cfg.Logger.ErrorContext(r.Context(), "panic in API handler", "path", r.URL.Path, "panic", reason, "stack", string(debug.Stack()))
	fail(w, http.StatusInternalServerError, "internal error; see the agent's log")
}

// check serves a health check from the node's in-memory state.
func (h *Handler) check(w http.ResponseWriter, r *http.Request, c check) {
	l, err := readLimits(r.URL.Query())
	if err != nil {
		fail(w, http.StatusBadRequest, err.Error())
		return
	}
	if !c.ignoresDrain {
		h.followers.note("", "", h.cfg.Clock.Now())
	}
	health := h.cfg.Health.Health()
	a := health.evaluate(h.cfg.Clock.Now(), l)
	code := http.StatusServiceUnavailable
	if c.passes(a) && (c.untagged || health.tagged(l.tags)) {
		code = http.StatusOK
	}
	if c.bare || r.Method == http.MethodOptions {
		w.WriteHeader(code)
		return
	}
	reply(w, code, health.body(a))
}

// promise serves POST /peer/promise.
func (h *Handler) promise(w http.ResponseWriter, r *http.Request) {
	if !isJSON(r.Header.Get("Content-Type")) {
		fail(w, http.StatusUnsupportedMediaType, "Content-Type must be application/json")
		return
	}
	body, err := readBody(r.Body)
	if errors.Is(err, errTooLong) {
		w.Header().Set("Connection", "close")
		fail(w, http.StatusRequestEntityTooLarge, err.Error())
		return
	}
	if err != nil {
		fail(w, http.StatusBadRequest, "could not read request body: "+err.Error())
		return
	}
	q, err := readRequest(body)
	if err != nil {
		fail(w, http.StatusBadRequest, err.Error())
		return
	}
	promise, answered := h.askNode(w, r, q)
	if !answered {
		return
	}
	if promise.Given && wantsRenewal(r) {
		upgraded := h.serveRenewals(w, r, q, promise)
		if upgraded {
			return
		}
	}
	reply(w, http.StatusOK, responseTo(q, promise))
}

// askNode requests a promise from the node. If the node makes no decision, it sends the error
// response.
func (h *Handler) askNode(w http.ResponseWriter, r *http.Request, q wireRequest) (promise ha.Promise, answered bool) {
	select {
	case h.promiseSlots <- struct{}{}:
		defer func() { <-h.promiseSlots }()
	default:
		w.Header().Set("Retry-After", "1")
		fail(w, http.StatusServiceUnavailable, "too many concurrent promise requests; retry later")
		return promise, false
	}
	promise, err := h.cfg.Promiser.Promise(r.Context(), q.PromiseRequest)
	if err != nil {
		fail(w, http.StatusServiceUnavailable, "could not process promise request: "+err.Error())
	}
	return promise, err == nil
}

func fail(w http.ResponseWriter, status int, text string) { httpcommand.Fail(w, status, text) }

func reply(w http.ResponseWriter, status int, body any) { httpcommand.Reply(w, status, body) }
