package hatest_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// busyServer always reports an open transaction, so that every drain runs to its timeout.
type busyServer struct{ ha.PostgresController }

func (busyServer) OldestTransaction(context.Context) (time.Duration, bool, error) {
	return time.Hour, true, nil
}

// plannedStop requests a planned stop of a node's server.
type plannedStop func(ctx context.Context, node *ha.Node, exit context.CancelCauseFunc)

func restartNode(ctx context.Context, node *ha.Node, _ context.CancelCauseFunc) {
	_ = node.Restart(ctx, ha.RestartRequest{}) // the tests check the server instead
}

func reinitializeNode(ctx context.Context, node *ha.Node, _ context.CancelCauseFunc) {
	_ = node.Reinitialize(ctx, ha.ReinitializeRequest{}) // the tests check the server instead
}

func exitNode(how ha.Exit) plannedStop {
	return func(_ context.Context, _ *ha.Node, exit context.CancelCauseFunc) { exit(how.Cause()) }
}

// runDrain starts a cluster, applies stop to one host, and calls test once that host has published
// the notice.
func runDrain(t *testing.T, host string, timeout time.Duration, stop plannedStop, test func(w *hatest.World, status func() ha.NodeStatus)) {
	t.Helper()
	var (
		mu     sync.Mutex
		latest ha.NodeStatus
	)
	status := func() ha.NodeStatus {
		mu.Lock()
		defer mu.Unlock()
		return latest
	}
	agent := func(ctx context.Context, env hatest.Env) error {
		cfg := env.NodeConfig("sim", hatest.Plan{Timing: ha.Timing{ElectionTimeout: 30 * time.Second}})
		cfg.Postgres, cfg.DrainTimeout = busyServer{env.Postgres}, timeout
		if env.Name == host {
			cfg.Events.Status = func(s ha.NodeStatus) {
				mu.Lock()
				defer mu.Unlock()
				latest = s
			}
		}
		node, err := ha.NewNode(cfg)
		if err != nil {
			return err
		}
		ctx, exit := context.WithCancelCause(ctx)
		var tasks sync.WaitGroup
		defer tasks.Wait()
		defer exit(nil)
		tasks.Go(func() {
			if env.Name == host && env.Life == 0 && timectx.Sleep(ctx, env.Clock, time.Minute) == nil {
				stop(ctx, node, exit)
			}
		})
		return node.Run(ctx)
	}
	hatest.Run(t, hatest.Config{Seed: 1, Hosts: []string{"a", "b", "c"}, Agent: agent, Postgres: &pgmodel.Config{}}, func(w *hatest.World) {
		w.Start("a", "b", "c")
		require.True(t, w.RunUntil(2*time.Minute, func() bool { return status().Leaving }), "the stop must be announced")
		test(w, status)
	})
}

func isRunning(w *hatest.World, host string) bool {
	return w.Cluster().Server(host).Process == pg.ProcessRunning
}

// TestDrain verifies that every planned stop is announced, waits for the open transaction until the
// timeout, and keeps the notice up until the server has stopped.
func TestDrain(t *testing.T) {
	for name, c := range map[string]struct {
		host    string
		stop    plannedStop
		returns bool
	}{
		"switchover":         {"a", exitNode(ha.ExitHandOver), false},
		"restart of primary": {"a", restartNode, true},
		"restart of replica": {"b", restartNode, true},
		"re-clone":           {"b", reinitializeNode, false},
		"exit of primary":    {"a", exitNode(ha.ExitStop), false},
		"exit of replica":    {"b", exitNode(ha.ExitHandOver), false},
	} {
		t.Run(name, func(t *testing.T) {
			const timeout = 5 * time.Second
			runDrain(t, c.host, timeout, c.stop, func(w *hatest.World, status func() ha.NodeStatus) {
				notice := w.Now()
				require.True(t, w.RunUntil(2*timeout, func() bool { return !isRunning(w, c.host) || !status().Leaving }))
				require.False(t, isRunning(w, c.host), "the notice was withdrawn")
				require.InDelta(t, time.Second+timeout, w.Now()-notice, float64(time.Second), "clients have a second to follow the notice")
				if c.returns {
					require.True(t, w.RunUntil(time.Minute, func() bool { return !status().Leaving }))
					require.True(t, status().Server.GateOpen && isRunning(w, c.host))
				}
			})
		})
	}
}

// TestDemotionDrains verifies that the primary keeps running for its open transaction.
func TestDemotionDrains(t *testing.T) {
	t.Parallel()
	agent := func(ctx context.Context, env hatest.Env) error {
		env.Postgres = busyServer{env.Postgres}
		return siteAgent(ctx, env)
	}
	hatest.Run(t, hatest.Config{Seed: 1, Hosts: slices.Concat(near.hosts, far.hosts), Postgres: &pgmodel.Config{}, Agent: agent}, func(w *hatest.World) {
		s := &sites{World: w, t: t}
		s.Start()
		s.awaitFollowing(far, near)
		s.operate(near, func(ctx context.Context, o *admin.Operator) error {
			return o.DemoteCluster(ctx, admin.DemotionRequest{By: "test"})
		})
		require.False(t, s.RunUntil(2*time.Second, func() bool { return !isRunning(w, "a") }))
		require.True(t, s.RunUntil(time.Minute, func() bool { return s.records(near).Follows() }))
	})
}

// TestDrainDoesNotDelayFencing isolates a primary during a drain that is longer than its lease.
func TestDrainDoesNotDelayFencing(t *testing.T) {
	for name, stop := range map[string]plannedStop{"switchover": exitNode(ha.ExitHandOver), "restart": restartNode, "exit": exitNode(ha.ExitStop)} {
		t.Run(name, func(t *testing.T) {
			runDrain(t, "a", 30*time.Second, stop, func(w *hatest.World, _ func() ha.NodeStatus) {
				w.CutPeers("a")
				w.Cut("a", "dcs")
				require.True(t, w.RunUntil(ha.DefaultTTL, func() bool { return !isRunning(w, "a") || w.Cluster().Server("a").Suspended }))
			})
		})
	}
}

// TestStoreOutageEndsDrain verifies that clients are released if a switchover cannot continue.
func TestStoreOutageEndsDrain(t *testing.T) {
	runDrain(t, "a", 30*time.Second, exitNode(ha.ExitHandOver), func(w *hatest.World, status func() ha.NodeStatus) {
		w.Cut("a", "dcs")
		require.True(t, w.RunUntil(ha.DefaultTTL, func() bool { return !status().Leaving }))
		require.True(t, isRunning(w, "a"))
	})
}
