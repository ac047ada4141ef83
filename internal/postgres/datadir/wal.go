package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// TimelineOf returns the timeline of the last byte before end, based on the WAL files in directory.
// It exists because the equivalent SQL functions fail or lag behind on a standby. It returns zero
// and no error if no file contains the byte.
//
// It selects the file with the highest timeline in which the page at that position has been
// written, or whose last record is a segment switch. (A preallocated or recycled file has zeros or a
// different page address there.) The padding after a switch proves nothing, because a standby
// replays the switch before the padding arrives.
//
// The beginning of a file may be a copy of the ancestor timeline's WAL, because a standby receives
// the whole segment again when it switches timelines. A byte before the switch point belongs to the
// ancestor even if it is in the newer file. A server that has no WAL beyond that point must not be
// treated as having reached the newer timeline.
//
// The same applies to an incomplete promotion. A promotion copies the segment before it writes the
// history file, so a server that is killed in between has a segment of a timeline that recovery
// does not know. Such a file is used only if there is no other.
func TimelineOf(directory string, geometry wal.Geometry, end pg.LSN) (pg.Timeline, error) {
	if end == 0 || geometry.Segment == 0 || geometry.Page == 0 {
		return 0, nil
	}
	entries, err := os.ReadDir(directory)
	if err != nil {
		return 0, fmt.Errorf("could not find WAL before %s: %w", end, err)
	}
	return timelineAmong(directory, entries, geometry, end)
}

func timelineAmong(directory string, entries []os.DirEntry, geometry wal.Geometry, end pg.LSN) (pg.Timeline, error) {
	timeline, err := fileWith(directory, entries, geometry, end-1, anyTimeline, hasPageOrPadding)
	if err != nil || timeline == 0 {
		return 0, err
	}
	return ownerOf(directory, timeline, end)
}

const anyTimeline pg.Timeline = math.MaxUint32

// fileTest reports whether the WAL file of a timeline contains a position.
type fileTest func(directory string, geometry wal.Geometry, timeline pg.Timeline, at pg.LSN) (bool, error)

// fileWith returns the highest timeline whose WAL file contains a position, or zero. A timeline
// without a history file is the last resort, and is ignored if it is above newest.
func fileWith(directory string, entries []os.DirEntry, geometry wal.Geometry, at pg.LSN, newest pg.Timeline, contains fileTest) (pg.Timeline, error) {
	suffix := geometry.FileName(0, at)[8:]
	var withoutHistory pg.Timeline
	for _, entry := range slices.Backward(entries) { // entries are sorted by name, so the highest timeline comes first
		name := entry.Name()
		if len(name) != segmentNameLength || name[8:] != suffix {
			continue
		}
		timeline, err := ParseHexTimeline(name[:8])
		if err != nil {
			return 0, err
		}
		found, err := contains(directory, geometry, timeline, at)
		if err != nil {
			return 0, err
		}
		if !found {
			continue
		}
		switch history, err := host.ReadIfExists(filepath.Join(directory, wal.HistoryName(timeline))); {
		case err != nil:
			return 0, err
		case wal.IsPlaceholder(history): // the file is left from a timeline that this server never reached
		case history != "" || timeline == 1:
			return timeline, nil
		case timeline <= newest:
			withoutHistory = max(withoutHistory, timeline)
		}
	}
	return withoutHistory, nil
}

// hasPage is a fileTest for a written page.
func hasPage(directory string, geometry wal.Geometry, timeline pg.Timeline, at pg.LSN) (bool, error) {
	page := at - at%pg.LSN(geometry.Page)
	header := make([]byte, wal.PageHeaderSize)
	path := filepath.Join(directory, geometry.FileName(timeline, at))
	err := wal.ReadAt(path, header, int64(uint64(page)%geometry.Segment)) //nolint:gosec // less than the segment size
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.EOF) {
		return false, nil // the file was recycled in the meantime, or is truncated
	}
	return wal.IsPage(header, page), err
}

// hasPageOrPadding is a fileTest that also accepts a position after a segment switch record.
func hasPageOrPadding(directory string, geometry wal.Geometry, timeline pg.Timeline, at pg.LSN) (bool, error) {
	if written, err := hasPage(directory, geometry, timeline, at); written || err != nil {
		return written, err
	}
	lineage, err := ReadLineage(directory, timeline)
	end := at - at%pg.LSN(geometry.Segment) + pg.LSN(geometry.Segment)
	if err != nil || lineage.Owner(end) != timeline {
		return false, err
	}
	last, err := newLineageReader(directory, geometry, lineage, end).lastRecord(uint64(end))
	return last.End == end, err
}

// ParseHexTimeline parses the timeline ID in the name of a WAL or history file.
func ParseHexTimeline(digits string) (pg.Timeline, error) {
	var timeline uint32
	if _, err := fmt.Sscanf(digits, "%08X", &timeline); err != nil {
		return 0, fmt.Errorf("invalid timeline %q in WAL file name: %w", digits, err)
	}
	return pg.Timeline(timeline), nil
}

// ownerOf uses a timeline's history file to find the timeline that wrote the WAL just before the
// given end position. Without a history file, it returns the given timeline.
func ownerOf(directory string, timeline pg.Timeline, end pg.LSN) (pg.Timeline, error) {
	history, err := ReadHistory(directory, timeline)
	if errors.Is(err, fs.ErrNotExist) {
		return timeline, nil
	}
	if err != nil {
		return 0, err
	}
	return pg.Lineage{Timeline: timeline, History: history}.Owner(end), nil
}

// LineageOf returns a timeline with its history. The history is nil if the history file cannot be
// read.
func LineageOf(directory string, timeline pg.Timeline) pg.Lineage {
	history, err := ReadHistory(directory, timeline)
	if err != nil {
		history = nil
	}
	return pg.Lineage{Timeline: timeline, History: history}
}

// ReadLineage is like LineageOf, but returns an I/O error. Without the history, the files of the
// ancestor timelines would seem to be missing.
func ReadLineage(directory string, timeline pg.Timeline) (pg.Lineage, error) {
	history, err := ReadHistory(directory, timeline)
	if isIOError(err) {
		return pg.Lineage{}, err
	}
	return pg.Lineage{Timeline: timeline, History: history}, nil
}

// isIOError reports whether err means that a file exists but could not be read.
func isIOError(err error) bool {
	_, unreadable := errors.AsType[*fs.PathError](err)
	return unreadable && !errors.Is(err, fs.ErrNotExist)
}

// ReadHistory reads a timeline's history file. It returns fs.ErrNotExist if the file is missing.
func ReadHistory(directory string, timeline pg.Timeline) (pg.History, error) {
	text, err := os.ReadFile(filepath.Join(directory, wal.HistoryName(timeline))) //nolint:gosec // the path is in a configured directory
	if err != nil {
		return nil, fmt.Errorf("could not read history of timeline %d: %w", timeline, err)
	}
	history, err := pg.ParseHistory(string(text))
	if err != nil {
		return nil, fmt.Errorf("could not parse history of timeline %d: %w", timeline, err)
	}
	return history, nil
}

// FindPlaceholders returns the placeholder history files that an interrupted promotion left in
// pg_wal. These are the placeholders whose ID is higher than that of every real timeline.
//
// Placeholders with a lower ID than a real timeline must be kept forever. PostgreSQL finds the
// newest timeline by probing consecutive IDs, and a standby requests every history file between its
// own timeline and the new one from its upstream.
func FindPlaceholders(walDir string) ([]string, error) {
	paths, err := filepath.Glob(filepath.Join(EscapeGlob(walDir), "????????.history"))
	if err != nil {
		return nil, fmt.Errorf("could not find placeholder history files: %w", err)
	}
	var found []string
	for _, path := range slices.Backward(paths) { // highest timeline first
		text, err := os.ReadFile(path) //nolint:gosec // the path is in a configured directory
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("could not find placeholder history files: %w", err)
		}
		if !wal.IsPlaceholder(string(text)) {
			break
		}
		found = append(found, path)
	}
	return found, nil
}

// HistoriesAbove returns the paths of the history files of real timelines above the given one.
func HistoriesAbove(walDir string, reached pg.Timeline) ([]string, error) {
	paths, err := filepath.Glob(filepath.Join(EscapeGlob(walDir), "????????.history"))
	var found []string
	for _, path := range slices.Backward(paths) { // highest timeline first
		if filepath.Base(path) <= wal.HistoryName(reached) {
			break
		}
		text, errRead := host.ReadIfExists(path)
		err = errors.Join(err, errRead)
		if text != "" && !wal.IsPlaceholder(text) {
			found = append(found, path)
		}
	}
	return found, err
}

// EscapeGlob escapes a path so that filepath.Glob matches it literally.
func EscapeGlob(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

// SegmentEnd parses the name of a complete WAL segment of the given size and returns its timeline
// and end position.
func SegmentEnd(name string, size uint64) (pg.Timeline, pg.LSN, bool) {
	if len(name) != 24 || size == 0 || strings.Trim(name, "0123456789ABCDEF") != "" {
		return 0, 0, false
	}
	timeline, errTimeline := strconv.ParseUint(name[:8], 16, 32)
	high, errHigh := strconv.ParseUint(name[8:16], 16, 32)
	low, errLow := strconv.ParseUint(name[16:], 16, 32)
	if errors.Join(errTimeline, errHigh, errLow) != nil {
		return 0, 0, false
	}
	return pg.Timeline(timeline), pg.LSN(high<<32 + (low+1)*size), true
}
