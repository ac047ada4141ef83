package wal

import (
	"encoding/binary"
	"fmt"

	"github.com/pghad/pghad/pg"
)

// The WAL segment size is a power of two in this range.
const (
	SmallestSegment = 1 << 20
	LargestSegment  = 1 << 30
)

const (
	// PageHeaderSize is the number of bytes that IsPage and PageTimeline need.
	PageHeaderSize = 16
	// SegmentHeaderSize is the size of the header of a segment's first page.
	SegmentHeaderSize = 40
)

// The layout of a page header, from access/xlog_internal.h.
const (
	pageFlagsAt     = 2
	pageTimelineAt  = 4
	pageAddressAt   = 8
	pageRemainderAt = 16
	shortPageHeader = 24
	systemAt        = 24 // this field and the next two exist only on a segment's first page
	segmentSizeAt   = 32
	pageSizeAt      = 36

	pageContinues = 0x01 // XLP_FIRST_IS_CONTRECORD
	pageIsFirst   = 0x02 // XLP_LONG_HEADER
)

// overwriteFlag returns XLP_FIRST_IS_OVERWRITE_CONTRECORD for the version that wrote a page. It is
// the highest flag, and PostgreSQL 19 renumbered it.
func overwriteFlag(page []byte) uint16 {
	if order.Uint16(page) >= magic19 {
		return 0x04
	}
	return 0x08
}

var order = binary.NativeEndian

// Geometry holds a server's WAL segment size and page size, in bytes.
type Geometry struct {
	Segment uint64
	Page    uint64
}

// ParseGeometry returns the sizes in the header of a segment, or zero if they are invalid.
func ParseGeometry(header []byte) Geometry {
	if len(header) < SegmentHeaderSize {
		return Geometry{}
	}
	g := sizesIn(header)
	validSegment := g.Segment >= SmallestSegment && g.Segment <= LargestSegment && g.Segment&(g.Segment-1) == 0
	if !validSegment || g.Page <= SegmentHeaderSize || g.Segment%g.Page != 0 {
		return Geometry{}
	}
	return g
}

func sizesIn(header []byte) Geometry {
	return Geometry{Segment: uint64(order.Uint32(header[segmentSizeAt:])), Page: uint64(order.Uint32(header[pageSizeAt:]))}
}

// FileName returns the name of the WAL file that contains the given position on a timeline.
func (g Geometry) FileName(timeline pg.Timeline, at pg.LSN) string {
	number := uint64(at) / g.Segment
	perID := uint64(1<<32) / g.Segment
	return fmt.Sprintf("%s%08X%08X", timeline.Hex(), number/perID, number%perID)
}

func (g Geometry) headerSize(page uint64) uint64 {
	if page%g.Segment == 0 {
		return SegmentHeaderSize
	}
	return shortPageHeader
}

// advance returns the position after the given number of bytes of record data that start on a page.
// If that data ends in a later segment, the result is only a lower bound.
func (g Geometry) advance(page, size uint64) uint64 {
	first := g.Page - g.headerSize(page)
	if size <= first {
		return page + g.headerSize(page) + size
	}
	perPage := g.Page - shortPageHeader
	return page + g.Page + size - first + (size-first+perPage-1)/perPage*shortPageHeader
}

// dataBefore returns the number of bytes before a position that are not in page headers.
func (g Geometry) dataBefore(at uint64) uint64 {
	page := at - at%g.Page
	longHeaders := (page + g.Segment - 1) / g.Segment
	headers := page/g.Page*shortPageHeader + longHeaders*(SegmentHeaderSize-shortPageHeader)
	return at - headers - min(at-page, g.headerSize(page))
}

// IsPage reports whether data starts with the header of the WAL page at the given address. A
// preallocated or recycled file has zeros or an older address there. The magic number must be in
// the range that all supported versions use.
func IsPage(data []byte, address pg.LSN) bool {
	if len(data) < PageHeaderSize {
		return false
	}
	hasMagic := order.Uint16(data)>>8 == 0xD1
	return hasMagic && order.Uint64(data[pageAddressAt:]) == uint64(address)
}

// PageTimeline returns the timeline on which a page was started. The page of a switch point keeps
// the older timeline.
func PageTimeline(page []byte) pg.Timeline { return pg.Timeline(order.Uint32(page[pageTimelineAt:])) }

// isValidPage is like IsPage, but also checks the flags and sizes, which no checksum covers.
func (g Geometry) isValidPage(page []byte, address uint64) bool {
	if !IsPage(page, pg.LSN(address)) {
		return false
	}
	knownFlags := 2*overwriteFlag(page) - 1
	if hasFlag(page, ^knownFlags) {
		return false
	}
	// Only the first page of a segment has the long header, which contains the sizes.
	if address%g.Segment != 0 {
		return !hasFlag(page, pageIsFirst)
	}
	return hasFlag(page, pageIsFirst) && sizesIn(page) == g
}

func hasFlag(page []byte, flag uint16) bool { return order.Uint16(page[pageFlagsAt:])&flag != 0 }

// remainder returns the number of remaining bytes of a record that began on an earlier page and
// continues on this one.
func remainder(page []byte) uint64 {
	if !hasFlag(page, pageContinues) {
		return 0
	}
	return uint64(order.Uint32(page[pageRemainderAt:]))
}
