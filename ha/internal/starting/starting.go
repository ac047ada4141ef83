// Package starting tracks the restart of a crashed primary, which runs in the background while the
// leader does its other work.
package starting

import (
	"context"
	"time"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/pg"
)

// Start is a restart in progress. It can take minutes if there is much WAL to replay. A nil Start
// means that no restart is in progress.
type Start struct {
	done  chan struct{} // closed when the start has finished; err is then valid
	err   error
	began time.Time
	file  string    // the WAL file that recovery has reached
	moved time.Time // when recovery reached that file
}

// Begin calls the start function in a goroutine, which it creates with the run function. It calls
// the ended function when start has returned.
func Begin(now time.Time, run func(func()), start func() error, ended func()) *Start {
	s := &Start{done: make(chan struct{}), began: now, moved: now}
	run(func() {
		s.err = start()
		close(s.done)
		ended()
	})
	return s
}

// Await waits until the start has finished or ctx is done, and returns the result of Ended.
func (s *Start) Await(ctx context.Context) (ended bool, err error) {
	select {
	case <-s.done:
	case <-ctx.Done():
	}
	return s.Ended()
}

// Ended reports whether the start has finished, and returns its error.
func (s *Start) Ended() (bool, error) {
	if s == nil {
		return false, nil
	}
	select {
	case <-s.done:
		return true, s.err
	default:
		return false, nil
	}
}

// Progress returns the progress of the recovery. If s is nil, it returns the amount of WAL that a
// start would have to replay.
func (s *Start) Progress(now time.Time, server pg.Status, disk pg.OnDisk) lead.Recovery {
	if s == nil {
		return lead.Recovery{Total: disk.Unreplayed}
	}
	if server.Recovering != s.file {
		s.file, s.moved = server.Recovering, now
	}
	return lead.Recovery{
		Runs: true, Total: server.Recovery.Total, Done: server.Recovery.Done, For: now.Sub(s.began), StalledFor: now.Sub(s.moved),
		Checkpointing: s.file == "" && s.moved != s.began,
	}
}
