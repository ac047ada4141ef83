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
	for previous := pg.LSN(0); ; {
		record, found, err := r.readAfter(previous, uint64(from))
		if err != nil || !found {
			return from, err
		}
		if previous, from = record.Start, record.End; !visit(record) {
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

// ScanFrom is like ScanSegment, but if it starts at a segment that a long record fills, it
// continues with the following segments up to a limit.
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

// firstStart returns the position at which the first record of a segment starts, or zero. The filled
// result is true if the whole segment belongs to an earlier record.
func (r *Reader) firstStart(segment pg.LSN) (start pg.LSN, filled bool, err error) {
	for address := uint64(segment); address < uint64(segment)+r.Geometry.Segment; address += r.Geometry.Page {
		if start, filled, err = r.StartOnPage(address); !filled {
			break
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
	if page := r.buffer[address-r.start:][:r.Geometry.Page]; r.Geometry.isValidPage(page, address) {
		return page, nil
	}
	return nil, nil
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
		if address -= address % r.Geometry.Segment; r.loaded && address == r.start {
			return nil
		}
		data, err = r.Load(pg.LSN(address))
	}
	if err == nil {
		r.start, r.buffer, r.loaded = address, data, r.LoadPage == nil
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
	first, start := address+r.Geometry.headerSize(address), at
	if at == address {
		start = first
	}
	if start < first || start%recordAlignment != 0 || start == first && hasFlag(page, pageContinues) {
		return r.reject("no record starts there", nil)
	}
	rest := page[start-address:]
	length := uint64(order.Uint32(rest))
	if length < recordHeader {
		return r.reject("invalid record length", nil)
	}
	// The length may be garbage, so data grows only by pages whose header confirms that length.
	size := min(length, uint64(len(rest)))
	data, end := rest[:size:size], start+size
	for {
		if len(data) >= recordHeader && !pointsBack(data, pg.LSN(start), previous) {
			return r.reject("incorrect link to the previous record", nil)
		}
		missing := length - uint64(len(data))
		if missing == 0 {
			break
		}
		address += r.Geometry.Page
		if page, err = r.page(address); page == nil {
			r.missingPage = address
			return r.reject("missing or invalid continuation page", err)
		}
		if hasFlag(page, overwriteFlag(page)) { // a crash left this record incomplete
			return r.readAfter(previous, address)
		}
		if remainder(page) != missing {
			return r.reject("invalid continuation length", nil)
		}
		header := r.Geometry.headerSize(address)
		end = address + min(header+missing, r.Geometry.Page)
		data = append(data, page[header:end-address]...)
	}
	if crc32.Update(crc32.Checksum(data[recordHeader:], castagnoli), castagnoli, data[:recordCRCAt]) != order.Uint32(data[recordCRCAt:]) {
		return r.reject("checksum mismatch", nil)
	}
	record := Record{
		Start: pg.LSN(start), DataEnd: pg.LSN(end), End: pg.LSN(align(end)), xid: order.Uint32(data[recordXIDAt:]),
		info: data[recordInfoAt] & 0xF0, manager: data[recordManagerAt], magic: order.Uint16(page), body: data[recordHeader:],
	}
	if record.manager == managerXLOG && record.info == xlogSwitch { // the rest of the segment is unused
		record.End = pg.LSN((end + r.Geometry.Segment - 1) / r.Geometry.Segment * r.Geometry.Segment)
	}
	return record, true, nil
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
