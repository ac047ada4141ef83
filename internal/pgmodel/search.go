package pgmodel

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
)

// searchBudget is the number of schedules to try before concluding that the model cannot reproduce
// a trace.
const searchBudget = 10000

// verdict is the result of searching for a schedule that reproduces a trace.
type verdict struct {
	allowed bool
	tried   int
	best    error  // mismatch that ended the schedule that got furthest
	seen    string // that schedule's trace up to the mismatch
}

// String returns a human-readable summary.
func (v verdict) String() string {
	if v.allowed {
		return fmt.Sprintf("reproduced by schedule %d", v.tried)
	}
	return fmt.Sprintf("not reproduced by any of %d schedules; closest match:\n%s%v", v.tried, v.seen, v.best)
}

// explain searches for a schedule under which the model reproduces a trace. A schedule consists of
// one seed per step. Each attempt takes the best schedule so far and picks new seeds starting a
// random number of steps before its first mismatch.
func explain(t *trace, without []Rule, budget int) verdict {
	r := rand.New(rand.NewPCG(1, 2))
	seeds := make([]uint64, len(t.seen))
	var v verdict
	furthest := -1
	for v.tried = 1; v.tried <= budget; v.tried++ {
		attempt := slices.Clone(seeds)
		if furthest >= 0 {
			back := r.IntN(1 + min(furthest, 1<<r.IntN(7)))
			for i := furthest - back; i < len(attempt); i++ {
				attempt[i] = r.Uint64()
				if r.IntN(4) == 0 {
					attempt[i] = 0 // fire events in listed order
				}
			}
		}
		p, err := replay(t, attempt, without)
		if err == nil {
			v.allowed = true
			return v
		}
		if reached := len(p.seen) - 1; reached >= furthest {
			if reached > furthest || v.best == nil {
				v.best, v.seen = err, p.transcript()
			}
			seeds, furthest = attempt, max(reached, 0)
		}
	}
	v.tried--
	return v
}

// replay runs a recipe on the model under one schedule and compares the results with a trace.
func replay(t *trace, seeds []uint64, without []Rule) (*player, error) {
	p := &player{recipe: t.recipe}
	m, err := newModelServers(t.recipe.names, without)
	if err != nil {
		return p, err
	}
	defer m.close()
	m.seed = func(step int) uint64 { return seeds[step] }
	p.servers = m
	return p, p.run(context.Background(), t.seen)
}
