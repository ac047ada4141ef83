package datadir

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/waltest"
	"github.com/pghad/pghad/pg"
)

// testGeometry uses 64 KiB segments and 8 KiB pages.
var testGeometry = wal.Geometry{Segment: 64 << 10, Page: 8 << 10}

// writeSegment writes a WAL segment in which the pages from start to end are written and the rest
// are zero.
func writeSegment(t *testing.T, directory string, timeline pg.Timeline, start, end pg.LSN) {
	t.Helper()
	require.NoError(t, os.WriteFile(filepath.Join(directory, testGeometry.FileName(timeline, start)), segmentData(testGeometry, start, end), 0o600))
}

func segmentData(geometry wal.Geometry, start, end pg.LSN) []byte {
	data := make([]byte, geometry.Segment)
	for page := uint64(0); start+pg.LSN(page) < end; page += geometry.Page {
		binary.NativeEndian.PutUint16(data[page:], 0xD110)
		binary.NativeEndian.PutUint64(data[page+8:], uint64(start)+page)
	}
	return data
}

// fileOf returns the first segment of a log up to an offset, followed by the given byte.
func fileOf(log *waltest.Log, end int, rest byte) []byte {
	data := bytes.Repeat([]byte{rest}, int(log.Geometry.Segment))
	copy(data, log.Bytes(log.Start, min(log.End(), log.Start+pg.LSN(end))))
	return data
}

// BenchmarkTimelineOf measures the lookup near the end of a segment in which several timelines began.
func BenchmarkTimelineOf(b *testing.B) {
	geometry := wal.Geometry{Segment: 16 << 20, Page: 8 << 10}
	const start, end = pg.LSN(16 << 20), pg.LSN(31 << 20)
	for _, newest := range []pg.Timeline{1, 2, 10} {
		b.Run(fmt.Sprintf("timelines=%d", newest), func(b *testing.B) {
			directory := b.TempDir()
			var history pg.History
			for timeline := pg.Timeline(1); timeline <= newest; timeline++ {
				last := start + (end-start)*pg.LSN(timeline)/pg.LSN(newest)
				require.NoError(b, os.WriteFile(filepath.Join(directory, geometry.FileName(timeline, start)), segmentData(geometry, start, last), 0o600))
				if timeline > 1 {
					require.NoError(b, os.WriteFile(filepath.Join(directory, wal.HistoryName(timeline)), []byte(history.String()), 0o600))
				}
				history = append(history, pg.History{{Timeline: timeline, At: last, Reason: "test"}}...)
			}
			for b.Loop() {
				timeline, err := TimelineOf(directory, geometry, end)
				require.NoError(b, err)
				require.Equal(b, newest, timeline)
			}
		})
	}
}

func TestTimelineOf(t *testing.T) {
	t.Parallel()
	const segment = pg.LSN(64 << 10)
	directory := t.TempDir()
	timelineAt := func(end pg.LSN) pg.Timeline {
		t.Helper()
		timeline, err := TimelineOf(directory, testGeometry, end)
		require.NoError(t, err)
		return timeline
	}
	require.Zero(t, timelineAt(5*segment+1), "no file")
	writeSegment(t, directory, 1, 5*segment, 5*segment+20000)
	require.Equal(t, pg.Timeline(1), timelineAt(5*segment+20000))
	require.Zero(t, timelineAt(6*segment), "the segment has no switch record")
	require.Zero(t, timelineAt(6*segment+1))
	require.Zero(t, timelineAt(0))

	// Timeline 2 begins at +12000. This server has received the segment again on timeline 2, first
	// up to +9000 and later beyond the switch point.
	require.NoError(t, os.WriteFile(filepath.Join(directory, "00000002.history"), []byte(pg.History{{Timeline: 1, At: 5*segment + 12000, Reason: "test"}}.String()), 0o600))
	writeSegment(t, directory, 2, 5*segment, 5*segment+9000)
	require.Equal(t, pg.Timeline(1), timelineAt(5*segment+9000), "WAL copied from the ancestor belongs to the ancestor")
	require.Equal(t, pg.Timeline(1), timelineAt(5*segment+12000))
	require.Equal(t, pg.Timeline(1), timelineAt(5*segment+20000), "only the older file contains this page")
	writeSegment(t, directory, 2, 5*segment, 5*segment+14000)
	require.Equal(t, pg.Timeline(2), timelineAt(5*segment+12001))

	// An interrupted promotion copied the segment but did not write a history file.
	writeSegment(t, directory, 4, 5*segment, 5*segment+14000)
	require.Equal(t, pg.Timeline(2), timelineAt(5*segment+14000))
	writeSegment(t, directory, 4, 7*segment, 7*segment+14000)
	require.Equal(t, pg.Timeline(4), timelineAt(7*segment+14000), "a file without a history file is used if it is the only one")

	// A recycled file on an even higher timeline has a different page at that position.
	writeSegment(t, directory, 3, 4*segment, 5*segment)
	require.NoError(t, os.Rename(filepath.Join(directory, testGeometry.FileName(3, 4*segment)), filepath.Join(directory, testGeometry.FileName(3, 5*segment))))
	require.Equal(t, pg.Timeline(2), timelineAt(5*segment+14000))

	oldest := filepath.Join(directory, testGeometry.FileName(1, 5*segment))
	require.NoError(t, os.Remove(oldest))
	require.NoError(t, os.Mkdir(oldest, 0o700)) // every read fails
	require.Equal(t, pg.Timeline(2), timelineAt(5*segment+14000), "the files of older timelines are not read")
}

func TestTimelineOfASegmentSwitch(t *testing.T) {
	t.Parallel()
	const start, size = pg.LSN(5 << 16), 1 << 16
	old := &waltest.Log{Geometry: testGeometry, Start: start, Timeline: 1}
	fork := old.Add(10000).End
	current := old.Fork(1, 2)
	current.Add(10000)
	switched := current.Switch().DataEnd
	old.Add(50000)
	for name, padding := range map[string]byte{"zeros": 0, "recycled content": 0xA5} {
		directory := t.TempDir()
		for file, content := range map[string][]byte{
			wal.HistoryName(2):              []byte(pg.History{{Timeline: 1, At: fork, Reason: "test"}}.String()),
			testGeometry.FileName(1, start): fileOf(old, size, 0), // abandoned, and written up to its last page
			testGeometry.FileName(2, start): fileOf(current, int(switched-start), padding),
		} {
			require.NoError(t, os.WriteFile(filepath.Join(directory, file), content, 0o600))
		}
		for _, end := range []pg.LSN{start + size/2, start + size} {
			timeline, err := TimelineOf(directory, testGeometry, end)
			require.NoError(t, err, name)
			require.Equal(t, pg.Timeline(2), timeline, name)
		}
	}
}
