package hatest_test

import (
	"flag"
	"io"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/simworld"
)

var again = flag.Uint64("again", 3, "number of seeds of TestDeterminism")

// TestDeterminism verifies that a seed produces the same trace with different values of GOMAXPROCS,
// with a perturbed goroutine order, and in the careful mode that a transcript enables.
func TestDeterminism(t *testing.T) {
	prove.SkipIfShort(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for seed := range *again {
		p := hatest.NewPlan(99 + *first + seed)
		if seed == 2 {
			p = readPlan(t, "everything-planned-at-once")
		}
		p.Length = min(p.Length, 80*time.Second)
		want := simulate(t, p)
		for n := range prove.Size(1, 3) {
			runtime.GOMAXPROCS(3 - n)
			got := simulatePerturbed(t, p, seed+uint64(n))
			require.Equal(t, want.Trace, got.Trace, "seed %d", seed)
			require.Equal(t, want.Events, got.Events, "seed %d", seed)
		}
		require.Equal(t, want.Trace, hatest.Simulate(t, p, io.Discard).Trace, "seed %d, with a transcript", seed)
	}
}

// TestConcurrentWakeups verifies that the order of goroutines does not affect seeds in which one
// event wakes several goroutines of a node. Each run ends shortly after that event.
func TestConcurrentWakeups(t *testing.T) {
	prove.OnlyExhaustive(t)
	for name, tc := range map[string]struct {
		seed   uint64
		length time.Duration
	}{
		"the lease expires during a restart in place": {5, 26 * time.Second},
		"a session closes while the next one opens":   {10, 22 * time.Second},
		"the probes of several peers start together":  {30, 27 * time.Second},
		"a watch and a list read the object together": {70, 19 * time.Second},
		"several peers are pinged together":           {67, 48 * time.Second},
		"one event wakes the loop twice":              {83, 24 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			p := hatest.NewMixedPlan(tc.seed)
			p.Length = min(p.Length, tc.length)
			want := simulate(t, p).Trace
			for n := range prove.Size[uint64](2, 6) {
				require.Equal(t, want, simulatePerturbed(t, p, n+1).Trace, "seed %d, perturbation %d", tc.seed, n+1)
			}
		})
	}
}

// simulatePerturbed runs a plan with the given variation of the goroutine order.
func simulatePerturbed(t *testing.T, p hatest.Plan, variation uint64) hatest.Result {
	defer simworld.Perturb(variation)()
	return simulate(t, p)
}
