package hatest_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestWholeClusterStop stops all agents of a cluster with an embedded store while clients write, and
// starts them again. No order and no pause between the stops may end like a crash.
func TestWholeClusterStop(t *testing.T) {
	t.Parallel()
	orders := []string{"bca", "abc", "bac", "acb", "bcdea", "abcde", "bcade"}
	pauses := []time.Duration{0, 100 * time.Millisecond, 500 * time.Millisecond, 3 * time.Second, 15 * time.Second}
	stride := prove.Size(6, 1)
	n := 0
	for _, order := range orders {
		for _, pause := range pauses {
			n++
			if n%stride != 0 {
				continue
			}
			text := wholeClusterStop(n, order, pause)
			t.Run(fmt.Sprintf("%s/%s", order, pause), func(t *testing.T) {
				t.Parallel()
				plan, err := hatest.ParsePlan(text)
				require.NoError(t, err)
				require.Nil(t, hatest.Simulate(t, plan, nil).Violation, "plan:\n%s", text)
			})
		}
	}
}

// wholeClusterStop returns a plan that stops the agents in the given order. The primary is node a.
func wholeClusterStop(seed int, order string, pause time.Duration) string {
	const first, offline = 20 * time.Second, 30 * time.Second
	restart := first + time.Duration(len(order))*pause + offline
	var plan strings.Builder
	fmt.Fprintf(&plan, `seed %d
nodes %d
clients 2 every=200ms
length %[3]s
servers slowdown=1 retry=1s
timing silence=1s
network min=200µs max=2ms tail=20ms loss=0 stale=0
guard
embedded-store
expect at %[4]s running 0
expect from 15s until %[3]s recoveries 0
expect final-archives 1+
expect losses 0
expect rebuilds 0
`, seed, len(order), restart+5*time.Second, restart-time.Second)
	for i, node := range order {
		at := first + time.Duration(i)*pause
		fmt.Fprintf(&plan, "at %s stop-agent %c hand-over for %s\n", at, node, restart-at)
	}
	return plan.String()
}
