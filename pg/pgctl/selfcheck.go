package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// selfChecks verifies that the server can write.
type selfChecks struct {
	*base
	server   *server
	sessions *sessions

	// Only the write in progress uses these fields.
	lastXID uint64 // the transaction ID of the last write
	pending pendingMarker

	backend   atomic.Int64 // the PID of the session that performed the last write
	executing atomic.Bool  // that session is executing the write
	probing   atomic.Bool  // probeDataDir is running
	load      process.LoadMeter

	// The following fields are protected by mu.
	writing  *selfWrite  // the write of the current or a timed-out check
	children []int       // the postmaster's children before it last forked for a check; nil if it failed to
	refusal  string      // PostgreSQL's message if the last write could not get a transaction ID
	refuser  *postmaster // the server that sent that message
}

// pendingMarker is the oldest record of a self-check that is not known to be flushed.
type pendingMarker struct {
	server *postmaster
	end    pg.LSN
	since  time.Time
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
	err := s.awaitCheck(ctx)
	server := s.server.running()
	if !s.isTimeout(err, server) || server == nil {
		return err
	}
	// A probe of the data directory that is still running points to the disk instead of the load.
	if !s.probing.Load() && s.load.Overloaded(server.pid) {
		return fmt.Errorf("%w: %w", pg.ErrOverloaded, err)
	}
	return err
}

// isTimeout reports whether a check failed because the server did not respond in time.
func (s *selfChecks) isTimeout(err error, server *postmaster) bool {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, errStillWriting) {
		return true
	}
	return errors.Is(err, pg.ErrNoSessions) && s.server.sessionFailure(server) == sessionTimeout
}

var errStillWriting = errors.New("has not finished")

func (s *selfChecks) awaitCheck(ctx context.Context) error {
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
	return s.checkPostmaster(ctx)
}

// checkPostmaster verifies that the postmaster can start a backend, which a write in an existing
// session does not show. A fork is expensive, so it is skipped while nothing can have changed.
func (s *selfChecks) checkPostmaster(ctx context.Context) error {
	server, err := s.server.requireRunning()
	if err != nil {
		return err
	}
	s.mu.Lock()
	known := s.children
	s.mu.Unlock()
	children := process.Children(server.pid)
	if !s.isPostmasterIdle(server, known, children) {
		err = client.Probe(ctx, s.cfg.socketPath())
	}
	if err != nil {
		children = nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.children = children
	return err
}

// isPostmasterIdle reports whether the postmaster is waiting for connections, and has no children
// except the known ones and the backend of the self-check.
func (s *selfChecks) isPostmasterIdle(server *postmaster, known, children []int) bool {
	own := int(s.backend.Load())
	if _, err := os.Stat(s.cfg.socketPath()); err != nil {
		return false
	}
	// A postmaster that is suspended, blocked or failing to accept connections is not in its event
	// loop.
	if !process.AwaitsEvents(server.pid) {
		return false
	}
	// A backend that hangs while it starts, for example on a blocked log, remains as a new child.
	isNew := func(pid int) bool {
		_, found := slices.BinarySearch(known, pid)
		return !found && pid != own
	}
	return children != nil && !slices.ContainsFunc(children, isNew)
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
		return nil, fmt.Errorf("the write that started at %s %w", w.since.Format(time.RFC3339), errStillWriting)
	case w != nil && (!w.late || w.err == nil):
		return w, nil
	}
	w = &selfWrite{since: s.clock.Now(), done: make(chan struct{})}
	s.writing = w
	s.tasks.Go(func() {
		defer close(w.done)
		w.err = s.sessions.withProbe(s.lifetime, "session", s.write)
		if w.err != nil && !errors.Is(w.err, pg.ErrNoSessions) && !s.server.sessionFailure(s.server.running()).IsZero() {
			w.err = fmt.Errorf("%w: %w", pg.ErrNoSessions, w.err)
		}
		if err := s.probeDataDir(); err != nil {
			w.err = err
		}
	})
	return w, nil
}

// write commits a transaction, as a client would. That costs one transaction ID, but PostgreSQL 16 and
// earlier have no other cheap way to wait for a WAL flush.
func (s *selfChecks) write(p *probe) error {
	s.backend.Store(int64(p.Conn.PID()))
	s.executing.Store(true)
	row, err := p.Row(s.lifetime, "SELECT txid_current(), pg_logical_emit_message(true, 'pghad', 'self-check')")
	s.executing.Store(false)
	if err != nil {
		refusal, err := xidRefusal(s.lifetime, p.Session, err)
		if err != nil {
			return err
		}
		s.noteRefusal(p.server, refusal)
		return s.writeWithoutXID(p)
	}
	s.noteRefusal(nil, "")
	xid, err := strconv.ParseUint(row[0], 10, 64)
	if s.lastXID+1 != xid { // another transaction has written since the last check
		s.clientWrites.Add(1)
		s.sessions.lastClientWrite.Store(new(s.clock.Now()))
	}
	s.lastXID = xid
	return err
}

// writeWithoutXID verifies that a server at the wraparound limit still flushes WAL, because a disk
// failure must cause a failover in that state too. The WAL writer's delay can exceed the timeout of a
// check, so each check verifies the record of an earlier one instead of waiting for its own.
func (s *selfChecks) writeWithoutXID(p *probe) error {
	marker, err := writeAsyncMarker(s.lifetime, p.Session, "self-check")
	switch {
	case err != nil:
		return err
	case s.pending.server != p.server || marker.flushed >= s.pending.end:
		s.pending = pendingMarker{p.server, marker.end, s.clock.Now()}
	case s.clock.Since(s.pending.since) > marker.within:
		return fmt.Errorf("the WAL that was written at %s has not been flushed", s.pending.since.Format(time.RFC3339))
	}
	return nil
}

func (s *selfChecks) noteRefusal(server *postmaster, message string) {
	s.mu.Lock()
	before := s.refusal
	s.refuser = server
	s.refusal = message
	s.mu.Unlock()
	switch {
	case message != "" && before == "":
		s.log.Error("PostgreSQL refuses writes; not failing over, because every node has the same limit", "error", message)
	case message == "" && before != "":
		s.log.Info("PostgreSQL is assigning transaction IDs again")
	}
}

// lastRefusal returns PostgreSQL's message if the last write on a server could not get a transaction
// ID, and "" otherwise.
func (s *selfChecks) lastRefusal(server *postmaster) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refuser != server {
		return ""
	}
	return s.refusal
}

// probeFile is written by each self-check, because WAL may be on a different disk than the data.
// PostgreSQL's tools and backup programs skip names that begin with pgsql_tmp.
const probeDir, probeFile = "base", "pgsql_tmp.pghad"

// probeDataDir verifies that the data directory can be written. A full disk is not a failure here;
// Status reports it.
func (s *selfChecks) probeDataDir() error {
	s.probing.Store(true)
	defer s.probing.Store(false)
	switch err := s.writeProbe(probeDir); {
	case err == nil, errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return nil
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("the files of the running server were deleted: %w: %w", pg.ErrNoData, err)
	default:
		return fmt.Errorf("could not write to the data directory: %w", err)
	}
}

// writeProbe writes one byte to a subdirectory of the data directory, and flushes it.
func (b *base) writeProbe(dir string) error {
	path := b.dataPath(filepath.Join(dir, probeFile))
	f, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NOFOLLOW|syscall.O_DSYNC, 0) //nolint:gosec // in the configured directory
	if errors.Is(err, os.ErrNotExist) {
		return b.cfg.account.WriteFile(path, []byte{'\n'})
	}
	if err != nil {
		return err
	}
	_, err = f.Write([]byte{'\n'})
	return errors.Join(err, f.Close())
}
