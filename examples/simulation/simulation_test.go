package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/pghad/pghad/dcs/sim"
	"github.com/pghad/pghad/examples/simulation"
)

// ticketSimulation returns a simulation of three agents that must never issue the same number
// twice.
func ticketSimulation(unguarded bool) sim.Simulation {
	return sim.Simulation{
		Program: func(ctx context.Context, env *sim.Env) error {
			agent := simulation.Agent{
				Name: env.Node, Store: env.Store, Clock: env.Clock, Wall: env.Wall, Unguarded: unguarded,
				Ticket: func(number int) { env.Record(number) },
			}
			return agent.Run(ctx)
		},
		Always: func(r *sim.Run) error {
			by := map[any]sim.Effect{}
			for _, e := range r.Effects {
				if other, twice := by[e.Value]; twice {
					return fmt.Errorf("number %v was issued by both %s and %s", e.Value, other.Node, e.Node)
				}
				by[e.Value] = e
			}
			return nil
		},
		Eventually: func(r *sim.Run) error {
			if n := len(r.Effects); n == 0 || r.Effects[n-1].At < r.Calm {
				return errors.New("no number was issued after the faults ended")
			}
			return nil
		},
	}
}

func TestTickets(t *testing.T) { sim.Check(t, ticketSimulation(false)) }

// TestPlantedBugIsFound verifies that the simulator detects the deliberate bug.
func TestPlantedBugIsFound(t *testing.T) {
	failure := sim.Find(t, ticketSimulation(true))
	if failure == nil {
		t.Fatal("the deliberate bug was not detected")
	}
	t.Log(failure)
}
