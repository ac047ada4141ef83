package datadir

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/wal"
)

// segmentWriter builds one WAL segment with valid records.
type segmentWriter struct {
	geometry wal.Geometry
	start    pg.LSN
	timeline pg.Timeline
	data     []byte
	previous pg.LSN
}

const noop, segmentSwitch = 0x20, 0x40 // types of XLOG records

// add appends a record with a payload of the given size, which must be a multiple of 8, and returns
// its end.
func (w *segmentWriter) add(kind byte, size int) pg.LSN {
	order := binary.NativeEndian
	record := append(make([]byte, 24), slices.Repeat([]byte{byte(w.timeline)}, size)...)
	order.PutUint32(record, uint32(len(record)))
	order.PutUint64(record[8:], uint64(w.previous))
	record[16] = kind
	order.PutUint32(record[20:], crc32.Update(crc32.Checksum(record[24:], castagnoli), castagnoli, record[:20]))
	for i, b := range record {
		if at := uint64(len(w.data)); at%w.geometry.Page == 0 {
			w.addPageHeader(at, (len(record)-i)%len(record))
		}
		if i == 0 {
			w.previous = w.start + pg.LSN(len(w.data))
		}
		w.data = append(w.data, b)
	}
	return w.start + pg.LSN(len(w.data))
}

func (w *segmentWriter) addPageHeader(offset uint64, remainder int) {
	order, header, flags := binary.NativeEndian, make([]byte, 24), uint16(min(remainder, 1))
	if offset == 0 {
		header, flags = make([]byte, wal.SegmentHeaderSize), flags|2
		order.PutUint32(header[32:], uint32(w.geometry.Segment))
		order.PutUint32(header[36:], uint32(w.geometry.Page))
	}
	order.PutUint16(header, 0xD110)
	order.PutUint16(header[2:], flags)
	order.PutUint32(header[4:], uint32(w.timeline))
	order.PutUint64(header[8:], uint64(w.start)+offset)
	order.PutUint32(header[16:], uint32(remainder))
	w.data = append(w.data, header...)
}

// fork returns a copy of the writer that continues on another timeline.
func (w *segmentWriter) fork(timeline pg.Timeline) *segmentWriter {
	return &segmentWriter{geometry: w.geometry, start: w.start, timeline: timeline, data: slices.Clone(w.data), previous: w.previous}
}

// file returns the segment up to an offset, followed by the given byte.
func (w *segmentWriter) file(end int, rest byte) []byte {
	written := w.data[:min(end, len(w.data))]
	return slices.Concat(written, slices.Repeat([]byte{rest}, int(w.geometry.Segment)-len(written)))
}
