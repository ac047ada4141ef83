package wal

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

// TestArchiveOfTwoVersions has timelines 2 and 3 from before a major upgrade, and 4 from after it.
func TestArchiveOfTwoVersions(t *testing.T) {
	t.Parallel()
	const oldSystem, newSystem = 15, 18
	segment := func(system uint64) []byte {
		header := make([]byte, SegmentHeaderSize)
		order.PutUint64(header[systemAt:], system)
		return header
	}
	files := map[string][]byte{
		"00000002.history": []byte("1\t0/3000100\treason\n"), "000000020000000000000003": segment(oldSystem),
		"00000003.history": []byte("1\t0/3000100\treason\n2\t0/5000100\treason\n"),
	}
	check := func(system uint64, checkpoint pg.LSN, want ...pg.Timeline) {
		t.Helper()
		backup := Backup{System: system, Checkpoint: pg.Position{Timeline: 1, LSN: checkpoint}, Geometry: Geometry{Page: 8 << 10, Segment: 16 << 20}}
		archive, err := OpenArchive(backup, 0, Source{
			Fetch:   func(name string) ([]byte, error) { return files[name], nil },
			Missing: func([]string) ([]string, error) { return nil, nil },
		})
		require.NoError(t, err)
		require.Equal(t, want, archive.Reachable())
		require.Equal(t, want[0], archive.Latest())
		require.GreaterOrEqual(t, archive.Newest(), pg.Timeline(3), "the IDs of the other version stay reserved")
	}
	check(newSystem, 0x8000000, 1)
	files["00000004.history"], files["000000010000000000000009.partial"] = []byte("1\t0/9000100\treason\n"), segment(newSystem)
	check(newSystem, 0x8000000, 4, 1)
	check(oldSystem, 0x2000000, 3, 2, 1)
	delete(files, "00000004.history")
	delete(files, "000000020000000000000003") // has expired
	check(newSystem, 0x8000000, 1)
}
