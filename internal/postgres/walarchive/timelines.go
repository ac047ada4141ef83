package walarchive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Serves reports whether an archived file serves in place of a local file of an earlier timeline, which
// has the same name. The archived file is never overwritten, so archiving would otherwise stop here.
func Serves(name string, archived, local []byte) bool {
	switch {
	case strings.HasSuffix(name, ".partial"):
		// Two promotions have left the timeline in this segment. Recovery reads neither file, because
		// the first segment of each new timeline repeats that WAL.
		return true
	case isHistory(name) && wal.IsPlaceholder(string(archived)):
		// A primary took the timeline for abandoned. The history file of each descendant lists it anyway.
		return true
	}
	return bytes.Equal(archived, local)
}

// Timelines keeps the history files in an archive consecutive.
//
// By default, recovery follows the newest timeline, which PostgreSQL finds by requesting history files
// until one is missing. After a skipped timeline ID, it would silently stop at the end of an old
// timeline. Every ID below the primary's therefore needs a history file, if only a placeholder.
//
// Recovery fails if the newest file that it finds is a placeholder. The files are therefore archived
// from the highest ID down, after the primary's own history file. Until the last of them has arrived,
// the gap below hides the others, so an interruption leaves the archive no worse than it was.
type Timelines struct {
	Shell   Shell
	Command string // the archive command
	Clock   clock.Clock
	Lineage pg.Lineage // of the primary, whose own history file must have been archived
}

// Skipped returns the IDs between the primary's timeline and its oldest ancestor that are not its
// ancestors, highest first.
func (t Timelines) Skipped() []pg.Timeline {
	return slices.DeleteFunc(t.all(), func(timeline pg.Timeline) bool {
		return timeline == t.Lineage.Timeline || t.Lineage.History.Has(timeline)
	})
}

// all returns the IDs that recovery from the oldest ancestor requests, highest first.
func (t Timelines) all() (timelines []pg.Timeline) {
	if len(t.Lineage.History) == 0 {
		return nil
	}
	for timeline := t.Lineage.Timeline; timeline > t.Lineage.History[0].Timeline; timeline-- {
		timelines = append(timelines, timeline)
	}
	return timelines
}

// Complete archives the history files that the archive lacks, verifies them, and returns their IDs. It
// leaves every existing file alone, because it may be the real history of an abandoned timeline.
func (t Timelines) Complete(ctx context.Context, archive *Reader) (added []pg.Timeline, _ error) {
	var names []string
	for _, timeline := range t.all() {
		names = append(names, wal.HistoryName(timeline))
	}
	missing, err := archive.Missing(ctx, names)
	if err != nil {
		return nil, err
	}
	for _, timeline := range t.all() {
		name := wal.HistoryName(timeline)
		if !slices.Contains(missing, name) {
			continue
		}
		// The command may refuse because a former primary has just archived the same name, which serves too.
		refusal := t.push(ctx, timeline)
		if err := archive.retry(ctx, func(ctx context.Context) error { return archive.test(ctx, name) }); err != nil {
			return added, cmp.Or(refusal, fmt.Errorf("could not fetch %s after it was archived: %w", name, err))
		}
		added = append(added, timeline)
	}
	return added, nil
}

// Offer is the equivalent of Complete for an archive that cannot be read. The archive must not have
// a real history file for any of the timelines. Offer returns those that the command has refused. The
// archive probably has their placeholders, but an outage looks the same, so offer them again later.
func (t Timelines) Offer(ctx context.Context, timelines []pg.Timeline) (refused []pg.Timeline) {
	for i, timeline := range timelines {
		switch err := t.push(ctx, timeline); {
		case errors.Is(err, ErrDeclined):
			refused = append(refused, timeline)
		case err != nil: // The command hangs, or is no longer permitted.
			return append(refused, timelines[i:]...)
		}
	}
	return refused
}

// push archives the history file in pg_wal, or else a placeholder.
func (t Timelines) push(ctx context.Context, timeline pg.Timeline) error {
	name := wal.HistoryName(timeline)
	content, err := host.ReadIfExists(filepath.Join(t.Shell.DataDir, "pg_wal", name))
	if err != nil {
		return err
	}
	content = cmp.Or(content, wal.Placeholder(t.Lineage.History[0].Timeline))
	ctx, cancel := timectx.With(ctx, t.Clock, process.FileCommandTimeout, "archive command for "+name)
	defer cancel()
	if err := t.Shell.Push(ctx, t.Command, name, []byte(content)); err != nil {
		return fmt.Errorf("could not archive %s: %w", name, err)
	}
	return nil
}
