package walstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

const (
	// minSegments is the smallest limit with which WAL can still be removed and added.
	minSegments = 4
	// maxReserve is the most space that is left free for the agent's state and its store member.
	maxReserve = 1 << 30
)

// sparePath returns the file that becomes the next segment. Reusing an old segment saves writing it
// twice. Its old content is never taken for WAL, because its pages have other addresses.
func (s *Store) sparePath() string { return filepath.Join(s.dir, spareFile) }

// Room returns pg.ErrDiskFull if another segment would exceed the limit or fill the file system.
func (s *Store) Room() error { return s.RoomUpTo(pg.LSN(s.written.Load()) + s.segmentSize()) }

// RoomUpTo is like Room for all segments up to a position.
func (s *Store) RoomUpTo(end pg.LSN) error {
	roundUp := func(at pg.LSN) pg.LSN { return s.segmentOf(at + s.segmentSize() - 1) }
	total := uint64(roundUp(end) - s.Snapshot().Oldest)
	size := uint64(roundUp(end) - roundUp(pg.LSN(s.written.Load())))
	if limit := s.limit(); limit > 0 && total > max(limit, minSegments*s.geometry.Segment) {
		return &pg.FaultError{
			Kind: pg.ErrDiskFull, Path: s.dir, Err: fmt.Errorf("the WAL that other nodes still need has reached the limit of %d MB", limit>>20),
			Remedy: "let the slowest replica catch up, or raise the limit",
		}
	}
	if spare, err := host.Exists(s.sparePath()); spare && size <= s.geometry.Segment || err != nil {
		return err
	}
	free, capacity, err := durable.Space(s.dir)
	if err != nil {
		return s.damagedIfMissing(err)
	}
	if reserve := min(capacity/10, maxReserve); free < reserve+size {
		return &pg.FaultError{
			Kind: pg.ErrDiskFull, Path: s.dir, Err: fmt.Errorf("more WAL would leave less than %d MB free", reserve>>20),
			Remedy: "let the slowest replica catch up, or free up space on the file system",
		}
	}
	return nil
}

// Trim removes the WAL that is not needed by a standby that has received the WAL up to the given
// position, and saves the progress. That position may be inside a record, which the standby then
// requests from its start. At least one segment before the position is kept.
func (s *Store) Trim(needed pg.LSN) error {
	s.scanMu.Lock()
	err := s.scan()
	now := s.Snapshot()
	oldest := s.segmentOf(min(needed-min(needed, s.segmentSize()), now.Last))
	if err == nil && oldest > now.Oldest {
		var record pg.LSN
		record, err = now.Files.SegmentOfRecord(min(needed, now.Last))
		oldest = min(oldest, record)
	}
	if err != nil {
		s.scanMu.Unlock()
		return err
	}
	oldest = max(oldest, now.Oldest)
	if oldest > now.Oldest || s.segmentOf(now.Last) > s.segmentOf(s.saved.Last) {
		err = s.save(func(state *State) { state.Oldest = oldest })
	}
	s.scanMu.Unlock()
	// On a full disk, the state can be saved only after the files have been removed.
	if errors.Is(err, pg.ErrDiskFull) {
		return errors.Join(err, s.removeBefore(min(oldest, s.segmentOf(s.savedLast()))))
	}
	if err != nil || oldest == now.Oldest {
		return err
	}
	return s.removeBefore(oldest)
}

func (s *Store) savedLast() pg.LSN {
	s.scanMu.Lock()
	defer s.scanMu.Unlock()
	return s.saved.Last
}

func (s *Store) removeBefore(oldest pg.LSN) error {
	entries, err := os.ReadDir(WALDir(s.dir))
	for _, entry := range entries {
		if _, end, ok := datadir.SegmentEnd(entry.Name(), s.geometry.Segment); ok && end <= oldest && err == nil {
			if path := filepath.Join(WALDir(s.dir), entry.Name()); isShared(entry) {
				err = os.Remove(path)
			} else {
				err = os.Rename(path, s.sparePath())
			}
		}
	}
	return host.FileFault(WALDir(s.dir), err)
}

// isShared reports whether a file may also belong to a copy of the store; see Link.
func isShared(entry os.DirEntry) bool {
	info, err := entry.Info()
	if err != nil {
		return true
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return !ok || stat.Nlink > 1
}
