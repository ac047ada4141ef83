package hatest_test

import (
	"context"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/pg"
)

const wrapperSettings = `seed 1
nodes 3
clients 2 every=500ms
length 45s
servers slowdown=1 retry=1s
timing ttl=10s renew=3s margin=2s observe=1s request=2s removal=5s election=10s silence=1s
network min=200µs max=2ms tail=20ms loss=0 stale=0
`

// simulateChanged runs a plan on nodes whose configuration has been changed.
func simulateChanged(t *testing.T, incidents string, change func(*ha.NodeConfig)) hatest.Result {
	t.Helper()
	plan, err := hatest.ParsePlan(wrapperSettings + incidents)
	require.NoError(t, err)
	return hatest.SimulateAgent(t, plan, func(ctx context.Context, env hatest.Env) error {
		cfg := env.NodeConfig("orders", plan)
		change(&cfg)
		node, err := ha.NewNode(cfg)
		if err != nil {
			return err
		}
		assert.Equal(t, cfg.Name, node.Status().Name, "a node must identify itself to watchers before its first step")
		env.Serve(node.Promise)
		env.Obey(node)
		return node.Run(ctx)
	}, nil)
}

// TestWrappedController verifies that wrappers change no event of a simulation.
func TestWrappedController(t *testing.T) {
	for _, incidents := range []string{"guard\nat 30s crash leader for 10s", "at 30s damage-wal leader 2000 server for 1s"} {
		plain := simulateChanged(t, incidents, func(*ha.NodeConfig) {})
		require.Nil(t, plain.Violation, incidents)
		wrapped := simulateChanged(t, incidents, func(cfg *ha.NodeConfig) {
			traced := pg.Trace(cfg.Postgres, func(context.Context, string) func(error) { return nil })
			cfg.Postgres = struct{ pg.Controller }{pg.Wrapper{Controller: traced}}
		})
		require.Equal(t, plain.Trace, wrapped.Trace, incidents)
	}
}

// minimalController has the required methods of the model and the defaults of pg.Unsupported, which
// take precedence because they are embedded less deeply.
type minimalController struct {
	pg.Unsupported
	nestedController

	noGuard bool
}

type nestedController struct{ pg.Controller }

func (c minimalController) Supports(feature pg.Feature) bool {
	return c.noGuard && feature == pg.FeatureNoGuard
}

func TestControllerWithoutFeaturesFailsOver(t *testing.T) {
	result := simulateChanged(t, "at 30s crash leader for 10s", func(cfg *ha.NodeConfig) {
		cfg.Postgres = minimalController{nestedController: nestedController{cfg.Postgres}, noGuard: true}
	})
	require.Nil(t, result.Violation)
}

func TestClusterIsNotCreatedWithoutGuard(t *testing.T) {
	var initialized, explained atomic.Bool
	simulateChanged(t, "", func(cfg *ha.NodeConfig) {
		cfg.Postgres = pg.Trace(minimalController{nestedController: nestedController{cfg.Postgres}}, func(_ context.Context, method string) func(error) {
			if method == "Init" {
				initialized.Store(true)
			}
			return nil
		})
		cfg.Logger = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{ //nolint:sloglint // the handler must see the attributes
			Level: slog.LevelWarn,
			ReplaceAttr: func(_ []string, attr slog.Attr) slog.Attr {
				if strings.Contains(attr.Value.String(), "pg.FeatureNoGuard") {
					explained.Store(true)
				}
				return attr
			},
		}))
	})
	require.False(t, initialized.Load())
	require.True(t, explained.Load())
}
