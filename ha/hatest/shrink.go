package hatest

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/test/simworld"
)

// Shrink searches for a smaller plan that violates the same rule. It removes incidents and nodes,
// resets settings to simple values, and rounds times, using at most limit runs. It returns the
// result of the smallest plan that still fails.
func Shrink(t *testing.T, r Result, limit int, run func(*testing.T, Plan) Result) Result {
	t.Helper()
	if r.Violation == nil {
		return r
	}
	still := func(p Plan) bool {
		if limit <= 0 {
			return false
		}
		limit--
		next := run(t, p)
		if next.Violation == nil || next.Violation.Rule != r.Violation.Rule {
			return false
		}
		r = next
		return true
	}
	prune := func() {
		// Truncate the plan after the violation first, which speeds up all further runs.
		p := r.Plan
		p.Length = min(p.Length, r.Violation.At+time.Second)
		p.Incidents = slices.DeleteFunc(slices.Clone(p.Incidents), func(i Incident) bool { return i.At > r.Violation.At })
		if !reflect.DeepEqual(p, r.Plan) {
			_ = still(p)
		}
		simworld.Shrink(func() []Incident { return r.Plan.Incidents }, func(left []Incident) bool {
			p := r.Plan
			p.Incidents = left
			return still(p)
		})
	}
	prune()
	at := r.Violation.At
	for r.Plan.Nodes > 2 && !r.Plan.mentions(r.Plan.nodeNames()[r.Plan.Nodes-1]) {
		p := r.Plan
		p.Nodes--
		p.Rates = p.Rates[:min(len(p.Rates), p.Nodes)]
		if p.checkNames() != nil || !still(p) {
			break
		}
	}
	for _, simpler := range []func(*Plan){
		func(p *Plan) { p.Budget = false },
		func(p *Plan) { p.Guard = false },
		func(p *Plan) { p.Clients = 1 },
		func(p *Plan) { p.Network.Tail = p.Network.LatencyMax },
		func(p *Plan) { p.Timing = ha.Timing{}.Defaults() },
		func(p *Plan) { p.Network.Loss = 0 },
		func(p *Plan) { p.Network.Stale = 0 },
		func(p *Plan) { p.Network.Torn = 0 },
		func(p *Plan) { p.Network.Dated = 0 },
		func(p *Plan) { p.SlowDown = 1 },
		func(p *Plan) { p.Rates = nil },
		func(p *Plan) { p.Core = nil },
		func(p *Plan) { p.Leaves = "" },
		func(p *Plan) { p.Length = min(p.Length, (r.Violation.At + time.Second).Truncate(time.Second)) },
		func(p *Plan) { p.roundTimes(time.Second) },
		func(p *Plan) { p.roundTimes(100 * time.Millisecond) },
	} {
		p := r.Plan
		p.Incidents = slices.Clone(p.Incidents)
		simpler(&p)
		if !reflect.DeepEqual(p, r.Plan) {
			_ = still(p)
		}
	}
	if r.Violation.At < at { // an earlier violation may need fewer incidents
		prune()
	}
	return r
}

// mentions reports whether the plan refers to the node by name.
func (p Plan) mentions(node string) bool {
	return p.Leaves == node || p.witness == node || len(p.zones) > 0 || slices.Contains(p.Core, node) || slices.Contains(p.NoFailover, node) || slices.Contains(p.First, node) ||
		slices.ContainsFunc(p.Incidents, func(i Incident) bool { return i.Host == node || slices.Contains(i.Args, node) }) ||
		slices.ContainsFunc(p.Expect, func(e Expectation) bool { return e.of == node })
}

// roundTimes rounds the start times and durations of all incidents.
func (p Plan) roundTimes(to time.Duration) {
	for n := range p.Incidents {
		i := &p.Incidents[n]
		i.At = i.At.Round(to)
		if i.For > to {
			i.For = i.For.Round(to)
		}
	}
}
