package nodeadmin

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// restartedCluster returns the records of a primary a and a replica b that have reached a position.
func restartedCluster(position pg.LSN) stored.Cluster {
	var c stored.Cluster
	c.Leader.Holder = "a"
	c.Failover.Value.ID = 1
	c.Status.Revision = dcs.Revision(position)
	c.Status.Value = stored.Status{Leader: "a", Flushed: position, Logical: pg.Logical{Slots: []pg.LogicalSlot{{Name: "cdc"}}}}
	c.Members = []stored.Host{{Name: "a"}, {Name: "b"}}
	c.Members[1].Value = stored.Member{State: "streaming", Received: position, Replayed: position}
	return c
}

func TestRestartCheck(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change    func(*stored.Cluster)
		harms     int
		confirmed bool
	}{
		"as before":        {change: func(*stored.Cluster) {}, confirmed: true},
		"delayed replica":  {change: func(c *stored.Cluster) { c.Members[1].Value.Replayed = 100 }, confirmed: true},
		"dropped slot":     {change: func(c *stored.Cluster) { c.Status.Value.Logical.Slots = nil }, confirmed: true},
		"invalidated slot": {change: func(c *stored.Cluster) { c.Status.Value.Logical.Slots[0].Invalid = true }, harms: 1, confirmed: true},
		"stale records":    {change: func(c *stored.Cluster) { *c = restartedCluster(100) }},
		"stale replica":    {change: func(c *stored.Cluster) { c.Members = restartedCluster(100).Members }},
		"absent replica":   {change: func(c *stored.Cluster) { c.Members = c.Members[:1] }},
		"delayed replica that cannot stream yet": {confirmed: true, change: func(c *stored.Cluster) {
			c.Members[1].Value = stored.Member{State: "running", ReplayDelayed: true}
		}},
		"paused replica": {harms: 1, change: func(c *stored.Cluster) {
			c.Members[1].Value.Replayed = 100
			c.Members[1].Value.ReplayStopped = "paused"
		}},
		"failover that loses a slot": {harms: 2, confirmed: true, change: func(c *stored.Cluster) {
			c.Leader.Holder = "b"
			c.Status.Value.Leader = "b"
			c.History.Value = stored.History{{ID: 1, LostSlots: "older"}, {ID: 2, LostSlots: "cdc"}}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
			before, after := restartedCluster(100), restartedCluster(200)
			test.change(&after)
			check := newRestartCheck(before, []string{"a"}, ha.Timing{}.Defaults(), now)
			check.observe(before, now)
			for ; !check.isFinished(now); now = now.Add(time.Second) {
				check.observe(after, now)
			}
			require.Len(t, check.harm(), test.harms)
			require.Equal(t, test.confirmed, check.unconfirmed() == "", check.unconfirmed())
			require.NotContains(t, check.lostSlots(), "older")
		})
	}
}

// TestRestartCheckOfAQuietCluster verifies that the check does not wait for the records to change.
func TestRestartCheckOfAQuietCluster(t *testing.T) {
	t.Parallel()
	for unreachable, confirmed := range map[string]bool{"": true, "a": false, "b": false} {
		position := 100
		run := &Agents{Session: &task.Session{}}
		run.client = fakeClient(func(_ context.Context, peer ha.Peer, _, _ string, _, into any) error {
			response := `{"xlog": {"received_location": %d, "replayed_location": %[1]d}}`
			switch peer.Name {
			case unreachable:
				return context.DeadlineExceeded
			case "a":
				response = `{"xlog": {"location": %d}}`
			}
			return json.Unmarshal(fmt.Appendf(nil, response, position), into)
		})
		now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		check := newRestartCheck(restartedCluster(100), []string{"b"}, ha.Timing{}.Defaults(), now)
		for range 2 {
			position++
			records := restartedCluster(100)
			run.refreshPositions(t.Context(), &records, check.replicas)
			check.observe(records, now)
		}
		require.Equal(t, confirmed, check.unconfirmed() == "", unreachable)
	}
}
