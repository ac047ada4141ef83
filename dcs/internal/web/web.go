// Package web sends HTTP requests for store backends. It never retries, and its errors indicate
// whether a request may have been applied.
package web

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/recovery"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	dialTimeout = 3 * time.Second
	// maxResponseSize is the maximum number of bytes read from a response body. It is larger than
	// the object size limit of every supported store.
	maxResponseSize = 16 << 20
)

// Config specifies the servers to connect to.
type Config struct {
	// Endpoints lists the http or https URLs of equivalent servers. If a server is unreachable or
	// cannot serve a request, the next request goes to the next server in the list.
	Endpoints []string
	TLS       *tls.Config // nil means the system defaults
	// CurrentRoots, if set, supplies the CA certificates for each new connection.
	CurrentRoots func() (*x509.CertPool, error)
	// ForgetLogin, if set, is called when the client starts over.
	ForgetLogin func()
}

// Client sends requests to the servers. It is safe for concurrent use.
type Client struct {
	endpoints []string
	at        atomic.Uint32 // index of the current endpoint
	transport atomic.Pointer[http.Transport]
	cfg       Config
	rule      recovery.Rule
	dialer    recovery.Dialer
}

// New validates cfg and returns a Client.
func New(cfg Config) (*Client, error) {
	if len(cfg.Endpoints) == 0 {
		return nil, fmt.Errorf("at least one endpoint is required: %w", dcs.ErrInvalid)
	}
	cfg.CurrentRoots = recovery.KeepLast(cfg.CurrentRoots)
	c := &Client{cfg: cfg}
	for _, endpoint := range cfg.Endpoints {
		if !isHTTPURL(endpoint) {
			return nil, fmt.Errorf("invalid endpoint %q: expected a URL such as https://10.0.0.1:8501: %w", endpoint, dcs.ErrInvalid)
		}
		c.endpoints = append(c.endpoints, strings.TrimRight(endpoint, "/"))
	}
	c.transport.Store(c.newTransport())
	return c, nil
}

func isHTTPURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" {
		return false
	}
	return u.Scheme == "http" || u.Scheme == "https"
}

func (c *Client) newTransport() *http.Transport {
	limit := func(ctx context.Context) (context.Context, context.CancelFunc) {
		return timectx.With(ctx, clock.New(), dialTimeout, "connecting")
	}
	t := &http.Transport{
		Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			ctx, cancel := limit(ctx)
			defer cancel()
			return c.dialer.Dial(ctx, address)
		},
		TLSClientConfig:     cmp.Or(c.cfg.TLS.Clone(), &tls.Config{MinVersion: tls.VersionTLS12}),
		TLSHandshakeTimeout: dialTimeout, IdleConnTimeout: time.Minute, MaxIdleConnsPerHost: 4,
		// All requests share one HTTP/2 connection, even after earlier ones have timed out, so a
		// dead connection must be detected within a lease.
		HTTP2: &http.HTTP2Config{SendPingTimeout: 3 * time.Second, PingTimeout: 3 * time.Second},
	}
	if c.cfg.CurrentRoots == nil {
		return t
	}
	// Behind a proxy, the transport does not call DialTLSContext for the server.
	var err error
	if t.TLSClientConfig.RootCAs, err = c.cfg.CurrentRoots(); err != nil {
		t.TLSClientConfig.RootCAs = x509.NewCertPool() // nil would select the system's CAs
	}
	t.DialTLSContext = func(ctx context.Context, _, address string) (_ net.Conn, err error) {
		security := t.TLSClientConfig.Clone()
		security.ServerName = cmp.Or(security.ServerName, (&url.URL{Host: address}).Hostname())
		if security.RootCAs, err = c.cfg.CurrentRoots(); err != nil {
			return nil, fmt.Errorf("could not load the CA certificates: %w", err)
		}
		ctx, cancel := limit(ctx)
		defer cancel()
		conn, err := c.dialer.Dial(ctx, address)
		if err != nil {
			return nil, err
		}
		secure := tls.Client(conn, security)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = conn.Close()
			return nil, err
		}
		return secure, nil
	}
	return t
}

// Observe applies the rule of package recovery to a call. The caller defers the returned function with the
// address of its error, because only the caller knows whether a response is the service's own.
func (c *Client) Observe(kind string) func(*error) {
	at := c.at.Load()
	finish := c.rule.Begin(clock.New(), kind)
	return func(err *error) {
		if errors.Is(*err, dcs.ErrUnavailable) { // A server may respond although it is cut off from the store.
			c.at.CompareAndSwap(at, at+1)
		}
		if !finish(*err) {
			return
		}
		if c.cfg.ForgetLogin != nil {
			c.cfg.ForgetLogin()
		}
		c.at.CompareAndSwap(at, at+1) // unless the client has already moved on
		old := c.dialer.Abandon()
		c.transport.Store(c.newTransport())
		for _, conn := range old { // This also moves the watches.
			_ = conn.Close()
		}
	}
}

// Answer is an HTTP response.
type Answer struct {
	Status int
	Header http.Header
	Body   []byte
	// NothingDone indicates that, according to the store's documentation, this response is sent
	// only for requests that were not processed. The caller sets the field based on the response
	// body, because gateways use the same status codes.
	NothingDone bool
	// FromService indicates that the caller has recognized the body. Any other 404 comes from a gateway
	// without a backend.
	FromService bool

	writes bool // the request was a write
}

// Request is an HTTP request. Path starts with a slash and may include a query.
type Request struct {
	Method, Path string
	Header       http.Header
	Body         []byte
	// Reads marks a request as read-only although its method is not GET.
	Reads bool
	// Sign, if set, adds authentication to the request.
	Sign func(*http.Request) error
}

func (r Request) writes() bool { return r.Method != http.MethodGet && !r.Reads }

// unknown returns the sentinel error for a request that got no response.
func (r Request) unknown() error {
	if r.writes() {
		return dcs.ErrAmbiguous
	}
	return dcs.ErrUnavailable
}

// Do sends a request and reads the whole response, regardless of its status. An error wraps
// dcs.ErrUnavailable if nothing can have been changed, and dcs.ErrAmbiguous otherwise.
func (c *Client) Do(ctx context.Context, r Request) (Answer, error) {
	response, done, err := c.Open(ctx, r) //nolint:bodyclose // closed by done
	if err != nil {
		return Answer{}, err
	}
	defer done()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxResponseSize))
	if err != nil {
		return Answer{}, fmt.Errorf("%w: %w", r.unknown(), cause(ctx, err))
	}
	return Answer{Status: response.StatusCode, Header: response.Header, Body: body, writes: r.writes()}, nil
}

// Open sends a request. The caller must read the response and call done.
func (c *Client) Open(ctx context.Context, r Request) (response *http.Response, done func(), err error) {
	var sent atomic.Bool
	trace := &httptrace.ClientTrace{WroteHeaders: func() { sent.Store(true) }}
	at := c.at.Load()
	endpoint := c.endpoints[int(at)%len(c.endpoints)]
	traced := httptrace.WithClientTrace(ctx, trace)
	request, err := http.NewRequestWithContext(traced, r.Method, endpoint+r.Path, bytes.NewReader(r.Body))
	if err == nil {
		maps.Copy(request.Header, r.Header)
		if r.Sign != nil {
			err = r.Sign(request)
		}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", dcs.ErrUnavailable, err)
	}
	response, err = c.transport.Load().RoundTrip(request)
	if err != nil {
		c.at.CompareAndSwap(at, at+1) // try the next endpoint next time
		kind := dcs.ErrUnavailable
		if sent.Load() {
			kind = r.unknown()
		}
		return nil, nil, fmt.Errorf("%w: %w", kind, cause(ctx, err))
	}
	return response, func() { _ = response.Body.Close() }, nil
}

// cause adds the cause of ctx to err if err resulted from the cancellation of ctx.
func cause(ctx context.Context, err error) error {
	if errors.Is(err, ctx.Err()) && ctx.Err() != nil {
		return errors.Join(ctx.Err(), context.Cause(ctx))
	}
	return err
}

// Close closes idle connections.
func (c *Client) Close() { c.transport.Load().CloseIdleConnections() }

// statusClientClosedRequest is returned by nginx and MinIO when the client disconnects, possibly
// after the request was applied.
const statusClientClosedRequest = 499

// Refusal returns the error for an unsuccessful status. It wraps dcs.ErrDenied if the server
// rejected the request or its credentials. For a transient status, the outcome of a write is
// unknown unless NothingDone is set, because gateways return the same statuses when they lose their
// connection after forwarding a request. The error never wraps dcs.ErrInvalid, because the store
// user's request was valid.
func (a Answer) Refusal() error {
	text := strings.Join(strings.Fields(string(a.Body[:min(len(a.Body), 300)])), " ")
	kind := dcs.ErrDenied
	if a.transient() {
		kind = dcs.ErrUnavailable
		if a.writes && !a.NothingDone {
			kind = dcs.ErrAmbiguous
		}
	}
	return fmt.Errorf("%w: status %d: %s", kind, a.Status, text)
}

// Unrecognized returns the error for a successful status with a body that is not the service's.
func (a Answer) Unrecognized(service string) error {
	kind := dcs.ErrUnavailable
	if a.writes {
		kind = dcs.ErrAmbiguous
	}
	return fmt.Errorf("%w: the server does not appear to be %s: %.100q", kind, service, a.Body)
}

// transient reports whether the same request may succeed later.
func (a Answer) transient() bool {
	switch a.Status {
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests, statusClientClosedRequest:
		return true
	case http.StatusNotFound:
		return !a.FromService
	}
	return a.Status >= http.StatusInternalServerError
}
