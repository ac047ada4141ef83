package hatest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Contrary returns an expectation that fails whenever e is met.
func (e Expectation) Contrary() Expectation {
	what := probes[e.what]
	if e.span() && what.comparison != text && !what.counter { // the negation of "always" is "at some time not"
		e.until, e.by = e.by, e.until
	}
	switch what.comparison {
	case amount:
		least, most, _ := e.bounds()
		switch {
		case most < 0:
			e.want = strconv.Itoa(least-1) + "-"
		default:
			e.want = strconv.Itoa(most+1) + "+"
		}
	case duration:
		e.want = "1ns"
	case names:
		switch e.want[0] {
		case '+':
			e.want = "-" + e.want[1:]
		case '-':
			e.want = "+" + e.want[1:]
		default:
			e.want += ",nobody"
		}
	case word:
		if other, is := strings.CutPrefix(e.want, "!"); is {
			e.want = other
		} else {
			e.want = "!" + e.want
		}
	case text:
		e.want = fmt.Sprintf("not(%s)", e.want)
	}
	return e
}

// Kinds returns the names of the swarm faults.
func Kinds() []string {
	var names []string
	for _, kind := range swarm {
		names = append(names, kind.name)
	}
	return names
}

// NewMixedPlan returns the plan of a seed before NewPlan replaces or postpones its incidents.
func NewMixedPlan(seed uint64) Plan { return newMixedPlan(seed) }

// NewPlanOf generates a plan that contains only leader faults and one kind of swarm fault.
func NewPlanOf(seed uint64, kind string) Plan {
	p := newMixedPlan(seed)
	r := newRand(seed, "one kind")
	n := slices.Index(Kinds(), kind)
	p.Incidents, p.Expect = nil, nil
	for at := warmUp; at < p.Length; at += 2*p.Timing.TTL + time.Duration(r.ExpFloat64()*float64(10*time.Second)) {
		i := leaderFaults[r.IntN(len(leaderFaults))].draw(&p, r)
		i.At = at.Round(time.Millisecond)
		p.Incidents = append(p.Incidents, i)
	}
	drawKinds(&p, r, []int{n})
	return p
}

// WithoutModule returns the plan for servers that lack pghad's module.
func (p Plan) WithoutModule() Plan {
	p.withoutModule = true
	return p
}
