package publish

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

func TestWraparoundWarning(t *testing.T) {
	t.Parallel()
	require.Empty(t, wraparoundWarning(pg.Status{XIDAge: wraparoundThreshold - 1, MultiXactAge: wraparoundThreshold - 1}))
	xid, multiXact := wraparoundWarning(pg.Status{XIDAge: wraparoundThreshold}), wraparoundWarning(pg.Status{MultiXactAge: wraparoundThreshold})
	require.NotEmpty(t, xid)
	require.NotEmpty(t, multiXact)
	require.NotEqual(t, xid, multiXact)
	require.Equal(t, xid, wraparoundWarning(pg.Status{XIDAge: wraparoundThreshold + 1_000_000}), "the record must not change with every commit")
}

func TestReplayBehind(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		received, replayed pg.LSN // bytes per second
		delayed, witness   bool
		after              time.Duration // zero if the replica is never reported
	}{
		"idle":                  {},
		"keeps up":              {received: 100 << 20, replayed: 100 << 20},
		"stuck":                 {received: 100, after: replayAgeThreshold},
		"half as fast":          {received: 200, replayed: 100, after: 2 * replayAgeThreshold},
		"far behind":            {received: 512 << 20, replayed: 256 << 20, after: 4 * time.Second},
		"deliberately delayed":  {received: 512 << 20, delayed: true},
		"witness never replays": {received: 512 << 20, witness: true},
	} {
		var s State
		v := View{Now: time.Unix(0, 0), Delayed: c.delayed, Server: pg.Status{Role: pg.RoleStandby, ReceivedValid: true, Received: 20, Replayed: 20}}
		v.Own.Witness = c.witness
		var after time.Duration
		for passed := time.Second; passed < time.Hour && after == 0; passed += time.Second {
			v.Now = v.Now.Add(time.Second)
			v.Server.Replayed = min(v.Server.Replayed+c.replayed, v.Server.Received)
			v.Server.Received += c.received
			if s.Step(v); s.replayBehind(v) {
				after = passed
			}
		}
		require.InDelta(t, c.after, after, float64(c.after/3), name)
		v.Server.Replayed = v.Server.Received
		require.False(t, s.replayBehind(v), name)
		v.Own.ReplayStopped = "paused"
		require.True(t, s.replayBehind(v), name)
	}
}
