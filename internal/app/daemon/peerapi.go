package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
)

// apiShutdownTimeout limits the wait for in-flight requests after the node has stopped.
const apiShutdownTimeout = 5 * time.Second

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

// openPeerAPI binds the listen address and creates the client; see localnode.ListenAPI. It returns
// nil if the API is disabled.
func openPeerAPI(ctx context.Context, cfg *config.Config, host string, logger *slog.Logger) (*peerAPI, error) {
	listener, err := localnode.ListenAPI(ctx, cfg, host, logger)
	if listener == nil {
		return nil, err
	}
	client := api.NewClient(api.ClientConfig{
		Credentials: listener.Credentials,
		DialTimeout: cfg.Timing.Request,
		// A request that has to connect first needs time for both, or no connection survives on a
		// slow network.
		Timeout: 2 * cfg.Timing.Request,
	})
	return &peerAPI{
		credentials: listener.Credentials,
		server:      listener.Server,
		client:      client,
		host:        localnode.HostOf(listener.Advertise),
		url:         api.URL(listener.Advertise, listener.Credentials.Encrypted()),
		feed:        api.NewFeed(),
		logger:      logger,
	}, nil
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
	cfg := api.HandlerConfig{
		Promiser:    node,
		Health:      api.NodeHealth(node),
		Cluster:     api.NodeCluster(node),
		Feed:        l.feed,
		Credentials: l.credentials,
		Logger:      l.logger,
	}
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
