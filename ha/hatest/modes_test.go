package hatest_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/prove"
)

// changes returns all pairs of different replication modes.
func changes() (all [][2]quorum.Mode) {
	modes := []quorum.Mode{quorum.ModeQuorum, quorum.ModeSync, quorum.ModeAsync}
	for _, from := range modes {
		for _, to := range modes {
			if from != to {
				all = append(all, [2]quorum.Mode{from, to})
			}
		}
	}
	return all
}

// TestModeChangesAreResumed kills the agent or crashes the host before and after each step of each
// replication mode change. The cluster must reach the requested mode. It may lose commits only if
// the mode that was recorded at the time permits the loss.
func TestModeChangesAreResumed(t *testing.T) {
	prove.Only(t, "crash-points")
	p := readPlan(t, "mode-changes")
	p.Expect = nil
	begin := 20 * time.Second
	p.Length = 45 * time.Second
	sweeping := func(point string, strike hatest.Incident) bool {
		return *sweep || strings.HasPrefix(point, "before ") == (strike.Verb == "kill-agent")
	}
	for _, change := range changes() {
		p.Mode = change[0]
		p.Incidents = []hatest.Incident{{At: begin, Verb: "mode", Args: []string{string(change[1])}}}
		changed, calm := simulate(t, p), p
		calm.Incidents = nil
		before := simulate(t, calm)
		require.Nil(t, changed.Violation, "%v: %s", change, changed.Violation)
		for _, point := range slices.Sorted(maps.Keys(changed.Points)) {
			if !strings.Contains(point, " quorum/") {
				continue
			}
			for nth := 1; nth <= changed.Points[point]-before.Points[point]; nth++ {
				for _, strike := range []hatest.Incident{{Verb: "kill-agent", For: time.Second}, {Verb: "crash", For: 20 * time.Second}} {
					if sweeping(point, strike) {
						strike.At, strike.Point, strike.Nth = begin, point, nth
						strikeInChange(t, p, strike)
					}
				}
			}
		}
	}
}

// strikeInChange runs a mode change with one additional incident.
func strikeInChange(t *testing.T, p hatest.Plan, strike hatest.Incident) {
	t.Helper()
	strike.Host, strike.Args = "any", []string{"self"}
	p.Incidents = []hatest.Incident{p.Incidents[0], strike}
	r := simulate(t, p)
	if r.Violation != nil || r.Excuse != "" {
		t.Errorf("%s, %v, %s: %v %s", p.Mode, p.Incidents[0].Args, strike, r.Violation, r.Excuse)
		saveFailureAs(t, r, strings.Map(fileNameRune, fmt.Sprint(p.Mode, p.Incidents)))
	}
}

// TestTargetServesUntilThePrimaryStops verifies that a switchover target keeps accepting read-only
// clients during the preparation, which can take a long time and may fail. If the old primary's
// copy of the visible commits is enough to satisfy the quorum, the target never closes client
// access.
func TestTargetServesUntilThePrimaryStops(t *testing.T) {
	prove.OnlyExhaustive(t)
	for text, closes := range map[string]bool{
		"nodes 3\nat 20s switchover c\n":                                         false,
		"nodes 5\nat 20s switchover c\n":                                         true,
		"nodes 5\nat 19.5s freeze a checkpointer for 20s\nat 20s switchover c\n": false,
	} {
		p, err := hatest.ParsePlan(`seed 1
clients 2 every=200ms
length 1m30s
servers slowdown=1 retry=1s
timing ttl=10s renew=3s margin=2s observe=1s request=2s removal=5s election=10s
network min=200µs max=2ms tail=20ms loss=0 stale=0

` + text)
		require.NoError(t, err)
		r := simulate(t, p)
		require.Nil(t, r.Violation, "%s", r.Violation)
		require.Equal(t, closes, r.Points["before server/close-gate"] > 0, text)
	}
}
