package reach

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// network simulates the nodes that replica c can probe: primary a and replica b.
type network struct {
	*Primary
	mu         sync.Mutex // guards the fields below
	down       []string   // servers that do not respond
	refuse     bool       // they refuse connections instead of timing out
	heartbeats bool
	heard      time.Time
	pings      int
}

func (n *network) Ping(ctx context.Context, up pg.Upstream) error {
	n.mu.Lock()
	down, refuse := slices.Contains(n.down, up.Host), n.refuse
	n.pings++
	n.mu.Unlock()
	if !down {
		return nil
	}
	if !refuse {
		<-ctx.Done()
	}
	return errors.New("no response")
}

// set changes whether heartbeats arrive and which servers are down.
func (n *network) set(heartbeats bool, down ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.heartbeats, n.down = heartbeats, down
}

func (n *network) after(d time.Duration) Suspicion {
	time.Sleep(d)
	synctest.Wait()
	return n.Suspicion()
}

func (n *network) aim(doubted bool) {
	n.SetTarget(Watched{
		Term: 7, Server: pg.Upstream{Host: "a"}, Heartbeats: true, Doubted: doubted,
		Peers: []Target{{Node: "b", Server: pg.Upstream{Host: "b"}}}, Voters: 1,
	})
}

// monitor runs a test against a detector that has monitored a healthy primary for a while.
func monitor(t *testing.T, refuse bool, test func(*testing.T, *network)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := &network{refuse: refuse, heartbeats: true, heard: time.Now()}
		n.Primary = &Primary{Pinger: n, Timing: timing.Timing{}.Defaults(), Clock: clock.New(), OnChange: func() {}, Bound: func() time.Duration {
			n.mu.Lock()
			defer n.mu.Unlock()
			return max(n.Timing.Promise()-time.Since(n.heard), 0)
		}}
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		running.Go(func() { n.Watch(ctx) })
		running.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(n.Timing.AskEvery()) {
				n.mu.Lock()
				arrives := n.heartbeats
				if arrives {
					n.heard = time.Now()
				}
				n.mu.Unlock()
				if arrives {
					n.Heard()
				}
			}
		})
		n.aim(false)
		require.Zero(t, n.after(5*time.Second+1))
		require.Zero(t, n.pings, "a primary that sends heartbeats is not probed")
		test(t, n)
	})
}

func TestPrimaryIsSuspectedWhenThePromiseExpires(t *testing.T) {
	t.Parallel()
	for _, refuse := range []bool{false, true} {
		monitor(t, refuse, func(t *testing.T, n *network) {
			n.set(false, "a")
			require.Zero(t, n.after(n.Timing.Promise()-2).Missing)
			require.EqualValues(t, 7, n.after(n.Timing.AskEvery()).Missing)
			n.set(true, "a")
			require.Zero(t, n.after(n.Timing.AskEvery()).Missing, "one heartbeat withdraws the suspicion")
		})
	}
}

func TestPrimaryIsNotSuspectedIfOnlyItsAgentIsDown(t *testing.T) {
	t.Parallel()
	monitor(t, false, func(t *testing.T, n *network) {
		n.set(false)
		require.Zero(t, n.after(time.Minute))
	})
}

func TestOutageOfTheWholeNetworkDoesNotCount(t *testing.T) {
	t.Parallel()
	monitor(t, false, func(t *testing.T, n *network) {
		n.set(false, "a", "b")
		during := n.after(time.Minute)
		require.Zero(t, during.Missing)
		require.Empty(t, during.Reaches)
		n.set(false, "a")
		require.Zero(t, n.after(recoveryGrace*n.Timing.Silence).Missing, "the primary has time to reconnect")
		require.EqualValues(t, 7, n.after(n.Timing.TTL/2).Missing)
	})
}

func TestBlockedPortIsReportedDespiteHeartbeats(t *testing.T) {
	t.Parallel()
	monitor(t, false, func(t *testing.T, n *network) {
		n.set(true, "a")
		n.aim(true)
		require.Zero(t, n.after(n.Timing.Promise()-1))
		require.Equal(t, Suspicion{Unreachable: 7, Reaches: []string{"b"}}, n.after(2*n.Timing.Promise()))
		n.set(true)
		require.Zero(t, n.after(2*n.Timing.Promise()))
	})
}

func TestSuspicionInterruptsRequests(t *testing.T) {
	t.Parallel()
	monitor(t, false, func(t *testing.T, n *network) {
		ctx, cancel := n.UntilSuspected(t.Context(), 7)
		defer cancel()
		n.set(false, "a")
		n.after(n.Timing.Silence)
		require.NoError(t, ctx.Err())
		n.after(n.Timing.Silence)
		require.ErrorIs(t, context.Cause(ctx), errSuspected)

		later, cancel := n.UntilSuspected(t.Context(), 7)
		defer cancel()
		require.Error(t, later.Err())

		toSuccessor, cancel := n.UntilSuspected(t.Context(), 8)
		defer cancel()
		require.NoError(t, toSuccessor.Err())
	})
}

func TestEndedTermIsSuspectedAtOnce(t *testing.T) {
	t.Parallel()
	monitor(t, false, func(t *testing.T, n *network) {
		n.Ended(6)
		require.Zero(t, n.Suspicion().Missing)
		n.Ended(7)
		require.EqualValues(t, 7, n.Suspicion().Missing)
	})
}
