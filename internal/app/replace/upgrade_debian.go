package replace

import (
	"context"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/postgres/major"
)

// unregisterOldVersion makes it safe to purge Debian's package of the version from before an upgrade.
// The nodes of a converted server use a data directory that this package considers its own. The function
// runs at every start, so it also covers a node that was down, and an upgrade by an earlier release.
func (o *Run) unregisterOldVersion(ctx context.Context, cfg *config.Config) {
	if cfg.Witness.Enabled {
		return
	}
	version, err := major.Version(cfg.Postgres.DataDir)
	if err != nil { // The node is about to be cloned.
		now, err := awaitRecords(ctx, cfg, o.store)
		if err != nil {
			return // The node reports an unavailable store, and its next start tries again.
		}
		version = now.Generation.Value.Major
	}
	renamed, err := setup.UnregisterOlder(setup.DebianConfigDir, cfg.Postgres.DataDir, version)
	for _, file := range renamed {
		o.Logger.InfoContext(ctx, "renamed the old version's configuration file, so that purging its package keeps the data", "file", file)
	}
	if err != nil {
		o.Logger.WarnContext(ctx, "purging the old version of PostgreSQL would delete the data directory; rename the file first", "error", err)
	}
}
