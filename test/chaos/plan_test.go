package main

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestNewPlan verifies that a plan contains every requested family, survives a round trip through
// its text form, and is reproducible from its seed.
func TestNewPlan(t *testing.T) {
	t.Parallel()
	for seed := range uint64(50) {
		o := options{seed: seed, nodes: 3 + int(seed%3), duration: 5 * time.Minute, mode: quorum.ModeQuorum}
		p := newPlan(o, families())
		read, err := hatest.ParsePlan(p.String())
		require.NoError(t, err, "seed %d:\n%s", seed, p)
		require.Equal(t, p, read)
		require.Equal(t, p, newPlan(o, families()))
		for _, family := range families() {
			require.True(t, slices.ContainsFunc(p.Incidents, func(i hatest.Incident) bool { return i.Verb == family }), "seed %d has no %s", seed, family)
		}
		for _, i := range p.Incidents {
			require.Contains(t, faults, i.Verb)
			require.Less(t, i.At, p.Length)
		}
	}
}

// TestOnlySimulated verifies that settings without effect on real processes are reported.
func TestOnlySimulated(t *testing.T) {
	t.Parallel()
	p := newPlan(options{seed: 1, nodes: 3, duration: time.Minute, mode: quorum.ModeQuorum}, families())
	require.Empty(t, onlySimulated(p))
	p.NoFailover, p.Budget = []string{"b"}, true
	require.Equal(t, []string{"nofailover b", "budget"}, onlySimulated(p))
}

// TestPlansRunInTheSimulator verifies that generated plans also pass in the simulator.
func TestPlansRunInTheSimulator(t *testing.T) {
	prove.SkipIfShort(t)
	for seed := uint64(1); seed <= prove.Size[uint64](1, 3); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			p := newPlan(options{seed: seed, nodes: 3, duration: 3 * time.Minute, mode: quorum.ModeQuorum}, families())
			r := hatest.Simulate(t, p, nil)
			require.Nil(t, r.Violation, "%v\n%s", r.Violation, p)
		})
	}
}
