package reach

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// starvedAfter is the time without new WAL after which a replica tests its primary, in units of
// Timing.Observe. The primary's self-check writes WAL once per interval.
const starvedAfter = 3

// TransferTester is the part of a pg.Controller that Transfer needs.
type TransferTester interface {
	TestTransfer(ctx context.Context, up pg.Upstream) error
}

// Transfer detects a primary whose server responds but cannot deliver WAL, for example because
// large packets are lost. It does not depend on reports from the primary, which the same fault may
// keep from reaching the store.
//
// A replica that receives no WAL may be at fault itself. Transfer therefore applies the same test to
// the primary and to the other replicas, and reports which of them pass.
type Transfer struct {
	Tester    TransferTester // nil disables the detector
	OnChange  func()         // called when the result of Suspicion has changed
	Starved   chan struct{}  // wakes Watch; must have a capacity of one
	Timing    timing.Timing
	Clock     clock.Clock
	AwaitTurn func(what string) // see Primary.AwaitTurn

	mu        sync.Mutex // guards the fields below
	watched   Watched
	held      pg.Position
	since     time.Time // when the term or the position last changed
	suspicion Suspicion
}

// SetTarget sets the primary to monitor, and the end of this node's WAL.
func (d *Transfer) SetTarget(watched Watched, held pg.Position) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if watched.Term != d.watched.Term || held != d.held {
		d.since = d.Clock.Now()
		d.suspicion = Suspicion{}
	}
	d.watched = watched
	d.held = held
	if d.isStarved() {
		select {
		case d.Starved <- struct{}{}:
		default:
		}
	}
}

// isStarved reports whether WAL is overdue. The caller holds mu.
func (d *Transfer) isStarved() bool {
	return d.watched.Term != 0 && d.Clock.Since(d.since) >= starvedAfter*d.Timing.Observe
}

// Suspicion returns the current conclusion. Its Missing field is always zero.
func (d *Transfer) Suspicion() Suspicion {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.suspicion
}

// Watch runs the detector until ctx is done.
func (d *Transfer) Watch(ctx context.Context) {
	for d.Tester != nil {
		select {
		case <-d.Starved:
		case <-ctx.Done():
			return
		}
		if d.AwaitTurn != nil {
			d.AwaitTurn("transfer detector")
		}
		d.investigate(ctx)
	}
}

// investigate tests the primary repeatedly until WAL arrives or the primary passes the test.
func (d *Transfer) investigate(ctx context.Context) {
	window := d.Timing.TTL / 2
	timeout := max(window/2, d.Timing.Request) // one unlucky test must not fill the window
	var failed outage
	var since time.Time
	for ctx.Err() == nil {
		d.mu.Lock()
		w := d.watched
		starved := d.isStarved()
		if !since.Equal(d.since) {
			failed = outage{term: w.Term}
			since = d.since
		}
		d.mu.Unlock()
		if !starved {
			return
		}
		// The primary has a head start, so that links that are equally slow do not make a replica
		// look better.
		started := d.Clock.Now()
		reached, ok := probe(ctx, d.Clock, d.Tester.TestTransfer, w, timeout, timeout/2)
		if ok {
			d.conclude(since, Suspicion{})
			_ = timectx.Sleep(ctx, d.Clock, window) // each test opens a connection
			return
		}
		failed.add(started, d.Clock.Now(), reached, w.Voters)
		d.conclude(since, failed.unreachable(d.Clock.Now(), window))
		_ = timectx.Sleep(ctx, d.Clock, d.Timing.Observe)
	}
}

// conclude publishes a conclusion, unless WAL has arrived or the term has changed since the given
// time.
func (d *Transfer) conclude(since time.Time, s Suspicion) {
	d.mu.Lock()
	differs := s.Unreachable != d.suspicion.Unreachable || !slices.Equal(s.Reaches, d.suspicion.Reaches)
	changed := since.Equal(d.since) && differs
	if changed {
		d.suspicion = s
	}
	d.mu.Unlock()
	if changed {
		d.OnChange()
	}
}
