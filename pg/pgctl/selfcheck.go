package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg/pgctl/internal/client"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
)

// selfChecks verifies that the server can write.
type selfChecks struct {
	*base
	sessions *sessions
	writing  *selfWrite    // the write of the current or a timed-out check; protected by mu
	lastXID  atomic.Uint64 // the transaction ID of the last write
}

// selfWrite tracks the test write that a self-check performs.
type selfWrite struct {
	since time.Time
	late  bool          // a check timed out waiting for it; protected by Controller.mu
	done  chan struct{} // closed when the write finishes
	err   error         // valid once done is closed
}

func (w *selfWrite) over() bool {
	select {
	case <-w.done:
		return true
	default:
		return false
	}
}

func (s *selfChecks) selfCheck(ctx context.Context) error {
	ctx, cancel := timectx.With(ctx, s.clock, s.cfg.SelfCheckTimeout, "test write on the local server")
	defer cancel()
	w, err := s.selfWrite()
	if err != nil {
		return err
	}
	select {
	case <-w.done:
	case <-ctx.Done():
		s.mu.Lock()
		w.late = true
		s.mu.Unlock()
		return context.Cause(ctx)
	}
	s.mu.Lock()
	if s.writing == w {
		s.writing = nil
	}
	s.mu.Unlock()
	if w.err != nil && client.SQLState(w.err) != client.TooManyConnections { // a server that reports too many connections is alive
		return w.err
	}
	return client.Probe(ctx, s.cfg.socketPath())
}

// selfWrite returns the test write that a self-check should wait for. That is the write in
// progress, a write that succeeded after its check timed out, or else a new write.
func (s *selfChecks) selfWrite() (*selfWrite, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.writing
	switch {
	case s.closed:
		return nil, process.ErrClosed
	case w != nil && w.late && !w.over():
		return nil, fmt.Errorf("the write that started at %s has not finished", w.since.Format(time.RFC3339))
	case w != nil && (!w.late || w.err == nil):
		return w, nil
	}
	w = &selfWrite{since: s.clock.Now(), done: make(chan struct{})}
	s.writing = w
	s.tasks.Go(func() {
		defer close(w.done)
		w.err = s.sessions.withProbe(s.lifetime, "session", func(p *probe) error {
			row, err := p.Row(s.lifetime, "SELECT txid_current(), pg_logical_emit_message(true, 'pghad', 'self-check')")
			if err != nil {
				return err
			}
			xid, err := strconv.ParseUint(row[0], 10, 64)
			if s.lastXID.Swap(xid)+1 != xid { // another transaction has written since the last check
				s.clientWrites.Add(1)
			}
			return err
		})
		if err := s.probeDataDir(); err != nil {
			w.err = err
		}
	})
	return w, nil
}

// probeFile is written by each self-check, because WAL may be on a different disk than the data.
// PostgreSQL's tools and backup programs skip names that begin with pgsql_tmp.
const probeFile = "base/pgsql_tmp.pghad"

// probeDataDir writes one byte to the data directory and flushes it. A full disk is not a failure
// here; Status reports it.
func (s *selfChecks) probeDataDir() error {
	path := s.dataPath(probeFile)
	f, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NOFOLLOW|syscall.O_DSYNC, 0) //nolint:gosec // in the configured directory
	switch {
	case errors.Is(err, os.ErrNotExist):
		err = s.cfg.account.WriteFile(path, []byte{'\n'})
	case err == nil:
		_, err = f.Write([]byte{'\n'})
		err = errors.Join(err, f.Close())
	}
	if err == nil || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return nil
	}
	return fmt.Errorf("could not write to the data directory: %w", err)
}
