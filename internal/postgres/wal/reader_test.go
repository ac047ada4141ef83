package wal

import (
	"bytes"
	"errors"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

const (
	testPage    = 1 << 10
	testSegment = 4 * testPage
	testStart   = 8 * testSegment
	testSystem  = 42
)

// testWAL builds WAL that starts at testStart.
type testWAL struct {
	data     []byte
	previous pg.LSN
	timeline pg.Timeline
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
		order.PutUint64(header[systemAt:], testSystem)
		order.PutUint32(header[segmentSizeAt:], testSegment)
		order.PutUint32(header[pageSizeAt:], testPage)
	}
	order.PutUint16(header, magic15)
	order.PutUint16(header[pageFlagsAt:], flags)
	order.PutUint32(header[pageTimelineAt:], uint32(w.timeline))
	order.PutUint64(header[pageAddressAt:], uint64(w.end()))
	order.PutUint32(header[pageRemainderAt:], uint32(remaining))
	w.data = append(w.data, header...)
}

func (w *testWAL) pad(size int) { w.data = append(w.data, make([]byte, -len(w.data)&(size-1))...) }

// add appends a record of the XLOG resource manager and returns its start.
func (w *testWAL) add(info byte, length int) pg.LSN {
	return w.addRecord(managerXLOG, info, bytes.Repeat([]byte{'x'}, length-recordHeader))
}

func (w *testWAL) addRecord(manager, info byte, body []byte) pg.LSN {
	record, length := append(make([]byte, recordHeader), body...), recordHeader+len(body)
	order.PutUint32(record, uint32(length))
	order.PutUint64(record[recordPreviousAt:], uint64(w.previous))
	record[recordInfoAt], record[recordManagerAt] = info, manager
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
		if address >= testStart {
			copy(page, w.at(min(pg.LSN(address), w.end())))
		}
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
			w.add(noop, 100)
			for at := 0; at < len(w.data); at += testPage {
				order.PutUint16(w.data[at:], magic)
			}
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
		"other magic number":   {flip(page, 1), page},
		"other system":         {flip(segment+systemAt, 1), segment},
		"older timeline":       {flip(segment+pageTimelineAt, 1), segment},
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
			w := testWAL{timeline: 3}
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

func TestExpectedStream(t *testing.T) {
	t.Parallel()
	w := testWAL{timeline: 2}
	w.add(0, 100)
	second := w.add(0, testPage)
	w.add(0, 100)
	scan := func(system uint64, lineage pg.Lineage) pg.LSN {
		r := w.reader(0)
		r.SystemID, r.lineage = system, lineage
		end, err := r.Scan(testStart, visitAll)
		require.NoError(t, err)
		return end
	}
	require.Equal(t, w.end(), scan(testSystem, pg.Lineage{}))
	require.EqualValues(t, testStart, scan(testSystem+1, pg.Lineage{}))
	require.Equal(t, second, scan(0, pg.Lineage{Timeline: 3, History: pg.History{{Timeline: 2, At: second}}}),
		"only the page of the switch point may have the older timeline")
	require.Equal(t, w.end(), scan(0, pg.Lineage{Timeline: 3}), "the history is unknown")
	require.Equal(t, w.end(), scan(0, pg.Lineage{Timeline: 4, History: pg.History{{Timeline: 3, At: w.end()}}}), "the history is partial")
}

func TestScanAfterChecksTheFirstLink(t *testing.T) {
	t.Parallel()
	var w testWAL
	first, second := w.add(0, 100), w.add(0, 100)
	for start, want := range map[pg.LSN]pg.LSN{first: w.end(), first - 8: second} {
		end, err := w.reader(0).ScanAfter(Record{Start: start, End: second}, visitAll)
		require.NoError(t, err)
		require.Equal(t, want, end)
	}
}

// TestSegmentOfRecord moves the end of a long record, and a switch record after it, across the
// boundaries of pages and segments.
func TestSegmentOfRecord(t *testing.T) {
	t.Parallel()
	for length := 2*testSegment - 2*testPage; length < 2*testSegment+testPage; length += recordAlignment {
		var w testWAL
		starts := []pg.LSN{w.add(0, 100), w.add(0, length), w.add(xlogSwitch, recordHeader)}
		w.pad(testSegment)
		starts = append(starts, w.add(0, 2*testSegment))
		r, want := w.reader(0), pg.LSN(testStart)
		for at := want; at < w.end(); at += recordAlignment {
			if slices.Contains(starts, at) {
				want = at - at%testSegment
			}
			if at%testSegment > 64 && !slices.Contains(starts, at) && !slices.Contains(starts, at+recordAlignment) {
				continue
			}
			if got, err := r.SegmentOfRecord(at); err != nil || got != want {
				require.Failf(t, "wrong segment", "length %d, position %s: got %s (%v), want %s", length, at, got, err, want)
			}
		}
	}

	var w testWAL
	w.add(0, 4*testSegment)
	w.data = w.data[:3*testSegment]
	clear(w.data[:testSegment])
	got, err := w.reader(0).SegmentOfRecord(w.end())
	require.NoError(t, err)
	require.EqualValues(t, testStart+testSegment, got, "the oldest available segment")
	_, err = w.reader(got).SegmentOfRecord(w.end())
	require.ErrorIs(t, err, errDisk)
}

// TestPreparedXID moves the transaction ID across the end of the retained bytes and across pages.
func TestPreparedXID(t *testing.T) {
	t.Parallel()
	for subxacts := range uint32(testPage / 2) {
		body := append([]byte{254}, make([]byte, 4+8)...)
		body = order.AppendUint32(body, hasSubxacts|hasInvalidations|hasTwoPhase)
		body = append(order.AppendUint32(body, subxacts), bytes.Repeat([]byte{1}, int(4*subxacts))...)
		body = append(order.AppendUint32(body, 3), bytes.Repeat([]byte{2}, 3*16)...)
		var w testWAL
		record, found, err := w.reader(0).read(uint64(w.addRecord(managerTransaction, 0x80|xactCommitPrepared, order.AppendUint32(body, 777))))
		require.NoError(t, err)
		require.True(t, found)
		require.LessOrEqual(t, len(record.body), keptBody)
		done, _ := record.completion()
		require.EqualValues(t, 777, done.xid, subxacts)
	}
}

func TestFileName(t *testing.T) {
	t.Parallel()
	standard := Geometry{Segment: 16 << 20, Page: 8 << 10}
	require.Equal(t, "000000010000000000000003", standard.FileName(1, 0x3000028))
	require.Equal(t, "0000000A00000016000000B3", standard.FileName(10, 0x16B374D848))
	big := Geometry{Segment: 1 << 30, Page: 8 << 10}
	require.Equal(t, "000000010000000100000002", big.FileName(1, 0x1_8000_0000))
}
