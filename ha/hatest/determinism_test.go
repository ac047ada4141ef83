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
)

var again = flag.Uint64("again", 3, "number of seeds of TestDeterminism")

// TestDeterminism verifies that a seed produces the same trace with different values of GOMAXPROCS,
// and in the careful mode that a transcript enables.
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
		for n := range 3 {
			runtime.GOMAXPROCS(1 + n%3)
			got := simulate(t, p)
			require.Equal(t, want.Trace, got.Trace, "seed %d", seed)
			require.Equal(t, want.Events, got.Events, "seed %d", seed)
		}
		require.Equal(t, want.Trace, hatest.Simulate(t, p, io.Discard).Trace, "seed %d, with a transcript", seed)
	}
}
