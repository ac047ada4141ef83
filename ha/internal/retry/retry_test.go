package retry_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/retry"
)

// TestPauses verifies that each pause doubles up to the maximum, and that the zero value starts
// over.
func TestPauses(t *testing.T) {
	t.Parallel()
	now, p := time.Unix(0, 0), retry.Pause{}
	require.Empty(t, p.Reason(now))
	for _, seconds := range []int64{1, 2, 4, 5, 5} {
		end := now.Add(time.Duration(seconds) * time.Second)
		p.Grow("disk full", now, time.Second, 5*time.Second)
		require.Equal(t, "disk full", p.Reason(end.Add(-1)))
		now = end
		require.Empty(t, p.Reason(now))
	}
	p = retry.Pause{}
	p.Grow("disk full", now, time.Second, 5*time.Second)
	require.Empty(t, p.Reason(now.Add(time.Second)))
}
