package hatest_test

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/pg"
)

// slotChecker wraps a controller and asserts that every upstream has a replication slot.
type slotChecker struct {
	ha.PostgresController

	t       *testing.T
	streams *atomic.Int64
}

func (s slotChecker) StartStandby(ctx context.Context, up pg.Upstream) error {
	s.check(up)
	return s.PostgresController.StartStandby(ctx, up)
}

func (s slotChecker) Follow(ctx context.Context, up pg.Upstream) error {
	s.check(up)
	return s.PostgresController.Follow(ctx, up)
}

func (s slotChecker) check(up pg.Upstream) {
	if !up.IsZero() {
		s.streams.Add(1)
		assert.NotEmpty(s.t, up.Slot, "streams from %s", up.Host)
	}
}

// TestStandbysUseSlots verifies that standbys always stream through a slot, which allows only one
// WAL sender. Without a slot, a standby that reconnects after a silently lost connection could be
// counted twice, and satisfy ANY 2 by itself.
func TestStandbysUseSlots(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"failover", "rejoin", "row-10-cascade-source-becomes-primary", "row-01-anywhere-switchover", "copy-of-a-replica"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(filepath.Join("testdata/plans", name+".plan"))
			require.NoError(t, err)
			plan, err := hatest.ParsePlan(string(text))
			require.NoError(t, err)
			var streams atomic.Int64
			agent := hatest.NodeAgent(plan)
			hatest.SimulateAgent(t, plan, func(ctx context.Context, env hatest.Env) error {
				env.Postgres = slotChecker{env.Postgres, t, &streams}
				return agent(ctx, env)
			}, nil)
			require.NotZero(t, streams.Load())
		})
	}
}
