package api

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/peer"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	defaultClientTimeout = 5 * time.Second
	clientIdleTimeout    = 30 * time.Second
)

// ClientConfig configures a Client. The zero value is sufficient for nodes that require no
// authentication.
type ClientConfig struct {
	// Credentials authenticate the client to other nodes and verify their certificates.
	Credentials *Credentials
	// Timeout limits a promise request or probe, unless its context expires earlier. The default is
	// 5 seconds.
	Timeout time.Duration
	// dialTimeout limits a connection attempt, including the TLS handshake. The default is Timeout.
	dialTimeout time.Duration

	Clock clock.Clock // nil means the system clock
}

// Client sends requests to other nodes. It keeps idle connections for 30 seconds and is safe for
// concurrent use.
type Client struct {
	cfg  ClientConfig
	http *http.Client

	renewalPool *renewalPool // idle upgraded connections for promise renewals

	mu   sync.Mutex     // guards used; never held while blocking
	used *credentialSet // the credentials that the idle connections were opened with
}

var (
	_ peer.Peers  = (*Client)(nil)
	_ peer.Prober = (*Client)(nil)
)

// NewClient returns a Client. It does not open any connection.
func NewClient(cfg ClientConfig) *Client {
	if cfg.Timeout <= 0 {
		cfg.Timeout = defaultClientTimeout
	}
	if cfg.dialTimeout <= 0 {
		cfg.dialTimeout = cfg.Timeout
	}
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	c := &Client{cfg: cfg, renewalPool: &renewalPool{}, used: cfg.Credentials.version()}
	transport := &http.Transport{
		Proxy:                  nil, // ignore proxy settings in the environment
		DialContext:            c.dialer().DialContext,
		DialTLSContext:         c.dialTLS,
		DisableCompression:     true,
		MaxIdleConnsPerHost:    2,
		MaxConnsPerHost:        8,
		IdleConnTimeout:        clientIdleTimeout,
		MaxResponseHeaderBytes: maxHeader,
		Protocols:              new(http.Protocols),
	}
	transport.Protocols.SetHTTP1(true)
	c.http = &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return c
}

// Close closes idle connections.
func (c *Client) Close() {
	c.http.CloseIdleConnections()
	c.renewalPool.close(c.cfg.Clock.Now())
}

// dialer returns a Dialer with its own timeout, because a connection attempt can outlive the
// request that started it.
func (c *Client) dialer() *net.Dialer {
	return &net.Dialer{Timeout: c.cfg.dialTimeout, KeepAlive: keepAlive}
}

// dialTLS opens a TLS connection with the current credentials.
func (c *Client) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	dialer := &tls.Dialer{NetDialer: c.dialer(), Config: c.cfg.Credentials.clientTLS(host)}
	return dialer.DialContext(ctx, network, address)
}

// AskPromise requests a promise from a node; see [ha.API]. It uses only the scheme, host and port
// of the peer's APIURL. An error names the peer, its address and the cause of the failure.
func (c *Client) AskPromise(ctx context.Context, peer ha.Peer, ask ha.PromiseRequest) (ha.Promise, error) {
	promise, err := c.askPromise(ctx, peer, ask)
	if err != nil {
		return ha.Promise{}, fmt.Errorf("could not request a promise from %s: %w", peer.Name, err)
	}
	return promise, nil
}

// ProbePeer implements peer.Prober. It requests a promise for a term and a member that do not
// exist, which every node refuses. This works with nodes of any version and exercises the whole
// request path, from the certificate to the name of the responding node.
func (c *Client) ProbePeer(ctx context.Context, peer ha.Peer, cluster string) error {
	nobody := quorum.Member{Node: peer.Name, Incarnation: "probe"}
	q := newWireRequest(ha.PromiseRequest{
		Cluster: cluster,
		Term:    math.MaxUint64,
		Nonce:   "probe",
		Primary: nobody,
		Member:  nobody,
		For:     1,
	})
	return c.exchange(ctx, peer, func(ctx context.Context, where string) error {
		body, _, err := c.post(ctx, where+promisePath, q, false)
		if err != nil {
			return err
		}
		return readProbe(body, q, peer.Name)
	})
}

// exchange calls the ask function with the peer's base URL and a context that has the client's
// timeout. It adds the URL to any error.
func (c *Client) exchange(ctx context.Context, peer ha.Peer, ask func(ctx context.Context, where string) error) error {
	where, err := c.address(peer.APIURL)
	if err != nil {
		return err
	}
	ctx, cancel := timectx.With(ctx, c.cfg.Clock, c.cfg.Timeout, "waiting for the response")
	defer cancel()
	c.renewalPool.close(c.cfg.Clock.Now().Add(-clientIdleTimeout))
	if err := ask(ctx, where); err != nil {
		return fmt.Errorf("%s: %w", where, err)
	}
	return nil
}

// address returns the base URL for a node's published API URL. It rejects plain HTTP if this node
// uses TLS.
func (c *Client) address(published string) (string, error) {
	if published == "" {
		return "", errors.New("the node has not published an API URL")
	}
	u, err := url.Parse(published)
	switch {
	case err != nil || !isAPIURL(u):
		return "", errors.New("the node's published API URL is invalid: expected http://host:port or https://host:port")
	case u.Scheme == "http" && c.cfg.Credentials.Encrypted():
		return "", fmt.Errorf("%s://%s does not use TLS, but this node does; configure certificates on all nodes", u.Scheme, u.Host)
	}
	return u.Scheme + "://" + u.Host, nil
}

// isAPIURL reports whether u is an HTTP or HTTPS URL with a host and without credentials.
func isAPIURL(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Hostname() != "" && u.User == nil
}

// post sends a promise request and returns the response body. If the server agreed to the renewal
// protocol, it also returns the upgraded connection.
func (c *Client) post(ctx context.Context, where string, q wireRequest, again bool) ([]byte, *renewalConn, error) {
	c.renew()
	credentials := c.cfg.Credentials.version()
	text, err := json.Marshal(q)
	if err != nil {
		return nil, nil, fmt.Errorf("could not encode request: %w", err)
	}
	var socket net.Conn
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { socket = got.Conn }})
	request, err := http.NewRequestWithContext(traced, http.MethodPost, where, bytes.NewReader(text))
	if err != nil {
		return nil, nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("User-Agent", "pghad")
	if again {
		request.Header.Set("Connection", "Upgrade")
		request.Header.Set("Upgrade", renewalProtocol)
	}
	// The request is idempotent, so let net/http retry it if an idle connection turns out to be
	// closed. A header with a nil value is not sent.
	request.Header["Idempotency-Key"] = nil
	response, err := c.do(request)
	if err != nil {
		return nil, nil, cause(ctx, err)
	}
	if conn, changed := response.Body.(io.ReadWriteCloser); changed && again {
		kept := &renewalConn{
			ReadWriteCloser: conn,
			wireRequest:     q,
			answers:         bufio.NewReaderSize(conn, maxBody),
			credentials:     credentials,
			socket:          socket,
		}
		body, err := kept.first(ctx)
		if err != nil {
			_ = kept.Close()
			return nil, nil, cause(ctx, err)
		}
		return body, kept, nil
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	body, err := responseBody(ctx, response)
	return body, nil, err
}

// responseBody returns the body of a successful JSON response, and an error for any other response.
func responseBody(ctx context.Context, response *http.Response) ([]byte, error) {
	body, err := readBody(response.Body)
	switch {
	case err != nil:
		return nil, cause(ctx, err)
	case response.StatusCode != http.StatusOK:
		return nil, refusal(response, body)
	case !isJSON(response.Header.Get("Content-Type")):
		return nil, fmt.Errorf("unexpected response: Content-Type is %q", response.Header.Get("Content-Type"))
	}
	return body, nil
}

// do sends a request with each password in turn until one is accepted. During a password rotation,
// the other node may have switched before or after this one.
func (c *Client) do(request *http.Request) (*http.Response, error) {
	identities := c.cfg.Credentials.identities()
	for i, identity := range identities {
		if i > 0 && request.GetBody != nil {
			body, err := request.GetBody()
			if err != nil {
				return nil, err
			}
			request.Body = body
		}
		password, _ := identity.Password()
		request.SetBasicAuth(identity.Username(), password)
		response, err := c.http.Do(request)
		if err != nil || response.StatusCode != http.StatusUnauthorized || i+1 == len(identities) {
			return response, err
		}
		_ = response.Body.Close() // the body is not needed
	}
	return c.http.Do(request)
}

// renew closes idle connections if the credentials have changed.
func (c *Client) renew() {
	now := c.cfg.Credentials.version()
	c.mu.Lock()
	changed := c.used != now
	c.used = now
	c.mu.Unlock()
	if changed {
		c.Close()
	}
}

// refusal converts a response with an error status into an error.
func refusal(response *http.Response, body []byte) error {
	status := fmt.Sprintf("status %d", response.StatusCode)
	var info httpcommand.Failure
	if err := json.Unmarshal(body, &info); err != nil || info.Error == "" {
		return fmt.Errorf("unexpected response: %s (%s)", status, cmp.Or(http.StatusText(response.StatusCode), "unknown"))
	}
	return fmt.Errorf("unexpected response: %s: %q", status, info.Error)
}

// cause returns the reason why a request failed: the context's cause if ctx is done, and otherwise
// err without the method and URL, which the caller adds.
func cause(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("no response: %w", context.Cause(ctx))
	}
	if detailed, ok := errors.AsType[*url.Error](err); ok {
		err = detailed.Err
	}
	if detailed, ok := errors.AsType[*net.OpError](err); ok && detailed.Op == "remote error" { // a TLS alert from the server
		err = detailed
	}
	return fmt.Errorf("no response: %w", err)
}
