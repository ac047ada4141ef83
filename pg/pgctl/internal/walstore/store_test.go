package walstore

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/postgres/waltest"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

const (
	sector  = 512
	page    = 2 * sector
	segment = 4 * page
	start   = 8 * segment
)

func newLog() *waltest.Log {
	l := &waltest.Log{Geometry: wal.Geometry{Segment: segment, Page: page}, Start: start, Timeline: 1}
	l.Add(100)
	return l
}

func noLimit() uint64 { return 0 }

// fixture is a store on a disk that can lose the writes that were not flushed.
type fixture struct {
	*Store
	t         *testing.T
	log       *waltest.Log
	unflushed map[string][]write // by path
}

type write struct {
	offset int64
	size   int
}

// newFixture returns a store with the log's WAL from a segment up to a position.
func newFixture(t *testing.T, log *waltest.Log, from, to pg.LSN) *fixture {
	store, err := Create(host.User{}, t.TempDir(), Origin{SystemID: "1", SegmentSize: segment, PageSize: page}, from, noLimit)
	require.NoError(t, err)
	f := &fixture{t: t, log: log}
	f.use(store)
	f.receive(to)
	require.NoError(t, f.Close())
	t.Cleanup(func() { _ = f.closeSegment() })
	return f
}

func (f *fixture) use(store *Store) {
	f.Store, f.unflushed = store, map[string][]write{}
	store.syncData = func(file *os.File) error { delete(f.unflushed, file.Name()); return nil }
}

// receive appends the WAL up to a position. Every new segment reuses a file with old content.
func (f *fixture) receive(to pg.LSN) {
	for at := pg.LSN(f.written.Load()); at < to; at = pg.LSN(f.written.Load()) {
		if at%segment == 0 {
			require.NoError(f.t, os.WriteFile(f.sparePath(), bytes.Repeat([]byte{0xEE}, segment), 0o600))
		}
		data := f.log.Bytes(at, min(to, f.segmentOf(at)+segment))
		require.NoError(f.t, f.Append(f.log.Timeline, at, data))
		f.unflushed[f.file.Name()] = append(f.unflushed[f.file.Name()], write{f.offsetOf(at), len(data)})
	}
}

func (f *fixture) flush() pg.LSN {
	flushed, err := f.Sync()
	require.NoError(f.t, err)
	require.NoError(f.t, f.Scan())
	return flushed
}

// reconnect ends the stream and repeats the stored WAL as a new stream does.
func (f *fixture) reconnect() {
	require.NoError(f.t, f.EndStream())
	require.NoError(f.t, f.Append(f.log.Timeline, f.StreamStart(), f.log.Bytes(f.StreamStart(), f.Flushed())))
}

func (f *fixture) open() {
	store, err := Open(host.User{}, f.dir, noLimit)
	require.NoError(f.t, err)
	f.use(store)
}

func (f *fixture) restart() {
	require.NoError(f.t, f.Close())
	f.open()
}

// crash opens the store again after a power failure. The lose function decides for each sector of
// the unflushed writes whether it is lost.
func (f *fixture) crash(lose func() bool) {
	if f.file != nil {
		require.NoError(f.t, f.file.Close())
	}
	for path, writes := range f.unflushed {
		data, err := os.ReadFile(path)
		require.NoError(f.t, err)
		for _, w := range writes {
			for at, end := int(w.offset), int(w.offset)+w.size; at < end; at += sector - at%sector {
				if lost := data[at:min(end, at+sector-at%sector)]; lose() {
					copy(lost, bytes.Repeat([]byte{0xEE}, sector))
				}
			}
		}
		require.NoError(f.t, os.WriteFile(path, data, 0o600))
	}
	f.open()
}

func loseAll() bool { return true }

func (f *fixture) end() pg.LSN { return f.Snapshot().End }

// endAt returns the end of the last record whose data is complete at a position.
func endAt(log *waltest.Log, at pg.LSN) (end pg.LSN) {
	for _, record := range log.Records {
		if record.DataEnd <= at {
			end = record.End
		}
	}
	return end
}

// fork continues the log on a new timeline after the given number of records.
func (f *fixture) fork(log *waltest.Log, records int, timeline pg.Timeline) {
	history := pg.History{{Timeline: log.Timeline, At: log.Records[records-1].End, Reason: "test"}}
	require.NoError(f.t, os.WriteFile(filepath.Join(WALDir(f.dir), wal.HistoryName(timeline)), []byte(history.String()), 0o600))
	f.log = log.Fork(records, timeline)
}

// mixedLog returns WAL with every kind of boundary.
func mixedLog() *waltest.Log {
	l := newLog()
	l.Add(int(start + page - 8 - l.End())) // the next header spans two pages
	l.Add(101)
	l.Add(2*segment + 3)
	l.Switch()
	l.Add(segment - wal.SegmentHeaderSize - 3*24 - 8) // the switch record spans two segments
	l.Switch()
	l.Add(50)
	return l
}

func TestStreamMayPauseAtAnyByte(t *testing.T) {
	t.Parallel()
	log := mixedLog()
	f := newFixture(t, log, start, log.Records[0].End)
	for at, want := f.end()+1, f.end(); at <= log.End(); at++ {
		f.receive(at)
		if endAt(log, at) == at {
			want = at
		}
		if f.flush(); f.end() != want {
			require.Equal(t, want, f.end(), at)
		}
	}
}

// TestStreamMayEndAtAnyByte verifies that the position does not depend on how the stream ended.
func TestStreamMayEndAtAnyByte(t *testing.T) {
	t.Parallel()
	log := mixedLog()
	var cuts []pg.LSN
	for _, r := range log.Records[1:] {
		cuts = append(cuts, r.Start+2, r.Start+10, r.DataEnd-1, r.DataEnd, (r.DataEnd+r.End)/2)
	}
	cuts = append(cuts, start+segment, start+segment+10, start+segment+30, start+segment+page+500)
	for name, interrupt := range map[string]func(*fixture){
		"reconnect": (*fixture).reconnect,
		"restart":   (*fixture).restart,
		"crash":     func(f *fixture) { f.crash(loseAll) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for i := 0; i < len(cuts); i += prove.Size(3, 1) {
				cut := cuts[i]
				f := newFixture(t, log, start, log.Records[0].End)
				f.receive(cut)
				f.flush()
				interrupt(f)
				require.Equal(t, endAt(log, cut), f.end(), cut)
				f.crash(loseAll)
				require.Equal(t, endAt(log, cut), f.end(), cut)
				f.reconnect()
				f.receive(log.End())
				f.flush()
				require.Equal(t, log.End(), f.end(), cut)
			}
		})
	}
}

// TestPaddingIsNotCompared follows an upstream that never received the padding after a switch.
func TestPaddingIsNotCompared(t *testing.T) {
	t.Parallel()
	log := newLog()
	last := log.Switch()
	log.Add(100)
	f := newFixture(t, log, start, last.DataEnd+page)
	copy(log.Bytes(last.DataEnd, last.End), bytes.Repeat([]byte{1}, segment))
	f.reconnect()
	f.receive(log.End())
	f.flush()
	require.Equal(t, log.End(), f.end())
}

func TestCrashAfterCleanRestart(t *testing.T) {
	t.Parallel()
	log := newLog()
	f := newFixture(t, log, start, log.End())
	f.restart()
	f.receive(log.Add(100).End)
	f.flush()
	f.crash(loseAll)
	require.Equal(t, log.End(), f.end())
}

func TestFullSegmentIsFlushed(t *testing.T) {
	t.Parallel()
	log := newLog()
	f := newFixture(t, log, start, log.End())
	f.receive(log.Add(segment).End)
	acknowledged := f.flush()
	f.crash(loseAll)
	require.Equal(t, acknowledged, f.end())
}

// TestRandomCrashes verifies that no acknowledged record is lost.
func TestRandomCrashes(t *testing.T) {
	t.Parallel()
	for seed := range prove.Size(3, 100) {
		random, log := rand.New(rand.NewPCG(uint64(seed), 0)), newLog()
		for range 30 {
			if log.Add(24 + random.IntN(1<<random.IntN(15))); random.IntN(8) == 0 {
				log.Switch()
			}
		}
		f := newFixture(t, log, start, log.Records[0].End)
		for f.end() < log.End() {
			f.receive(min(log.End(), pg.LSN(f.written.Load())+pg.LSN(random.IntN(3*segment))))
			acknowledged := endAt(log, f.Flushed())
			switch random.IntN(8) {
			case 0:
				f.crash(func() bool { return random.IntN(3) == 0 })
			case 1:
				f.restart()
			case 2:
				f.reconnect()
			case 3:
				require.NoError(t, f.Trim(f.Flushed()))
				continue
			default:
				f.flush()
				continue
			}
			require.GreaterOrEqual(t, f.end(), acknowledged, "seed %d", seed)
			require.Equal(t, endAt(log, f.end()), f.end(), "seed %d", seed)
		}
	}
}

func TestTimelineStartsBeforeIncompleteRecord(t *testing.T) {
	t.Parallel()
	log := newLog()
	long := log.Add(5 * segment)
	f := newFixture(t, log, start, long.End-page)
	for timeline := pg.Timeline(2); timeline <= 3; timeline++ { // timeline 3 abandons timeline 2 too
		f.fork(log, 1, timeline)
		f.receive(f.log.Add(3*segment).End - page)
		f.flush()
		f.crash(loseAll)
		require.Equal(t, pg.Position{Timeline: 1, LSN: long.Start}, f.Snapshot().Position())
		f.reconnect()
	}
	f.receive(f.log.End())
	f.flush()
	f.crash(loseAll)
	require.Equal(t, pg.Position{Timeline: 3, LSN: f.log.End()}, f.Snapshot().Position())
}

func TestTrimKeepsTheWholeRecord(t *testing.T) {
	t.Parallel()
	log := newLog()
	log.Add(2 * segment)
	long := log.Add(5 * segment)
	log.Add(100)
	f := newFixture(t, log, start, log.End())
	for needed := long.Start + 2*segment; needed < long.End; needed += page / 2 {
		require.NoError(t, f.Trim(needed))
		require.Equal(t, f.segmentOf(long.Start), f.Snapshot().Oldest)
		require.FileExists(t, f.Snapshot().Files.Path(long.Start))
	}
	require.NoError(t, f.Trim(long.End))
	require.Equal(t, f.segmentOf(long.End)-segment, f.Snapshot().Oldest)
	require.NoFileExists(t, f.Snapshot().Files.Path(long.Start))
}

func TestStoreStartsInsideRecord(t *testing.T) {
	t.Parallel()
	log := mixedLog()
	for from, first := range map[pg.LSN]wal.Record{start: log.Records[0], start + segment: log.Records[4], log.Records[6].End - segment: log.Records[7]} {
		f := newFixture(t, log, from, log.End())
		f.restart()
		require.Equal(t, log.End(), f.end())
		require.Equal(t, first.Start-wal.SegmentHeaderSize, f.UsableFrom())
	}
}

func TestDifferentWALIsRejected(t *testing.T) {
	t.Parallel()
	log, other := newLog(), newLog()
	log.Add(200)
	other.Add(300)
	f := newFixture(t, log, start, log.End())
	require.ErrorIs(t, f.Append(1, start, other.Bytes(start, other.End())), pg.ErrDiverged)
	f.restart()
	require.Equal(t, log.End(), f.end())
}

// TestDamageNeverLowersThePosition damages flushed WAL before the store has read it.
func TestDamageNeverLowersThePosition(t *testing.T) {
	t.Parallel()
	log := newLog()
	record := log.Add(2 * page)
	log.Add(100)
	for _, at := range []pg.LSN{record.Start, record.Start + 1, record.Start + 2, record.Start + 100, start + page + 8, record.End + 50} {
		f := newFixture(t, log, start, record.Start)
		log.Bytes(at, at+1)[0] ^= 0x10
		f.receive(log.End())
		log.Bytes(at, at+1)[0] ^= 0x10
		require.ErrorIs(t, f.Close(), pg.ErrCorrupt, at)
		_, err := Open(host.User{}, f.dir, noLimit)
		require.ErrorIs(t, err, pg.ErrCorrupt, at)
	}
}

func TestFailedFlushIsFinal(t *testing.T) {
	t.Parallel()
	log := newLog()
	f := newFixture(t, log, start, log.End())
	before, working := f.Flushed(), f.syncData
	f.receive(log.Add(100).End)
	for _, f.syncData = range []func(*os.File) error{func(*os.File) error { return os.ErrInvalid }, working} {
		_, err := f.Sync()
		require.ErrorIs(t, err, os.ErrInvalid)
		require.Equal(t, before, f.Flushed())
	}
}
