package reach

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// links maps each server to the time that a transfer from it takes.
type links map[string]time.Duration

func (l links) TestTransfer(ctx context.Context, up pg.Upstream) error {
	return timectx.Sleep(ctx, clock.New(), l[up.Host])
}

// TestTransferComparesThePrimaryWithItsPeers verifies what a replica reports about the primary a and
// the replica b, and that new WAL withdraws the report at once.
func TestTransferComparesThePrimaryWithItsPeers(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		links    links
		received pg.LSN // per second
		want     Suspicion
	}{
		"only the primary fails":     {links: links{"a": time.Hour}, want: Suspicion{Unreachable: 7, Reaches: []string{"b"}}},
		"every link fails":           {links: links{"a": time.Hour, "b": time.Hour}, want: Suspicion{Unreachable: 7}},
		"every link is equally slow": {links: links{"a": 3 * time.Second, "b": 3 * time.Second}, want: Suspicion{Unreachable: 7}},
		"the fault is on this node":  {},
		"WAL arrives":                {links: links{"a": time.Hour}, received: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := &Transfer{Tester: tc.links, OnChange: func() {}, Starved: make(chan struct{}, 1), Timing: timing.Timing{}.Defaults(), Clock: clock.New()}
				ctx, stop := context.WithCancel(t.Context())
				var running sync.WaitGroup
				defer running.Wait()
				defer stop()
				running.Go(func() { d.Watch(ctx) })
				watched := Watched{Term: 7, Server: pg.Upstream{Host: "a"}, Peers: []Target{{Node: "b", Server: pg.Upstream{Host: "b"}}}, Voters: 1}
				held := pg.Position{Timeline: 1}
				for second := range 30 {
					held.LSN += tc.received
					d.SetTarget(watched, held)
					time.Sleep(time.Second)
					synctest.Wait()
					if second < 8 { // three seconds without WAL, and two tests
						require.Zero(t, d.Suspicion(), "after %d s", second)
					} else {
						require.Equal(t, tc.want, d.Suspicion(), "after %d s", second)
					}
				}
				held.LSN++
				d.SetTarget(watched, held)
				require.Zero(t, d.Suspicion())
			})
		})
	}
}
