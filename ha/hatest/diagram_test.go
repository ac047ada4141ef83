package hatest_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
)

func TestWriteDiagram(t *testing.T) {
	t.Parallel()
	transcript := `
    0.010000 a.1 sends commit /service/sim/leader /service/sim/quorum
    0.012000 a.1 receives commit /service/sim/leader /service/sim/quorum: conflict; once more
    0.013000 a.1: plan action=lead because="it holds the lock"
    0.014000 a/startup/replay
    0.015000 b.2 does look/status
    0.016000 b.2 does promote/signal
    0.017000 a.1 asks b for a promise of 8s
    0.018000 a.1 receives from b: true  <nil>
    1.000000 --- at 1s crash a
    1.000000 a saved pledge 0, seen 1/1
    2.000000 !!! liveness at 2s: nobody
`
	var out strings.Builder
	require.NoError(t, hatest.WriteDiagram(&out, strings.NewReader(transcript)))
	require.Equal(t, `sequenceDiagram
    participant dcs
    participant a
    participant b
    a->>dcs: 0.010000 commit leader quorum
    dcs-->>a: 0.012000 commit leader quorum: conflict, once more
    Note over a: 0.013000 plan action=lead because='it holds the lock'
    Note over b: 0.016000 promote/signal
    a->>b: 0.017000 for a promise of 8s
    b-->>a: 0.018000 true  (nil)
    Note over dcs,b: 1.000000 --- at 1s crash a
    Note over dcs,b: 2.000000 !!! liveness at 2s: nobody
`, out.String())
}
