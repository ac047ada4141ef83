package main

import (
	"context"
	"testing"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
)

func TestSimulation(t *testing.T) {
	hatest.Check(t, hatest.Simulation{
		Seeds: 2,
		Agent: func(ctx context.Context, env hatest.Env, plan hatest.Plan) error {
			node, err := ha.NewNode(env.NodeConfig("orders", plan))
			if err != nil {
				return err
			}
			return node.Run(ctx)
		},
	})
}
