package datadir

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/pg"
)

// Flags of a page header (xlp_info) in access/xlog_internal.h.
const (
	pageInfoAt       = 2
	pageRemainderAt  = 16   // xlp_rem_len
	pageContinues    = 0x01 // it begins with the rest of a record
	pageOverwrites   = 0x08 // it begins anew where the rest of a record was expected, which never came
	resourceXLOG     = 0
	recordPreviousAt = 8
	infoSwitch       = 0x40 // XLOG_SWITCH: the rest of the segment is left empty
)

// End is the end of the last whole record of WAL in directory. At from a record begins, or the
// WAL ends. It is what a standby would have replayed if it replayed all that it holds.
//
// Only the last segments are read: WAL is received in order, so those before them are whole.
func End(directory string, geometry Geometry, from pg.LSN) (pg.LSN, error) {
	entries, err := os.ReadDir(directory)
	if err != nil {
		return 0, fmt.Errorf("look for the end of the WAL after %s: %w", from, err)
	}
	s := &walScan{directory: directory, geometry: geometry, entries: entries}
	end, err := s.end(uint64(from))
	if err != nil {
		return 0, fmt.Errorf("look for the end of the WAL after %s: %w", from, err)
	}
	return pg.LSN(end), nil
}

// walScan reads the WAL files of a directory page by page.
type walScan struct {
	directory string
	geometry  Geometry
	entries   []os.DirEntry
	page      []byte // the one that was loaded last
	address   uint64 // of it

	// readAhead is the number of bytes to read at once. With zero, each page is looked up separately
	// among the files of all timelines.
	readAhead uint64
	buffer    []byte // consecutive pages of one file
	buffered  uint64 // address of the first page in buffer

	// missingPage is the unwritten page on which the last record read should have continued.
	missingPage uint64
}

func (s *walScan) end(from uint64) (uint64, error) {
	first := from / s.geometry.Segment
	last := first
	for {
		there, err := s.load((last + 1) * s.geometry.Segment)
		if err != nil {
			return 0, err
		}
		if !there {
			break
		}
		last++
	}
	at := from
	for segment := last - 1; last > 0 && segment > first; segment-- { // the last one may have only half a record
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

// load reads the page at an address, and reports whether it has been written.
func (s *walScan) load(address uint64) (bool, error) {
	if address == s.address {
		return true, nil
	}
	if offset := address - s.buffered; address >= s.buffered && offset < uint64(len(s.buffer)) {
		page := s.buffer[offset:][:s.geometry.Page]
		header := pageHeader{magic: binary.NativeEndian.Uint16(page), address: binary.NativeEndian.Uint64(page[8:])}
		if header.is(address) {
			s.address, s.page = address, page
		}
		return header.is(address), nil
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
	if err := ReadAt(path, buffer, int64(offset)); err != nil { //nolint:gosec // below the segment's size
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

// remainder is how much of a record from the pages before the loaded page begins with.
func (s *walScan) remainder() uint64 {
	if s.flags()&pageContinues == 0 {
		return 0
	}
	return uint64(binary.NativeEndian.Uint32(s.page[pageRemainderAt:]))
}

// firstRecord is where the first record begins after the start of a page.
func (s *walScan) firstRecord(page uint64) (uint64, bool, error) {
	for {
		there, err := s.load(page)
		if err != nil || !there {
			return 0, false, err
		}
		begin := page + s.headerSize(page) + aligned(s.remainder())
		if begin < page+s.geometry.Page {
			return begin, true, nil
		}
		page += s.geometry.Page
	}
}

// record reads the record that begins at an address, or behind the header of the page there. It
// returns where it begins, and where the next one does: zero if there is no whole record.
// previous is where the one before begins, zero if that is not known.
func (s *walScan) record(at, previous uint64) (begin, next uint64, err error) {
	page := at / s.geometry.Page * s.geometry.Page
	if there, err := s.load(page); err != nil || !there {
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
	data := take(nil, s.page[at-page:], length)
	at += uint64(len(data))
	for uint64(len(data)) < length {
		page += s.geometry.Page
		if there, err := s.load(page); err != nil || !there {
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
		data = take(data, s.page[header:], length)
		at = page + header + uint64(len(data)-had) //nolint:gosec // it has grown
	}
	if !isRecord(data, begin, previous) {
		return 0, 0, nil
	}
	next = aligned(at)
	if data[recordInfoAt+1] == resourceXLOG && data[recordInfoAt]&infoMask == infoSwitch {
		next = (next + s.geometry.Segment - 1) / s.geometry.Segment * s.geometry.Segment
	}
	return begin, next, nil
}

// take appends what a page has of a record, up to the record's length.
func take(data, page []byte, length uint64) []byte {
	return append(data, page[:min(uint64(len(page)), length-uint64(len(data)))]...)
}

// isRecord reports whether data is a record that was written at begin, and not what a recycled
// file has had there.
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
