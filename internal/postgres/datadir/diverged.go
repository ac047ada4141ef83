package datadir

import (
	"cmp"
	"math"
	"slices"

	"github.com/pghad/pghad/pg"
)

// Tail describes the WAL in a directory from a given position to the end.
type Tail struct {
	// Start is the position at which the tail begins, and the timeline of the WAL after it.
	Start pg.Position
	// End is the last record. Its digest is empty if the record could not be found.
	End   pg.Fingerprint
	Files []TailFile
}

// TailFile is a WAL file of a Tail.
type TailFile struct {
	Name     string
	Timeline pg.Timeline
	Used     uint64 // number of bytes up to the end of the last written page
}

// ReadTail returns the WAL of a stopped server after a divergence point. The fork function computes
// that point from the lineage of the newest WAL. The tail has no files if the WAL ends at or before
// that point, and it starts later if older files have been removed.
func ReadTail(directory string, fork func(pg.Lineage) pg.LSN) (tail Tail, _ error) {
	files, geometry, err := listSegments(directory)
	if err != nil {
		return tail, err
	}
	slices.SortFunc(files, func(a, b segmentFile) int { // newest first
		return cmp.Or(cmp.Compare(b.timeline, a.timeline), cmp.Compare(b.start, a.start))
	})
	var lineage pg.Lineage
	var from pg.LSN
	oldest := pg.LSN(math.MaxUint64)
	for _, file := range files {
		end := file.start + pg.LSN(geometry.Segment)
		if end <= from {
			continue
		}
		last, err := newLineageReader(directory, geometry, pg.Lineage{Timeline: file.timeline}, end).lastPage(uint64(end))
		if err != nil {
			return Tail{}, err
		}
		if last == 0 {
			continue // the file is preallocated or recycled
		}
		if lineage.Timeline == 0 {
			if lineage, err = ReadLineage(directory, file.timeline); err != nil {
				return Tail{}, err
			}
			from = fork(lineage)
			if tail.End, err = newLineageReader(directory, geometry, lineage, end).fingerprint(); err != nil {
				return Tail{}, err
			}
			tail.End.Position.LSN = cmp.Or(tail.End.Position.LSN, pg.LSN(last+geometry.Page))
			if tail.End.Position.LSN <= from {
				return Tail{}, nil
			}
		}
		oldest = min(oldest, file.start)
		used := last + geometry.Page - uint64(file.start)
		tail.Files = append(tail.Files, TailFile{Name: file.name, Timeline: file.timeline, Used: used})
	}
	start := max(from, oldest)
	tail.Start = pg.Position{Timeline: lineage.Owner(start + 1), LSN: start}
	return tail, nil
}

// Fork returns the LSN up to which two lineages have the same timelines. It returns the highest
// possible LSN if they never diverge.
func Fork(a, b pg.Lineage) pg.LSN {
	var points []pg.LSN
	for _, s := range slices.Concat(a.History, b.History) {
		points = append(points, s.At)
	}
	slices.Sort(points)
	for _, at := range points {
		if a.Owner(at+1) != b.Owner(at+1) {
			return at
		}
	}
	return math.MaxUint64
}
