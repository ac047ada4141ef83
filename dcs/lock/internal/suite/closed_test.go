package suite_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
)

// TestAcquireOwnLockOnClosedStore verifies that Acquire does not spin while it waits for the
// Locker's own lease after the store was closed. Virtual time cannot advance during such a loop.
func TestAcquireOwnLockOnClosedStore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := memory.New(memory.Config{})
		defer cluster.Close()
		cfg := shortTTL
		cfg.Store = cluster.Client("a")
		l, err := lock.NewLocker(cfg)
		require.NoError(t, err)
		_, err = l.Acquire(t.Context(), lockKey, nil)
		require.NoError(t, err)
		require.NoError(t, cfg.Store.Close())

		_, err = l.Acquire(t.Context(), lockKey, nil)
		require.ErrorIs(t, err, dcs.ErrClosed)
		_ = l.Close(t.Context()) // the session cannot be closed without the store
	})
}
