package memory_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
)

func TestAdvance(t *testing.T) {
	t.Parallel()
	test := func(t *testing.T) {
		clk := clock.NewMock()
		cluster := memory.New(memory.Config{Clock: clk})
		defer cluster.Close()
		locker, err := lock.NewLocker(lock.LockerConfig{Store: cluster.Client("a"), Clock: clk})
		require.NoError(t, err)
		defer locker.Close(context.Background()) //nolint:errcheck // test cleanup
		lease, err := locker.Acquire(t.Context(), "/k", nil)
		require.NoError(t, err)
		abandoned, err := cluster.Client("b").NewSession(t.Context(), 10*time.Second)
		require.NoError(t, err)

		start := clk.Now()
		cluster.Advance(time.Minute + time.Millisecond)
		require.Equal(t, time.Minute+time.Millisecond, clk.Since(start))
		require.NoError(t, lease.Check())
		require.ErrorIs(t, abandoned.Renew(t.Context()), dcs.ErrSessionLost)
	}
	test(t)
	synctest.Test(t, test)
	require.Panics(t, func() { memory.New(memory.Config{}).Advance(time.Second) })
}
