package agent_test

import (
	"context"
	"flag"
	"testing"

	"github.com/pghad/pghad/examples/agent"
	"github.com/pghad/pghad/ha/hatest"
)

var seeds = flag.Int("seeds", 2, "number of random plans for TestSimulation")

// simulated runs the agent on a simulated host.
func simulated(ctx context.Context, env hatest.Env, plan hatest.Plan) error {
	a, err := agent.New(agent.Config{
		Cluster:  "orders",
		Name:     env.Name,
		Host:     env.Address,
		Port:     env.Port,
		Create:   env.Name == "a",
		Mode:     plan.Mode,
		Timing:   plan.Timing,
		Store:    env.Store,
		Postgres: env.Postgres,
		Disk:     env.Disk,
		API:      env.API,
		Logger:   env.Logger,
		Clock:    env.Clock,
		Wall:     env.Wall,
		Rand:     env.Rand,
		Effects:  env.Effects,
	})
	if err != nil {
		return err
	}
	return a.Run(ctx)
}

func TestSimulation(t *testing.T) {
	hatest.Check(t, hatest.Simulation{Agent: simulated, Seeds: *seeds})
}
