package embedded

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestProbeIntervalIsLinked(t *testing.T) {
	t.Parallel()
	require.True(t, hasDefaultProbeInterval(), "etcd has changed its prober; update TuneProcess")
}
