package workload_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/workload"
)

// TestRegistersAndHeartbeatThroughACrash verifies that registers keep their last written value
// across a crash, and that the heartbeat client reconnects.
func TestRegistersAndHeartbeatThroughACrash(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	b := newFixture(t, nil)
	registers, err := workload.StartRegisters(b.context(t), workload.RegistersConfig{
		Target: b.target, Run: b.ledger.Run(), Now: b.ledger.Now, Count: 1, Every: time.Millisecond, Ops: 20,
	})
	require.NoError(t, err)
	heartbeat, err := workload.StartHeartbeat(workload.HeartbeatConfig{Target: b.target, Now: b.ledger.Now, Every: time.Millisecond})
	require.NoError(t, err)
	answered := func(after time.Duration) func() bool {
		return func() bool {
			last, beats := heartbeat.Gaps().Last()
			return beats && last > after
		}
	}
	require.Eventually(t, answered(0), waitTimeout, time.Millisecond)
	require.NoError(t, b.server.Kill())
	require.NoError(t, b.server.Start(b.context(t)))
	require.Eventually(t, answered(b.ledger.Now()), waitTimeout, time.Millisecond)
	heartbeat.Stop()
	require.Eventually(t, func() bool { return registers.Count() >= 50 }, waitTimeout, time.Millisecond)

	kinds, names := map[workload.RegisterKind]int{}, map[string]bool{}
	holds := map[string]int64{}
	certain := map[string]bool{}
	for _, op := range registers.Stop() {
		kinds[op.Kind]++
		names[op.Register] = true
		require.Less(t, op.Call, op.Return)
		if op.Outcome == workload.Unknown {
			certain[op.Register] = false
			continue
		}
		if sure, known := certain[op.Register]; op.Kind == workload.RegisterRead && (sure || !known) {
			require.Equal(t, holds[op.Register], op.Got, "a single client should read its own writes")
		}
		if op.Kind == workload.RegisterWrite {
			require.Equal(t, op.Value, op.Got)
		}
		holds[op.Register], certain[op.Register] = op.Got, true
	}
	require.Len(t, kinds, 3)
	require.Greater(t, len(names), 1, "clients should move to the next register")
}
