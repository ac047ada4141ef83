package hatest_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// TestDuplicateNode runs host d with an unchanged copy of c's configuration. The duplicate must
// only report itself. Once c is gone, the duplicate takes over the name as a new incarnation, and c
// must stay passive when it returns.
func TestDuplicateNode(t *testing.T) {
	keys, agent := withDuplicate(t, "c", quorum.ModeQuorum)
	hatest.Run(t, hatest.Config{Seed: 1, Hosts: []string{"a", "b", "c", "d"}, Agent: agent, Postgres: &pgmodel.Config{}}, func(w *hatest.World) {
		read := func() stored.Cluster {
			now, err := ha.ReadRecords(t.Context(), w.Store(), keys)
			require.NoError(t, err)
			return now
		}
		// counted reports whether quorum member c runs on the given host and streams from a.
		counted := func(now stored.Cluster, host string) bool {
			published, there := now.Member("c")
			inQuorum := slices.ContainsFunc(now.Quorum.Value.Members, func(m quorum.Member) bool { return m.Node == "c" && m.Incarnation == published.Incarnation })
			return there && inQuorum && published.Place == host && w.Cluster().Server(host).Receiver == "a"
		}
		w.Start("a", "b", "c")
		require.True(t, w.RunUntil(time.Minute, func() bool { return counted(read(), "c") }))
		before := read()

		w.Start("d")
		require.True(t, w.RunUntil(5*time.Second, func() bool { return len(read().Namesakes) == 1 }), "the duplicate must report itself promptly")
		require.Contains(t, read().Namesakes[0].String(), "duplicate node name c: a second agent on d")
		w.RunFor(time.Minute)
		now := read()
		require.True(t, counted(now, "c"), "c must be unaffected")
		require.Equal(t, before.Quorum, now.Quorum)
		require.Equal(t, before.Failover, now.Failover)
		require.Equal(t, pg.ProcessStopped, w.Cluster().Server("d").Process)

		w.KillAgent("c")
		w.RunFor(5 * time.Second)
		earlier := read().Members[2]
		w.Start("c")
		require.True(t, w.RunUntil(2*time.Second, func() bool {
			now := read().Members[2]
			return now.Name == "c" && now.Session != earlier.Session && now.Value.Place == earlier.Value.Place
		}), "a restarted c must reclaim its name without waiting")
		w.RunFor(30 * time.Second)
		require.True(t, counted(read(), "c"))

		w.KillAgent("c")
		require.NoError(t, w.Cluster().KillPostmaster("c"))
		require.True(t, w.RunUntil(2*time.Minute, func() bool { return counted(read(), "d") }), "the duplicate must replace c")
		require.Empty(t, read().Namesakes)

		w.Start("c")
		require.True(t, w.RunUntil(time.Minute, func() bool { return len(read().Namesakes) == 1 && counted(read(), "d") }))
		w.RunFor(30 * time.Second)
		require.True(t, counted(read(), "d"), "the current holder must keep the name")
		require.NotEqual(t, pg.ProcessRunning, w.Cluster().Server("c").Process)
	})
}

// TestDuplicateNodeInMaintenance verifies that a duplicate of the primary does not confirm the end
// of maintenance mode. The real primary may still be running in async mode without its agent, so an
// election could create a second primary.
func TestDuplicateNodeInMaintenance(t *testing.T) {
	keys, agent := withDuplicate(t, "a", quorum.ModeAsync)
	hatest.Run(t, hatest.Config{Seed: 1, Hosts: []string{"a", "b", "c", "d"}, Agent: agent, Postgres: &pgmodel.Config{}}, func(w *hatest.World) {
		read := func() stored.Cluster {
			now, err := ha.ReadRecords(t.Context(), w.Store(), keys)
			require.NoError(t, err)
			return now
		}
		maintenance := func(mode record.MaintenanceMode) {
			_, err := w.Store().Commit(t.Context(), dcs.Txn{Then: []dcs.Op{
				{Key: keys.Maintenance(), Value: []byte(mode)}, {Key: keys.MaintenanceMaster(), Value: []byte("a")},
			}})
			require.NoError(t, err)
		}
		there := func(name string) bool { _, there := read().Member(name); return there }
		w.Start("a", "b", "c")
		require.True(t, w.RunUntil(time.Minute, func() bool { return read().Leader.Holder == "a" && there("b") && there("c") }))
		maintenance(record.MaintenanceOn)
		require.True(t, w.RunUntil(time.Minute, func() bool { a, _ := read().Member("a"); return a.Maintenance }))
		w.KillAgent("a")
		require.True(t, w.RunUntil(time.Minute, func() bool { return !there("a") }))
		w.Start("d")
		w.RunFor(30 * time.Second)
		maintenance(record.MaintenanceLeaving)
		w.RunFor(time.Minute)
		now := read()
		require.Equal(t, record.MaintenanceLeaving, now.Maintenance.Mode.Value)
		require.False(t, now.Leader.Held())
		published, _ := now.Member("a")
		require.Contains(t, published.Why, "pghad maintenance disable --force")
	})
}

// withDuplicate returns an agent under which host d uses the given node name.
func withDuplicate(t *testing.T, name string, mode quorum.Mode) (record.Keys, hatest.Agent) {
	t.Helper()
	p, err := hatest.ParsePlan(`seed 1
nodes 3
clients 2 every=400ms
length 1m
servers slowdown=1 retry=1s
timing ttl=10s renew=3s margin=2s observe=1s request=2s removal=5s election=10s
network min=200µs max=2ms tail=20ms loss=0 stale=0
`)
	require.NoError(t, err)
	p.Mode = mode
	node := hatest.NodeAgent(p)
	agent := func(ctx context.Context, env hatest.Env) error {
		if env.Name == "d" {
			env.Name = name
		}
		return node(ctx, env)
	}
	keys, err := record.NewKeys("service", "sim")
	require.NoError(t, err)
	return keys, agent
}
