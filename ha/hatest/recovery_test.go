package hatest_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestInterventions verifies that the simulated operator acts only if the nodes cannot recover by
// themselves, and that the result counts each action.
func TestInterventions(t *testing.T) {
	prove.OnlyExhaustive(t)
	const settings = `seed 1
nodes 3
clients 1 every=800ms
length 25s
servers slowdown=1 retry=1s
timing ttl=10s renew=3s margin=2s observe=1s request=2s removal=5s election=50s
network min=200µs max=2ms tail=20ms loss=0 stale=0
`
	const powerFailure = "at 20s crash a\nat 20s crash b\nat 20s crash c\n"
	for _, tt := range []struct {
		name, incidents string
		want            int
	}{
		{"two doubtful votes decide after the timeout", "core a b\n" + powerFailure, 0},
		{"one doubtful vote needs an operator", "core a\nrelaxed a\n" + powerFailure, 1},
		{"the primary rebuilds a wiped store", "at 24s dcs-wipe\n", 0},
		{"a cluster that was created twice leaves strays", "on \"before bootstrap/records\" any 1 pause-host self for 20s\nat 15s dcs-wipe\n", 1},
		{"a switchover is due soon", "at 20s schedule b 15s 1m\n", 0},
		{"a switchover is due in an hour", "at 20s schedule b 1h 1m\n", 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p, err := hatest.ParsePlan(settings + tt.incidents)
			require.NoError(t, err)
			r := simulate(t, p)
			require.Nil(t, r.Violation, "%s", r.Violation)
			require.Len(t, r.Interventions, tt.want)
		})
	}
}
