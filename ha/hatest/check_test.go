package hatest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// plainNode returns an agent that is a bare ha.Node with a modified configuration.
func plainNode(modify func(*ha.NodeConfig)) func(context.Context, Env, Plan) error {
	return func(ctx context.Context, env Env, plan Plan) error {
		cfg := env.NodeConfig("orders", plan)
		modify(&cfg)
		node, err := ha.NewNode(cfg)
		if err != nil {
			return err
		}
		return node.Run(ctx)
	}
}

func TestCheckAcceptsAnyClusterName(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	Check(t, Simulation{Seeds: 2, Agent: plainNode(func(cfg *ha.NodeConfig) { cfg.Namespace = "shop" })})
}

// TestCheckPlansKeepTheConfiguration guards against configuration incidents that a bare ha.Node
// cannot apply.
func TestCheckPlansKeepTheConfiguration(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		for _, incident := range (Simulation{}).plan(seed).Incidents {
			require.NotContains(t, []string{configMode, configStrict, configSources, configCopies, "slot"}, incident.Verb)
		}
	}
}

// asynchronousServer is a planted bug: it ignores the synchronous replication setting.
type asynchronousServer struct{ ha.PostgresController }

func (s asynchronousServer) SetSync(ctx context.Context, _ pg.SyncSetting) error {
	return s.PostgresController.SetSync(ctx, pg.SyncSetting{})
}

func TestCheckReportsFailuresBriefly(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		modify func(*ha.NodeConfig)
		want   string
	}{
		"broken replication":    {func(cfg *ha.NodeConfig) { cfg.Postgres = asynchronousServer{cfg.Postgres} }, "!!! "},
		"invalid configuration": {func(cfg *ha.NodeConfig) { cfg.Cluster = "" }, "agent exited"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, err := Simulation{Agent: plainNode(test.modify), Adjust: func(p *Plan) {
				*p = Plan{Seed: 1, Nodes: 2, Clients: 1, Every: time.Minute, Length: time.Second, SlowDown: 1, Retry: p.Retry, Timing: ha.Timing{}.Defaults()}
			}}.check(t)
			require.ErrorContains(t, err, test.want)
			require.Less(t, strings.Count(err.Error(), "\n"), 60)
		})
	}
}
