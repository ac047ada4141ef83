package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/waltest"
	"github.com/pghad/pghad/pg"
)

// listedServer is a data directory with one segment of WAL, and the Listings of its controller.
type listedServer struct {
	Listings

	clock           *clock.Mock
	dataDir, walDir string
	log             *waltest.Log
	end             pg.Position
}

// newListedServer also creates a number of unused segments, which are marked as archived.
func newListedServer(tb testing.TB, unused int) *listedServer {
	tb.Helper()
	const size = 1 << 20
	s := &listedServer{clock: clock.NewMock(), dataDir: tb.TempDir()}
	s.Clock = s.clock
	s.walDir = filepath.Join(s.dataDir, "pg_wal")
	require.NoError(tb, os.MkdirAll(filepath.Join(s.dataDir, archiveStatus), 0o700))
	s.log = &waltest.Log{Geometry: wal.Geometry{Segment: size, Page: 8 << 10}, Start: size, Timeline: 1}
	s.end = pg.Position{Timeline: 1, LSN: s.log.Add(1000).End}
	s.write(tb, s.log.Geometry.FileName(1, size), fileOf(s.log, size, 0))
	for i := range unused {
		name := s.log.Geometry.FileName(1, pg.LSN(i+2)*size)
		s.write(tb, name, nil)
		s.write(tb, "archive_status/"+name+".done", nil)
	}
	return s
}

func (s *listedServer) write(tb testing.TB, name string, content []byte) {
	tb.Helper()
	require.NoError(tb, os.WriteFile(filepath.Join(s.walDir, name), content, 0o600))
}

// lookUp performs the lookups of one second, and checks their results.
func (s *listedServer) lookUp(tb testing.TB, waiting bool) {
	tb.Helper()
	timeline, err := s.TimelineOf(s.walDir, s.log.Geometry, s.end.LSN)
	require.NoError(tb, err)
	require.Equal(tb, s.end.Timeline, timeline)
	found, err := s.Fingerprint(s.walDir, s.end)
	require.NoError(tb, err)
	require.Equal(tb, s.end, found.Position)
	require.Equal(tb, waiting, !s.WaitingSince(s.dataDir).IsZero())
}

// settle fills the caches.
func (s *listedServer) settle(tb testing.TB, waiting bool) {
	tb.Helper()
	s.lookUp(tb, waiting)
	s.clock.Add(settleTime)
	s.lookUp(tb, waiting)
	require.NotNil(tb, s.segments.value)
	require.NotNil(tb, s.waiting.value)
}

func TestListingsFollowChanges(t *testing.T) {
	t.Parallel()
	s := newListedServer(t, 2)
	s.settle(t, false)

	// New WAL in an existing file does not change the directory.
	s.end.LSN = s.log.Add(20000).End
	first := s.log.Geometry.FileName(1, s.log.Start)
	s.write(t, first, fileOf(s.log, 1<<20, 0))
	s.lookUp(t, false)

	// The mock clock has skipped settleTime, so wait for the file system's clock to advance.
	written := time.Now()
	require.Eventually(t, func() bool {
		probe, err := os.Stat(t.TempDir())
		return err == nil && probe.ModTime().After(written)
	}, time.Minute, time.Millisecond)
	promoted := s.log.Fork(2, 2)
	s.write(t, wal.HistoryName(2), []byte(pg.History{{Timeline: 1, At: s.end.LSN, Reason: "test"}}.String()))
	s.end = pg.Position{Timeline: 2, LSN: promoted.Add(20000).End}
	s.write(t, s.log.Geometry.FileName(2, s.log.Start), fileOf(promoted, 1<<20, 0))
	s.write(t, "archive_status/"+first+".ready", nil)
	s.settle(t, true)
}

func TestRecentChangesAreNotCached(t *testing.T) {
	t.Parallel()
	s := newListedServer(t, 0)
	for range 2 {
		s.lookUp(t, false)
		require.Nil(t, s.segments.value, "another change could have the same timestamp")
		s.clock.Add(settleTime - 1)
	}
}

func BenchmarkListings(b *testing.B) {
	for _, files := range []int{16, 4096} {
		b.Run(fmt.Sprintf("files=%d/changing", files), func(b *testing.B) {
			s := newListedServer(b, files)
			for b.Loop() {
				s.lookUp(b, false)
			}
		})
		b.Run(fmt.Sprintf("files=%d/settled", files), func(b *testing.B) {
			s := newListedServer(b, files)
			s.settle(b, false)
			for b.Loop() {
				s.lookUp(b, false)
			}
		})
	}
}

func TestSlowListingIsNotCachedForANewerVersion(t *testing.T) {
	t.Parallel()
	var l listing[string]
	old, next := directoryVersion{inode: 1}, directoryVersion{inode: 2}
	l.lookUp(old, time.Time{})
	l.lookUp(next, time.Time{})
	l.store(old, "outdated")
	cached, _ := l.lookUp(next, time.Time{})
	require.Nil(t, cached)
}
