package daemon

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg/pgctl"
)

// hasMark reports whether a file may exist in the state directory of a node that adopts a server.
func hasMark(cfg *config.Config, name string) bool {
	_, err := os.Lstat(filepath.Join(cfg.Postgres.StateDir, name))
	return cfg.BootstrapFrom == config.FromExisting && !errors.Is(err, fs.ErrNotExist)
}

// awaitHandover waits while another service runs the server. The node would stop that server, because
// it has no write lease for it.
func awaitHandover(ctx context.Context, cfg *config.Config, store dcs.Store, logger *slog.Logger) error {
	const (
		status   = "PostgreSQL runs under its previous service; repeat pghad init --existing to continue"
		interval = 50 * time.Millisecond // Clients are waiting when the file disappears.
	)
	if !hasMark(cfg, statedir.HoldFile) {
		return nil
	}
	logger.InfoContext(ctx, status)
	sdnotify.Waiting(ctx, logger, status)
	defer sdnotify.FeedWatchdog(ctx, logger)()
	for connected := false; hasMark(cfg, statedir.HoldFile); {
		if !connected { // This keeps the connection attempts out of the downtime.
			_, err := stores.ReadRecords(ctx, cfg, store)
			connected = err == nil
		}
		if err := timectx.Pause(ctx, interval); err != nil {
			return err
		}
	}
	return nil
}

// Standalone returns the configuration files with which the node's server runs without pghad; see
// pgctl.Standalone. They include the cluster-wide settings.
func Standalone(ctx context.Context, cfg *config.Config, store dcs.Store, overrides map[string]string) (map[string]string, error) {
	at, err := addressOf(ctx, cfg)
	if err != nil {
		return nil, err
	}
	logger := slog.New(slog.DiscardHandler)
	start := newStart(ctx, cfg, store, logger)
	if start.problem != "" {
		return nil, errors.New("this node has rejected the cluster-wide configuration: " + start.problem)
	}
	return pgctl.Standalone(controllerConfig(start.config, at, "", logger), overrides)
}
