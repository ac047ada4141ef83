package hatest_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/hatest"
)

// counter is a custom agent that writes its name once per second while it holds a lock. It accesses
// its environment only through env.
func counter(ctx context.Context, env hatest.Env) error {
	locker, err := lock.NewLocker(lock.LockerConfig{Store: env.Store, Clock: env.Clock, Wall: env.Wall})
	if err != nil {
		return err
	}
	defer func() { _ = locker.Close(context.WithoutCancel(ctx)) }()
	for ctx.Err() == nil {
		_ = locker.Hold(ctx, "/counter", []byte(env.Name), func(ctx context.Context, lease *lock.Lease) error {
			for n := 0; ctx.Err() == nil; n++ {
				asked, cancel := context.WithCancel(ctx)
				timer := env.Clock.AfterFunc(time.Second, cancel)
				_, _ = env.Store.Commit(asked, dcs.Txn{
					If:   []dcs.Guard{lease.Guard()},
					Then: []dcs.Op{{Key: "/by", Value: []byte(env.Name)}},
				})
				timer.Stop()
				cancel()
				env.Clock.Sleep(time.Second)
			}
			return context.Cause(ctx)
		})
	}
	return nil
}

// TestCustomAgent shows how to simulate a custom agent. It disconnects the lock holder from the
// store and waits for another host to take over. See examples/agent for agents that manage
// PostgreSQL servers.
func TestCustomAgent(t *testing.T) {
	t.Parallel()
	cfg := hatest.Config{Seed: 1, Hosts: []string{"a", "b"}, Agent: counter}
	hatest.Run(t, cfg, func(w *hatest.World) {
		by := func() string {
			kv, err := w.Store().Get(context.Background(), "/by")
			if err != nil {
				return ""
			}
			return string(kv.Value)
		}
		w.Start()
		require.True(t, w.RunUntil(time.Minute, func() bool { return by() != "" }))
		first := by()
		w.Cut(first, "dcs")
		require.True(t, w.RunUntil(time.Minute, func() bool { return by() != first }))
	})
}

// This example runs a cluster of ha.Node agents under a plan in which the leader crashes.
func ExampleSimulate() { //nolint:testableexamples // needs a *testing.T; see TestCustomPlan
	test := func(t *testing.T) {
		t.Helper()
		plan, err := hatest.ParsePlan(customPlan)
		require.NoError(t, err)
		result := hatest.Simulate(t, plan, nil)
		require.Nil(t, result.Violation)
		require.Positive(t, result.Failovers)
	}
	_ = test
}

const customPlan = `
seed 17
nodes 3
clients 3 every=400ms
length 60s
servers slowdown=1 retry=1s
timing ttl=10s renew=3s margin=2s observe=1s request=2s removal=5s election=10s
network min=200µs max=2ms tail=100ms
mode quorum

at 20s crash leader for 30s
`

func TestCustomPlan(t *testing.T) {
	t.Parallel()
	plan, err := hatest.ParsePlan(customPlan)
	require.NoError(t, err)
	result := hatest.Simulate(t, plan, nil)
	require.Nil(t, result.Violation)
	require.Positive(t, result.Failovers)
}
