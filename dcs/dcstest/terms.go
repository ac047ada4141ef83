package dcstest

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
)

// termLog records who held each lock and when, in real time. It detects two holders at the same
// instant, and fencing tokens that do not increase. Record terms in the code that relies on the
// lock, not from the lock's own state:
//
//	term := terms.Begin("leader", "a", lease.Token())
//	work(lease.Context())
//	term.End() // all work under the lock has stopped
//
// termLog is safe for concurrent use.
type termLog struct {
	clock clock.Clock
	begun time.Time

	mu    sync.Mutex
	terms []*heldTerm // in start order
}

// heldTerm is a period during which one holder relied on one lock.
type heldTerm struct {
	Lock   string
	Holder string
	Token  dcs.Revision
	Begin  time.Time
	Until  time.Time // end time, or zero if the term has not ended

	terms *termLog
}

// newTermLog returns an empty termLog. All holders must share trueTime. If it is nil,
// the real clock is used, which is the fake clock inside a testing/synctest bubble.
func newTermLog(trueTime clock.Clock) *termLog {
	if trueTime == nil {
		trueTime = clock.New()
	}
	return &termLog{clock: trueTime, begun: trueTime.Now()}
}

// Begin records that the given holder starts relying on the named lock.
func (t *termLog) Begin(lock, holder string, token dcs.Revision) *heldTerm {
	t.mu.Lock()
	defer t.mu.Unlock()
	term := &heldTerm{Lock: lock, Holder: holder, Token: token, Begin: t.clock.Now(), terms: t}
	t.terms = append(t.terms, term)
	return term
}

// End records that all work in the term has stopped. Only the first call has an effect.
func (m *heldTerm) End() {
	m.terms.mu.Lock()
	defer m.terms.mu.Unlock()
	if m.Until.IsZero() {
		m.Until = m.terms.clock.Now()
	}
}

// All returns copies of a lock's terms in start order.
func (t *termLog) All(lock string) []heldTerm {
	t.mu.Lock()
	defer t.mu.Unlock()
	var all []heldTerm
	for _, term := range t.terms {
		if term.Lock == lock {
			all = append(all, *term)
		}
	}
	return all
}

// Violations describes each violation found so far. A term includes its start time but not its end
// time, and a term that has not ended is treated as lasting forever. A new holder must have a
// greater token than the previous holder. The same holder may keep its token, because it may have
// moved the lock to a new session.
func (t *termLog) Violations() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var found []string
	for i, later := range t.terms {
		for _, earlier := range t.terms[:i] {
			if earlier.Lock != later.Lock {
				continue
			}
			if earlier.Until.IsZero() || later.Begin.Before(earlier.Until) {
				found = append(found, fmt.Sprintf("lock %s has two holders: %s and %s%s", later.Lock, t.show(earlier), t.show(later), overlap(earlier, later)))
			}
			if later.Token < earlier.Token || later.Token == earlier.Token && later.Holder != earlier.Holder {
				found = append(found, fmt.Sprintf("the token of lock %s did not increase: %s, then %s", later.Lock, t.show(earlier), t.show(later)))
			}
		}
	}
	return found
}

// Verify fails the test and logs all terms if there are violations.
func (t *termLog) Verify(tb testing.TB) {
	tb.Helper()
	found := t.Violations()
	for _, violation := range found {
		tb.Error(violation)
	}
	if len(found) > 0 {
		tb.Logf("all terms:%s", t)
	}
}

// String lists the terms, one per line.
func (t *termLog) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var text strings.Builder
	for _, term := range t.terms {
		fmt.Fprintf(&text, "\n%s: %s", term.Lock, t.show(term))
	}
	return text.String()
}

// show formats a term. The caller must hold mu.
func (t *termLog) show(m *heldTerm) string {
	end := "no end"
	if !m.Until.IsZero() {
		end = m.Until.Sub(t.begun).String()
	}
	return fmt.Sprintf("%s with token %d from %s to %s", m.Holder, m.Token, m.Begin.Sub(t.begun), end)
}

// overlap formats the duration for which two terms overlapped, if it is known.
func overlap(earlier, later *heldTerm) string {
	end := earlier.Until
	if end.IsZero() || !later.Until.IsZero() && later.Until.Before(end) {
		end = later.Until
	}
	if end.IsZero() {
		return ""
	}
	return fmt.Sprintf(", for %s", end.Sub(later.Begin))
}
