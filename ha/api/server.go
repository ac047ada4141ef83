package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"
)

// ErrUnprotected means that a server is reachable from other hosts but requires no authentication.
var ErrUnprotected = errors.New("the API is reachable from other hosts but requires no authentication; require client certificates or a password")

// Timeouts and size limits of a Server. They bound the resources that one connection can use.
const (
	headerTimeout = 5 * time.Second // also limits the TLS handshake
	readTimeout   = 10 * time.Second
	writeTimeout  = 10 * time.Second
	idleTimeout   = 90 * time.Second // longer than the Client's, so that the Client closes first
	keepAlive     = 15 * time.Second // TCP keepalive interval
	maxHeader     = 16 << 10
)

// DefaultMaxWatchers is the default of ServerConfig.MaxWatchers.
const DefaultMaxWatchers = 4096

// ServerConfig configures a Server. Only Address is required.
type ServerConfig struct {
	// Address is the host:port to listen on. Port 0 selects a free port.
	Address string
	// Credentials enable TLS and authentication. If it is nil, the server uses neither, which
	// requires a loopback address.
	Credentials *Credentials
	// maxConnections is the maximum number of open connections. One address may use at most a
	// quarter of them. The default is 256.
	maxConnections int
	// MaxWatchers is the maximum number of additional connections that use GET /watch. One address
	// may use at most half of them. The default is DefaultMaxWatchers.
	MaxWatchers int

	clock  clock.Clock  // nil means the system clock
	Logger *slog.Logger // nil disables logging
}

// Server serves a Handler over HTTP/1.1 with persistent connections. It closes slow connections and
// those that exceed its limits.
type Server struct {
	credentials *Credentials
	listener    *listener
	http        *http.Server
	handler     atomic.Pointer[Handler]
}

// Listen binds the address. Clients can connect immediately, but get no response until Serve is
// called. An error wraps either the operating system's error, such as syscall.EADDRINUSE, or
// ErrUnprotected. The caller must close the Server.
func Listen(ctx context.Context, cfg ServerConfig) (*Server, error) {
	if cfg.maxConnections <= 0 {
		cfg.maxConnections = 256
	}
	if cfg.MaxWatchers <= 0 {
		cfg.MaxWatchers = DefaultMaxWatchers
	}
	if cfg.clock == nil {
		cfg.clock = clock.New()
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	socket, err := (&net.ListenConfig{KeepAlive: keepAlive}).Listen(ctx, "tcp", cfg.Address)
	if err != nil {
		return nil, fmt.Errorf("could not listen on %s: %w", cfg.Address, err)
	}
	if !cfg.Credentials.Protected() && !isLoopback(socket.Addr()) { // no connection has been accepted yet
		_ = socket.Close()
		return nil, fmt.Errorf("could not listen on %s: %w", cfg.Address, ErrUnprotected)
	}
	refused := &throttledLog{clock: cfg.clock, logger: cfg.Logger, message: "API connection rejected"}
	lifetime, end := context.WithCancel(context.Background())
	s := &Server{
		credentials: cfg.Credentials,
		listener: &listener{
			Listener: socket, most: cfg.maxConnections, maxPerAddress: max(1, cfg.maxConnections/4),
			limiter:  newLimiter(cfg.clock, connectionsPerAddress, connectionsTotal),
			refused:  refused,
			failed:   &throttledLog{clock: cfg.clock, logger: cfg.Logger, message: "could not accept API connection; retrying"},
			lifetime: lifetime, end: end, close: sync.OnceValue(socket.Close), open: make(map[netip.Addr]int),
			maxWatchers: cfg.MaxWatchers, watchersFrom: make(map[netip.Addr]int),
		},
		http: &http.Server{
			ReadHeaderTimeout: headerTimeout, ReadTimeout: readTimeout, WriteTimeout: writeTimeout, IdleTimeout: idleTimeout,
			MaxHeaderBytes: maxHeader,
			ConnContext:    withConnection,
			ConnState:      trackIdle,
			ErrorLog:       log.New(refused, "", 0),
			Protocols:      new(http.Protocols),
		},
	}
	s.http.Protocols.SetHTTP1(true)
	return s, nil
}

// Addr returns the address that the server listens on, including the assigned port.
func (s *Server) Addr() *net.TCPAddr {
	address, _ := s.listener.Addr().(*net.TCPAddr) // always a TCP listener
	return address
}

// Serve handles requests until Close is called, and then returns nil. It must not be called more
// than once.
func (s *Server) Serve(handler *Handler) error {
	if handler.cfg.Credentials != s.credentials {
		return errOtherCredentials
	}
	s.handler.CompareAndSwap(nil, handler) // Serve usually runs in a goroutine, so Replace may come first.
	s.http.Handler = trackRequests(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.handler.Load().ServeHTTP(w, r)
	}))
	s.http.RegisterOnShutdown(func() { s.handler.Load().Close() })
	var accepting net.Listener = s.listener
	if security := s.credentials.ServerTLS(); security != nil {
		accepting = tls.NewListener(accepting, security)
	}
	if err := s.http.Serve(accepting); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("could not serve on %s: %w", s.Addr(), err)
	}
	return nil
}

var errOtherCredentials = errors.New("serve: Handler and Server must have the same Credentials")

// replaceHandler directs all later requests to another Handler, and closes the previous one.
// Clients stay connected, so they do not mistake a restart of the node for the death of its agent.
func (s *Server) replaceHandler(handler *Handler) error {
	if handler.cfg.Credentials != s.credentials {
		return errOtherCredentials
	}
	if previous := s.handler.Swap(handler); previous != nil && previous != handler {
		previous.Close()
	}
	return nil
}

// Close stops listening, waits for active requests to finish until ctx is done, and then closes all
// connections.
func (s *Server) Close(ctx context.Context) error {
	err := s.listener.Close() // in case Serve was never called
	if unfinished := s.http.Shutdown(ctx); unfinished != nil {
		err = errors.Join(err, unfinished, s.http.Close())
	}
	if err != nil {
		return fmt.Errorf("could not close the server on %s: %w", s.Addr(), err)
	}
	return nil
}

// isLoopback reports whether an address is reachable only from this host.
func isLoopback(address net.Addr) bool {
	tcp, ok := address.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}

// URL returns the URL that a node publishes for its API. The address is the host:port
// that other nodes use to reach it.
func URL(address string, encrypted bool) string {
	base := url.URL{Scheme: "http", Host: address}
	if encrypted {
		base.Scheme = "https"
	}
	return base.String()
}
