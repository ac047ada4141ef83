package simworld

import (
	"context"
	"fmt"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/timectx"
)

// Epoch is world time zero, the instant at which every synctest bubble starts.
var Epoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// Never is a duration longer than any run.
const Never = 100 * 365 * 24 * time.Hour

// deadClockJump is how far the clock of a killed agent jumps forward, so that its goroutines see
// all their deadlines expire and exit.
const deadClockJump = 1000 * time.Hour

// timer is an armed timer on a host's clock.
type timer struct {
	host     *Host
	after    time.Duration // duration with which it was armed
	deadline time.Duration // on the host's monotonic clock
	handle   *clock.Timer  // a runtime timer, used only to detect Stop
	fire     func()
	// duplicate is set if the preceding timer was armed at the same instant, with the same duration
	// and purpose, and from the same call stack.
	duplicate bool
}

func (t *timer) String() string { return fmt.Sprintf("%s timer of %s", t.host.Name, t.after) }

// take disarms the timer and reports whether it was still armed.
func (t *timer) take() bool { return t.handle.Stop() }

// timerDue reports whether the timer's own clock has reached its deadline. If not, it requeues the
// timer.
func (w *World) timerDue(it *Item) bool {
	h := it.timer.host
	if h.Time.Suspended {
		h.frozen = append(h.frozen, it)
		return false
	}
	if due := h.Time.When(it.timer.deadline); due > w.Now() {
		it.Due = due
		w.Schedule(it)
		return false
	}
	return true
}

// fireDuplicates fires the duplicates of a timer that has just fired. They typically belong to
// goroutines that were started in a loop. Only the Go scheduler determined the order in which those
// goroutines armed them, so firing them as separate events would make the run depend on it.
func (w *World) fireDuplicates(fired *Item) {
	for w.queue.Len() > 0 && w.queue.Next() == fired.Due {
		it := w.queue.Peek()
		if it.ID != fired.ID || it.timer == nil || !it.timer.duplicate {
			return
		}
		if w.queue.Pop(); it.timer.take() {
			it.Run()
		}
	}
}

// Clock is an agent's view of its host's clock. The bus fires timers and tickers one at a time.
// They must not be Reset; create a new one for each wait.
type Clock struct {
	world *World
	host  *Host
	agent *Agent // nil for the world's own clocks
	base  clock.Clock
}

var _ timectx.NamingClock = (*Clock)(nil)

// elapsed returns the readings of the monotonic clock and the wall clock.
func (c *Clock) elapsed() (mono, wall time.Duration) {
	yield()
	c.world.Mu.Lock()
	defer c.world.Mu.Unlock()
	mono, wall = c.host.Time.At(c.world.Now())
	if c.agent != nil && c.agent.dead {
		mono, wall = mono+deadClockJump, wall+deadClockJump
	}
	return mono, wall
}

func (c *Clock) Now() time.Time {
	mono, _ := c.elapsed()
	return Epoch.Add(mono)
}

// Wall returns the host's wall-clock time.
func (c *Clock) Wall() time.Time {
	_, wall := c.elapsed()
	return Epoch.Add(wall)
}

// AwaitTurn calls [Agent.AwaitTurn]. It serves code that has no other access to the simulator.
func (c *Clock) AwaitTurn(what string) {
	if c.agent != nil {
		c.agent.AwaitTurn("clock", what)
	}
}

func (c *Clock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }
func (c *Clock) Until(t time.Time) time.Duration { return t.Sub(c.Now()) }

// arm creates a timer that the bus fires.
func (c *Clock) arm(d time.Duration, what string, fire func()) *clock.Timer {
	handle := c.base.AfterFunc(Never, func() {})
	mono, _ := c.elapsed()
	t := &timer{host: c.host, after: d, deadline: mono + d, handle: handle, fire: fire}
	a := &Arrival{Host: c.host.Name, Kind: kindTimer, Key: what, after: d}
	if c.agent != nil {
		a.Life = c.agent.Life
	}
	a.Enter = func(id ID) {
		t.duplicate = a.duplicate
		it := &Item{ID: id, agent: c.agent, timer: t, Run: t.fire}
		if c.host.Time.Suspended && !c.world.draining {
			c.host.frozen = append(c.host.frozen, it)
			return
		}
		if it.Due = c.world.drained + d; !c.world.draining {
			it.Due = max(c.host.Time.When(t.deadline), c.world.Now())
		}
		c.world.Schedule(it)
	}
	c.world.Arrive(a)
	return handle
}

func (c *Clock) AfterFunc(d time.Duration, f func()) *clock.Timer {
	return c.AfterFuncFor(d, "", f)
}

// AfterFuncFor implements timectx.NamingClock.
func (c *Clock) AfterFuncFor(d time.Duration, what string, f func()) *clock.Timer {
	return c.arm(d, what, func() { go f() })
}

func (c *Clock) Timer(d time.Duration) *clock.Timer {
	ch := make(chan time.Time, 1)
	t := c.arm(d, "", func() { ch <- c.Now() })
	t.C = ch
	return t
}

func (c *Clock) After(d time.Duration) <-chan time.Time { return c.Timer(d).C }

func (c *Clock) Sleep(d time.Duration) {
	if d > 0 {
		<-c.Timer(d).C
	}
}

func (c *Clock) Tick(d time.Duration) <-chan time.Time { return c.Ticker(d).C }

// Ticker returns a ticker that follows the host's clock. The underlying runtime ticker is used only
// to detect Stop: it runs fast enough to have ticked since the last simulated tick, unless it was
// stopped.
func (c *Clock) Ticker(d time.Duration) *clock.Ticker {
	t := c.base.Ticker(max(d/fastest, 1))
	runs, ch := t.C, make(chan time.Time, 1)
	t.C = ch
	var tick func()
	tick = func() {
		select {
		case <-runs:
		default:
			return
		}
		select {
		case ch <- c.Now():
		default: // the previous tick was not read
			if c.agent != nil && c.agent.dead {
				t.Stop()
				return
			}
		}
		c.arm(d, "ticker", tick)
	}
	c.arm(d, "ticker", tick)
	return t
}

// fastest is a clock rate that is higher than the rate of any host's clock.
const fastest = 12

func (c *Clock) WithTimeout(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return timectx.With(parent, c, d, "waiting")
}

func (c *Clock) WithDeadline(parent context.Context, d time.Time) (context.Context, context.CancelFunc) {
	return timectx.With(parent, c, c.Until(d), "waiting")
}
