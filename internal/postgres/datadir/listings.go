package datadir

import (
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// Listings provides the lookups that a controller repeats every second, at a cost that does not depend
// on the number of WAL files. It remembers the names in a directory until the directory changes. The
// contents of the files are always read again. It is safe for concurrent use.
type Listings struct {
	Clock clock.Clock

	segments listing[segmentIndex]
	waiting  listing[[]string]
}

// TimelineOf is like the function of that name.
func (l *Listings) TimelineOf(directory string, geometry wal.Geometry, end pg.LSN) (pg.Timeline, error) {
	index, ok := l.segmentsOf(directory)
	if !ok || end == 0 || geometry != index.geometry {
		return TimelineOf(directory, geometry, end)
	}
	return timelineAmong(directory, index.before(end), geometry, end)
}

// Fingerprint is like the function of that name.
func (l *Listings) Fingerprint(directory string, at pg.Position) (pg.Fingerprint, error) {
	index, ok := l.segmentsOf(directory)
	if !ok {
		return Fingerprint(directory, at)
	}
	return fingerprintAmong(directory, segmentsAmong(index.before(at.LSN), index.geometry), index.geometry, at)
}

// WaitingSince is like the function of that name.
func (l *Listings) WaitingSince(dataDir string) time.Time {
	files, ok := l.waiting.get(filepath.Join(dataDir, archiveStatus), l.Clock, func() ([]string, bool) {
		files, err := Waiting(dataDir)
		return files, err == nil
	})
	if !ok {
		return WaitingSince(dataDir)
	}
	return oldestMark(dataDir, files)
}

// segmentIndex holds the WAL files of a directory by their segment, which is their name without the
// timeline. The files of a segment are sorted by name.
type segmentIndex struct {
	geometry wal.Geometry
	files    map[string][]os.DirEntry
}

// before returns the files that may contain the last byte before end.
func (i segmentIndex) before(end pg.LSN) []os.DirEntry {
	return i.files[i.geometry.FileName(0, end-1)[8:]]
}

func (l *Listings) segmentsOf(directory string) (segmentIndex, bool) {
	return l.segments.get(directory, l.Clock, func() (segmentIndex, bool) {
		entries, err := os.ReadDir(directory)
		if err != nil {
			return segmentIndex{}, false
		}
		geometry, err := geometryAmong(directory, entries)
		if err != nil || geometry.Segment == 0 { // A header can be written without a change of the directory.
			return segmentIndex{}, false
		}
		index := segmentIndex{geometry: geometry, files: map[string][]os.DirEntry{}}
		for _, entry := range entries {
			if name := entry.Name(); len(name) >= segmentNameLength {
				segment := name[8:segmentNameLength]
				index.files[segment] = append(index.files[segment], entry)
			}
		}
		return index, true
	})
}

// settleTime exceeds the resolution of any file system's timestamps. Until a directory has been
// unchanged for that long, a further change may leave its timestamp as it is.
const settleTime = 3 * time.Second

// directoryVersion changes when a directory is replaced, or a name in it is added, removed or renamed.
// It uses ctime, because programs that copy files set mtime back.
type directoryVersion struct {
	device, inode uint64
	changed       unix.Timespec
}

// listing caches a value that depends only on the names in a directory.
type listing[T any] struct {
	mu      sync.Mutex
	version directoryVersion
	seen    time.Time // when version was first seen
	value   *T        // nil until it has been read in this version
}

// get returns the cached value, and calls read if necessary. It returns false if the directory has
// changed recently or cannot be read. The caller then does without the cache, and reports any error.
func (l *listing[T]) get(directory string, clk clock.Clock, read func() (T, bool)) (value T, ok bool) {
	var stat unix.Stat_t
	if unix.Stat(directory, &stat) != nil {
		return value, false
	}
	version := directoryVersion{device: uint64(stat.Dev), inode: stat.Ino, changed: stat.Ctim} //nolint:unconvert // the type depends on the platform
	cached, settled := l.lookUp(version, clk.Now())
	if cached != nil {
		return *cached, true
	}
	if !settled {
		return value, false
	}
	// The disk may hang, so the mutex is not held. If the directory changes meanwhile, the next call
	// sees another version and discards the value.
	value, ok = read()
	if ok {
		l.store(version, value)
	}
	return value, ok
}

func (l *listing[T]) lookUp(version directoryVersion, now time.Time) (cached *T, settled bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if version != l.version {
		l.version = version
		l.seen = now
		l.value = nil
	}
	return l.value, now.Sub(l.seen) >= settleTime
}

func (l *listing[T]) store(version directoryVersion, value T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if version == l.version {
		l.value = &value
	}
}
