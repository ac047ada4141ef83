package pgctl

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/walarchive"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/archive"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
)

// walFetcher fills the gap between the local WAL and the oldest WAL of an upstream from the archive.
//
// The server itself never gets a restore_command. It would follow the newest history file in the
// archive, which may belong to an abandoned timeline or to a restored copy of the cluster. It would
// replay WAL that a deposed primary archived beyond the switch point. And it could advance after a
// vote or during a promotion. Instead:
//
//   - History files come only from the upstream, and its history selects the file of each segment.
//   - The records must form an unbroken chain from the local WAL to a record that was read from the
//     upstream. This rejects a copy of the cluster that has archived WAL under the same names.
//   - Nothing is added to pg_wal until the whole chain has been checked and the server is stopped.
type walFetcher struct {
	*base
	archiver *archive.Archiver
	server   *server
	peers    *peer.Client
	fencer   *fencer
	copies   *copyTracker
}

// catchUp implements Controller.CatchUp.
func (f *walFetcher) catchUp(ctx context.Context, up pg.Upstream) error {
	own, err := f.fencer.position(ctx)
	if err != nil {
		return err
	}
	gap := &walGap{walFetcher: f, up: up, from: own}
	defer gap.close()
	if err := gap.open(ctx); err != nil || len(gap.missing) == 0 {
		return err
	}
	if err := gap.fetchAfterLocalWAL(ctx); err != nil {
		return err
	}
	// A running server would find the new files at some later time, possibly after Position has
	// reported the end of its WAL for a vote.
	if err := f.server.stopWithin(ctx, f.cfg.timeouts.Reload); err != nil {
		return err
	}
	return gap.install(ctx)
}

// completeBackup checks that the backup in the data directory can catch up with the source, and adds
// the WAL that the source has removed. It runs while the clone can still be rolled back, but after
// the backup has been moved into place, because restore commands read the configured data directory.
func (f *walFetcher) completeBackup(ctx context.Context, source pg.Upstream) error {
	backup, err := datadir.ReadBackup(f.cfg.DataDir)
	if err != nil {
		return err
	}
	end := backup.Start
	if end.LSN, err = datadir.End(f.dataPath("pg_wal"), backup.Geometry, end.LSN); err != nil {
		return err
	}
	hasWAL := end != backup.Start
	if hasWAL {
		if end.Timeline, err = datadir.TimelineOf(f.dataPath("pg_wal"), backup.Geometry, end.LSN); err != nil {
			return err
		}
	}
	gap := &walGap{walFetcher: f, up: source, from: end}
	defer gap.close()
	switch err = gap.open(ctx); {
	case client.SQLState(err) == client.NotGranted: // the source of a standby cluster may not allow it
		f.log.Warn("could not check whether the source has the WAL that the backup needs", "error", err.Error())
		return nil
	case err != nil:
		return err
	case backup.MinRecovery.LSN != 0 && !gap.lineage.Contains(backup.MinRecovery):
		return gap.abandoned(backup.MinRecovery)
	case !hasWAL:
		// Read at least up to the end of the backup. A backup that a deposed primary finished after
		// the switch point starts within the source's history, but never becomes consistent on it.
		err = gap.fetch(ctx, end.LSN, backup.EndsAt)
	case len(gap.missing) > 0:
		err = gap.fetchAfterLocalWAL(ctx)
	}
	if err != nil {
		return err
	}
	return gap.install(ctx)
}

// scratchDir holds files from the archive until they have been checked. It is relative to the data
// directory.
const scratchDir = walarchive.ScratchPrefix

// walGap is the state of one attempt to fetch WAL.
type walGap struct {
	*walFetcher
	up   pg.Upstream
	from pg.Position // the end of the local WAL

	upstream *peer.WAL
	lineage  pg.Lineage // of the upstream
	missing  []pg.LSN   // the starts of the remaining segments that the upstream lacks

	local       []datadir.Span // the end of the local WAL, which the fetched segments must repeat
	archivedEnd pg.LSN         // the end of the last segment that came from the archive
	fetched     []fetchedFile  // in scratchDir, oldest first
}

type fetchedFile struct {
	name     string
	archived bool
}

// open reads the upstream's history and finds the segments that the upstream lacks.
func (g *walGap) open(ctx context.Context) (err error) {
	if err := g.findMissing(ctx, g.from.LSN); err != nil {
		return err
	}
	ctx, cancel := timectx.With(ctx, g.clock, g.cfg.timeouts.Source, "timeline history query on "+g.up.Address())
	defer cancel()
	g.lineage.Timeline = g.upstream.Remote.Lineage.Timeline
	if g.lineage.History, err = peer.FetchHistory(ctx, g.upstream.Session, g.up.Address(), g.lineage.Timeline); err != nil {
		return err
	}
	if !g.lineage.Contains(g.from) {
		return g.abandoned(g.from)
	}
	return nil
}

func (g *walGap) abandoned(at pg.Position) error {
	return &pg.FaultError{
		Kind: pg.ErrDiverged, Address: g.up.Address(), Err: fmt.Errorf("%s is not part of the history of timeline %d", at, g.lineage.Timeline),
		Remedy: "use a backup of the current timeline",
	}
}

func (g *walGap) close() {
	if g.upstream != nil {
		g.upstream.Session.Close()
	}
	if err := g.archiver.Shell().RemoveScratch(); err != nil {
		g.log.Warn("could not remove WAL that was fetched from the archive", "error", err.Error())
	}
}

// findMissing lists the segments from a position onward that the upstream lacks. It opens a new
// connection, because hours may have passed since the last call.
func (g *walGap) findMissing(ctx context.Context, from pg.LSN) error {
	return g.peers.RetryTimeouts(ctx, func() error { return g.listMissing(ctx, from) })
}

func (g *walGap) listMissing(ctx context.Context, from pg.LSN) error {
	w, err := g.peers.OpenWAL(ctx, g.up)
	if err != nil {
		return err
	}
	before := g.upstream
	g.upstream = w
	if before != nil {
		before.Session.Close()
		if w.Remote.SystemID != before.Remote.SystemID || w.Remote.Lineage.Timeline != before.Remote.Lineage.Timeline {
			return fmt.Errorf("the server at %s was promoted or replaced while WAL was being fetched", g.up.Address())
		}
	}
	ctx, cancel := timectx.With(ctx, g.clock, g.cfg.timeouts.Source, "check for required WAL")
	defer cancel()
	g.missing, err = diagnose.MissingSegments(ctx, w.Session, w.Geometry, map[string]bool{}, from, w.Remote.Flushed)
	return err
}

// fetchAfterLocalWAL fetches the WAL from the segment that contains the last local record.
func (g *walGap) fetchAfterLocalWAL(ctx context.Context) error {
	last, err := datadir.Fingerprint(g.dataPath("pg_wal"), g.from)
	if err != nil {
		return err
	}
	spans, err := datadir.ParseDigest(last)
	if err != nil {
		return err
	}
	for _, span := range spans { // newest first
		if !span.Optional {
			g.local = append(g.local, span)
		}
	}
	start := g.local[len(g.local)-1].Start
	segmentStart := start - start%pg.LSN(g.upstream.Geometry.Segment)
	return g.fetch(ctx, segmentStart, func(r wal.Record) bool { return r.End > g.from.LSN })
}

// fetch copies segments to scratchDir and checks their records, starting at a record or a segment. It
// continues until it has passed a record that satisfies the required function, and has reached the
// part of the upstream's WAL that has no gaps.
func (g *walGap) fetch(ctx context.Context, start pg.LSN, required func(wal.Record) bool) error {
	if err := g.archiver.Shell().RemoveScratch(); err != nil {
		return err
	}
	if err := g.cfg.account.MakeDir(g.dataPath(scratchDir), 0o700); err != nil {
		return err
	}
	if _, rewinding := g.copies.current(); !rewinding {
		defer g.copies.begin(pg.Copying{How: copyArchive, From: g.up.Address(), Since: g.clock.Now()})()
	}
	reader := &wal.Reader{
		Geometry: g.upstream.Geometry,
		Load:     func(segment pg.LSN) ([]byte, error) { return g.load(ctx, segment) },
	}
	var passed, joined bool
	end, err := reader.ScanSegment(start, func(r wal.Record) bool {
		passed = passed || required(r)
		joined = r.Start >= g.archivedEnd && len(g.missing) == 0
		return !passed || !joined
	})
	switch {
	case err != nil || passed && joined:
		return err
	case !joined && g.archivedEnd > 0:
		return g.archiver.Shell().Fault(fmt.Errorf("the archived WAL does not lead to the WAL of %s: the chain of records breaks at %s", g.up.Address(), end), foreignWALRemedy)
	}
	return &pg.FaultError{
		Kind: pg.ErrDiverged, Address: g.up.Address(), Err: fmt.Errorf("the WAL from %s to %s does not contain the end of the backup", start, end),
		Remedy: "use a backup of the current timeline",
	}
}

const foreignWALRemedy = "check that the archive is intact and that no other cluster writes to it"

// load returns a segment and saves it in scratchDir. It returns nil at the end of the upstream's WAL.
func (g *walGap) load(ctx context.Context, start pg.LSN) (data []byte, err error) {
	if len(g.missing) == 0 || g.missing[0] != start { // the upstream may have removed more WAL by now
		if err := g.findMissing(ctx, start); err != nil {
			return nil, err
		}
	}
	size := pg.LSN(g.upstream.Geometry.Segment)
	end := min(start+size, g.upstream.Remote.Flushed)
	if end <= start {
		return nil, nil
	}
	if err := g.checkSpace(); err != nil {
		return nil, err
	}
	// Only the timeline that completed a segment has all of it. An ancestor's file for the same
	// segment continues with abandoned WAL after the switch point.
	timeline := g.lineage.Owner(end)
	file := fetchedFile{
		name:     g.upstream.Geometry.FileName(timeline, start),
		archived: len(g.missing) > 0 && g.missing[0] == start,
	}
	if file.archived {
		origin := min(start, g.from.LSN)
		missingEnd := g.missing[len(g.missing)-1] + size
		g.copies.advance(uint64(start+size-origin), uint64(missingEnd-origin))
		g.missing = g.missing[1:]
	} else {
		data, err = g.stream(ctx, timeline, start, end)
		file.archived = client.SQLState(err) == client.UndefinedFile // removed just now
	}
	if file.archived {
		g.archivedEnd = start + size
		data, err = g.restore(ctx, file.name)
	}
	if err != nil {
		return nil, err
	}
	for _, span := range g.local {
		if span.Start >= start && span.End <= start+size && datadir.Sum(data[span.Start-start:span.End-start]) != span.Sum {
			return nil, g.archiver.Shell().Fault(fmt.Errorf("%s differs from the local WAL before %s", file.name, span.End), foreignWALRemedy)
		}
	}
	g.fetched = append(g.fetched, file)
	return data, g.cfg.account.WriteFile(g.dataPath(scratchDir, file.name), data)
}

// stream reads the flushed part of a segment from the upstream, and pads it as a WAL receiver would.
func (g *walGap) stream(ctx context.Context, timeline pg.Timeline, start, end pg.LSN) ([]byte, error) {
	progress := g.upstream.Session.Streamed.Load
	ctx, cancel := timectx.WhileAdvancing(ctx, g.clock, g.cfg.timeouts.Source, "WAL transfer from "+g.up.Address(), progress)
	defer cancel()
	flushed, err := g.upstream.Session.StreamWAL(ctx, timeline, start, end)
	if err != nil {
		return nil, fmt.Errorf("could not read WAL at %s from %s: %w", start, g.up.Address(), err)
	}
	data := make([]byte, g.upstream.Geometry.Segment)
	copy(data, flushed)
	return data, nil
}

// restore reads a segment from the archive.
func (g *walGap) restore(ctx context.Context, name string) ([]byte, error) {
	if g.archiver.Settings().RestoreCommand == "" {
		return nil, &pg.FaultError{
			Kind: pg.ErrWALRemoved, Address: g.up.Address(), Err: errors.New("the upstream no longer has WAL file " + name),
			Remedy: "set Config.Archive.RestoreCommand so that the WAL can be read from the archive",
		}
	}
	data, err := g.archiver.Read(ctx, name, "pg_wal")
	// The exit status does not distinguish a missing file from a dropped connection, and giving up
	// costs a re-clone.
	for _, pause := range []time.Duration{200 * time.Millisecond, time.Second} {
		if errors.Is(err, walarchive.ErrDeclined) && timectx.Sleep(ctx, g.clock, pause) == nil {
			data, err = g.archiver.Read(ctx, name, "pg_wal")
		}
	}
	if size := g.upstream.Geometry.Segment; err == nil && uint64(len(data)) != size {
		return nil, g.archiver.Shell().Fault(fmt.Errorf("archived file %s has %d bytes instead of %d", name, len(data), size), foreignWALRemedy)
	}
	return data, err
}

// checkSpace returns an error unless the remaining segments fit, with some room for their replay.
func (g *walGap) checkSpace() error {
	const spareSegments = 4
	needed := (uint64(len(g.missing)) + spareSegments) * g.upstream.Geometry.Segment
	free, _, err := durable.Space(g.dataPath("pg_wal"))
	if err != nil || free >= needed {
		return err
	}
	return &pg.FaultError{
		Kind: pg.ErrDiskFull, Path: g.dataPath("pg_wal"), Err: fmt.Errorf("%d MB is free, but the missing WAL needs %d MB", free>>20, needed>>20),
		Remedy: "free up space on the file system",
	}
}

// install moves the fetched segments to pg_wal. The server must be stopped. The history files come
// first and the segments follow in order, as in streaming, so a crash leaves a valid prefix.
func (g *walGap) install(ctx context.Context) error {
	if len(g.fetched) == 0 {
		return nil
	}
	if err := g.peers.CopyHistories(ctx, g.upstream.Session, g.lineage.Timeline, g.dataPath("pg_wal")); err != nil {
		return err
	}
	archived := 0
	for _, file := range g.fetched {
		if err := g.cfg.account.Rename(g.dataPath(scratchDir, file.name), g.dataPath("pg_wal", file.name)); err != nil {
			return err
		}
		if !file.archived {
			continue
		}
		archived++
		if err := datadir.MarkArchived(g.cfg.account, g.cfg.DataDir, file.name); err != nil {
			return err
		}
	}
	g.log.Info("added the WAL that is needed to stream", "upstream", g.up.Address(), "segments", len(g.fetched), "from_archive", archived)
	return nil
}
