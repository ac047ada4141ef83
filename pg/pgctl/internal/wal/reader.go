package wal

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
)

// The layout of pages and records, from access/xlog_internal.h and access/xlogrecord.h.
const (
	shortPageHeader = 24
	longPageHeader  = 40 // on the first page of a segment
	recordHeader    = 24
	recordAlignment = 8

	pageContinues  = 0x01 // XLP_FIRST_IS_CONTRECORD
	pageOverwrites = 0x08 // XLP_FIRST_IS_OVERWRITE_CONTRECORD
)

var (
	order      = binary.NativeEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// Reader reads the records of one WAL stream.
type Reader struct {
	Geometry datadir.Geometry
	// Load returns the content of the segment that starts at the given position, or nil if the
	// segment does not exist. The content may be shorter than a segment.
	Load func(start pg.LSN) ([]byte, error)

	loadPage func(address uint64) ([]byte, error) // if set, replaces Load; see Files

	loaded  bool
	start   uint64
	segment []byte
}

// Scan calls the visit function for each record from the given position onward, until the function
// returns false or the valid WAL ends. It returns the end of the last visited record.
func (r *Reader) Scan(from pg.LSN, visit func(Record) bool) (pg.LSN, error) {
	for {
		record, found, err := r.read(uint64(from))
		if err != nil || !found {
			return from, err
		}
		if from = record.End; !visit(record) {
			return from, nil
		}
	}
}

// ScanChain is like Scan, but also stops at a record that does not point back to the preceding one.
// The position may be the start of a segment that begins in the middle of a record.
func (r *Reader) ScanChain(from pg.LSN, visit func(Record) bool) (pg.LSN, error) {
	read := func() (Record, bool, error) { return r.read(uint64(from)) }
	if uint64(from)%r.Geometry.Segment == 0 {
		read = func() (Record, bool, error) { return r.First(from) }
	}
	last, found, err := read()
	if err != nil || !found {
		return from, err
	}
	for visit(last) {
		next, found, err := r.read(uint64(last.End))
		if err != nil || !found || next.previous != last.Start {
			return last.End, err
		}
		last = next
	}
	return last.End, nil
}

// ScanFrom is like ScanChain, but if it starts at a segment that a long record fills, it continues
// with the following segments up to a limit.
func (r *Reader) ScanFrom(from, limit pg.LSN, visit func(Record) bool) (pg.LSN, error) {
	for size := pg.LSN(r.Geometry.Segment); from%size == 0 && from+size < limit && r.continuesAfter(from+size); {
		if _, found, err := r.First(from); found || err != nil {
			break
		}
		from += size
	}
	return r.ScanChain(from, visit)
}

// continuesAfter reports whether the page before a position belongs entirely to an earlier record.
func (r *Reader) continuesAfter(end pg.LSN) bool {
	page, err := r.page(uint64(end) - r.Geometry.Page)
	return err == nil && page != nil && shortPageHeader+align(remainder(page)) >= r.Geometry.Page
}

// First returns the first complete record that starts in the segment at the given position.
func (r *Reader) First(segment pg.LSN) (Record, bool, error) {
	for address := uint64(segment); address < uint64(segment)+r.Geometry.Segment; address += r.Geometry.Page {
		page, err := r.page(address)
		if err != nil || page == nil {
			return Record{}, false, err
		}
		if offset := r.headerSize(address) + align(remainder(page)); offset < r.Geometry.Page {
			return r.read(address + offset)
		}
	}
	return Record{}, false, nil
}

// page returns the page at an address, or nil if it was never written. A recycled segment contains
// pages with older addresses.
func (r *Reader) page(address uint64) ([]byte, error) {
	load := r.loadPage
	if load == nil {
		load = r.pageOfSegment
	}
	page, err := load(address)
	if err != nil || page == nil || order.Uint16(page)>>8 != 0xD1 || order.Uint64(page[8:]) != address {
		return nil, err
	}
	return page, nil
}

func (r *Reader) pageOfSegment(address uint64) ([]byte, error) {
	offset := address % r.Geometry.Segment
	if start := address - offset; !r.loaded || start != r.start {
		segment, err := r.Load(pg.LSN(start))
		if err != nil {
			return nil, err
		}
		r.loaded, r.start, r.segment = true, start, segment
	}
	if offset+r.Geometry.Page > uint64(len(r.segment)) {
		return nil, nil
	}
	return r.segment[offset : offset+r.Geometry.Page], nil
}

func (r *Reader) headerSize(page uint64) uint64 {
	if page%r.Geometry.Segment == 0 {
		return longPageHeader
	}
	return shortPageHeader
}

// remainder returns the number of remaining bytes of a record that began on an earlier page and
// continues on this one.
func remainder(page []byte) uint64 {
	if order.Uint16(page[2:])&pageContinues == 0 {
		return 0
	}
	return uint64(order.Uint32(page[16:]))
}

// read returns the record at a position, which may also be the start of the record's page.
func (r *Reader) read(at uint64) (Record, bool, error) {
	address := at - at%r.Geometry.Page
	page, err := r.page(address)
	if err != nil || page == nil || at%recordAlignment != 0 {
		return Record{}, false, err
	}
	start := max(at, address+r.headerSize(address))
	rest := page[start-address:]
	length := uint64(order.Uint32(rest))
	if length < recordHeader {
		return Record{}, false, nil
	}
	size := min(length, uint64(len(rest)))
	data, end := rest[:size:size], start+size
	for uint64(len(data)) < length {
		address += r.Geometry.Page
		if page, err = r.page(address); err != nil || page == nil {
			return Record{}, false, err
		}
		if order.Uint16(page[2:])&pageOverwrites != 0 { // a crash left this record incomplete
			return r.read(address)
		}
		missing := length - uint64(len(data))
		if remainder(page) != missing {
			return Record{}, false, nil
		}
		header := r.headerSize(address)
		end = address + min(header+missing, r.Geometry.Page)
		data = append(data, page[header:end-address]...)
	}
	if crc32.Update(crc32.Checksum(data[recordHeader:], castagnoli), castagnoli, data[:20]) != order.Uint32(data[20:]) {
		return Record{}, false, nil
	}
	record := Record{
		Start: pg.LSN(start), End: pg.LSN(align(end)), xid: order.Uint32(data[4:]), previous: pg.LSN(order.Uint64(data[8:])),
		info: data[16] & 0xF0, manager: data[17], magic: order.Uint16(page), body: data[recordHeader:],
	}
	if record.manager == managerXLOG && record.info == xlogSwitch { // the rest of the segment is unused
		record.End = pg.LSN((end + r.Geometry.Segment - 1) / r.Geometry.Segment * r.Geometry.Segment)
	}
	return record, true, nil
}

func align(at uint64) uint64 { return (at + recordAlignment - 1) / recordAlignment * recordAlignment }
