package datadir

import (
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// logSegment is the WAL segment size used in these tests.
const logSegment = 1 << 20

// The tests build WAL with this layout.
const (
	recordHeaderSize    = 24
	recordInfoAt        = 16
	recordCRCAt         = 20
	shortPageHeaderSize = 24
	longPageHeaderSize  = 40
	longHeaderFlag      = 0x02
	segmentSizeAt       = 32
	pageSizeAt          = 36
	blockDataShort      = 255
)

// writeShutdown writes WAL files that contain only a shutdown checkpoint record with a body of the
// given length, and returns a control file that points to the record.
func writeShutdown(t *testing.T, directory string, at pg.LSN, body int, damage func(record []byte)) Control {
	t.Helper()
	const timeline, pageSize = 3, 8 << 10
	geometry := wal.Geometry{Segment: logSegment, Page: pageSize}
	data := []byte{blockDataShort, byte(body)}
	data = binary.NativeEndian.AppendUint64(data, uint64(at))
	data = binary.NativeEndian.AppendUint32(data, timeline)
	data = append(data, make([]byte, body-12)...)
	record := binary.NativeEndian.AppendUint32(nil, uint32(recordHeaderSize+len(data)))
	record = append(record, make([]byte, recordHeaderSize-4)...)
	sum := crc32.Update(crc32.Checksum(data, castagnoli), castagnoli, record[:recordCRCAt])
	binary.NativeEndian.PutUint32(record[recordCRCAt:], sum)
	record = append(record, data...)
	if damage != nil {
		damage(record)
	}

	start := uint64(at) / logSegment * logSegment
	pages := make([]byte, 2*logSegment) // this segment and the next one
	for page := uint64(0); page < uint64(len(pages)); page += pageSize {
		binary.NativeEndian.PutUint16(pages[page:], 0xD110)
		binary.NativeEndian.PutUint64(pages[page+8:], start+page)
		if page%logSegment == 0 {
			binary.NativeEndian.PutUint16(pages[page+2:], longHeaderFlag)
			binary.NativeEndian.PutUint32(pages[page+segmentSizeAt:], logSegment)
			binary.NativeEndian.PutUint32(pages[page+pageSizeAt:], pageSize)
		}
	}
	for i, to := 0, uint64(at)-start; i < len(record); to++ {
		if to%pageSize == 0 { // the record continues on this page
			binary.NativeEndian.PutUint16(pages[to+2:], binary.NativeEndian.Uint16(pages[to+2:])|1)
			binary.NativeEndian.PutUint32(pages[to+16:], uint32(len(record)-i))
			to += shortPageHeaderSize
			if (to-shortPageHeaderSize)%logSegment == 0 {
				to += longPageHeaderSize - shortPageHeaderSize
			}
		}
		pages[to] = record[i]
		i++
	}
	for segment := range uint64(2) {
		name := geometry.FileName(timeline, pg.LSN(start+segment*logSegment))
		content := pages[segment*logSegment:][:logSegment]
		require.NoError(t, os.WriteFile(filepath.Join(directory, name), content, 0o600))
	}
	return Control{State: StateShutDown, checkpoint: at, Timeline: timeline}
}

func TestShutdownRecordEnd(t *testing.T) {
	t.Parallel()
	const body = 88 // 114 bytes including headers, as in PostgreSQL 15
	for name, test := range map[string]struct{ at, end pg.LSN }{
		"within a page":              {0x200100, 0x200178},
		"ends at a page boundary":    {0x201F88, 0x202000},
		"across pages":               {0x201FA0, 0x202030},
		"header across pages":        {0x201FF8, 0x202088},
		"across segments":            {0x2FFFA0, 0x300040},
		"at the start of a segment":  {0x200028, 0x2000A0},
		"ends at a segment boundary": {0x2FFF88, 0x300000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			directory := t.TempDir()
			control := writeShutdown(t, directory, test.at, body, nil)
			end, err := shutdownRecordEnd(directory, control)
			require.NoError(t, err)
			require.Equal(t, test.end, end, "got %s, want %s", end, test.end)
		})
	}
}

func TestInvalidShutdownRecord(t *testing.T) {
	t.Parallel()
	resum := func(record []byte) {
		sum := crc32.Update(crc32.Checksum(record[recordHeaderSize:], castagnoli), castagnoli, record[:recordCRCAt])
		binary.NativeEndian.PutUint32(record[recordCRCAt:], sum)
	}
	for name, test := range map[string]struct {
		damage func(record []byte)
		want   string
	}{
		"zeros":                {func(r []byte) { clear(r) }, "invalid record length"},
		"damaged":              {func(r []byte) { r[60]++ }, "checksum"},
		"online checkpoint":    {func(r []byte) { r[recordInfoAt] = 0x10; resum(r) }, "not a shutdown checkpoint"},
		"other record type":    {func(r []byte) { r[recordInfoAt+1] = 1; resum(r) }, "not a checkpoint"},
		"wrong timeline":       {func(r []byte) { r[recordHeaderSize+10]++; resum(r) }, "not a shutdown checkpoint"},
		"earlier redo pointer": {func(r []byte) { r[recordHeaderSize+2]--; resum(r) }, "not a shutdown checkpoint"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			directory := t.TempDir()
			_, err := shutdownRecordEnd(directory, writeShutdown(t, directory, 0x200100, 88, test.damage))
			require.ErrorContains(t, err, test.want)
		})
	}
	_, err := shutdownRecordEnd(t.TempDir(), Control{checkpoint: 0x200100, Timeline: 1})
	require.ErrorContains(t, err, "no WAL file contains")
}

func TestReadSystemID(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, err := ReadSystemID(dir)
	require.ErrorIs(t, err, os.ErrNotExist)

	require.NoError(t, os.Mkdir(filepath.Dir(ControlPath(dir)), 0o700))
	require.NoError(t, os.WriteFile(ControlPath(dir), binary.NativeEndian.AppendUint64(nil, 42), 0o600))
	id, err := ReadSystemID(dir)
	require.NoError(t, err)
	require.Equal(t, "42", id)
}
