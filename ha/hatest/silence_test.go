package hatest_test

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/test/prove"
)

// transientFault returns the plan for a seed, with its faults replaced by a single transient fault.
// During that fault, a failover to another node would not improve availability.
func transientFault(seed uint64) hatest.Plan {
	drawn, r := hatest.NewPlan(seed), rand.New(rand.NewPCG(seed, 0))
	p := hatest.Plan{
		Seed: seed, Nodes: drawn.Nodes, Clients: 3, Every: 200 * time.Millisecond, Length: 80 * time.Second,
		SlowDown: 1, Retry: 200 * time.Millisecond, Rates: drawn.Rates, Guard: drawn.Guard,
	}
	p.Timing = p.Timing.Defaults()
	between := func(low, high time.Duration) time.Duration {
		return (low + time.Duration(r.Int64N(int64(high-low)))).Round(time.Millisecond)
	}
	at, blip := between(20*time.Second, 25*time.Second), between(200*time.Millisecond, 4500*time.Millisecond)
	add := func(at, lasts time.Duration, verb string, args ...string) {
		p.Incidents = append(p.Incidents, hatest.Incident{At: at, For: lasts, Verb: verb, Args: args})
	}
	all := func(lasts time.Duration, verb string, args ...string) {
		for n := range p.Nodes {
			add(at, lasts, verb, append([]string{string(rune('a' + n))}, args...)...)
		}
	}
	switch seed % 4 {
	case 0:
		all(blip, "isolate")
	case 1:
		all(blip, "pause-host")
	case 2:
		all(40*time.Second, "slow", between(100*time.Millisecond, 500*time.Millisecond).String())
	default:
		add(at, 40*time.Second, "dcs-down")
		add(at+between(0, 20*time.Second), blip/2, "isolate", "a")
	}
	return p
}

// TestFastFailoverIsNeverWorse runs each seed with and without fast failover. With it, there must be
// no additional failover, and the longest outage must not be substantially longer.
func TestFastFailoverIsNeverWorse(t *testing.T) {
	prove.OnlyExhaustive(t)
	// The simulator occasionally delays a server process by up to 3 s, in either run.
	const tolerance = 6 * time.Second
	for seed := *first; seed < *first+uint64(max(*seeds/4, 4)); seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			fast := transientFault(seed)
			slow := fast
			slow.Timing.Silence = -1
			with, without := simulate(t, fast), simulate(t, slow)
			require.Nil(t, with.Violation, "%s\n%s", with.Violation, fast)
			require.Nil(t, without.Violation, "%s\n%s", without.Violation, slow)
			facts := fmt.Sprintf("with fast failover and without it, in this plan:\n%s", fast)
			require.LessOrEqual(t, with.Failovers, without.Failovers, "failovers %s", facts)
			require.LessOrEqual(t, with.LongestOutage, without.LongestOutage+tolerance, "longest outage %s", facts)
		})
	}
}
