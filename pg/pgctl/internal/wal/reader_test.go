package wal

import (
	"bytes"
	"errors"
	"hash/crc32"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

const (
	testPage    = 1 << 10
	testSegment = 4 * testPage
	testStart   = 8 * testSegment
)

// testWAL builds WAL that starts at testStart.
type testWAL struct {
	data     []byte
	previous pg.LSN
}

func (w *testWAL) end() pg.LSN         { return pg.LSN(testStart + len(w.data)) }
func (w *testWAL) at(at pg.LSN) []byte { return w.data[at-testStart:] }

// beginPage adds a page header if the WAL ends at a page boundary.
func (w *testWAL) beginPage(flags uint16, remaining int) {
	if len(w.data)%testPage != 0 {
		return
	}
	header := make([]byte, shortPageHeader)
	if len(w.data)%testSegment == 0 {
		header, flags = make([]byte, SegmentHeaderSize), flags|pageIsFirst
		order.PutUint32(header[segmentSizeAt:], testSegment)
		order.PutUint32(header[pageSizeAt:], testPage)
	}
	order.PutUint16(header, magic15)
	order.PutUint16(header[pageFlagsAt:], flags)
	order.PutUint64(header[pageAddressAt:], uint64(w.end()))
	order.PutUint32(header[pageRemainderAt:], uint32(remaining))
	w.data = append(w.data, header...)
}

func (w *testWAL) pad(size int) { w.data = append(w.data, make([]byte, -len(w.data)&(size-1))...) }

// add appends a record of the XLOG resource manager and returns its start.
func (w *testWAL) add(info byte, length int) pg.LSN {
	record := append(make([]byte, recordHeader), bytes.Repeat([]byte{'x'}, length-recordHeader)...)
	order.PutUint32(record, uint32(length))
	order.PutUint64(record[recordPreviousAt:], uint64(w.previous))
	record[recordInfoAt] = info
	order.PutUint32(record[recordCRCAt:], crc32.Update(crc32.Checksum(record[recordHeader:], castagnoli), castagnoli, record[:recordCRCAt]))
	w.beginPage(0, 0)
	w.previous = w.end()
	for i, b := range record {
		w.beginPage(pageContinues, length-i)
		w.data = append(w.data, b)
	}
	w.pad(recordAlignment)
	return w.previous
}

// reader returns a reader that fails to load the page at the broken address.
func (w *testWAL) reader(broken pg.LSN) *Reader {
	return &Reader{Geometry: Geometry{Segment: testSegment, Page: testPage}, LoadPage: func(address uint64) ([]byte, error) {
		if pg.LSN(address) == broken {
			return nil, errDisk
		}
		page := make([]byte, testPage)
		copy(page, w.at(min(pg.LSN(address), w.end())))
		return page, nil
	}}
}

var errDisk = errors.New("disk failure")

func visitAll(Record) bool { return true }

func TestScanEnd(t *testing.T) {
	t.Parallel()
	const (
		noop          = 0x20
		long          = testStart + SegmentHeaderSize + 104 // the start of the second record
		page, segment = testStart + testPage, testStart + testSegment
	)
	intact := func(w *testWAL) pg.LSN { return w.end() }
	flip := func(at pg.LSN, bit byte) func(*testWAL) pg.LSN {
		return func(w *testWAL) pg.LSN { w.at(at)[0] ^= bit; return long }
	}
	flag := func(at pg.LSN, flag uint16) func(*testWAL) pg.LSN {
		return func(w *testWAL) pg.LSN {
			order.PutUint16(w.at(at+pageFlagsAt), order.Uint16(w.at(at+pageFlagsAt))^flag)
			return long
		}
	}
	overwrite := func(magic, flag uint16) func(*testWAL) pg.LSN {
		return func(w *testWAL) pg.LSN {
			w.data, w.previous = w.data[:2*testPage], testStart+SegmentHeaderSize
			w.beginPage(flag, 0)
			order.PutUint16(w.data[2*testPage:], magic)
			w.add(noop, 100)
			return w.end()
		}
	}
	for name, test := range map[string]struct {
		change  func(*testWAL) pg.LSN // returns the expected end
		missing pg.LSN
	}{
		"intact":               {change: intact},
		"checksum":             {change: flip(page+100, 1)},
		"garbage length":       {change: func(w *testWAL) pg.LSN { order.PutUint32(w.at(long), 1<<32-1); return long }},
		"no continuation flag": {change: flag(page, pageContinues)},
		"recycled page":        {flip(page+pageAddressAt+2, 1), page},
		"unknown flag":         {flag(page, 0x10), page},
		"no long header":       {flag(segment, pageIsFirst), segment},
		"other segment size":   {flip(segment+segmentSizeAt, 1), segment},
		"unwritten page":       {func(w *testWAL) pg.LSN { clear(w.at(page)); return long }, page},
		"segment switch": {change: func(w *testWAL) pg.LSN {
			w.add(xlogSwitch, recordHeader)
			w.pad(testSegment)
			w.add(noop, 100)
			return w.end()
		}},
		"old record": {change: func(w *testWAL) pg.LSN {
			w.previous = long
			return w.add(noop, 100)
		}},
		"incomplete old record": {change: func(w *testWAL) pg.LSN {
			w.previous = long
			start := w.add(noop, testPage)
			clear(w.at(w.end() - w.end()%testPage))
			return start
		}},
		"overwritten continuation":               {change: overwrite(magic18, 0x08)},
		"overwritten continuation in version 19": {change: overwrite(magic19, 0x04)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var w testWAL
			w.add(noop, 100)
			w.add(noop, testSegment)
			w.add(noop, 100)
			want, r := test.change(&w), w.reader(0)
			end, err := r.Scan(testStart, visitAll)
			require.NoError(t, err)
			require.Equal(t, want, end)
			require.Equal(t, test.missing, r.MissingPage())
		})
	}
}

// TestScanFromReturnsReadErrors starts in a segment that a long record fills, and fails each page in
// turn.
func TestScanFromReturnsReadErrors(t *testing.T) {
	t.Parallel()
	const from = testStart + testSegment
	var w testWAL
	w.add(0, 2*testSegment)
	w.add(0, testSegment)
	end, err := w.reader(0).ScanFrom(from, w.end(), visitAll)
	require.NoError(t, err)
	require.Equal(t, w.end(), end)
	for broken := pg.LSN(from); broken < w.end(); broken += testPage {
		_, err := w.reader(broken).ScanFrom(from, w.end(), visitAll)
		require.ErrorIs(t, err, errDisk, broken)
	}
	_, err = w.reader(from).writtenUpTo(testStart, from+testPage)
	require.ErrorIs(t, err, errDisk)
}

func TestFileName(t *testing.T) {
	t.Parallel()
	standard := Geometry{Segment: 16 << 20, Page: 8 << 10}
	require.Equal(t, "000000010000000000000003", standard.FileName(1, 0x3000028))
	require.Equal(t, "0000000A00000016000000B3", standard.FileName(10, 0x16B374D848))
	big := Geometry{Segment: 1 << 30, Page: 8 << 10}
	require.Equal(t, "000000010000000100000002", big.FileName(1, 0x1_8000_0000))
}
