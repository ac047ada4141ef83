package hatest_test

import (
	"cmp"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pghad/pghad/ha/hatest"
)

// copiesWorld returns a world that simulates two clusters. Such a run can violate several rules, so
// its result prefers the expected ones.
func copiesWorld(plan func(seed uint64) *hatest.CopiesPlan, expect []string) world {
	return func(t *testing.T, seed uint64) hatest.Result {
		t.Helper()
		r := hatest.SimulateCopies(t, plan(seed), nil)
		if len(r.Violations) == 0 {
			return hatest.Result{}
		}
		return hatest.Result{Violation: cmp.Or(violationOf(r, expect...), r.Violations[0])}
	}
}

// storedWorld returns the world for a patch's "Plan" header. A name that starts with "copies/"
// refers to testdata/copies, and any other name to testdata/plans.
func storedWorld(t *testing.T, name string, expect []string) world {
	t.Helper()
	if !strings.HasPrefix(name, "copies/") {
		readPlan(t, name)
		return storedPlan(name)
	}
	written := readCopiesPlan(t, filepath.Join("testdata", name+".plan"))
	return copiesWorld(func(seed uint64) *hatest.CopiesPlan {
		p := *written
		p.Seed += seed - 1
		return &p
	}, expect)
}
