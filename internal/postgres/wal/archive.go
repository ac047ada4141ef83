package wal

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

// A restore_command cannot list the archive, so files are found by requesting them by name.
const (
	// timelineSearch is the number of consecutive missing history files after which the search for
	// timelines ends. Gaps occur because a timeline ID is skipped whenever an election's winner
	// fails before its promotion.
	timelineSearch = 100
	// segmentSearch is the number of segments after the end of recovery that are checked for a gap.
	segmentSearch = 32
)

const unbounded = pg.LSN(math.MaxUint64)

// Source provides the files of an archive.
type Source struct {
	// Fetch returns the content of a file, or nil if the file does not exist.
	Fetch func(name string) ([]byte, error)
	// Missing returns those of the given files that do not exist. A search requests many such files,
	// and Missing is faster than a call of Fetch for each of them.
	Missing func(names []string) ([]string, error)
	// TimelineSearch and SegmentSearch, if not zero, replace timelineSearch and segmentSearch.
	TimelineSearch, SegmentSearch uint16
}

// Archive is the set of timelines that recovery of a backup can see.
type Archive struct {
	backup  Backup
	source  Source
	missing map[string]bool // files that are known not to exist
	// paths has an entry for the backup's timeline and for each later timeline with a history file.
	paths map[pg.Timeline]path
	// used maps the backup's timeline to "", and each later one to its history file, including placeholders.
	used map[pg.Timeline]string
}

// A span is the part of a timeline that a descendant inherits.
type span struct {
	timeline pg.Timeline
	from, to pg.LSN
	// rewound is true if a point-in-time recovery started the timeline. Such a timeline omits the
	// later commits of its parent, whereas a timeline that a promotion started includes them.
	rewound bool
}

// A path is the sequence of spans that recovery to a timeline replays, oldest first.
type path []span

// newPath omits the ancestors that contribute no WAL. PostgreSQL lists such ancestors when
// recovery stops before it reaches the target timeline.
func newPath(timeline pg.Timeline, history pg.History) path {
	p := path{{timeline: timeline, to: unbounded}}
	for i, s := range slices.Backward(history) {
		if p[0].from == 0 {
			p[0].from = s.At
			p[0].rewound = isRecoveryTarget(s.Reason)
		}
		if i == 0 || history[i-1].At < p[0].from {
			p = slices.Insert(p, 0, span{timeline: s.Timeline, to: p[0].from})
		}
	}
	return p
}

// isRecoveryTarget reports whether the reason in a history file names a recovery target.
// PostgreSQL does not translate these reasons.
func isRecoveryTarget(reason string) bool {
	return slices.ContainsFunc([]string{"before ", "after ", "at restore point", "reached consistency"}, func(prefix string) bool {
		return strings.HasPrefix(reason, prefix)
	})
}

func (p path) last() span { return p[len(p)-1] }

func (p path) index(timeline pg.Timeline) int {
	return slices.IndexFunc(p, func(s span) bool { return s.timeline == timeline })
}

// contains reports whether the path includes the record that starts at a position.
func (p path) contains(at pg.Position) bool {
	i := p.index(at.Timeline)
	return i >= 0 && at.LSN < p[i].to
}

// spansIn returns the spans that overlap a segment. The newest comes first, because the first segment
// of a timeline also contains the end of the parent timeline.
func (p path) spansIn(segment, size pg.LSN) (spans []span) {
	for _, s := range slices.Backward(p) {
		if s.from < segment+size && s.to > segment {
			spans = append(spans, s)
		}
	}
	return spans
}

// spanAt returns the span that includes a position.
func (p path) spanAt(at pg.LSN) span {
	return p[slices.IndexFunc(p, func(s span) bool { return at < s.to })]
}

// OpenArchive finds the timelines that follow the backup's timeline. Unlike PostgreSQL, it does not
// stop at the first missing history file. If the known argument is not zero, the history file of that
// timeline is requested even if the search ends at a lower ID.
func OpenArchive(backup Backup, known pg.Timeline, source Source) (*Archive, error) {
	base := backup.Checkpoint.Timeline
	a := &Archive{
		backup: backup, source: source, missing: map[string]bool{},
		paths: map[pg.Timeline]path{base: newPath(base, nil)}, used: map[pg.Timeline]string{base: ""},
	}
	lookahead := uint64(cmp.Or(source.TimelineSearch, timelineSearch))
	for searched := base; ; {
		var batch []pg.Timeline
		for searched < math.MaxUint32 && uint64(searched) < uint64(a.Newest())+lookahead {
			searched++
			batch = append(batch, searched)
		}
		if len(batch) == 0 && known > searched {
			searched = known
			batch = []pg.Timeline{known}
		}
		if len(batch) == 0 {
			return a, nil
		}
		if err := a.readHistories(batch); err != nil {
			return nil, err
		}
	}
}

func (a *Archive) readHistories(timelines []pg.Timeline) error {
	names := make([]string, len(timelines))
	for i, timeline := range timelines {
		names[i] = HistoryName(timeline)
	}
	if err := a.probe(names); err != nil {
		return err
	}
	for _, timeline := range timelines {
		if err := a.readHistory(timeline); err != nil {
			return err
		}
	}
	return nil
}

// probe finds out which of the files are missing, so that fetch does not request them one by one.
func (a *Archive) probe(names []string) error {
	missing, err := a.source.Missing(names)
	for _, name := range missing {
		a.missing[name] = true
	}
	return err
}

func (a *Archive) fetch(name string) ([]byte, error) {
	if a.missing[name] {
		return nil, nil
	}
	return a.source.Fetch(name)
}

func (a *Archive) readHistory(timeline pg.Timeline) error {
	text, err := a.fetch(HistoryName(timeline))
	if err != nil || len(text) == 0 {
		return err
	}
	a.used[timeline] = string(text)
	if IsPlaceholder(string(text)) {
		return nil
	}
	history, err := pg.ParseHistory(string(text))
	if err != nil {
		return fmt.Errorf("invalid history file %s: %w", HistoryName(timeline), err)
	}
	p := newPath(timeline, history)
	own, err := a.belongsToBackup(p)
	if own {
		a.paths[timeline] = p
	}
	return err
}

// belongsToBackup reports whether a timeline is part of the backup's database system. An archive can
// hold several major versions, each of which starts with timeline 1, and only segments name their system.
func (a *Archive) belongsToBackup(p path) (bool, error) {
	for i := len(p) - 1; i > 0; i-- {
		first := a.backup.Geometry.FileName(p[i].timeline, p[i].from)
		parent := a.backup.Geometry.FileName(p[i-1].timeline, p[i].from-1)
		for _, name := range []string{first, parent + ".partial", parent} {
			if data, err := a.fetch(name); err != nil || len(data) >= SegmentHeaderSize {
				return err == nil && order.Uint64(data[systemAt:]) == a.backup.System, err
			}
			a.missing[name] = true
		}
	}
	// History files remain when old WAL expires.
	return p.contains(a.backup.Checkpoint), nil
}

// Newest returns the highest timeline ID in use. A placeholder history file counts as a use.
func (a *Archive) Newest() pg.Timeline { return slices.Max(slices.Collect(maps.Keys(a.used))) }

// Latest returns the highest ID of a real timeline, ignoring placeholders.
func (a *Archive) Latest() pg.Timeline { return slices.Max(slices.Collect(maps.Keys(a.paths))) }

// HistoryFile returns the content of the history file of a timeline after the backup's, or "" if
// there is none.
func (a *Archive) HistoryFile(timeline pg.Timeline) string { return a.used[timeline] }

// Reachable returns the timelines to which the backup can be recovered, newest first.
func (a *Archive) Reachable() (timelines []pg.Timeline) {
	for _, timeline := range slices.Backward(slices.Sorted(maps.Keys(a.paths))) {
		if a.paths[timeline].contains(a.backup.Checkpoint) {
			timelines = append(timelines, timeline)
		}
	}
	return timelines
}

// Branched reports whether the choice of a timeline can change the result of recovery. It returns
// false if each timeline after the backup continues the previous one after a promotion.
func (a *Archive) Branched() bool {
	newest := a.paths[a.Reachable()[0]]
	for timeline := range a.paths {
		if newest.index(timeline) < 0 {
			return true
		}
	}
	afterBackup := newest[newest.index(a.backup.Checkpoint.Timeline)+1:]
	return slices.ContainsFunc(afterBackup, func(s span) bool { return s.rewound })
}

// reader returns a reader for the WAL of a path.
func (a *Archive) reader(p path) *Reader {
	geometry := a.backup.Geometry
	return &Reader{Geometry: geometry, Load: func(start pg.LSN) ([]byte, error) {
		for _, s := range p.spansIn(start, pg.LSN(geometry.Segment)) {
			data, err := a.fetch(geometry.FileName(s.timeline, start))
			if err != nil {
				return nil, err
			}
			if len(data) < SegmentHeaderSize || order.Uint64(data[systemAt:]) != a.backup.System {
				continue
			}
			if uint64(s.to-start) < uint64(len(data)) {
				clear(data[s.to-start:]) // the path leaves this timeline here
			}
			return data, nil
		}
		return nil, nil
	}}
}

// ContinuesAfter returns the position of a record on the given timeline at or after the end
// argument, or zero if it finds none. If recovery without a target stopped at that end position,
// such a record proves that the archive has a gap or a damaged segment.
func (a *Archive) ContinuesAfter(timeline pg.Timeline, end pg.LSN) (pg.LSN, error) {
	p := a.paths[timeline]
	size := pg.LSN(a.backup.Geometry.Segment)
	lookahead := pg.LSN(cmp.Or(a.source.SegmentSearch, segmentSearch))
	var names []string
	for i := range lookahead + 1 {
		segment := (end/size + i) * size
		for _, s := range p.spansIn(segment, size) {
			names = append(names, a.backup.Geometry.FileName(s.timeline, segment))
		}
	}
	if err := a.probe(names); err != nil {
		return 0, err
	}
	reader := a.reader(p)
	if record, found, err := reader.read(uint64(end)); err != nil || found {
		return record.Start, err
	}
	for i := range lookahead + 1 {
		if record, found, err := reader.beyond(end, (end/size+i)*size); err != nil || found {
			return record.Start, err
		}
	}
	for _, s := range p {
		if s.from <= end {
			continue
		}
		if record, found, err := reader.read(uint64(s.from)); err != nil || found {
			return record.Start, err
		}
	}
	return 0, nil
}

// HasRecordAt reports whether the archive now has a complete record at a position on a timeline. It
// requests files again that were missing before.
func (a *Archive) HasRecordAt(timeline pg.Timeline, at pg.LSN) (bool, error) {
	clear(a.missing)
	_, found, err := a.reader(a.paths[timeline]).read(uint64(at))
	return found, err
}
