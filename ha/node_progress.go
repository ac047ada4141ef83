package ha

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
)

// progress is a watchdog for the node's loop. The loop can hang, for example in a system call on a
// failed disk, while another goroutine keeps renewing the node's locks and so prevents other nodes
// from taking over. The watchdog is safe for concurrent use.
//
// It uses only the monotonic clock, which stops while the host sleeps, so a suspended agent does
// not count as hung.
type progress struct {
	clock clock.Clock
	// timeout is the longest allowed time without progress. It exceeds the duration of any step. It
	// also exceeds the lease, so a process that was paused long enough to count as hung has already
	// lost its locks.
	timeout time.Duration

	mu    sync.Mutex // never held while blocking
	at    time.Time  // when the loop last made progress
	doing string     // the effect in progress, or ""
}

// unboundedEffects lists the effects that are exempt from the watchdog, because their duration
// depends on the amount of data or because they have their own deadline.
var unboundedEffects = []string{"rejoin/", "bootstrap/", "server/promote"}

func newProgress(clk clock.Clock, t Timing) *progress {
	return &progress{clock: clk, timeout: t.TTL + t.ElectionTimeout + t.Observe + t.Request, at: clk.Now()}
}

// note records that the loop is making progress.
func (p *progress) note() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.at = p.clock.Now()
}

// check returns an error if the loop is hung.
func (p *progress) check() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.ContainsFunc(unboundedEffects, func(prefix string) bool { return strings.HasPrefix(p.doing, prefix) }) {
		return nil
	}
	if silence := p.clock.Now().Sub(p.at); silence > p.timeout {
		return fmt.Errorf("the reconcile loop is hung: no progress for %s (limit %s)", silence.Round(time.Millisecond), p.timeout)
	}
	return nil
}

// noted wraps e so that the start and the end of every effect count as progress.
func (p *progress) noted(e Effects) Effects {
	mark := func(name, doing string, tell func(string)) {
		p.mu.Lock()
		p.at, p.doing = p.clock.Now(), doing
		p.mu.Unlock()
		if tell != nil {
			tell(name)
		}
	}
	return Effects{
		Before: func(name string) { mark(name, name, e.Before) },
		After:  func(name string) { mark(name, "", e.After) },
	}
}
