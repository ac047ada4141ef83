package datadir

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

const (
	// contextSize is the amount of WAL before a record that its fingerprint also covers. Two servers
	// that have diverged often write identical records, such as a segment switch.
	contextSize = 32 << 10
	// searchLimit is the amount of WAL in which Fingerprint searches for the start of a record.
	searchLimit = 2 << 20
)

// PartialSuffix is appended to the name of a timeline's last segment when a server that archives
// WAL is promoted.
const PartialSuffix = ".partial"

// Span is a range of WAL within one segment, and the hash of its bytes.
type Span struct {
	Start, End pg.LSN
	Sum        string // SHA-256, in hexadecimal
	// Optional is true if the span holds no part of the record. A server that has the record may
	// lack such a span, for example because its base backup starts with the next segment.
	Optional bool
}

// Sum returns the value of Span.Sum for the given bytes.
func Sum(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// spanFormat is the format of a span in a digest. Digests are stored, so it must not change.
const spanFormat = "%X-%X:%t:%s"

func formatDigest(spans []Span) string {
	texts := make([]string, len(spans))
	for i, span := range spans {
		texts[i] = fmt.Sprintf(spanFormat, uint64(span.Start), uint64(span.End), span.Optional, span.Sum)
	}
	return strings.Join(texts, " ")
}

// ParseDigest returns the spans of a fingerprint, newest first.
func ParseDigest(f pg.Fingerprint) ([]Span, error) {
	var spans []Span
	for text := range strings.SplitSeq(f.Digest, " ") {
		var span Span
		_, err := fmt.Sscanf(text, spanFormat, (*uint64)(&span.Start), (*uint64)(&span.End), &span.Optional, &span.Sum)
		validRange := span.Start < span.End && span.End <= f.Position.LSN && span.End-span.Start <= 2*searchLimit
		validSum := len(span.Sum) == 2*sha256.Size
		newestIsOptional := span.Optional && len(spans) == 0
		valid := validRange && validSum && !newestIsOptional
		if err != nil || !valid {
			return nil, fmt.Errorf("invalid digest %q for WAL position %s", f.Digest, f.Position.LSN)
		}
		spans = append(spans, span)
	}
	return spans, nil
}

// Fingerprint implements pg.Controller.Fingerprint for the WAL files in directory. The digest
// covers the record and the WAL just before it. It never covers the padding after a segment switch,
// which a standby does not always receive.
func Fingerprint(directory string, at pg.Position) (pg.Fingerprint, error) {
	files, geometry, err := listSegments(directory)
	if err != nil {
		return pg.Fingerprint{}, err
	}
	return fingerprintAmong(directory, files, geometry, at)
}

func fingerprintAmong(directory string, files []segmentFile, geometry wal.Geometry, at pg.Position) (pg.Fingerprint, error) {
	own, err := ReadLineage(directory, at.Timeline)
	if err != nil {
		return pg.Fingerprint{}, err
	}
	at.Timeline = own.Owner(at.LSN)
	// The segment that contains a switch point exists on several timelines, and any of these files
	// may be missing or incomplete.
	var best pg.Fingerprint
	for _, file := range files {
		if at.LSN <= file.start || at.LSN > file.start+pg.LSN(geometry.Segment) {
			continue
		}
		lineage, err := ReadLineage(directory, file.timeline)
		if err != nil {
			return pg.Fingerprint{}, err
		}
		if !lineage.Contains(at) {
			continue
		}
		found, err := newLineageReader(directory, geometry, lineage, at.LSN).fingerprint()
		if err != nil {
			return pg.Fingerprint{}, err
		}
		if found.Position.LSN > best.Position.LSN {
			best = found
		}
	}
	if best.Digest == "" {
		return best, fmt.Errorf("%w: found no complete record before %s on timeline %d", pg.ErrWALRemoved, at.LSN, at.Timeline)
	}
	return best, nil
}

// segmentFile is a WAL file. It may be a recycled file that holds no WAL of its segment yet.
type segmentFile struct {
	name     string
	timeline pg.Timeline
	start    pg.LSN
}

// listSegments returns the WAL files in directory, sorted by name, and their geometry. It returns
// no files if none has a valid header.
func listSegments(directory string) (files []segmentFile, geometry wal.Geometry, err error) {
	entries, err := os.ReadDir(directory)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, geometry, fmt.Errorf("could not list WAL files: %w", err)
	}
	if geometry, err = geometryAmong(directory, entries); err != nil {
		return nil, geometry, err
	}
	return segmentsAmong(entries, geometry), geometry, nil
}

// geometryAmong returns the geometry in the first valid header of a WAL file, or zero.
func geometryAmong(directory string, entries []os.DirEntry) (wal.Geometry, error) {
	for _, entry := range entries {
		if _, _, isSegment := SegmentEnd(strings.TrimSuffix(entry.Name(), PartialSuffix), wal.SmallestSegment); !isSegment {
			continue
		}
		geometry, err := geometryInHeader(filepath.Join(directory, entry.Name()))
		if err != nil || geometry.Segment != 0 {
			return geometry, err
		}
	}
	return wal.Geometry{}, nil
}

func segmentsAmong(entries []os.DirEntry, geometry wal.Geometry) (files []segmentFile) {
	for _, entry := range entries {
		if timeline, end, ok := SegmentEnd(strings.TrimSuffix(entry.Name(), PartialSuffix), geometry.Segment); ok {
			files = append(files, segmentFile{name: entry.Name(), timeline: timeline, start: end - pg.LSN(geometry.Segment)})
		}
	}
	return files
}

// lineageReader reads the WAL of one lineage backward from a position.
type lineageReader struct {
	directory string
	geometry  wal.Geometry
	lineage   pg.Lineage
	limit     uint64            // pages from this position onward count as unwritten
	pages     map[uint64][]byte // by address; nil for an unwritten page
}

func newLineageReader(directory string, geometry wal.Geometry, lineage pg.Lineage, limit pg.LSN) *lineageReader {
	return &lineageReader{
		directory: directory,
		geometry:  geometry,
		lineage:   lineage,
		limit:     uint64(limit),
		pages:     map[uint64][]byte{},
	}
}

// page returns the page at an address, or nil if the page was not written.
func (r *lineageReader) page(address uint64) ([]byte, error) {
	if page, cached := r.pages[address]; cached || address >= r.limit {
		return page, nil
	}
	offset := address % r.geometry.Segment
	timeline := r.lineage.Owner(pg.LSN(address - offset + r.geometry.Segment))
	path := filepath.Join(r.directory, r.geometry.FileName(timeline, pg.LSN(address)))
	page := make([]byte, r.geometry.Page)
	err := wal.ReadAt(path, page, int64(offset)) //nolint:gosec // less than the segment size
	if errors.Is(err, fs.ErrNotExist) {
		err = wal.ReadAt(path+PartialSuffix, page, int64(offset)) //nolint:gosec // less than the segment size
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if err != nil || !r.isCurrent(page, pg.LSN(address)) {
		page = nil
	}
	r.pages[address] = page
	return page, nil
}

// isCurrent reports whether a page was written at an address in this lineage.
func (r *lineageReader) isCurrent(page []byte, address pg.LSN) bool {
	if !wal.IsPage(page, address) {
		return false
	}
	// PostgreSQL recycles the segments of an abandoned timeline under the name of the new one, so a
	// page can have the right address and still be stale.
	stale := len(r.lineage.History) > 0 && wal.PageTimeline(page) < r.lineage.Owner(address+1)
	return !stale
}

// lastPage returns the address of the last written page that starts before end, within the segment
// of the byte before end. It returns zero if there is none. A segment is written in order, so a
// binary search can skip its unused tail.
func (r *lineageReader) lastPage(end uint64) (uint64, error) {
	size := r.geometry.Page
	low := (end - 1) / r.geometry.Segment * r.geometry.Segment
	high := (end-1)/size*size + size
	found := uint64(0)
	for address := high - size; low < high; address = low + (high-low)/size/2*size {
		page, err := r.page(address)
		if err != nil {
			return 0, err
		}
		if page != nil {
			found = address
			low = address + size
		} else {
			high = address
		}
	}
	return found, nil
}

// lastRecord returns the last complete record that ends at or before a position, or zero.
func (r *lineageReader) lastRecord(at uint64) (last wal.Record, err error) {
	reader := &wal.Reader{Geometry: r.geometry, LoadPage: r.page}
	page := at
	for range searchLimit / r.geometry.Page {
		if page, err = r.lastPage(page); err != nil || page == 0 {
			return last, err
		}
		start, _, err := reader.StartOnPage(page)
		if start != 0 {
			_, err = reader.Scan(start, func(record wal.Record) bool {
				if uint64(record.End) > at {
					return false
				}
				last = record
				return true
			})
		}
		if err != nil || last.End != 0 {
			return last, err
		}
	}
	return last, nil
}

// fingerprint returns the fingerprint of the last complete record before the limit, or zero if
// there is no such record.
func (r *lineageReader) fingerprint() (pg.Fingerprint, error) {
	record, err := r.lastRecord(r.limit)
	if err != nil || record.End == 0 {
		return pg.Fingerprint{}, err
	}
	size := r.geometry.Segment
	first := uint64(record.Start)
	last := uint64(record.DataEnd)
	segment := first / size * size
	var spans []Span
	for start := first - min(contextSize, first-segment); start < last; start = (start/size + 1) * size {
		span, err := r.span(start, min(last, (start/size+1)*size))
		if err != nil || span.Sum == "" {
			return pg.Fingerprint{}, err
		}
		spans = append(spans, span)
	}
	slices.Reverse(spans)
	if first-segment < contextSize {
		span, err := r.spanBefore(segment)
		if err != nil {
			return pg.Fingerprint{}, err
		}
		span.Optional = true
		if span.Sum != "" {
			spans = append(spans, span)
		}
	}
	position := pg.Position{Timeline: r.lineage.Owner(record.End), LSN: record.End}
	return pg.Fingerprint{Position: position, Digest: formatDigest(spans)}, nil
}

// spanBefore returns the span that ends with the last record before a segment, or zero if the
// previous segment has no such record.
func (r *lineageReader) spanBefore(segment uint64) (Span, error) {
	previous := segment - r.geometry.Segment
	record, err := r.lastRecord(segment)
	end := uint64(record.DataEnd)
	if err != nil || end <= previous {
		return Span{}, err
	}
	return r.span(end-min(contextSize, end-previous), end)
}

// span hashes a range of WAL. It returns zero if a page is missing.
func (r *lineageReader) span(start, end uint64) (Span, error) {
	data := make([]byte, 0, end-start)
	for at := start; at < end; at = start + uint64(len(data)) {
		offset := at % r.geometry.Page
		page, err := r.page(at - offset)
		if err != nil || page == nil {
			return Span{}, err
		}
		data = append(data, page[offset:min(r.geometry.Page, offset+end-at)]...)
	}
	return Span{Start: pg.LSN(start), End: pg.LSN(end), Sum: Sum(data)}, nil
}
