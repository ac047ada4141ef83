package datadir

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/pg"
)

// These offsets and flags are from access/xlog_internal.h and access/xlogrecord.h.
const (
	pageInfoAt       = 2
	pageRemainderAt  = 16   // xlp_rem_len
	pageContinues    = 0x01 // the page starts with the continuation of a record
	pageOverwrites   = 0x08 // the page overwrites a continuation that was never written
	resourceXLOG     = 0
	recordPreviousAt = 8
	infoSwitch       = 0x40 // XLOG_SWITCH: the rest of the segment is unused
)

// End returns the end of the last complete WAL record in directory, which is the position that a
// standby reaches by replaying all of its local WAL. The from argument must be the start of a
// record or the end of the WAL.
//
// Only the last segments are read. WAL is received in order, so the earlier ones are complete.
func End(directory string, geometry Geometry, from pg.LSN) (pg.LSN, error) {
	entries, err := os.ReadDir(directory)
	if err != nil {
		return 0, fmt.Errorf("find end of WAL after %s: %w", from, err)
	}
	s := &walScan{directory: directory, geometry: geometry, entries: entries}
	end, err := s.end(uint64(from))
	if err != nil {
		return 0, fmt.Errorf("find end of WAL after %s: %w", from, err)
	}
	return pg.LSN(end), nil
}

// walScan reads the WAL files of a directory page by page.
type walScan struct {
	directory string
	geometry  Geometry
	entries   []os.DirEntry
	page      []byte // the most recently loaded page
	address   uint64 // the address of page

	// readAhead is the number of bytes to read at once. With zero, each page is looked up separately
	// among the files of all timelines.
	readAhead uint64
	buffer    []byte // consecutive pages of one file
	buffered  uint64 // address of the first page in buffer

	// readPage, if set, replaces the lookup in directory. It returns nil for an unwritten page.
	readPage func(address uint64) ([]byte, error)

	// recordEnd is the position after the last byte of the last record that was read.
	recordEnd uint64
	// missingPage is the address of the page on which the last record should have continued, if
	// that page was never written.
	missingPage uint64
}

func (s *walScan) end(from uint64) (uint64, error) {
	first := from / s.geometry.Segment
	last := first
	for {
		exists, err := s.load((last + 1) * s.geometry.Segment)
		if err != nil {
			return 0, err
		}
		if !exists {
			break
		}
		last++
	}
	at := from
	for segment := last - 1; last > 0 && segment > first; segment-- { // the last segment may hold only part of a record
		begin, found, err := s.firstRecord(segment * s.geometry.Segment)
		if err != nil {
			return 0, err
		}
		if found {
			at = begin
			break
		}
	}
	previous := uint64(0)
	for {
		record, next, err := s.record(at, previous)
		if err != nil || next == 0 {
			return at, err
		}
		at, previous = next, record
	}
}

// load reads the page at an address and reports whether it has been written.
func (s *walScan) load(address uint64) (bool, error) {
	if address == s.address {
		return true, nil
	}
	if s.readPage != nil {
		page, err := s.readPage(address)
		if page != nil {
			s.address, s.page = address, page
		}
		return page != nil, err
	}
	if offset := address - s.buffered; address >= s.buffered && offset < uint64(len(s.buffer)) {
		page := s.buffer[offset:][:s.geometry.Page]
		written := IsPage(page, pg.LSN(address))
		if written {
			s.address, s.page = address, page
		}
		return written, nil
	}
	known, unknown, err := fileWith(s.directory, s.entries, s.geometry, pg.LSN(address))
	if err != nil {
		return false, err
	}
	if known.timeline == 0 {
		known = unknown
	}
	if known.state != pageWritten {
		return false, nil
	}
	offset := address % s.geometry.Segment
	buffer := make([]byte, min(max(s.readAhead, s.geometry.Page), s.geometry.Segment-offset))
	path := filepath.Join(s.directory, s.geometry.FileName(known.timeline, pg.LSN(address)))
	if err := ReadAt(path, buffer, int64(offset)); err != nil { //nolint:gosec // less than the segment size
		return false, err
	}
	s.address, s.page, s.buffered, s.buffer = address, buffer[:s.geometry.Page], address, buffer
	return true, nil
}

func (s *walScan) headerSize(page uint64) uint64 {
	if page%s.geometry.Segment == 0 {
		return longPageHeaderSize
	}
	return shortPageHeaderSize
}

func (s *walScan) flags() uint16 { return binary.NativeEndian.Uint16(s.page[pageInfoAt:]) }

// remainder returns the number of bytes that remain of a record that continues onto the loaded
// page.
func (s *walScan) remainder() uint64 {
	if s.flags()&pageContinues == 0 {
		return 0
	}
	return uint64(binary.NativeEndian.Uint32(s.page[pageRemainderAt:]))
}

// firstRecord returns the start of the first record that begins on or after the given page.
func (s *walScan) firstRecord(page uint64) (uint64, bool, error) {
	for {
		exists, err := s.load(page)
		if err != nil || !exists {
			return 0, false, err
		}
		begin := page + s.headerSize(page) + aligned(s.remainder())
		if begin < page+s.geometry.Page {
			return begin, true, nil
		}
		page += s.geometry.Page
	}
}

// record reads the record at an address, skipping the page header if the address is a page
// boundary. It returns the start of the record and the start of the next one. Both are zero if
// there is no complete record. The previous argument is the start of the preceding record, or zero
// if that is unknown.
func (s *walScan) record(at, previous uint64) (begin, next uint64, err error) {
	page := at / s.geometry.Page * s.geometry.Page
	if exists, err := s.load(page); err != nil || !exists {
		return 0, 0, err
	}
	if at == page {
		if s.remainder() > 0 {
			return 0, 0, nil
		}
		at += s.headerSize(page)
	}
	length := uint64(binary.NativeEndian.Uint32(s.page[at-page:]))
	if length < recordHeaderSize {
		return 0, 0, nil
	}
	begin = at
	data := appendRecordData(nil, s.page[at-page:], length)
	at += uint64(len(data))
	for uint64(len(data)) < length {
		page += s.geometry.Page
		if exists, err := s.load(page); err != nil || !exists {
			if len(data) < recordHeaderSize || binary.NativeEndian.Uint64(data[recordPreviousAt:]) == previous {
				s.missingPage = page
			}
			return 0, 0, err
		}
		if s.flags()&pageOverwrites != 0 {
			return s.record(page, previous)
		}
		if s.remainder() != length-uint64(len(data)) {
			return 0, 0, nil
		}
		header, had := s.headerSize(page), len(data)
		data = appendRecordData(data, s.page[header:], length)
		at = page + header + uint64(len(data)-had) //nolint:gosec // data has only grown
	}
	if !isRecord(data, begin, previous) {
		return 0, 0, nil
	}
	s.recordEnd, next = at, aligned(at)
	if data[recordInfoAt+1] == resourceXLOG && data[recordInfoAt]&infoMask == infoSwitch {
		next = (next + s.geometry.Segment - 1) / s.geometry.Segment * s.geometry.Segment
	}
	return begin, next, nil
}

// appendRecordData appends bytes from page to data until data reaches the record's length.
func appendRecordData(data, page []byte, length uint64) []byte {
	return append(data, page[:min(uint64(len(page)), length-uint64(len(data)))]...)
}

// isRecord reports whether data is a valid record written at begin, rather than old content of a
// recycled segment.
func isRecord(data []byte, begin, previous uint64) bool {
	before := binary.NativeEndian.Uint64(data[recordPreviousAt:])
	if before >= begin || previous != 0 && before != previous {
		return false
	}
	sum := crc32.Update(crc32.Checksum(data[recordHeaderSize:], castagnoli), castagnoli, data[:recordCRCAt])
	return sum == binary.NativeEndian.Uint32(data[recordCRCAt:])
}

func aligned(at uint64) uint64 {
	return (at + recordAlignment - 1) / recordAlignment * recordAlignment
}
