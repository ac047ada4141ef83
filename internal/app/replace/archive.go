package replace

import (
	"context"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// Warnings returns the warnings about retired data for the node's record.
func (o *Run) Warnings() []pg.Warning {
	if warning := o.unarchived.Load(); warning != nil {
		return []pg.Warning{*warning}
	}
	return nil
}

// checkRetired updates the result of Warnings. It returns nil if retired data has no WAL to archive.
func (o *Run) checkRetired() *journal.Node {
	node, err := journal.New(o.node.Config(), o.Logger, nil)
	if err != nil {
		return nil // The controller has failed for the same reason.
	}
	switch files, err := node.Unarchived(); {
	case err != nil:
		o.unarchived.Store(new(warn.UnarchivedWAL.Newf("could not check the WAL of the data from before an upgrade or restore: %v", err)))
	case len(files) > 0:
		o.unarchived.Store(new(warn.UnarchivedWAL.Newf("WAL from before an upgrade or restore has not been archived, starting with %s", files[0])))
	default:
		o.unarchived.Store(nil)
		return nil
	}
	return node
}

// archiveRetired archives the last WAL of the data that this node has retired as the primary. Clients do
// not wait for it.
func (o *Run) archiveRetired(ctx context.Context) {
	const retryInterval = 5 * time.Second
	for logged := (time.Time{}); ctx.Err() == nil; {
		node := o.checkRetired()
		if node == nil {
			return
		}
		err := node.Archive(ctx)
		if err == nil {
			o.Logger.InfoContext(ctx, "archived the remaining WAL of the retired data")
			continue
		}
		if ctx.Err() == nil && time.Since(logged) > time.Minute {
			logged = time.Now()
			o.Logger.WarnContext(ctx, "could not archive the remaining WAL of the retired data; retrying", "error", err)
		}
		_ = timectx.Pause(ctx, retryInterval) // only fails during a shutdown
	}
}

// unarchivedWAL describes WAL of retired data that a running node has not archived, or returns "".
func unarchivedWAL(now stored.Cluster) string {
	for _, m := range now.Members {
		if i := slices.Index(m.Value.WarningCodes, string(warn.UnarchivedWAL)); i >= 0 && i < len(m.Value.Warnings) {
			return "on " + m.Name + ", " + m.Value.Warnings[i]
		}
	}
	return ""
}
