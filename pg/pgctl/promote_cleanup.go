package pgctl

import (
	"context"
	"os"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file has the work that a promotion postpones until clients can write again.

// cleanupDelay is the time from a promotion to that work. The work writes at full speed and would
// slow down the standbys' first flushes, which clients are waiting for. The delay is short, because
// client access may also have to wait for a rewind, which needs the checkpoint.
const cleanupDelay = 2 * time.Second

// holdRecycledWAL opens the unused WAL files after the given position. The returned function closes
// them in the background, after cleanupDelay. The caller must hold the operation lock.
//
// A promotion deletes all but ten of these files before it accepts writes, and there can be
// max_wal_size of them. Deleting an open file is fast, because the kernel frees its blocks and cached
// pages only when it is closed. A file that cannot be opened merely takes longer to delete.
func (p *promoter) holdRecycledWAL(after pg.LSN) (release func()) {
	var limit syscall.Rlimit
	entries, err := os.ReadDir(p.dataPath("pg_wal"))
	if err != nil || syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return func() {}
	}
	var files []*os.File
	for _, entry := range entries {
		if uint64(len(files)) >= limit.Cur/4 { // the rest of the process needs descriptors too
			break
		}
		if !startsAfter(entry, after) {
			continue
		}
		path := p.dataPath("pg_wal", entry.Name())
		if file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0); err == nil { //nolint:gosec // a file in pg_wal
			files = append(files, file)
		}
	}
	return func() {
		p.tasks.Go(func() {
			_ = timectx.Sleep(p.lifetime, p.clock, cleanupDelay) // returns early on Close
			for _, file := range files {
				_ = file.Close() // nothing was written
			}
		})
	}
}

// startsAfter reports whether a file is a WAL segment that starts after the given position.
func startsAfter(entry os.DirEntry, position pg.LSN) bool {
	info, err := entry.Info()
	if err != nil || !info.Mode().IsRegular() || info.Size() <= 0 {
		return false
	}
	size := uint64(info.Size()) //nolint:gosec // the size is positive
	_, end, isSegment := datadir.SegmentEnd(entry.Name(), size)
	return isSegment && end > position+pg.LSN(size)
}

// maxRecycledWAL is the amount of WAL that the first checkpoint after a failover may recycle.
const maxRecycledWAL = 64 << 20

// recyclesMuchWAL reports whether a checkpoint at the given position makes more than maxRecycledWAL
// obsolete.
func (p *promoter) recyclesMuchWAL(at pg.LSN) bool {
	control, err := datadir.ReadControl(p.cfg.DataDir)
	return err == nil && at > control.Checkpoint()+maxRecycledWAL
}

// scheduleCheckpoint runs a checkpoint in the background, because no other server can rewind from a
// promoted one until its first checkpoint completes. Stale tablespace links also prevent a rewind,
// so it removes them first.
//
// If deleteWAL is true, the checkpoint deletes the old WAL files instead of recycling them. pg_rewind
// copies every file in its source's pg_wal, and recycled files would be most of what it copies.
func (p *promoter) scheduleCheckpoint(deleteWAL bool) {
	p.checkpoints.Start(p.lifetime, func(ctx context.Context) {
		if err := p.removeStaleLinks(ctx); err != nil && ctx.Err() == nil {
			p.log.Warn("could not check pg_tblspc for links of tablespaces that do not exist", "error", err.Error())
		}
		if timectx.Sleep(ctx, p.clock, cleanupDelay/2) != nil {
			return
		}
		// The promotion has started a spread checkpoint. The checkpointer postpones reloads while an
		// immediate checkpoint is pending, so it needs time to load this change before CHECKPOINT runs.
		p.setNoRecycle(ctx, deleteWAL)
		if timectx.Sleep(ctx, p.clock, cleanupDelay/2) != nil {
			return
		}
		if err := p.sessions.checkpoint(ctx); err != nil && ctx.Err() == nil {
			p.log.Warn("could not complete the checkpoint after promotion; pg_rewind from this server must wait for the next one", "error", err.Error())
		}
		p.setNoRecycle(ctx, false)
	})
}

// setNoRecycle changes conf.State.NoRecycle on a running server. Every start resets that field, and
// a new controller that finds it set repeats the checkpoint.
func (p *promoter) setNoRecycle(ctx context.Context, value bool) {
	if p.settings.current().NoRecycle == value {
		return
	}
	ctx, done, err := p.opLock.begin(ctx, "change wal_recycle")
	if err != nil {
		return // the server or the controller is stopping
	}
	defer done()
	if ctx.Err() != nil || p.server.running() == nil {
		return
	}
	if err := p.config.change(ctx, func(s *conf.State) { s.NoRecycle = value }); err != nil && ctx.Err() == nil {
		p.log.Warn("could not change wal_recycle", "error", err.Error())
	}
}
