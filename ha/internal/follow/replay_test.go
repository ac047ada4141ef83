package follow

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

func TestReplayStopped(t *testing.T) {
	t.Parallel()
	const never = time.Hour
	receive := func(s *pg.Status) { s.Received += 100 }
	stay := func(*pg.Status) {}
	for name, c := range map[string]struct {
		server pg.Status
		second func(*pg.Status) // what happens each second
		after  time.Duration
	}{
		"idle":                      {pg.Status{}, stay, never},
		"slow":                      {pg.Status{}, func(s *pg.Status) { s.Received += 100; s.Replayed++ }, never},
		"delayed":                   {pg.Status{Startup: pg.StartupDelays}, receive, never},
		"incomplete record":         {pg.Status{Startup: "RecoveryWalStream", Received: 10}, stay, never},
		"restarts":                  {pg.Status{Received: 10}, func(s *pg.Status) { s.Generation++ }, never},
		"paused":                    {pg.Status{ReplayPaused: true}, stay, 0},
		"delayed and paused":        {pg.Status{ReplayPaused: true, Startup: pg.StartupDelays}, receive, 0},
		"low limit without session": {pg.Status{LowLimits: []string{"max_connections"}}, stay, 0},
		"blocked by a query":        {pg.Status{Startup: "relation"}, stay, replayStallLimit},
		"hangs in a read":           {pg.Status{Startup: "DataFileRead", Received: 10}, stay, replayStallLimit},
		"frozen while it waited":    {pg.Status{Startup: "RecoveryWalStream"}, receive, replayStallLimit},
	} {
		var replay Replay
		server, start := c.server, time.Unix(1, 0)
		server.Role, server.ReceivedValid = pg.RoleStandby, true
		var passed time.Duration
		for ; passed < never; passed += time.Second {
			c.second(&server)
			if replay.Observe("b", server, start.Add(passed)) != "" {
				break
			}
		}
		require.Equal(t, c.after, passed, name)
		server.Replayed++
		server.Received += 100
		server.ReplayPaused, server.LowLimits = false, nil
		require.Empty(t, replay.Observe("b", server, start.Add(passed)), name)
	}
}
