package daemon

import (
	"context"
	"log/slog"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/timectx"
)

// awaitHandover waits while another service runs the server. The node would stop that server,
// because it has no write lease for it.
func awaitHandover(ctx context.Context, cfg *config.Config, store dcs.Store, logger *slog.Logger) error {
	const (
		status   = "PostgreSQL runs under its previous service; repeat pghad init --existing to continue"
		interval = 50 * time.Millisecond // Clients are waiting when the file disappears.
	)
	if !localnode.HasMark(cfg, statedir.HoldFile) {
		return nil
	}
	logger.InfoContext(ctx, status)
	sdnotify.Waiting(ctx, logger, status)
	defer sdnotify.FeedWatchdog(ctx, logger)()
	for connected := false; localnode.HasMark(cfg, statedir.HoldFile); {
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
