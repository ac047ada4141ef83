package daemon

import (
	"context"
	"log/slog"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
)

// peerAPI is the node's REST API and its client for the other nodes. A nil *peerAPI is valid for the
// methods of this package: the node then neither sends nor serves requests.
type peerAPI struct {
	*api.Service

	host   string // the advertised host
	logger *slog.Logger
}

// openPeerAPI binds the listen address and creates the client; see localnode.OpenAPI. It returns
// nil if the API is disabled.
func openPeerAPI(ctx context.Context, cfg *config.Config, host string, logger *slog.Logger) (*peerAPI, error) {
	service, err := localnode.OpenAPI(ctx, cfg, host, logger)
	if service == nil {
		return nil, err
	}
	_, advertise := localnode.APIAddresses(cfg, host)
	return &peerAPI{Service: service, host: localnode.HostOf(advertise), logger: logger}, nil
}

// Attach implements ha.API. It leaves the serving to serve, because no request may arrive before the
// agent's own endpoints and its rules for the configuration are in place.
func (l *peerAPI) Attach(*ha.Node) (ha.Events, error) { return ha.Events{Status: l.Publish}, nil }

// address returns the advertised URL, or an empty string if the API is disabled.
func (l *peerAPI) address() string {
	if l == nil {
		return ""
	}
	return l.URL()
}

// forNode returns the API for the node's configuration, which is nil if the API is disabled.
func (l *peerAPI) forNode() ha.API {
	if l == nil {
		return nil
	}
	return l
}

// serve serves the node's API in the background; see api.Service.Serve.
func (l *peerAPI) serve(node api.Node, extensions ...func(*api.HandlerConfig) error) error {
	if l == nil {
		return nil
	}
	return l.Serve(node, extensions...)
}

// close shuts down the server and the client.
func (l *peerAPI) close() {
	if l != nil {
		l.Close()
	}
}
