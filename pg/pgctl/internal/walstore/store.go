// Package walstore keeps the WAL of a witness.
//
// A store is a directory with witness.json and pg_wal. The files in pg_wal have PostgreSQL's names
// and format, so pg_waldump and a restore_command can read them.
package walstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

const (
	format    = 1
	stateFile = "witness.json"
	spareFile = "spare" // an old segment that can be reused
	nextFile  = "next"  // a segment that is being prepared
)

// Origin describes the server that wrote the WAL.
type Origin struct {
	SystemID    string `json:"system_id"`
	Version     string `json:"server_version"`
	SegmentSize uint64 `json:"segment_size"`
	PageSize    uint64 `json:"page_size"`
}

// State is the content of witness.json.
type State struct {
	Format int `json:"format"`
	Origin
	Timeline pg.Timeline `json:"timeline"` // the timeline of the file that receives new WAL
	Oldest   pg.LSN      `json:"oldest"`   // the start of the first segment
	Last     pg.LSN      `json:"last"`     // the start of the last complete record, or zero
	End      pg.LSN      `json:"end"`      // the end of that record
	// Clean is true if no complete record follows End. It is cleared before any WAL is added.
	Clean bool `json:"clean"`
}

// Store is an open store. Only one goroutine at a time may call Append, EndStream and Close. The
// other methods may be called at any time.
type Store struct {
	dir      string
	user     host.User
	geometry wal.Geometry
	limit    func() uint64 // the maximum size of the WAL, or zero
	syncData func(*os.File) error
	// usableFrom is the end of the record whose beginning the store lacked when it was opened.
	usableFrom pg.LSN

	written, flushed atomic.Uint64

	syncMu sync.Mutex // protects file against Sync
	file   *os.File   // the segment that contains written, or nil

	scanMu sync.Mutex // serializes Scan, Trim and changes of the timeline
	saved  State      // the content of witness.json; protected by scanMu

	mu      sync.Mutex // protects the fields below; never held while blocking
	state   State
	lineage pg.Lineage
	failure error // the error that made the store unusable
}

// ReadState returns the saved state of the store in dir, or pg.ErrNoData.
func ReadState(dir string) (State, error) {
	path := filepath.Join(dir, stateFile)
	state, found, err := host.NewStateFile[State](host.User{}, path).Read()
	switch {
	case err == nil && !found:
		return state, pg.ErrNoData
	case errors.Is(err, host.ErrDamaged), err == nil && (state.SegmentSize == 0 || state.PageSize == 0):
		return state, &pg.FaultError{Kind: pg.ErrCorrupt, Path: path, Err: err}
	case err == nil && state.Format > format:
		return state, &pg.FaultError{Kind: pg.ErrUnsupported, Path: path, Err: fmt.Errorf("format %d is too new", state.Format), Remedy: "upgrade pghad"}
	}
	return state, err
}

func newStore(user host.User, dir string, state State, limit func() uint64) (*Store, error) {
	lineage, err := datadir.ReadLineage(WALDir(dir), state.Timeline)
	if err != nil {
		return nil, err
	}
	s := &Store{
		dir: dir, user: user, limit: limit, syncData: host.SyncData, state: state, saved: state,
		geometry: wal.Geometry{Segment: state.SegmentSize, Page: state.PageSize}, lineage: lineage,
	}
	s.setPosition(max(state.End, state.Oldest))
	return s, nil
}

// Create creates a store whose WAL begins with the segment at the given position. The limit
// function returns the maximum size of the WAL, or zero.
func Create(user host.User, dir string, origin Origin, start pg.LSN, limit func() uint64) (*Store, error) {
	if err := user.MakeDir(WALDir(dir), 0o700); err != nil {
		return nil, err
	}
	return newStore(user, dir, State{Format: format, Origin: origin, Oldest: start}, limit)
}

// Open opens an existing store. It returns pg.ErrCorrupt if the WAL ends before the saved position,
// because the witness may have acknowledged that WAL.
func Open(user host.User, dir string, limit func() uint64) (*Store, error) {
	state, err := ReadState(dir)
	if err != nil {
		return nil, err
	}
	s, err := newStore(user, dir, state, limit)
	if err != nil {
		return nil, err
	}
	if err := s.CheckTail(); err != nil {
		return s, err
	}
	files := s.Snapshot().Files
	// Damage to old WAL does not affect the position. It is reported when that WAL is requested.
	_, _ = files.Reader().ScanFrom(state.Oldest, state.End, func(first wal.Record) bool {
		s.usableFrom = first.Start - wal.SegmentHeaderSize // a page header may precede the record
		return false
	})
	if state.Clean {
		return s, nil
	}
	files.Limit = 1 << 63
	last, _, err := files.Last(state.Last)
	if err != nil {
		return nil, err
	}
	if err := s.pad(last); err != nil {
		return nil, err
	}
	// The WAL after the saved position may be only in the page cache. After a failed fsync, the
	// kernel no longer knows that, so the WAL is written again.
	for at := state.End; at < last.End; at = s.segmentOf(at) + s.segmentSize() {
		if err := rewrite(files.Path(at)); err != nil {
			return nil, err
		}
	}
	s.state.Last = last.Start
	s.state.End = last.End
	s.setPosition(last.End)
	return s, nil
}

// CheckTail verifies the records in the segment of the last record.
func (s *Store) CheckTail() error {
	now := s.Snapshot()
	last, _, err := now.Files.Last(s.segmentOf(now.Last))
	if err == nil && (last.End != now.End || now.End == 0) {
		err = fmt.Errorf("the WAL is valid only up to %s, but was flushed up to %s", max(last.End, s.segmentOf(now.Last)), now.End)
	}
	return s.damaged(err)
}

// damaged marks the store as unusable if err is not nil.
func (s *Store) damaged(err error) error {
	if err == nil {
		return nil
	}
	if !errors.Is(err, fs.ErrPermission) {
		err = &pg.FaultError{Kind: pg.ErrCorrupt, Path: WALDir(s.dir), Err: err}
	}
	return s.fail(err)
}

func (s *Store) fail(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure == nil {
		s.failure = err
	}
	return s.failure
}

// Err returns the reason why the store has become unusable, or nil. The position of such a store
// may be lower than one that the witness has acknowledged.
func (s *Store) Err() error { return s.fail(nil) }

// Snapshot describes the stored WAL at one time.
type Snapshot struct {
	State
	Files wal.Files // the complete records
}

// Position returns the end of the last complete record.
func (s Snapshot) Position() pg.Position {
	return pg.Position{Timeline: s.Files.Lineage.Owner(s.End), LSN: s.End}
}

func (s Snapshot) lastRecord() wal.Record { return wal.Record{Start: s.Last, End: s.End} }

// Snapshot returns the state as of the last Scan.
func (s *Store) Snapshot() Snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	files := wal.Files{Directory: WALDir(s.dir), Geometry: s.geometry, Lineage: s.lineage, Limit: s.state.End}
	return Snapshot{State: s.state, Files: files}
}

// UsableFrom returns the lowest position from which a standby can catch up. If the first segment
// starts inside a record, the rest of that record is of no use, because a standby whose WAL ends
// there requests the whole record.
func (s *Store) UsableFrom() pg.LSN { return max(s.usableFrom, s.Snapshot().Oldest) }

// Flushed returns the end of the durable WAL, which may be inside a record.
func (s *Store) Flushed() pg.LSN { return pg.LSN(s.flushed.Load()) }

// Scan finds the last complete record of the durable WAL. It reads the new WAL back from the files,
// so it notices if they were removed or damaged.
func (s *Store) Scan() error {
	s.scanMu.Lock()
	defer s.scanMu.Unlock()
	return s.scan()
}

func (s *Store) scan() error {
	now := s.Snapshot()
	now.Files.Limit = s.Flushed()
	if err := s.Err(); err != nil || now.Files.Limit <= max(now.End, now.Oldest) {
		return err
	}
	// A long record is read only once, when it is complete.
	if now.End != 0 {
		if pending, err := now.Files.EndsInRecord(now.lastRecord()); pending || err != nil {
			return s.damaged(err)
		}
	}
	last, intact, err := now.Files.Last(max(now.Last, now.Oldest))
	if err == nil && !intact && max(last.End, now.End) != 0 { // a new store may start with the rest of a record
		err = fmt.Errorf("invalid WAL between %s and %s", max(last.End, now.Last), now.Files.Limit)
	}
	if err != nil {
		return s.damaged(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.Last = last.Start
	s.state.End = last.End
	return nil
}

// save changes the state and writes it to witness.json. The caller holds scanMu.
func (s *Store) save(change func(*State)) error {
	state := s.Snapshot().State
	change(&state)
	if state == s.saved {
		return nil
	}
	if err := host.NewStateFile[State](s.user, filepath.Join(s.dir, stateFile)).Write(state); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = state
	s.saved = state
	return nil
}

// EndStream flushes the WAL and forgets an incomplete last record, so that the next stream
// continues at the end of a record.
func (s *Store) EndStream() error {
	err := s.closeSegment()
	s.scanMu.Lock()
	defer s.scanMu.Unlock()
	// The scan must follow closeSegment, which flushes the WAL. It is safe after a failure too,
	// because it reads only flushed WAL.
	err = errors.Join(err, s.scan())
	if err == nil {
		err = s.completePadding()
	}
	if err == nil {
		now := s.Snapshot()
		s.setPosition(max(now.End, now.Oldest))
	}
	return err
}

// completePadding adds the last record if only its padding is missing. PostgreSQL replays such a
// record, and Open would find it after a crash. The caller holds scanMu.
func (s *Store) completePadding() error {
	now := s.Snapshot()
	now.Files.Limit = s.Flushed()
	if now.End == 0 || now.End >= now.Files.Limit {
		return nil
	}
	if pending, err := now.Files.EndsInRecord(now.lastRecord()); pending || err != nil {
		return s.damaged(err)
	}
	var next wal.Record
	_, err := now.Files.Reader().ScanAfter(now.lastRecord(), func(r wal.Record) bool { next = r; return false })
	if err != nil || next.End == 0 || next.DataEnd > now.Files.Limit {
		return s.damaged(err)
	}
	if err := s.pad(next); err != nil {
		return s.fail(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.Last = next.Start
	s.state.End = next.End
	return nil
}

// Close is like EndStream, and also saves the position as final. The store can still be used.
func (s *Store) Close() error {
	err := s.EndStream()
	s.scanMu.Lock()
	defer s.scanMu.Unlock()
	if errors.Is(err, pg.ErrCorrupt) {
		// Otherwise Open would take the damage for the end of the WAL, and the witness would vote
		// with a position below the one that it has acknowledged.
		_ = s.save(func(state *State) { state.End = max(state.End, s.Flushed()) }) // fails if the directory is gone
	}
	if err != nil {
		return err
	}
	return s.save(func(state *State) { state.Clean = true })
}

func (s *Store) setPosition(at pg.LSN) {
	s.written.Store(uint64(at))
	s.flushed.Store(uint64(at))
}

func (s *Store) segmentSize() pg.LSN        { return pg.LSN(s.geometry.Segment) }
func (s *Store) segmentOf(at pg.LSN) pg.LSN { return at - at%s.segmentSize() }
