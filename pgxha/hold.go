package pgxha

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/multitracer"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pghad/pghad/internal/watch"
)

const (
	// During a drain, a transaction that has been idle for stallTime may be waiting for a second
	// connection from the same pool. Holding that request would block the transaction until the
	// drain times out, so the pool resumes handing out connections while such a transaction exists.
	// It stops at stallWindow, because the agent waits only for transactions that begin within a
	// second of its notice.
	stallTime   = 250 * time.Millisecond
	stallWindow = 800 * time.Millisecond

	// maxUseTime is the time after which a connection that has not been released no longer delays a
	// drain, unless it has an open transaction. It is probably being used for LISTEN.
	maxUseTime = 10 * time.Second

	drainPollInterval = 2 * time.Millisecond
)

// drainIsStalled reports whether the drain may be waiting for a transaction that needs a second
// connection; see stallTime.
func (c *Cluster) drainIsStalled(s *state) bool {
	return time.Since(s.since) >= stallTime && c.idleInTransaction() >= stallTime
}

// admit blocks until new work may start, and registers that work in inUse under the given key.
func (c *Cluster) admit(ctx context.Context, key any) (*state, error) {
	var heldSince time.Time
	defer func() {
		if !heldSince.IsZero() {
			c.counters.waiting.Add(-1)
			c.counters.heldTime.Add(int64(time.Since(heldSince)))
		}
	}()
	for {
		// Register the connection before checking for a drain, so that a concurrent drain waits for it.
		c.inUse.Store(key, time.Now())
		s := c.state.Load()
		mayStall := s.view.Primary.State == watch.Draining && time.Since(s.since) < stallWindow
		if s.admits() || mayStall && c.drainIsStalled(s) {
			return s, nil
		}
		c.inUse.Delete(key)
		if s.closed {
			return nil, errClosed
		}
		if heldSince.IsZero() {
			heldSince = time.Now()
			c.counters.waiting.Add(1)
			c.counters.held.Add(1)
		}
		var poll <-chan time.Time
		if mayStall {
			poll = time.After(pollInterval)
		}
		select {
		case <-s.changed:
		case <-poll:
		case <-ctx.Done():
			return nil, fmt.Errorf("pgxha: no primary accepts connections: %w", ctx.Err())
		}
	}
}

// admits reports whether the pool hands out connections.
func (s *state) admits() bool { return s.view.Primary.State == watch.Open || s.unguided }

// idleInTransaction returns the longest time for which a session has been idle in a transaction.
func (c *Cluster) idleInTransaction() (longest time.Duration) {
	for key := range c.sessions.Range {
		if s, ok := key.(*socket); ok {
			longest = max(longest, s.idleInTransaction())
		}
	}
	return longest
}

// drain implements watch.Config.Drain. It waits until all connections have been released, because a
// connection that appears idle on the server may be about to send its next statement.
func (c *Cluster) drain(ctx context.Context) {
	for c.state.Load().admits() || c.forgetOldUses() > 0 || c.idleInTransaction() > 0 {
		if !sleep(ctx, drainPollInterval) {
			return
		}
	}
}

// forgetOldUses removes the entries of inUse that are older than maxUseTime, which includes failed
// logins and hijacked connections. It returns the number of remaining entries.
func (c *Cluster) forgetOldUses() (remaining int) {
	for key, value := range c.inUse.Range {
		if since, _ := value.(time.Time); time.Since(since) < maxUseTime || !c.inUse.CompareAndDelete(key, value) {
			remaining++
		}
	}
	return remaining
}

// afterConnect is the pool's AfterConnect hook. It records the end of a login.
func (c *Cluster) afterConnect(ctx context.Context, conn *pgx.Conn) error {
	if own := socketOf(conn); own != nil {
		defer c.inUse.Delete(own.dialer)
	}
	if c.base.AfterConnect == nil {
		return nil
	}
	return c.base.AfterConnect(ctx, conn)
}

// prepareConn is the pool's PrepareConn hook. It holds the caller while no primary is open, and
// rejects connections from before the primary last opened.
func (c *Cluster) prepareConn(ctx context.Context, conn *pgx.Conn) (usable bool, err error) {
	s, err := c.admit(ctx, conn)
	if err != nil {
		return true, err
	}
	defer func() {
		if !usable || err != nil {
			c.inUse.Delete(conn)
		}
	}()
	if own := socketOf(conn); own != nil && (own.epoch != s.view.Epoch || own.server.Err() != nil) {
		return false, nil // The pool discards the connection and opens another.
	}
	if c.base.PrepareConn != nil {
		return c.base.PrepareConn(ctx, conn)
	}
	legacy := c.base.BeforeAcquire //nolint:staticcheck // pgxpool ignores this hook once PrepareConn is set
	return legacy == nil || legacy(ctx, conn), nil
}

// poolTracer observes the release of connections. An AfterRelease hook would make every release
// asynchronous. Only the pool uses this tracer; the connections get the application's.
type poolTracer struct {
	*multitracer.Tracer

	application pgx.QueryTracer
	cluster     *Cluster
}

func (c *Cluster) newPoolTracer(application pgx.QueryTracer) *poolTracer {
	t := &poolTracer{Tracer: multitracer.New(), application: application, cluster: c}
	if application != nil {
		t.Tracer = multitracer.New(application)
	}
	return t
}

// TraceRelease implements pgxpool.ReleaseTracer.
func (t *poolTracer) TraceRelease(pool *pgxpool.Pool, data pgxpool.TraceReleaseData) {
	t.cluster.inUse.Delete(data.Conn)
	t.Tracer.TraceRelease(pool, data)
}
