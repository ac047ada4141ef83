package pgctl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// RewindBeside implements pg.Controller. It runs pg_rewind on an outline of the data, in which
// the relation files are holes, and GiveUp merges the blocks that pg_rewind wrote into the old
// files. It needs free space for what pg_rewind copies, which includes the source's pg_wal.
func (c *Controller) RewindBeside(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	return runForResult(ctx, c.opLock, "rewind alongside existing data", func(ctx context.Context) (pg.Position, error) {
		var minRecovery pg.Position
		err := c.rewinder.afterChecks(ctx, source, func(remote pg.Remote, preview rewindPlan) (err error) {
			minRecovery, err = c.rewinder.rewindOutline(ctx, source, remote, preview)
			return err
		})
		if err != nil {
			return pg.Position{}, fmt.Errorf("could not rewind to %s alongside existing data: %w", source.Address(), err)
		}
		return minRecovery, nil
	})
}

// rewindOutline replaces the data with a rewound outline, and retains the data. It returns the end
// of the outline's WAL.
func (r *rewinder) rewindOutline(ctx context.Context, source pg.Upstream, remote pg.Remote, preview rewindPlan) (end pg.Position, err error) {
	if preview.common == (commonWAL{}) {
		return end, r.notRewindable(source, errors.New("pg_rewind finds no divergence"))
	}
	plan := copyPlan{source: source, systemID: remote.SystemID, lineage: remote.Lineage}
	if plan.sites, err = r.sitesFor(ctx, source); err != nil {
		return end, err
	}
	walSizes, err := r.planOutline(plan, preview)
	if err != nil {
		return end, err
	}
	journal, err := r.swap.Begin(source, plan.sites)
	if err != nil {
		return end, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.swap.Repair()) // restores the original data
		}
	}()
	written, err := r.buildOutline(ctx, plan, preview.common, walSizes)
	if err != nil {
		return end, diagnose.ToolFault(plan.dir(), source.Address(), err)
	}
	if _, err := r.finishCopy(ctx, plan, &journal); err != nil {
		return end, err
	}
	if err := r.swap.SealOutline(&journal, written); err != nil {
		return end, err
	}
	if err := r.exchange(ctx, plan, &journal); err != nil {
		return end, err
	}
	sourceEnd := pg.Position{Timeline: remote.Lineage.Timeline, LSN: remote.Flushed}
	if end, err = r.walFetcher.completeRewind(ctx, source, sourceEnd); err != nil {
		return end, err
	}
	return end, r.commit(journal, swap.Keeping)
}

// planOutline checks the free space, and returns the used sizes of the local WAL files that
// pg_rewind reads or keeps.
func (r *rewinder) planOutline(plan copyPlan, preview rewindPlan) (map[string]int64, error) {
	geometry := preview.common.geometry
	redo := preview.common.redo
	tail, err := datadir.ReadTail(r.dataPath("pg_wal"), func(pg.Lineage) pg.LSN { return redo })
	if err != nil {
		return nil, fmt.Errorf("could not read the local WAL after %s: %w", redo, err)
	}
	sizes := map[string]int64{}
	for _, file := range tail.Files {
		sizes[file.Name] = int64(file.Used) //nolint:gosec // at most the segment size
	}
	fetched := uint64(0)
	both := uint64(0)
	for _, path := range preview.Fetched {
		if name, isWAL := strings.CutPrefix(path, "pg_wal/"); isWAL && len(name) == 24 {
			fetched++
			if _, local := sizes[name]; local {
				both++
			}
		}
	}
	walBytes := (fetched + uint64(len(sizes)) - both) * geometry.Segment
	return sizes, r.swap.CheckOutlineSpace(plan.sites, walBytes, preview.Size-min(preview.Size, fetched*geometry.Segment))
}

// buildOutline creates an outline of the data, runs pg_rewind on it, and returns what that has written.
func (r *rewinder) buildOutline(ctx context.Context, plan copyPlan, common commonWAL, walSizes map[string]int64) (swap.Written, error) {
	if err := r.swap.Outline(ctx, plan.sites, walSizes); err != nil {
		return nil, err
	}
	held, err := common.hold(plan.dir())
	if err != nil {
		return nil, err
	}
	defer held.close()
	written := swap.Written{}
	var count diagnose.WriteCount
	err = r.runRewind(ctx, plan.dir(), plan.source, func(line string) {
		if path, offset, size, found := diagnose.ReceivedChunk(line); found {
			written.Add(path, offset, size)
		}
		count.Line(line)
		r.copies.line(line)
	}, "--debug")
	if err != nil {
		return nil, err
	}
	// A write that is missing from the list would silently corrupt the data, so the list must agree
	// with pg_rewind's own count.
	if err := count.Check(); err != nil {
		return nil, r.notRewindable(plan.source, err)
	}
	return written, held.restore(r.cfg.account)
}

// completeRewind adds the WAL that rewound data needs to become consistent, and returns the end of
// that WAL. The data then no longer depends on the source. The from argument is the source's
// position before the rewind. pg_rewind may have missed later WAL, or copied it while it was written.
func (f *walFetcher) completeRewind(ctx context.Context, source pg.Upstream, from pg.Position) (pg.Position, error) {
	backup, err := datadir.ReadBackup(f.cfg.DataDir)
	if err != nil {
		return pg.Position{}, err
	}
	needed := max(backup.MinRecovery.LSN, from.LSN)
	if err := f.awaitFlush(ctx, source, needed); err != nil {
		return pg.Position{}, err
	}
	gap := &walGap{walFetcher: f, up: source, from: from}
	defer gap.close()
	if err := gap.open(ctx); err != nil {
		return pg.Position{}, err
	}
	if gap.lineage.Timeline != from.Timeline {
		return pg.Position{}, fmt.Errorf("the source changed from timeline %d to %d during the rewind", from.Timeline, gap.lineage.Timeline)
	}
	// The last record that is needed may start in any earlier segment.
	start, err := gap.upstream.PageReader(ctx, gap.lineage).SegmentOfRecord(from.LSN - 1)
	if err != nil {
		return pg.Position{}, err
	}
	if err := gap.fetch(ctx, start, func(r wal.Record) bool { return r.End >= needed }); err != nil {
		return pg.Position{}, err
	}
	if err := gap.install(ctx); err != nil {
		return pg.Position{}, err
	}
	// The old data is given up before recovery starts, so every record of that recovery is checked.
	end, err := datadir.ScanAll(ctx, f.dataPath("pg_wal"), backup.Geometry, backup.Start.LSN)
	if err == nil && end < needed {
		err = fmt.Errorf("%w: recovery needs the WAL from %s to %s, but it ends at %s", pg.ErrRewindImpossible, backup.Start.LSN, needed, end)
	}
	return pg.Position{Timeline: from.Timeline, LSN: end}, err
}

// awaitFlush waits until the source has flushed its WAL up to a position that it has reached.
func (f *walFetcher) awaitFlush(ctx context.Context, source pg.Upstream, to pg.LSN) error {
	ctx, cancel := timectx.With(ctx, f.clock, f.cfg.timeouts.Source, "wait for the source to flush its WAL")
	defer cancel()
	for {
		remote, err := f.peers.IdentifyPatiently(ctx, source)
		if err != nil || remote.Flushed >= to {
			return err
		}
		if err := timectx.Sleep(ctx, f.clock, 10*f.cfg.timeouts.Poll); err != nil {
			return err
		}
	}
}
