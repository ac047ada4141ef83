package invoices_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/sim"
	"github.com/pghad/pghad/examples/invoices"
)

// invoice is the effect that the simulation records for each invoice.
type invoice struct{ Token dcs.Revision }

func token(e sim.Effect) dcs.Revision {
	i, _ := e.Value.(invoice)
	return i.Token
}

// simulation runs the sender on three nodes and defines the properties that must hold under faults.
func simulation(careless bool) sim.Simulation {
	return sim.Simulation{
		Program: func(ctx context.Context, env *sim.Env) error {
			sender := invoices.Sender{Name: env.Node, Store: env.Store, Clock: env.Clock, Wall: env.Wall, Careless: careless}
			sender.Send = func(token dcs.Revision) { env.Record(invoice{Token: token}) }
			return sender.Run(ctx)
		},
		// A former lock holder must not send an invoice after its successor has sent one.
		Always: func(r *sim.Run) error {
			for n := 1; n < len(r.Effects); n++ {
				before, now := r.Effects[n-1], r.Effects[n]
				if token(now) < token(before) {
					return fmt.Errorf("%s sent an invoice after %s had taken over", now.Node, before.Node)
				}
			}
			return nil
		},
		// Sending must resume after all faults have been healed.
		Eventually: func(r *sim.Run) error {
			if n := len(r.Effects); n == 0 || r.Effects[n-1].At < r.Calm {
				return errors.New("no invoice was sent after the faults ended")
			}
			return nil
		},
	}
}

func TestInvoices(t *testing.T) { sim.Check(t, simulation(false)) }

// TestCarelessSenderIsFound verifies that the simulation detects the planted bug.
func TestCarelessSenderIsFound(t *testing.T) {
	failure := sim.Find(t, simulation(true))
	if failure == nil {
		t.Fatal("the simulation did not find the planted bug")
	}
	t.Log(failure)
	if kept := sim.Replay(t, simulation(false), failure.Plan); kept != nil {
		t.Fatal("the plan also fails with the lease check: ", kept)
	}
}
