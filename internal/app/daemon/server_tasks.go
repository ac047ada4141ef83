package daemon

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strconv"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/warm"
	"github.com/pghad/pghad/internal/httpcommand"
)

// newWarmer returns the node's Warmer. On a witness, it stays off.
func newWarmer(changes *settings, server bootstrapController, logger *slog.Logger) *warm.Warmer {
	w := &warm.Warmer{
		Server: server.Connect, Logger: logger, Status: func() ha.NodeStatus { return changes.status() },
		Settings: func() (on, onDemand bool) {
			cfg := changes.current.Load()
			return cfg.Postgres.WarmReplicas && !cfg.Witness.Enabled, cfg.Tags.NoWarm || !cfg.Tags.MayWin()
		},
		Analyzes: func() bool { return changes.current.Load().Postgres.AnalyzeAfterPromotion },
		Ask: func(context.Context, ha.Peer, string, string, any, any) error {
			return errors.New("the REST API is not configured")
		},
	}
	if changes.peerAPI != nil {
		w.Ask = changes.peerAPI.Ask
	}
	return w
}

// withServerRoutes adds the endpoints that query the local server.
func withServerRoutes(lifetime context.Context, w *warm.Warmer, current func() *config.Config, hasData bool) func(*api.HandlerConfig) error {
	return func(cfg *api.HandlerConfig) error {
		if !hasData {
			return nil
		}
		cfg.Routes = httpcommand.WithDefaults(cfg.Routes, map[string]http.Handler{
			"GET " + clusterview.TransactionsPath: httpcommand.AgentRoute(lifetime, func(ctx context.Context, _ httpcommand.Request) (any, error) {
				return clusterview.LongTransactions(ctx, w.Server)
			}),
			"GET " + preflight.BinariesPath: httpcommand.AgentRoute(lifetime, func(_ context.Context, r httpcommand.Request) (any, error) {
				major, _ := strconv.Atoi(r.Query.Get("major")) // The default is any version.
				_, err := preflight.BinariesOf(current(), major)
				return struct{}{}, err
			}),
			"GET " + warm.Path: httpcommand.AgentRoute(lifetime, func(ctx context.Context, r httpcommand.Request) (any, error) {
				page, _ := strconv.Atoi(r.Query.Get("page")) // The default is the first page.
				return w.Buffers(ctx, page)
			}),
		})
		return nil
	}
}
