package dcstest

import (
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
)

// DaySetter is implemented by a Cluster that can offset a client's wall clock, like a host whose
// clock is set incorrectly.
type DaySetter interface {
	// SetDay offsets the clock of clients that are later opened under the given name. A negative
	// offset sets the clock behind. See Ahead.
	SetDay(client string, ahead time.Duration)
}

var canSetDay = newCapability[DaySetter]("DaySetter", false)

// Ahead returns a clock that runs at the same rate as the given clock, but is offset by the given
// duration.
func Ahead(of clock.Clock, by time.Duration) clock.Clock { return aheadClock{of, by} }

type aheadClock struct {
	clock.Clock
	by time.Duration
}

func (c aheadClock) Now() time.Time                  { return c.Clock.Now().Add(c.by) }
func (c aheadClock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }
func (c aheadClock) Until(t time.Time) time.Duration { return t.Sub(c.Now()) }

// clockOffsetDoesNotAffectExpiry verifies that clients with wrong wall clocks do not expire a
// renewed session, and that their own unrenewed sessions expire on time.
func clockOffsetDoesNotAffectExpiry(t *testing.T, e *env) {
	offsets := map[string]time.Duration{"ahead": time.Hour, "behind": -time.Hour}
	for name, by := range offsets {
		as[DaySetter](e).SetDay(e.who(name), by)
	}
	right := e.client(t, "right")
	others := map[string]dcs.Store{"ahead": e.client(t, "ahead"), "behind": e.client(t, "behind")}
	session := e.session(t, right, 3*e.ttl())
	e.create(t, right, "k", session.ID())
	start := e.clk.Now()
	for sent := start; e.clk.Since(start) < 2*session.TTL(); {
		e.sleep(t, session.TTL()/6)
		next := e.clk.Now()
		err := session.Renew(e.ctx)
		if e.clk.Since(sent) >= session.TTL() {
			t.Skip("NOT TESTED: this host was too slow to renew in time")
		}
		require.NoError(t, err)
		sent = next
		for name, other := range others {
			require.Equal(t, session.ID(), e.get(t, other, "k").Session, "as seen by the client whose clock is %s", name)
		}
	}
	for name, other := range others {
		theirs, sent := e.shortSession(t, other, name)
		e.await(t, right.Watch(e.ctx, e.key(name)), func(kvs []dcs.KV) bool { return len(kvs) == 0 })
		require.GreaterOrEqual(t, e.clk.Since(sent), theirs.TTL(), "the key of the client whose clock is %s expired early", name)
		require.LessOrEqual(t, e.clk.Since(sent), theirs.TTL()+e.traits.Linger, "the key of the client whose clock is %s expired late", name)
	}
}
