package wal

import (
	"fmt"
	"hash/crc32"

	"github.com/pghad/pghad/pg"
)

// The layout of a record header, from access/xlogrecord.h. The header starts with the length.
const (
	recordXIDAt      = 4
	recordPreviousAt = 8
	recordInfoAt     = 16
	recordManagerAt  = 17
	recordCRCAt      = 20
	recordHeader     = 24
	recordAlignment  = 8
)

// keptBody is the number of bytes after its header that a Record retains. A record can have a
// gigabyte, but the decoders need only its first fields.
const keptBody = 512

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Reader reads the records of one WAL stream. As in PostgreSQL's recovery, the WAL ends at the
// first page or record that is missing or invalid. That is not an error. The methods return every
// error of Load and LoadPage, so a failed read is never mistaken for the end.
type Reader struct {
	Geometry Geometry
	// Load returns the content of the segment that starts at the given position, or nil if the
	// segment does not exist. The content may be shorter than a segment.
	Load func(start pg.LSN) ([]byte, error)
	// LoadPage replaces Load if it is set. It returns one or more whole pages, starting with the page
	// at the given address, or nil if that page does not exist.
	LoadPage func(address uint64) ([]byte, error)
	// SystemID is the system identifier that every segment must have. If it is zero, the Reader sets
	// it from the first segment header that it reads.
	SystemID uint64

	lineage        pg.Lineage  // the timelines that own the pages, if they are known
	magic          uint16      // the magic number of the first valid page
	latestPage     uint64      // the address of the valid page that was read last
	latestTimeline pg.Timeline // the timeline of that page

	start  uint64 // the address of buffer
	buffer []byte // the last result of Load or LoadPage
	loaded bool   // buffer is a result of Load

	invalid     string // the reason why the last read found no record
	missingPage uint64 // see MissingPage
}

// Scan calls the visit function for each record from the given position onward, until the function
// returns false or the valid WAL ends. It returns the end of the last visited record, or the given
// position if there is none.
func (r *Reader) Scan(from pg.LSN, visit func(Record) bool) (pg.LSN, error) {
	return r.ScanAfter(Record{End: from}, visit)
}

// ScanAfter is like Scan from the end of a record, but it also checks that the first record links
// to that record.
func (r *Reader) ScanAfter(last Record, visit func(Record) bool) (pg.LSN, error) {
	previous := last.Start
	from := last.End
	for {
		record, found, err := r.readAfter(previous, uint64(from))
		if err != nil || !found {
			return from, err
		}
		previous = record.Start
		from = record.End
		if !visit(record) {
			return from, nil
		}
	}
}

// MissingPage returns the address of the page on which the last record should have continued, if a
// scan ended because that page is missing or invalid. Otherwise it returns zero.
func (r *Reader) MissingPage() pg.LSN { return pg.LSN(r.missingPage) }

// ScanSegment is like Scan, but the position may also be the start of a segment that begins in the
// middle of a record.
func (r *Reader) ScanSegment(from pg.LSN, visit func(Record) bool) (pg.LSN, error) {
	return r.ScanFrom(from, from, visit)
}

// ScanFrom is like ScanSegment, but if no record starts in the first segment, it continues with the
// following segments up to a limit.
func (r *Reader) ScanFrom(from, limit pg.LSN, visit func(Record) bool) (pg.LSN, error) {
	for size := pg.LSN(r.Geometry.Segment); from%size == 0; from += size {
		start, filled, err := r.firstStart(from)
		if err != nil {
			return from, err
		}
		if start != 0 {
			end, err := r.Scan(start, visit)
			if end == start {
				end = from
			}
			return end, err
		}
		if !filled || from+size >= limit {
			return from, nil
		}
	}
	return r.Scan(from, visit)
}

// First returns the first record that starts in the segment at the given position, if that record
// is complete.
func (r *Reader) First(segment pg.LSN) (Record, bool, error) {
	start, _, err := r.firstStart(segment)
	if err != nil || start == 0 {
		return Record{}, false, err
	}
	return r.read(uint64(start))
}

// beyond returns the first intact record of a segment that follows damaged or missing WAL. The end
// argument is the position at which the valid WAL ends. No record leads to such a record, so every
// possible position is tried.
func (r *Reader) beyond(end, segment pg.LSN) (Record, bool, error) {
	g := r.Geometry
	for address := uint64(segment); address < uint64(segment)+g.Segment; address += g.Page {
		page, err := r.page(address)
		if err != nil {
			return Record{}, false, err
		}
		for offset := g.headerSize(address); offset+recordInfoAt <= uint64(len(page)); offset += recordAlignment {
			// The last page of a recycled file can still contain intact records, which link to older WAL.
			if previous := order.Uint64(page[offset+recordPreviousAt:]); previous < uint64(end) || previous >= address+offset {
				continue
			}
			if record, found, err := r.read(address + offset); err != nil || found {
				return record, found, err
			}
		}
	}
	return Record{}, false, nil
}

// SegmentOfRecord returns the start of the newest segment in which a record starts at or before the
// given position. If that segment is no longer available, it returns the oldest one that is.
//
// It reads at most two pages of each segment and verifies no record. If a crash cut a long record
// short, the result may therefore be an earlier segment, in which that record starts.
func (r *Reader) SegmentOfRecord(at pg.LSN) (pg.LSN, error) {
	size := r.Geometry.Segment
	newest := uint64(at) - uint64(at)%size
	oldest := newest
	for segment := newest; segment >= size; segment -= size { // the WAL starts with segment 1
		page, err := r.page(segment)
		if err != nil {
			return 0, err
		}
		if page == nil && segment == newest {
			continue // the WAL may end at the start of this segment
		}
		if page == nil {
			break
		}
		oldest = segment
		start := align(r.Geometry.advance(segment, remainder(page)))
		if start%r.Geometry.Page == 0 {
			start += shortPageHeader
		}
		if start > uint64(at) || start >= segment+size {
			continue
		}
		if page, err = r.page(start - start%r.Geometry.Page); err != nil {
			return 0, err
		}
		// Only padding follows a switch record that started in the previous segment.
		if page != nil && order.Uint32(page[start%r.Geometry.Page:]) != 0 {
			break
		}
	}
	return pg.LSN(oldest), nil
}

// firstStart returns the position at which the first record of a segment starts, or zero. The filled
// result is true if the whole segment belongs to an earlier record.
func (r *Reader) firstStart(segment pg.LSN) (start pg.LSN, filled bool, err error) {
	for address := uint64(segment); address < uint64(segment)+r.Geometry.Segment; address += r.Geometry.Page {
		if start, filled, err = r.StartOnPage(address); !filled {
			break
		}
	}
	// A switch record consists of only a header. If the segment starts with the rest of one, then
	// padding follows instead of another record.
	offset := uint64(start - segment)
	mayFollowSwitch := offset > SegmentHeaderSize && offset < SegmentHeaderSize+recordHeader
	if start != 0 && mayFollowSwitch {
		if page, err := r.page(uint64(segment)); page == nil || order.Uint32(page[offset:]) == 0 {
			return 0, page != nil, err
		}
	}
	return start, filled, err
}

// StartOnPage returns the position at which the first record of a page starts, or zero. The filled
// result is true if the whole page belongs to an earlier record.
func (r *Reader) StartOnPage(address uint64) (start pg.LSN, filled bool, err error) {
	page, err := r.page(address)
	if page == nil {
		return 0, false, err
	}
	if offset := r.Geometry.headerSize(address) + align(remainder(page)); offset < r.Geometry.Page {
		return pg.LSN(address + offset), false, nil
	}
	return 0, true, nil
}

// Checkpoint returns the checkpoint record at a position. Unlike the other methods, it returns an
// error if the record is missing or invalid.
func (r *Reader) Checkpoint(at pg.LSN) (Checkpoint, error) {
	record, found, err := r.read(uint64(at))
	if err != nil {
		return Checkpoint{}, err
	}
	if !found {
		return Checkpoint{}, fmt.Errorf("no valid record at %s: %s", at, r.invalid)
	}
	checkpoint, ok := record.checkpoint()
	if !ok {
		return Checkpoint{}, fmt.Errorf("record at %s is not a checkpoint", at)
	}
	return checkpoint, nil
}

// page returns the page at an address, or nil if it is missing or invalid.
func (r *Reader) page(address uint64) ([]byte, error) {
	if !r.buffered(address) {
		if err := r.load(address); err != nil || !r.buffered(address) {
			return nil, err
		}
	}
	page := r.buffer[address-r.start:][:r.Geometry.Page]
	if !r.Geometry.isValidPage(page, address) || !r.belongsToStream(page, address) {
		return nil, nil
	}
	r.magic = order.Uint16(page)
	r.latestPage = address
	r.latestTimeline = PageTimeline(page)
	if hasFlag(page, pageIsFirst) {
		r.SystemID = order.Uint64(page[systemAt:])
	}
	return page, nil
}

// belongsToStream reports whether a well-formed page is part of the same WAL as the other pages.
//
// The address alone does not prove that. PostgreSQL recycles the segments of an abandoned timeline
// under the names of the new timeline, where their pages can have the expected addresses.
func (r *Reader) belongsToStream(page []byte, address uint64) bool {
	timeline := PageTimeline(page)
	owner := r.lineage.Owner(pg.LSN(address + 1))
	switch {
	case r.magic != 0 && order.Uint16(page) != r.magic:
		return false
	case r.SystemID != 0 && hasFlag(page, pageIsFirst) && order.Uint64(page[systemAt:]) != r.SystemID:
		return false
	case address > r.latestPage && timeline < r.latestTimeline:
		return false
	}
	// The oldest timeline of a history may have ancestors that the history does not list.
	return timeline >= owner || r.lineage.Begin(owner) == 0
}

func (r *Reader) buffered(page uint64) bool {
	return page >= r.start && page-r.start+r.Geometry.Page <= uint64(len(r.buffer))
}

// load replaces the buffer. It does not request a short or missing segment a second time.
func (r *Reader) load(address uint64) (err error) {
	var data []byte
	if r.LoadPage != nil {
		data, err = r.LoadPage(address)
	} else {
		address -= address % r.Geometry.Segment
		if r.loaded && address == r.start {
			return nil
		}
		data, err = r.Load(pg.LSN(address))
	}
	if err == nil {
		r.start = address
		r.buffer = data
		r.loaded = r.LoadPage == nil
	}
	return err
}

// read returns the record at a position, which may also be the start of the record's page.
func (r *Reader) read(at uint64) (Record, bool, error) { return r.readAfter(0, at) }

// readAfter is like read, but the record must point back to the one that starts at previous, unless
// that is zero.
func (r *Reader) readAfter(previous pg.LSN, at uint64) (Record, bool, error) {
	r.missingPage = 0
	address := at - at%r.Geometry.Page
	page, err := r.page(address)
	if page == nil {
		return r.reject("missing or invalid page", err)
	}
	first := address + r.Geometry.headerSize(address)
	start := at
	if at == address {
		start = first
	}
	inPageHeader := start < first
	misaligned := start%recordAlignment != 0
	inEarlierRecord := start == first && hasFlag(page, pageContinues)
	if inPageHeader || misaligned || inEarlierRecord {
		return r.reject("no record starts there", nil)
	}
	rest := page[start-address:]
	length := uint64(order.Uint32(rest))
	if length < recordHeader {
		return r.reject("invalid record length", nil)
	}
	size := min(length, uint64(len(rest)))
	data := recordData{reader: r, unread: rest[:size], end: start + size, missing: length - size}
	header := data.take(recordHeader)
	if !data.broken && !pointsBack(header, pg.LSN(start), previous) {
		return r.reject("incorrect link to the previous record", nil)
	}
	data.crc = crc32.Checksum(data.unread, castagnoli)
	record := Record{
		Start: pg.LSN(start), xid: order.Uint32(header[recordXIDAt:]), info: header[recordInfoAt] & 0xF0,
		manager: header[recordManagerAt], magic: r.magic, body: data.take(min(length-recordHeader, keptBody)),
	}
	record.readPreparedXID(&data)
	data.skip(length)
	switch {
	case data.overwrittenAt != 0:
		return r.readAfter(previous, data.overwrittenAt)
	case data.broken:
		return r.reject("missing or invalid continuation page", data.err)
	case crc32.Update(data.crc, castagnoli, header[:recordCRCAt]) != order.Uint32(header[recordCRCAt:]):
		return r.reject("checksum mismatch", nil)
	}
	end := data.end
	record.DataEnd = pg.LSN(end)
	record.End = pg.LSN(align(end))
	if record.manager == managerXLOG && record.info == xlogSwitch { // the rest of the segment is unused
		record.End = pg.LSN((end + r.Geometry.Segment - 1) / r.Geometry.Segment * r.Geometry.Segment)
	}
	return record, true, nil
}

// recordData reads the bytes of one record from page to page, and computes their checksum.
type recordData struct {
	reader  *Reader
	unread  []byte // bytes before end that have not been consumed
	end     uint64 // the position after the record's part of the current page
	missing uint64 // the number of bytes on later pages
	crc     uint32 // covers the bytes before end

	broken        bool   // the next page does not continue the record
	overwrittenAt uint64 // the page on which the WAL continues, if a crash left the record incomplete
	err           error
}

// nextPage continues on the next page, and reports whether the record has a part there.
func (d *recordData) nextPage() bool {
	d.unread = nil
	if d.missing == 0 || d.broken {
		return false
	}
	address := d.end
	geometry := d.reader.Geometry
	page, err := d.reader.page(address)
	switch {
	case page == nil:
		d.reader.missingPage = address
		d.err = err
	case hasFlag(page, overwriteFlag(page)):
		d.overwrittenAt = address
	case remainder(page) == d.missing:
		header := geometry.headerSize(address)
		size := min(d.missing, geometry.Page-header)
		d.unread = page[header : header+size]
		d.end = address + header + size
		d.missing -= size
		d.crc = crc32.Update(d.crc, castagnoli, d.unread)
		return true
	}
	d.broken = true
	return false
}

// take consumes and returns n bytes. It returns zeros for the bytes that do not exist.
func (d *recordData) take(n uint64) []byte {
	if n <= uint64(len(d.unread)) {
		field := d.unread[:n:n]
		d.unread = d.unread[n:]
		return field
	}
	field := make([]byte, n)
	for rest := field; ; {
		copied := copy(rest, d.unread)
		rest = rest[copied:]
		d.unread = d.unread[copied:]
		if len(rest) == 0 || !d.nextPage() {
			return field
		}
	}
}

// skip consumes up to n bytes.
func (d *recordData) skip(n uint64) {
	for n > uint64(len(d.unread)) {
		n -= uint64(len(d.unread))
		if !d.nextPage() {
			return
		}
	}
	d.unread = d.unread[n:]
}

func (r *Reader) reject(reason string, err error) (Record, bool, error) {
	r.invalid = reason
	return Record{}, false, err
}

// pointsBack checks a record's link to the preceding record. A torn page of a recycled segment can
// contain an old record with a valid checksum, and only this link reveals it.
func pointsBack(header []byte, start, previous pg.LSN) bool {
	link := pg.LSN(order.Uint64(header[recordPreviousAt:]))
	return link < start && (previous == 0 || link == previous)
}

func align(at uint64) uint64 { return (at + recordAlignment - 1) / recordAlignment * recordAlignment }
