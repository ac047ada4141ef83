package daemon

import (
	"context"
	"log/slog"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/timectx"
)

// watchBinaries restarts a node without data once its records show that it needs other PostgreSQL
// binaries to clone the primary. The controller cannot change its binaries while it is open.
func watchBinaries(ctx context.Context, start startConfig, node *ha.Node, end func(error), logger *slog.Logger) {
	if start.Config.Witness.Enabled || start.Config.Postgres.FixedBinDir() {
		return
	}
	inUse := preflight.BinariesInUse(start.Config, start.binDir)
	for timectx.AwaitTick(ctx, storePollInterval) == nil {
		if records := node.Status().Records; records != nil && inUse.MustChange(ctx, *records) {
			logger.InfoContext(ctx, "restarting the node with the binaries of the cluster's PostgreSQL version")
			end(replace.ErrReplaced)
			return
		}
	}
}
