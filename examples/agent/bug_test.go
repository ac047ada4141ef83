package agent_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/pg"
)

// hastyServer is a controller with a deliberate bug. It turns synchronous replication off when it
// opens client access, so the first commits of a new primary have only one copy.
type hastyServer struct{ pg.Wrapper }

func (s hastyServer) OpenGate(ctx context.Context) error {
	if err := s.SetSync(ctx, pg.SyncSetting{}); err != nil {
		return err
	}
	return s.Controller.OpenGate(ctx)
}

const primaryCrashes = `
seed 1
nodes 3
clients 2 every=20ms
length 40s
servers slowdown=1 retry=1s
timing ttl=10s renew=3s margin=2s observe=1s request=2s removal=5s election=10s

at 15s crash leader for 20s
`

func TestSimulatorFindsABug(t *testing.T) {
	plan, err := hatest.ParsePlan(primaryCrashes)
	require.NoError(t, err)
	correct := func(ctx context.Context, env hatest.Env) error { return simulated(ctx, env, plan) }
	hasty := func(ctx context.Context, env hatest.Env) error {
		env.Postgres = hastyServer{pg.Wrapper{Controller: env.Postgres}}
		return correct(ctx, env)
	}
	require.Nil(t, hatest.SimulateAgent(t, plan, correct, nil).Violation)
	violation := hatest.SimulateAgent(t, plan, hasty, nil).Violation
	require.NotNil(t, violation)
	t.Log(violation)
}
