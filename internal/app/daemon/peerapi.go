package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/config"
)

// apiShutdownTimeout limits the wait for in-flight requests after the node has stopped.
const apiShutdownTimeout = 5 * time.Second

// passwordOverlap is how long the previous API password remains in use after a change, so that the
// operator can update the other nodes.
const passwordOverlap = 10 * time.Minute

// peerAPI holds the node's REST API server and its client for the other nodes. A nil *peerAPI is
// valid: the node then neither sends nor serves requests.
type peerAPI struct {
	credentials *api.Credentials
	server      *api.Server
	client      *api.Client
	url         string // the advertised URL
	host        string // the host part of url
	feed        *api.Feed
	handler     *api.Handler // set by serve, before the node runs
	logger      *slog.Logger
	serving     sync.WaitGroup
}

// openPeerAPI loads the credentials and binds the listen address, so that errors are detected
// before anything is changed. The host argument is PostgreSQL's advertised host. Errors are of type
// *config.Error.
//
// If the api section is not configured and the host is a loopback address, the API listens on a
// free port, which the other nodes learn from the store. For any other host the API stays disabled,
// because without authentication anyone could keep this node from voting.
func openPeerAPI(ctx context.Context, cfg *config.Config, host string, logger *slog.Logger) (*peerAPI, error) {
	listen, advertise := cfg.API.Addresses(host)
	if cfg.API.IsZero() {
		if !loopback(ctx, host) {
			return nil, nil //nolint:nilnil // a nil *peerAPI is valid
		}
		listen, advertise = net.JoinHostPort(host, "0"), net.JoinHostPort(host, "0")
	}
	credentials, err := openCredentials(cfg, advertise, logger)
	if err != nil {
		return nil, err
	}
	server, err := api.Listen(ctx, api.ServerConfig{Address: listen, Credentials: credentials, MaxWatchers: maxWatchers(), Logger: logger})
	if err != nil {
		credentials.Close()
		return nil, listenProblem(cfg, listen, err)
	}
	if at, port, err := net.SplitHostPort(advertise); err == nil && port == "0" {
		advertise = net.JoinHostPort(at, strconv.Itoa(server.Addr().Port))
	}
	return &peerAPI{
		credentials: credentials,
		server:      server,
		// A request that has to connect first needs time for both, or no connection survives on a slow network.
		client: api.NewClient(api.ClientConfig{Credentials: credentials, DialTimeout: cfg.Timing.Request, Timeout: 2 * cfg.Timing.Request}),
		host:   hostOf(advertise),
		url:    api.URL(advertise, credentials.Encrypted()),
		feed:   api.NewFeed(),
		logger: logger,
	}, nil
}

// maxWatchers returns the number of watching clients that the API accepts. They may use at most half
// of the process's file descriptors, so that the node can always reach the store and PostgreSQL.
func maxWatchers() int {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return api.DefaultMaxWatchers
	}
	return int(min(files.Cur/2, api.DefaultMaxWatchers))
}

// hostOf returns the host of a validated host:port address.
func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

func openCredentials(cfg *config.Config, advertise string, logger *slog.Logger) (*api.Credentials, error) {
	opened, err := api.OpenCredentials(credentialsConfig(cfg, hostOf(advertise), logger))
	if err != nil {
		return nil, credentialsProblem(cfg, err)
	}
	return opened, nil
}

// credentialsConfig returns the credentials that this node's API presents to other nodes and
// requires from its clients.
func credentialsConfig(cfg *config.Config, host string, logger *slog.Logger) api.CredentialsConfig {
	a := cfg.API
	credentials := api.CredentialsConfig{
		CertFile: a.TLS.CertFile, KeyFile: a.TLS.KeyFile, CAFile: a.TLS.CAFile,
		RequireClientCertificates: a.TLS.ClientCertificates,
		Username:                  a.Username, PasswordFile: a.PasswordFile, Overlap: passwordOverlap,
		OpenState: !a.ProtectState, Host: host, Allow: a.Allowed(), Logger: logger,
	}
	if a.PasswordFile == "" {
		credentials.Password = a.Password.Reveal()
	}
	return credentials
}

// credentialsProblem converts a credentials error to a *config.Error that names the configuration
// key.
func credentialsProblem(cfg *config.Config, err error) error {
	if file, ok := errors.AsType[*api.FileError](err); ok {
		key, advice := credentialKey(file.Field)
		return cfg.Problem(key, file.Err.Error()+"; "+advice)
	}
	return cfg.Problem("api", err.Error())
}

// credentialKey returns the configuration key for a file field of api.CredentialsConfig, and a hint
// for the operator.
func credentialKey(field string) (key, advice string) {
	const pair = "cert_file and key_file must contain a PEM certificate and its key, and be readable by the user that runs pghad"
	switch field {
	case "CertFile":
		return "api.tls.cert_file", pair
	case "KeyFile":
		return "api.tls.key_file", pair
	case "CAFile":
		return "api.tls.ca_file", "specify a readable file of PEM certificates"
	}
	return "api.password_file", "specify a readable file"
}

// listenProblem converts a listen error to a *config.Error for api.listen.
func listenProblem(cfg *config.Config, listen string, err error) error {
	const key = "api.listen"
	switch {
	case errors.Is(err, api.ErrUnprotected):
		return cfg.Problem(key, config.OpenAPISentence(listen))
	case errors.Is(err, unix.EADDRINUSE):
		return cfg.Problem(key, listen+" is already in use; stop the program that uses it, or choose another port")
	case errors.Is(err, unix.EADDRNOTAVAIL):
		return networkPendingError{cfg.Problem(key, listen+" is not an address of this host; use a local address")}
	}
	return cfg.Problem(key, fmt.Sprintf("%v; use an address of this host and a free port", err))
}

// apiWarnings returns the warnings about the api section of the configuration.
func apiWarnings(ctx context.Context, cfg *config.Config, host string) []config.Problem {
	a := cfg.API
	if loopback(ctx, host) {
		return nil // The cluster is on one host, or loopbackWarnings reports the problem.
	}
	if a.IsZero() {
		return []config.Problem{cfg.Remark("api", "is not set, so the nodes cannot contact each other during a store outage, and the primary stops accepting writes "+
			"if the outage lasts longer than timing.ttl; set api.username and api.password_file, or api.tls, identically on all nodes")}
	}
	var warnings []config.Problem
	_, advertise := a.Addresses(host)
	if at, _, err := net.SplitHostPort(advertise); err == nil && loopback(ctx, at) {
		warnings = append(warnings, cfg.Remark("api.advertise", advertise+" is a loopback address, so other nodes cannot reach this node's API; "+
			"set an external address here or in api.listen"))
	}
	if a.Username != "" && a.TLS.CertFile == "" {
		warnings = append(warnings, cfg.Remark("api.tls", "is not set, so api.password is sent in clear text; set cert_file, key_file and ca_file"))
	}
	return warnings
}

// address returns the advertised URL, or an empty string if the API is disabled.
func (l *peerAPI) address() string {
	if l == nil {
		return ""
	}
	return l.url
}

// peers returns the client for the other nodes, or nil if the API is disabled.
func (l *peerAPI) peers() ha.Peers {
	if l == nil {
		return nil
	}
	return l.client
}

// apiNode is the part of *ha.Node that the REST API needs.
type apiNode interface {
	api.Promiser
	Status() ha.NodeStatus
}

// serve serves the node's API in the background until close or serve is called. Each function in
// the more argument adds optional endpoints.
func (l *peerAPI) serve(ctx context.Context, node apiNode, more ...func(*api.HandlerConfig) error) error {
	if l == nil {
		return nil
	}
	cfg := api.HandlerConfig{Promiser: node, Health: api.NodeHealth(node), Cluster: api.NodeCluster(node), Feed: l.feed, Credentials: l.credentials, Logger: l.logger}
	for _, add := range more {
		if err := add(&cfg); err != nil {
			return fmt.Errorf("could not set up the REST API: %w", err)
		}
	}
	handler, err := api.NewHandler(cfg)
	if err != nil {
		return fmt.Errorf("could not set up the REST API: %w", err)
	}
	if l.handler != nil {
		l.handler = handler
		return l.server.Replace(handler)
	}
	l.handler = handler
	l.serving.Go(func() {
		if err := l.server.Serve(handler); err != nil {
			l.logger.ErrorContext(ctx, "REST API server failed; this node no longer answers requests", "error", err)
		}
	})
	return nil
}

// publishStatus sends the node's status to the clients of the event feed.
func (l *peerAPI) publishStatus(status ha.NodeStatus) {
	if l != nil {
		l.feed.Note(status)
	}
}

// drainingClients implements ha.NodeConfig.DrainingClients.
func (l *peerAPI) drainingClients() (busy, unconfirmed bool) {
	if l == nil {
		return false, false
	}
	return l.handler.DrainingClients()
}

// close shuts down the server and the client.
func (l *peerAPI) close() {
	if l == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), apiShutdownTimeout)
	defer cancel()
	if err := l.server.Close(ctx); err != nil {
		l.logger.Warn("REST API was shut down during a request", "error", err)
	}
	l.serving.Wait()
	l.client.Close()
	l.credentials.Close()
}
