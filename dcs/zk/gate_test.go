package zk

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"
)

func TestGate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var g gate
		clk, ctx := clock.New(), t.Context()
		require.NoError(t, g.enter(ctx))
		require.NoError(t, g.enter(ctx))

		start := clk.Now()
		exclusive := make(chan time.Duration, 1)
		go func() {
			if g.enterExclusive(ctx, clk, time.Hour) == nil {
				exclusive <- clk.Since(start)
			}
		}()
		synctest.Wait()
		late := make(chan time.Duration, 1)
		go func() {
			if g.enter(ctx) == nil {
				late <- clk.Since(start)
			}
		}()
		time.Sleep(time.Second)
		g.leave()
		time.Sleep(time.Second)
		g.leave()
		require.Equal(t, 2*time.Second, <-exclusive, "an exclusive operation must wait for all calls")
		time.Sleep(time.Second)
		require.Empty(t, late)
		g.leaveExclusive()
		require.Equal(t, 3*time.Second, <-late, "later calls must wait")

		require.NoError(t, g.enterExclusive(ctx, clk, time.Second), "a hanging call must not block it beyond the grace period")
		require.Equal(t, 4*time.Second, clk.Since(start))
		ended, cancel := context.WithCancel(ctx)
		cancel()
		require.ErrorIs(t, g.enter(ended), context.Canceled)
		require.ErrorIs(t, g.enterExclusive(ended, clk, time.Second), context.Canceled)
		g.leave() // the hanging call
		g.leaveExclusive()

		require.NoError(t, g.enter(ctx))
		require.ErrorIs(t, g.enterExclusive(ended, clk, time.Second), context.Canceled)
		require.NoError(t, g.enter(ctx), "a canceled exclusive operation must not block calls")
	})
}
