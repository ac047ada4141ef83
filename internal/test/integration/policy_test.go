package integration_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
)

// TestPolicy verifies that a node leaves its data directory alone while the policy forbids a clone,
// and reports the policy's reason.
func TestPolicy(t *testing.T) {
	t.Parallel()
	c := newTolerantCluster(t, "a", "b")
	var permitted atomic.Bool
	c.configure["b"] = func(cfg *ha.NodeConfig) {
		cfg.Policy.Rebuild = func(ha.RebuildPlan) string {
			if permitted.Load() {
				return ""
			}
			return "no copies before midnight"
		}
	}
	c.start("a", true)
	c.start("b", false)
	require.Eventually(t, func() bool {
		return strings.Contains(c.nodes["b"].node.Status().Why, "no copies before midnight")
	}, time.Minute, 10*time.Millisecond)
	permitted.Store(true)
	c.await("the clone", healthy("a", 2, quorum.ModeQuorum))
}
