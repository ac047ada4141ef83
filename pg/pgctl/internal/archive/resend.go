package archive

import (
	"fmt"
	"slices"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// This file ensures that a new primary archives the WAL that its predecessor has left.

// NoteFormerPrimary remembers the files that a primary has archived. It must be called before the
// server becomes a standby, which marks files as archived without archiving them.
func (a *Archiver) NoteFormerPrimary() {
	// If the directory is unreadable, no file counts as archived.
	a.archivedAsPrimary, _ = datadir.Done(a.cfg.DataDir)
}

// NoteUnarchived records and returns the start of the WAL that a primary has not archived yet. It
// returns zero if the archive status cannot be read.
func (a *Archiver) NoteUnarchived(segment uint64, timelineBegin, flushed pg.LSN) pg.LSN {
	from, err := datadir.Unarchived(a.cfg.DataDir, segment, timelineBegin, flushed)
	if err != nil {
		a.cfg.Logger.Debug("could not read WAL archive status", "error", err)
		return 0
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unarchived = from
	return from
}

// WithSlot adds the slot that retains unarchived WAL to the requested slots. On a primary, its
// position comes from the archive status. On a standby, the caller supplies the primary's position,
// which WithSlot records so that the standby can archive the remaining WAL after a promotion.
func (a *Archiver) WithSlot(asked []pg.Slot) ([]pg.Slot, error) {
	standby, err := a.isStandby()
	if err != nil {
		return nil, err
	}
	if !standby {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.upstreamUnarchived = a.unarchived // this server may step down and be promoted again
		slot := pg.Slot{Name: pg.ArchiveSlot, Advance: a.unarchived, Absent: !a.Enabled()}
		return append(slices.Clone(asked), slot), nil
	}
	a.archivedAsPrimary = nil // This server follows another primary now.
	for _, slot := range asked {
		if slot.Name == pg.ArchiveSlot {
			a.upstreamUnarchived = slot.Advance
		}
	}
	return asked, nil
}

// Resend queues WAL from before a promotion for archiving: the complete segments of the
// ancestor timelines that are still on disk, and the history files of those timelines. PostgreSQL
// itself archives the partial last segment and the new history file.
func (a *Archiver) Resend(timeline pg.Timeline, history pg.History) error {
	if !a.Enabled() {
		return nil
	}
	lineage := pg.Lineage{Timeline: timeline, History: history}
	unsent, err := datadir.FindArchiveBacklog(a.walPath(), lineage, a.upstreamUnarchived, a.Settings().Resend)
	if err != nil {
		return fmt.Errorf("could not queue pre-promotion WAL for archiving: %w", err)
	}
	if unsent.Gap.To > 0 {
		unsent.Gap.Found = a.cfg.Clock.Now()
		_, hadGap, _ := a.gapFile().Read() // Write reports a damaged directory.
		a.cfg.Logger.Error("WAL archive may have a gap", "problem", unsent.Gap.String())
		if err := a.gapFile().Write(unsent.Gap); err != nil {
			return fmt.Errorf("could not queue pre-promotion WAL for archiving: %w", err)
		}
		if !hadGap { // The warning must outlast an earlier gap.
			a.tasks.Go(func() { a.dismissGap(unsent.Gap, lineage, unsent.SegmentSize) })
		}
	}
	reported := reportedFiles{Timeline: timeline, Names: slices.Concat(unsent.Reported, a.archivedAsPrimary)}
	if err := a.reportedFile().Write(reported); err != nil {
		return fmt.Errorf("could not queue pre-promotion WAL for archiving: %w", err)
	}
	if err := datadir.SendAgain(a.cfg.User, a.cfg.DataDir, unsent.Files); err != nil {
		return fmt.Errorf("could not queue pre-promotion WAL for archiving: %w", err)
	}
	a.cfg.Logger.Info("re-archiving WAL from before the promotion", "files", len(unsent.Files))
	return nil
}

// dismissGap withdraws the warning about a gap if the archive has all of its segments. The former
// primary may have archived them after it last published its position.
func (a *Archiver) dismissGap(gap datadir.Gap, lineage pg.Lineage, size uint64) {
	if a.Settings().RestoreCommand == "" {
		return
	}
	for at := gap.From; at < gap.To; at += pg.LSN(size) {
		name := wal.Geometry{Segment: size}.FileName(lineage.Owner(at+pg.LSN(size)-1), at)
		if segment, err := a.peek(a.lifetime, name); err != nil || uint64(len(segment)) != size {
			return
		}
	}
	if current, _, err := a.gapFile().Read(); err == nil && current.To == gap.To && a.gapFile().Remove() == nil {
		a.cfg.Logger.Info("the WAL archive has no gap after all")
	}
}

func (a *Archiver) gapFile() host.StateFile[datadir.Gap] {
	return host.NewStateFile[datadir.Gap](a.cfg.User, a.statePath("archive-gap.json"))
}

// reportedFiles lists the files that the former primary had reported as archived when this server
// was promoted to Timeline.
type reportedFiles struct {
	Timeline pg.Timeline `json:"timeline"`
	Names    []string    `json:"names"`
}

func (a *Archiver) reportedFile() host.StateFile[reportedFiles] {
	return host.NewStateFile[reportedFiles](a.cfg.User, a.statePath("archive-reported.json"))
}
