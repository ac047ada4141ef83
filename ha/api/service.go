package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/timectx"
)

// shutdownTimeout limits the wait for running requests in [Service.Close].
const shutdownTimeout = 5 * time.Second

// ErrUnencrypted means that other hosts could reach a Service that does not use TLS.
var ErrUnencrypted = errors.New("the API is reachable from other hosts but does not use TLS; set CertFile and KeyFile, or TrustedNetwork")

// Config configures a [Service]. Listen is required. Unless it is a loopback address, the Credentials
// need a login, and either TLS or TrustedNetwork.
type Config struct {
	// Listen is the host:port to listen on. Port 0 selects a free port.
	Listen string
	// Advertise is the host:port at which other nodes reach this one. The default is Listen, which must
	// then name a host.
	Advertise string
	// Credentials must be of the same kind on all nodes. Its Host and Logger have defaults from this
	// configuration.
	Credentials CredentialsConfig
	// Metrics, if set, serves GET /metrics. NewCollector of package ha/metrics returns one.
	Metrics Metrics
	// Routes adds endpoints of your own; see [HandlerConfig].
	Routes map[string]http.Handler
	// MaxWatchers is as in [ServerConfig].
	MaxWatchers int

	Timing ha.Timing    // the node's timing, from which the timeouts of requests follow
	Logger *slog.Logger // nil disables logging
}

// Metrics exports the metrics of a node.
type Metrics interface {
	http.Handler
	// Attach is called once with the node, and returns the handlers that count its events. Their
	// Status is not called.
	Attach(node *ha.Node) ha.Events
}

// Service is the REST API of one node, together with its client for the other nodes. It implements
// [ha.API]: pass it to ha.NewNode or ha.NewInstance, which start it. pghad's daemon uses it too.
type Service struct {
	*Client

	cfg         Config
	credentials *Credentials
	server      *Server
	url         string
	serving     sync.WaitGroup

	mu      sync.Mutex // protects handler
	handler *Handler   // nil until Serve is called
}

var _ ha.API = (*Service)(nil)

// Open loads the credentials and binds the address. An error wraps a [*FileError], [ErrUnprotected]
// or the operating system's error, if one of them is the cause. Close the Service after the node
// has stopped.
func Open(ctx context.Context, cfg Config) (*Service, error) {
	advertise := cmp.Or(cfg.Advertise, cfg.Listen)
	host, port, err := net.SplitHostPort(advertise)
	if err != nil {
		return nil, fmt.Errorf("invalid address of the API: %w", err)
	}
	// Every other node would send its requests to itself.
	if host == "" || net.ParseIP(host).IsUnspecified() {
		return nil, fmt.Errorf("invalid address of the API: other nodes cannot reach %s; set Advertise", advertise)
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Credentials.Host = cmp.Or(cfg.Credentials.Host, host)
	cfg.Credentials.Logger = cmp.Or(cfg.Credentials.Logger, cfg.Logger)
	credentials, err := OpenCredentials(cfg.Credentials)
	if err != nil {
		return nil, err
	}
	server, err := Listen(ctx, ServerConfig{
		Address:     cfg.Listen,
		Credentials: credentials,
		MaxWatchers: cfg.MaxWatchers,
		Logger:      cfg.Logger,
	})
	if err != nil {
		credentials.Close()
		return nil, err
	}
	if port == "0" {
		advertise = net.JoinHostPort(host, strconv.Itoa(server.Addr().Port))
	}
	request := cfg.Timing.Defaults().Request
	client := NewClient(ClientConfig{
		Credentials: credentials,
		dialTimeout: request,
		// A request that has to connect first needs time for both, or no connection survives on a
		// slow network.
		Timeout: 2 * request,
	})
	url := URL(advertise, credentials.Encrypted())
	return &Service{Client: client, cfg: cfg, credentials: credentials, server: server, url: url}, nil
}

// URL returns the address at which other nodes and clients reach the Service.
func (s *Service) URL() string { return s.url }

// Credentials returns the credentials in use, for example to replace them.
func (s *Service) Credentials() *Credentials { return s.credentials }

// Attach implements [ha.API]. It serves the node with the endpoints of Serve, the commands for
// operators, and the metrics. It refuses to serve other hosts without TLS, unless
// CredentialsConfig.TrustedNetwork is set.
func (s *Service) Attach(node *ha.Node) (ha.Events, error) {
	// Anyone on the network could read the password, and then control the cluster.
	if !isLoopback(s.server.Addr()) && !s.credentials.Encrypted() && !s.cfg.Credentials.TrustedNetwork {
		return ha.Events{}, fmt.Errorf("could not serve the API on %s: %w", s.cfg.Listen, ErrUnencrypted)
	}
	operator, err := node.Operator()
	if err != nil {
		return ha.Events{}, err
	}
	var events ha.Events
	if s.cfg.Metrics != nil {
		events = s.cfg.Metrics.Attach(node)
	}
	events.Status = s.Publish
	return events, s.Serve(node, func(cfg *HandlerConfig) error {
		cfg.Operator = operator
		cfg.Server = node
		cfg.Metrics = s.cfg.Metrics
		cfg.Routes = s.cfg.Routes
		return nil
	})
}

// Node is what a [Service] needs of an *ha.Node.
type Node interface {
	Promiser
	Status() ha.NodeStatus
}

// Serve serves a node's promises, health checks, state and events in the background. Each of the
// extensions may add endpoints. A later call replaces the node, and keeps the clients connected.
//
// Only a program that overrides Attach calls Serve. It must then pass each status to Publish.
func (s *Service) Serve(node Node, extensions ...func(*HandlerConfig) error) error {
	cfg := HandlerConfig{
		Promiser:    node,
		Health:      NodeHealth(node),
		Cluster:     NodeCluster(node),
		Feed:        NewFeed(),
		Credentials: s.credentials,
		Logger:      s.cfg.Logger,
	}
	for _, extend := range extensions {
		if err := extend(&cfg); err != nil {
			return fmt.Errorf("could not set up the REST API: %w", err)
		}
	}
	handler, err := NewHandler(cfg)
	if err != nil {
		return fmt.Errorf("could not set up the REST API: %w", err)
	}
	s.mu.Lock()
	previous := s.handler
	s.handler = handler
	s.mu.Unlock()
	if previous != nil {
		return s.server.replaceHandler(handler)
	}
	s.serving.Go(func() {
		if err := s.server.Serve(handler); err != nil {
			s.cfg.Logger.Error("REST API server failed; this node no longer answers requests", "error", err)
		}
	})
	return nil
}

func (s *Service) currentHandler() *Handler {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.handler
}

// Publish sends a node's status to the clients of GET /events and GET /watch.
func (s *Service) Publish(status ha.NodeStatus) {
	if handler := s.currentHandler(); handler != nil {
		handler.cfg.Feed.Note(status)
	}
}

// DrainingClients implements [ha.API].
func (s *Service) DrainingClients() (busy, unconfirmed bool) {
	if handler := s.currentHandler(); handler != nil {
		return handler.DrainingClients()
	}
	return false, false
}

// Close stops serving. Running requests get five seconds to finish.
func (s *Service) Close() {
	ctx, cancel := timectx.With(context.Background(), clock.New(), shutdownTimeout, "shutting down the REST API")
	defer cancel()
	if err := s.server.Close(ctx); err != nil {
		s.cfg.Logger.Warn("REST API was shut down during a request", "error", err)
	}
	s.serving.Wait()
	s.Client.Close()
	s.credentials.Close()
}
