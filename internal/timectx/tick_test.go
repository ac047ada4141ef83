package timectx_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/timectx"
)

func TestAwaitTickSharesWakeups(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		require.NoError(t, timectx.AwaitTick(t.Context(), time.Second))
		tick := time.Now()
		time.Sleep(300 * time.Millisecond)
		require.NoError(t, timectx.AwaitTick(t.Context(), time.Second))
		require.Equal(t, time.Second, time.Since(tick))
		require.Equal(t, time.Second/2, timectx.UntilTick(time.Second/2))
	})
}
