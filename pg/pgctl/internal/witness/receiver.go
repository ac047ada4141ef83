package witness

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

// receiver streams WAL from one upstream into the store of a witness.
type receiver struct {
	peers   *peer.Client
	store   *walstore.Store
	up      pg.Upstream
	timeout time.Duration // see Config.StreamTimeout
	// until, if not zero, makes this a copy that ends at that position and acknowledges nothing.
	until pg.LSN
	// onStream, if not nil, is called whenever streaming starts on a timeline.
	onStream func(pg.Timeline)

	session  *client.Session
	lineage  pg.Lineage    // the upstream's, when the current stream started
	start    pg.LSN        // the first position that was requested
	received atomic.Uint64 // the end of the WAL that this connection has delivered
}

// errCopied ends the stream of a copy.
var errCopied = errors.New("the copy is complete")

// run streams over one connection until it fails or ctx is done. It follows the upstream across
// timelines.
func (r *receiver) run(ctx context.Context) error {
	session, err := r.peers.Dial(ctx, r.up, peer.Physical, r.up.Name)
	if err != nil {
		return err
	}
	r.session = session
	conn := session.Conn
	defer conn.Conn().Close() //nolint:errcheck // the connection may be broken
	defer context.AfterFunc(ctx, func() { _ = conn.Conn().Close() })()
	r.start = r.store.StreamStart()
	r.received.Store(uint64(r.start))
	for err == nil {
		var timeline pg.Timeline
		if timeline, err = r.nextTimeline(ctx); err == nil {
			err = r.stream(timeline)
		}
	}
	return client.WithCause(ctx, err)
}

// nextTimeline checks that the upstream continues the stored WAL, and returns the timeline to
// request.
func (r *receiver) nextTimeline(ctx context.Context) (_ pg.Timeline, err error) {
	ctx, cancel := r.peers.WithStatementTimeout(ctx, "identification of "+r.up.Address())
	defer cancel()
	var remote pg.Remote
	identifyErr := peer.IdentifySystem(ctx, r.session, &remote)
	scanErr := r.store.Scan() // reads only the local WAL
	if err := errors.Join(identifyErr, scanErr); err != nil {
		return 0, err
	}
	own := r.store.Snapshot()
	if remote.SystemID != own.SystemID {
		return 0, &pg.FaultError{Kind: pg.ErrForeign, Address: r.up.Address(), Err: fmt.Errorf("system identifier %s instead of %s", remote.SystemID, own.SystemID)}
	}
	if remote.Lineage.History, err = peer.FetchHistory(ctx, r.session, r.up.Address(), remote.Lineage.Timeline); err != nil {
		return 0, err
	}
	if own.End != 0 && !remote.Lineage.Contains(own.Position()) {
		return 0, fmt.Errorf("%s is not part of timeline %d of %s", own.Position(), remote.Lineage.Timeline, r.up.Address())
	}
	// A standby sends the beginning of a record, and abandons it when it is promoted. Only a new
	// connection discards those bytes, and makes the upstream forget that they were acknowledged.
	if end := remote.Lineage.End(own.Timeline); end != 0 && end < r.store.Flushed() {
		return 0, fmt.Errorf("timeline %d of %s starts at %s, before the end of an incomplete record", remote.Lineage.Timeline, r.up.Address(), end)
	}
	// A standby that catches up from the witness requests the same history files.
	err = r.peers.CopyHistories(ctx, r.session, remote.Lineage.Timeline, own.Files.Directory)
	r.lineage = remote.Lineage
	return r.segmentTimeline(), err
}

// segmentTimeline returns the last timeline in the segment that is received next. Its file also
// contains the WAL of the earlier timelines, whose own files a server that archives renames when it
// is promoted.
func (r *receiver) segmentTimeline() pg.Timeline {
	at := pg.LSN(r.received.Load())
	size := pg.LSN(r.store.Snapshot().SegmentSize)
	return r.lineage.Owner(at - at%size + size)
}

// stream receives the WAL of one timeline. It returns nil when that timeline has ended.
func (r *receiver) stream(timeline pg.Timeline) error {
	slot := ""
	start := pg.LSN(r.received.Load())
	if r.up.Slot != "" {
		slot = "SLOT " + pgquote.Identifier(r.up.Slot) + " "
	}
	err := r.send(&pgproto3.Query{String: fmt.Sprintf("START_REPLICATION %sPHYSICAL %s TIMELINE %d", slot, start-start%peer.MaxSendSize, timeline)})
	for err == nil {
		var message pgproto3.BackendMessage
		switch message, err = r.receive(); message.(type) {
		case *pgproto3.CopyBothResponse:
			if err = r.copyWAL(timeline); err == nil {
				err = r.send(&pgproto3.CopyDone{})
			}
		case *pgproto3.ReadyForQuery:
			return nil
		}
	}
	return err
}

// copyWAL appends WAL until the upstream ends the stream. Another goroutine flushes it, so that
// each flush covers everything that arrived during the previous one.
func (r *receiver) copyWAL(timeline pg.Timeline) (err error) {
	if r.onStream != nil {
		r.onStream(timeline)
	}
	var flusher sync.WaitGroup
	var flushErr error
	due := make(chan struct{}, 1)
	flusher.Go(func() {
		flushErr = r.flush(due)
		if flushErr != nil {
			_ = r.session.Conn.Conn().Close() // interrupts receive
		}
	})
	defer func() {
		close(due)
		if err != nil {
			_ = r.session.Conn.Conn().Close() // interrupts send
		}
		flusher.Wait()
		if err == nil {
			err = flushErr
		}
	}()
	for report := true; ; {
		if report {
			select {
			case due <- struct{}{}:
			default:
			}
		}
		received, err := r.receive()
		switch message := received.(type) {
		case *pgproto3.CopyData:
			report, err = r.handle(message)
		case *pgproto3.CopyDone:
			return nil
		case *pgproto3.CommandComplete:
			err = errors.New("the upstream has shut down")
		}
		if client.SQLState(err) == client.UndefinedFile && r.segmentTimeline() != timeline {
			return nil // the stream continues with the file of a later timeline
		}
		if err != nil {
			return err
		}
	}
}

// handle processes a message of the stream, and reports whether a status update is due.
func (r *receiver) handle(message *pgproto3.CopyData) (report bool, err error) {
	start, data, ok := client.ParseWALData(message)
	if !ok {
		return client.RequestsReply(message), nil
	}
	if err := r.append(start, data); err != nil {
		return false, err
	}
	end := start + pg.LSN(len(data))
	r.received.Store(max(r.received.Load(), uint64(end)))
	if r.until == 0 {
		return true, nil
	}
	if end >= r.until {
		if _, err := r.store.Sync(); err != nil || r.store.Scan() != nil || r.store.Snapshot().End != 0 {
			return false, errors.Join(err, r.store.Err(), errCopied)
		}
	}
	return false, nil
}

// append stores each part of the data under the timeline that wrote it.
func (r *receiver) append(at pg.LSN, data []byte) error {
	for len(data) > 0 {
		timeline := r.lineage.Owner(at + 1)
		part := data
		if end := r.lineage.End(timeline); end != 0 {
			part = data[:min(pg.LSN(len(data)), end-at)]
		}
		if err := r.store.Append(timeline, at, part); err != nil {
			return err
		}
		at += pg.LSN(len(part))
		data = data[len(part):]
	}
	return nil
}

// flush flushes and acknowledges the WAL whenever that is due, until the channel is closed. It also
// requests a keepalive message from an idle upstream.
func (r *receiver) flush(due <-chan struct{}) error {
	ticker := time.NewTicker(r.timeout / 4)
	defer ticker.Stop()
	for open := true; open; {
		ping := false
		select {
		case _, open = <-due:
		case <-ticker.C:
			ping = true
		}
		// Stored WAL is acknowledged only as far as this connection has shown it to be the
		// upstream's.
		received := pg.LSN(r.received.Load())
		flushed, err := r.store.Sync()
		flushed = min(flushed, received)
		if r.until != 0 || received == r.start {
			flushed = 0
		}
		if err == nil {
			err = r.send(client.FlushReport(flushed, time.Now(), ping))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *receiver) receive() (pgproto3.BackendMessage, error) {
	_ = r.session.Conn.Conn().SetReadDeadline(time.Now().Add(r.timeout)) // fails only on a closed connection
	message, err := r.session.Conn.Frontend().Receive()
	if failure, ok := message.(*pgproto3.ErrorResponse); ok {
		return nil, pgconn.ErrorResponseToPgError(failure)
	}
	return message, err
}

// send writes to the connection directly, because another goroutine may be receiving.
func (r *receiver) send(message pgproto3.FrontendMessage) error {
	data, err := message.Encode(nil)
	if err != nil {
		return err
	}
	conn := r.session.Conn.Conn()
	_ = conn.SetWriteDeadline(time.Now().Add(r.timeout)) // fails only on a closed connection
	_, err = conn.Write(data)
	return err
}
