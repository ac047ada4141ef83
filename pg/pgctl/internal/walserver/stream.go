package walserver

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

const (
	chunkSize         = 128 << 10 // as in PostgreSQL; a multiple of every page size
	pollInterval      = 100 * time.Millisecond
	keepaliveInterval = time.Second
)

// stream is the state of one START_REPLICATION command.
type stream struct {
	*session
	timeline pg.Timeline
	sent     pg.LSN
	verified wal.Record // the last record that was found valid, or zero
	sentAt   time.Time
}

func (c *session) startReplication(position, timeline string) (err error) {
	now := c.Store.Snapshot()
	s := &stream{session: c, timeline: now.Position().Timeline}
	if s.sent, err = pg.ParseLSN(position); err == nil && timeline != "" {
		s.timeline, err = pg.ParseTimeline(timeline)
	}
	switch {
	case err != nil:
		return &protocolError{protocolViolation, err.Error()}
	case s.sent > now.End || !now.Files.Lineage.Contains(pg.Position{Timeline: s.timeline, LSN: s.sent}):
		text := fmt.Sprintf("requested starting point %s on timeline %d is not in the WAL of the witness, which ends at %s", s.sent, s.timeline, now.Position())
		return &protocolError{client.NotInPrerequisiteState, text}
	case s.sent < now.Oldest:
		return &protocolError{client.UndefinedFile, fmt.Sprintf("requested starting point %s is before the WAL of the witness, which starts at %s", s.sent, now.Oldest)}
	}
	if err := c.send(&pgproto3.CopyBothResponse{}); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- c.awaitCopyDone() }() // returns when the connection is closed, at the latest
	return s.run(ended)
}

// awaitCopyDone reads the standby's reports, which the witness does not need, until it ends the
// stream.
func (c *session) awaitCopyDone() error {
	_ = c.conn.SetReadDeadline(time.Time{}) // a dead standby is noticed by the keepalive messages
	for {
		received, err := c.backend.Receive()
		switch received.(type) {
		case *pgproto3.CopyData:
		case *pgproto3.CopyDone:
			return nil
		default:
			return errors.Join(err, io.EOF)
		}
	}
}

// run sends WAL until the timeline has ended or the standby stops.
func (s *stream) run(ended <-chan error) error {
	for {
		now := s.Store.Snapshot()
		limit := now.End
		next := pg.Timeline(0)
		if s.timeline != now.Position().Timeline {
			limit = now.Files.Lineage.End(s.timeline)
			next = now.Files.Lineage.Owner(limit + 1)
		}
		var err error
		pause := time.Duration(0)
		switch {
		case s.sent < limit:
			err = s.sendChunk(now, limit)
		case next != 0:
			return s.endTimeline(ended, next, limit)
		default:
			err = s.idle(limit)
			pause = pollInterval
		}
		if err != nil {
			return err
		}
		select {
		case err := <-ended:
			return errors.Join(err, s.send(&pgproto3.CopyDone{}))
		case <-time.After(pause):
		}
	}
}

func (s *stream) idle(end pg.LSN) error {
	if err := s.Store.Scan(); err != nil {
		return &protocolError{dataCorrupted, err.Error()}
	}
	if time.Since(s.sentAt) < keepaliveInterval {
		return nil
	}
	s.sentAt = time.Now()
	return s.send(client.Keepalive(end, s.sentAt))
}

func (s *stream) sendChunk(now walstore.Snapshot, limit pg.LSN) error {
	files := now.Files
	end := min(limit, s.sent-s.sent%chunkSize+chunkSize)
	data := make([]byte, end-s.sent)
	err := s.verify(now, end)
	if err == nil {
		err = wal.ReadAt(files.Path(s.sent), data, int64(uint64(s.sent)%files.Geometry.Segment)) //nolint:gosec // less than the segment size
	}
	if err != nil {
		s.Logger.Error("could not send WAL to a standby", "client", s.conn.RemoteAddr().String(), "error", err)
		return &protocolError{dataCorrupted, "the WAL of the witness is damaged: " + err.Error()}
	}
	start := s.sent
	s.sent = end
	s.sentAt = time.Now()
	return s.send(client.WALData(start, limit, s.sentAt, data))
}

// verify checks the records up to a position before they are sent. A standby requests its last
// segment from the start, so damaged WAL would overwrite valid WAL there.
func (s *stream) verify(now walstore.Snapshot, end pg.LSN) (err error) {
	if s.verified.End >= end {
		return nil
	}
	const batch = 8 * chunkSize
	files := now.Files
	from := s.verified.End
	visit := func(r wal.Record) bool {
		s.verified = wal.Record{Start: r.Start, End: r.End}
		return r.End < min(end+batch, files.Limit)
	}
	if from != 0 {
		_, err = files.Reader().ScanAfter(s.verified, visit)
	} else if from, err = files.SegmentOfRecord(s.sent + wal.SegmentHeaderSize); err == nil {
		// The first bytes may belong to a record that starts several segments earlier.
		from = max(now.Oldest, min(from, s.sent-s.sent%pg.LSN(files.Geometry.Segment)))
		_, err = files.Reader().ScanFrom(from, files.Limit, visit)
	}
	if err == nil && s.verified.End < end {
		at := max(from, s.verified.End)
		err = fmt.Errorf("invalid record at %s in %s", at, files.Path(at))
	}
	return err
}

// endTimeline ends the stream and reports the timeline that the standby must request next.
func (s *stream) endTimeline(ended <-chan error, next pg.Timeline, at pg.LSN) error {
	if err := s.send(&pgproto3.CopyDone{}); err != nil {
		return err
	}
	_ = s.conn.SetReadDeadline(time.Now().Add(idleTimeout)) // fails only on a closed connection
	if err := <-ended; err != nil {
		return err
	}
	s.row("next_tli", next.String(), "next_tli_startpos", at.String())
	return s.send(&pgproto3.CommandComplete{CommandTag: []byte("START_STREAMING")})
}
