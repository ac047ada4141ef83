package peer

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// This file lets a node follow a server whose database it cannot use, for example because of a login
// trigger or a locked catalog. SQL remains the first choice, because it gives better diagnoses and
// does not make the connection look like a standby. A witness uses only these physical queries.

// hungDatabases holds the backoff for each server whose database has not responded, so that not every
// call waits for the timeout before it falls back.
type hungDatabases struct {
	mu      sync.Mutex
	servers map[string]hungDatabase // by address
}

type hungDatabase struct {
	err   error
	since time.Time
	pause time.Duration
}

func (h *hungDatabases) get(up pg.Upstream) hungDatabase {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.servers[up.Address()]
}

func (h *hungDatabases) set(up pg.Upstream, state hungDatabase) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.servers == nil {
		h.servers = map[string]hungDatabase{}
	}
	h.servers[up.Address()] = state
}

// trySQL calls a function that logs in to a server's database. During the backoff, it returns the
// last timeout instead.
func (p *Client) trySQL(up pg.Upstream, use func() error) error {
	const longestPause = 5 * time.Minute
	hung := p.hung.get(up)
	if p.cfg.Clock.Since(hung.since) < hung.pause {
		return hung.err
	}
	err := use()
	if errors.Is(err, context.DeadlineExceeded) {
		p.hung.set(up, hungDatabase{err, p.cfg.Clock.Now(), min(2*max(hung.pause, 2*p.cfg.ConnectTimeout), longestPause)})
	} else {
		p.hung.set(up, hungDatabase{})
	}
	return err
}

// WithFallback calls a function with SQL. If the server refuses that or does not respond, it calls
// the function again with a client that opens only physical replication connections.
func (p *Client) WithFallback(ctx context.Context, up pg.Upstream, use func(*Client) error) error {
	err := p.trySQL(up, func() error { return use(p) })
	state := client.SQLState(err)
	refused := state != "" && state != client.CannotConnectNow && state != client.InvalidPassword
	if ctx.Err() != nil || !refused && !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	physical := &Client{Passwords: p.Passwords, cfg: p.cfg}
	physical.cfg.PhysicalOnly = true
	defer physical.Close()
	err = use(physical)
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, pg.ErrUnreachable) {
		p.hung.set(up, hungDatabase{}) // the whole server is unavailable
	}
	return err
}

// isStandby reports whether the server is in recovery. The session settings turn
// default_transaction_read_only off, so only recovery makes a transaction read-only. PostgreSQL 13
// lacks in_hot_standby.
func isStandby(ctx context.Context, s *client.Session) (bool, error) {
	row, err := s.Row(ctx, "SHOW transaction_read_only")
	return err == nil && row[0] == "on", err
}

// MaxSendSize is the size of a WAL sender's messages while it catches up. A stream starts at a
// multiple of it, so that no message spans two segments and is lost because only the second one is
// missing.
const MaxSendSize = 128 << 10

// Stream returns a range of one segment, or nil if the server has removed or not yet flushed it.
// LoadHistory must have been called.
func (w *WAL) Stream(ctx context.Context, start, end pg.LSN) ([]byte, error) {
	if end > w.Remote.Flushed {
		return nil, nil
	}
	lineage := w.Remote.Lineage
	size := pg.LSN(w.Geometry.Segment)
	from := start - start%MaxSendSize
	// The file of the last timeline in a segment also has the WAL of the earlier ones, whose own
	// files may have been renamed.
	for timeline := lineage.Owner(start - start%size + size); timeline >= lineage.Owner(end); timeline-- {
		if !lineage.Contains(pg.Position{Timeline: timeline, LSN: end}) {
			continue
		}
		switch data, err := w.Session.StreamWAL(ctx, timeline, from, end); {
		case client.SQLState(err) == client.UndefinedFile:
		case err != nil:
			return nil, err
		case wal.IsPage(data, from): // otherwise the file is recycled or incomplete
			return data[start-from:], nil
		}
	}
	return nil, nil
}

// firstMissingSegment is diagnose.FirstMissingWAL without SQL. PostgreSQL removes the
// oldest segments first, so it checks only the two with which a stream would start.
func (w *WAL) firstMissingSegment(ctx context.Context, from pg.LSN) (string, error) {
	if err := w.LoadHistory(ctx); err != nil {
		return "", err
	}
	size := pg.LSN(w.Geometry.Segment)
	for at := from - from%size; at <= from+size && at+wal.PageHeaderSize <= w.Remote.Flushed; at += size {
		if header, err := w.Stream(ctx, at, at+wal.PageHeaderSize); header == nil {
			return w.Geometry.FileName(0, at)[8:], err
		}
	}
	return "", nil
}
