package hatest_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/pg"
)

// TestWrappedController verifies that a wrapper with Unwrap changes no event of a simulation, and
// that a node publishes a warning about a wrapper without it.
func TestWrappedController(t *testing.T) {
	const settings = `seed 1
nodes 3
clients 2 every=500ms
length 45s
servers slowdown=1 retry=1s
timing ttl=10s renew=3s margin=2s observe=1s request=2s removal=5s election=10s silence=1s
network min=200µs max=2ms tail=20ms loss=0 stale=0
`
	run := func(incidents string, wrap func(pg.Controller) pg.Controller) (trace uint64, warned bool) {
		plan, err := hatest.ParsePlan(settings + incidents)
		require.NoError(t, err)
		var once sync.Once
		result := hatest.SimulateAgent(t, plan, func(ctx context.Context, env hatest.Env) error {
			cfg := env.NodeConfig("orders", plan)
			cfg.Postgres = wrap(cfg.Postgres)
			cfg.Events.Status = func(status ha.NodeStatus) {
				if status.Records == nil {
					return
				}
				published, _ := status.Records.Member(status.Name)
				if slices.ContainsFunc(published.Warnings, func(text string) bool { return strings.Contains(text, "pg.RecoveryChecker") }) {
					once.Do(func() { warned = true })
				}
			}
			node, err := ha.NewNode(cfg)
			if err != nil {
				return err
			}
			assert.Equal(t, cfg.Name, node.Status().Name, "a node must identify itself to watchers before its first step")
			env.Serve(node.Promise)
			env.Obey(node)
			return node.Run(ctx)
		}, nil)
		require.Nil(t, result.Violation, incidents)
		return result.Trace, warned
	}
	for _, incidents := range []string{"guard\nat 30s crash leader for 10s", "at 30s damage-wal leader 2000 server for 1s"} {
		plain, _ := run(incidents, func(c pg.Controller) pg.Controller { return c })
		wrapped, warned := run(incidents, func(c pg.Controller) pg.Controller {
			return pg.Wrapper{Controller: pg.Trace(c, func(context.Context, string) func(error) { return nil })}
		})
		require.Equal(t, plain, wrapped, incidents)
		require.False(t, warned)
	}
	_, warned := run("", func(c pg.Controller) pg.Controller { return struct{ pg.Controller }{c} })
	require.True(t, warned)
}
