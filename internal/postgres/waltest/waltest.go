// Package waltest builds WAL for tests that need records at exact positions.
package waltest

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

const (
	recordHeader = 24
	noop         = 0x20
	switchRecord = 0x40
)

// Log is the WAL of one lineage. Set the first three fields before adding records.
type Log struct {
	Geometry wal.Geometry
	Start    pg.LSN      // the start of a segment
	Timeline pg.Timeline // the timeline of new pages
	Records  []wal.Record

	data []byte
}

// End returns the position after the last byte.
func (l *Log) End() pg.LSN { return l.Start + pg.LSN(len(l.data)) }

// Bytes returns a range of the WAL.
func (l *Log) Bytes(from, to pg.LSN) []byte { return l.data[from-l.Start : to-l.Start] }

// Add appends a record of the given length, which includes its header.
func (l *Log) Add(length int) wal.Record { return l.add(noop, length, 8) }

// Switch appends a switch record and its padding.
func (l *Log) Switch() wal.Record { return l.add(switchRecord, recordHeader, l.Geometry.Segment) }

// Fork returns a copy that continues on another timeline after the given number of records.
func (l *Log) Fork(records int, timeline pg.Timeline) *Log {
	fork := *l
	fork.Timeline, fork.Records = timeline, slices.Clone(l.Records[:records])
	fork.data = slices.Clone(l.Bytes(l.Start, l.Records[records-1].End))
	return &fork
}

//nolint:gosec // the lengths are small
func (l *Log) add(info byte, length int, alignment uint64) wal.Record {
	order, table := binary.NativeEndian, crc32.MakeTable(crc32.Castagnoli)
	data := append(make([]byte, recordHeader), bytes.Repeat([]byte{'a' + byte(l.Timeline)}, length-recordHeader)...)
	order.PutUint32(data, uint32(length))
	if len(l.Records) > 0 {
		order.PutUint64(data[8:], uint64(l.Records[len(l.Records)-1].Start))
	}
	data[16] = info
	order.PutUint32(data[20:], crc32.Update(crc32.Checksum(data[recordHeader:], table), table, data[:20]))

	l.beginPage(0)
	record := wal.Record{Start: l.End()}
	for {
		size := min(len(data), int(l.Geometry.Page-uint64(l.End())%l.Geometry.Page))
		if l.data, data = append(l.data, data[:size]...), data[size:]; len(data) == 0 {
			break
		}
		l.beginPage(len(data))
	}
	record.DataEnd = l.End()
	l.data = append(l.data, make([]byte, -uint64(l.End())&(alignment-1))...)
	record.End = l.End()
	l.Records = append(l.Records, record)
	return record
}

// beginPage adds a page header if the WAL ends at a page boundary.
//
//nolint:gosec // the lengths are small
func (l *Log) beginPage(remainder int) {
	order, at := binary.NativeEndian, uint64(l.End())
	if at%l.Geometry.Page != 0 {
		return
	}
	header, flags := make([]byte, 24), uint16(min(remainder, 1))
	if at%l.Geometry.Segment == 0 {
		flags |= 2
		header = order.AppendUint64(header, 1) // the system identifier
		header = order.AppendUint32(order.AppendUint32(header, uint32(l.Geometry.Segment)), uint32(l.Geometry.Page))
	}
	order.PutUint16(header, 0xD110)
	order.PutUint16(header[2:], flags)
	order.PutUint32(header[4:], uint32(l.Timeline))
	order.PutUint64(header[8:], at)
	order.PutUint32(header[16:], uint32(remainder))
	l.data = append(l.data, header...)
}
