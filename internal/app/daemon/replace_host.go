package daemon

import (
	"context"
	"log/slog"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg/pgctl"
)

// replaceHost implements replace.Host.
type replaceHost struct{ at localnode.Address }

func (h replaceHost) Controller(cfg *config.Config, binDir string, logger *slog.Logger) pgctl.Config {
	return localnode.ControllerConfig(cfg, h.at, binDir, logger)
}

func (replaceHost) Outage(ctx context.Context, cfg *config.Config, store dcs.Store, records stored.Cluster) error {
	return clusterview.Outage(ctx, cfg, store, records)
}

// Locate implements replace.Replacing.Locate.
func Locate(ctx context.Context, cfg *config.Config, store dcs.Store) (*config.Config, replace.Host, error) {
	cfg = localnode.ChooseConfig(ctx, cfg, store, slog.New(slog.DiscardHandler)).Config
	at, err := localnode.AddressOf(ctx, cfg)
	return cfg, replaceHost{at}, err
}
