package ha

import (
	"context"
	"errors"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Operations whose duration depends on the size of the server, as reported in record.Progress.How.
const (
	stepStartup    = "startup"
	stepCheckpoint = "checkpoint"
	stepShutdown   = "shutdown"
	stepPromotion  = "promotion"
)

// work samples the server's counters. They never change if the controller does not report them.
func (e *env) work() pg.Work { return e.cfg.Postgres.Work() }

// whileWorking returns a context that is canceled when the server has made no progress for the given
// time.
func (e *env) whileWorking(ctx context.Context, timeout time.Duration, what string) (context.Context, context.CancelFunc) {
	return timectx.WhileAdvancing(ctx, e.cfg.Clock, timeout, what, func() uint64 { return e.work().Counter() })
}

// stepMeter measures the progress of one operation of the server.
type stepMeter struct {
	how     string // "" if there is no operation
	started time.Time
	moved   time.Time // when the server's counters last changed
	last    pg.Work
	bytes   uint64
}

// measure returns the progress of the named operation, which may be "". It returns nil until the
// operation has lasted for Timing.Observe, so that a quick one costs nothing.
func (m *stepMeter) measure(e *env, how string) *record.Progress {
	now := e.cfg.Clock.Now()
	if how != m.how {
		*m = stepMeter{how: how, started: now}
	}
	if how == "" || now.Sub(m.started) < e.cfg.Timing.Observe {
		return nil
	}
	work := e.work()
	if !m.moved.IsZero() && work.Bytes > m.last.Bytes {
		m.bytes += work.Bytes - m.last.Bytes
	}
	if m.moved.IsZero() || work.Counter() != m.last.Counter() {
		m.moved = now
	}
	m.last = work
	since := func(t time.Time) record.Duration { return record.Duration(now.Sub(t).Truncate(time.Second)) }
	return &record.Progress{How: how, Done: m.bytes, Elapsed: since(m.started), Stalled: since(m.moved)}
}

// backgroundStep returns the operation that the server is performing while the loop continues, or "".
func (n *Node) backgroundStep(v observation) string {
	switch {
	case v.server.Process == pg.ProcessStarting:
		return stepStartup
	case v.server.Process == pg.ProcessStopping:
		return stepShutdown
	case n.checkpoints.Load() > 0, n.leader.active() && n.leader.activeTerm.stop == stopCheckpoint:
		return stepCheckpoint
	}
	return ""
}

// errElection is the reason why a node stops waiting for a slow shutdown.
var errElection = errors.New("an election is waiting for this node")

// superviseStep covers for the reconcile loop while a shutdown or a promotion blocks it, which can
// take minutes. The step must have a deadline of its own, and must use the returned context. Until
// the returned function is called, a goroutine has exclusive use of the loop's state. It reports the
// progress, and cancels the context if an election needs this node.
func (n *Node) superviseStep(ctx context.Context, how string) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	n.watchdog.excuse(ctx)
	v := n.observed
	meter := stepMeter{how: how, started: n.cfg.Clock.Now()}
	ended := make(chan struct{})
	if how == stepShutdown {
		v.server = pg.Status{
			Process:    pg.ProcessStopping,
			Health:     pg.HealthUnknown,
			Generation: v.server.Generation,
			Postgres:   v.server.Postgres,
		}
	}
	go func() {
		defer close(ended)
		for i := 0; ; i++ {
			pause, stop := timectx.With(ctx, n.cfg.Clock, n.cfg.Timing.Observe, "reporting the "+how)
			<-pause.Done()
			stop()
			if ctx.Err() != nil {
				return
			}
			if i%logProgress == publishProgress {
				n.cfg.Logger.InfoContext(ctx, "waiting for PostgreSQL", "step", how, "elapsed", n.cfg.Clock.Since(meter.started).Round(time.Second).String())
			}
			n.copying = meter.measure(n.env, how)
			if !n.reportStep(ctx, v, how) {
				continue
			}
			if n.leader.active() || n.cfg.Clock.Since(meter.started) >= n.cfg.Timing.ElectionTimeout {
				cancel(errElection)
			}
		}
	}()
	return ctx, func() {
		n.watchdog.note()
		cancel(nil)
		<-ended
		n.copying = nil
	}
}

// reportStep updates the node's status and record during a step, and reports whether an election is
// in progress.
func (n *Node) reportStep(ctx context.Context, v observation, how string) (electing bool) {
	n.announce(ctx, n.plan, v, "waiting for the "+how+" of PostgreSQL")
	records, err := n.rereadRecords(ctx)
	if err != nil {
		return false
	}
	// As in housekeep, a stray or a duplicate must not overwrite the record of another node.
	isOutsider := v.stray || n.duplicate.who != ""
	if !n.publisher.ownsRecord(records) || isOutsider {
		return false
	}
	v.records = records
	if err := n.publishMember(ctx, v, true); err != nil {
		n.cfg.Logger.DebugContext(ctx, "could not publish the member record", "error", err)
	}
	return records.Failover.Value.Open()
}
