package ha

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
)

// watchdog detects a hang of the node's loop. The loop can hang, for example in a system call on a
// failed disk, while another goroutine keeps renewing the node's locks and so prevents other nodes
// from taking over. The watchdog is safe for concurrent use.
//
// It uses only the monotonic clock, which stops while the host sleeps, so a suspended agent does
// not count as hung.
type watchdog struct {
	clock clock.Clock
	// timeout is the longest allowed time without progress. It exceeds the duration of any step. It
	// also exceeds the lease, so a process that was paused long enough to count as hung has already
	// lost its locks.
	timeout time.Duration

	mu    sync.Mutex      // never held while blocking
	step  context.Context // of the last step that has its own deadline, or nil
	at    time.Time       // when the loop last made progress
	doing string          // the effect in progress, or ""
}

// unboundedEffects lists the effects that are exempt from the watchdog, because their duration
// depends on the amount of data or because they have their own deadline.
var unboundedEffects = []string{"rejoin/", "bootstrap/", "server/promote"}

func newWatchdog(clk clock.Clock, t Timing) *watchdog {
	return &watchdog{clock: clk, timeout: t.TTL + t.ElectionTimeout + t.Observe + t.Request, at: clk.Now()}
}

// note records that the loop is making progress.
func (w *watchdog) note() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.at = w.clock.Now()
}

// excuse exempts the loop from the timeout until ctx is done.
func (w *watchdog) excuse(ctx context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.step = ctx
}

// check returns an error if the loop is hung.
func (w *watchdog) check() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.step != nil && w.step.Err() == nil { // see excuse
		return nil
	}
	inProgress := func(prefix string) bool { return strings.HasPrefix(w.doing, prefix) }
	if slices.ContainsFunc(unboundedEffects, inProgress) {
		return nil
	}
	if silence := w.clock.Now().Sub(w.at); silence > w.timeout {
		return fmt.Errorf("the reconcile loop is hung: no progress for %s (limit %s)", silence.Round(time.Millisecond), w.timeout)
	}
	return nil
}

// wrap extends e so that the start and the end of every effect count as progress.
func (w *watchdog) wrap(e Effects) Effects {
	mark := func(name, doing string, tell func(string)) {
		w.mu.Lock()
		w.at = w.clock.Now()
		w.doing = doing
		w.mu.Unlock()
		if tell != nil {
			tell(name)
		}
	}
	return Effects{
		Before: func(name string) { mark(name, name, e.Before) },
		After:  func(name string) { mark(name, "", e.After) },
	}
}
