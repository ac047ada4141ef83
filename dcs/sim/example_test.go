package sim_test //nolint:testableexamples // the example needs a *testing.T

import (
	"context"
	"errors"
	"testing"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/sim"
)

var t *testing.T // stands in for the enclosing test

// nightly generates a report on one of the nodes.
func nightly(ctx context.Context, env *sim.Env) error {
	locker, err := lock.NewLocker(lock.LockerConfig{Store: env.Store, Clock: env.Clock, Wall: env.Wall, Logger: env.Logger})
	if err != nil {
		return err
	}
	defer func() { _ = locker.Close(context.WithoutCancel(ctx)) }()
	return locker.Run(ctx, "/report", []byte(env.Node), func(context.Context, *lock.Lease) error {
		env.Record("report")
		return nil
	})
}

// A report is generated despite any faults. It is not guaranteed to be generated only once, because
// a program that was killed or was waiting for the lock does not know what has been done.
func ExampleCheck() {
	sim.Check(t, sim.Simulation{
		Program: nightly,
		Eventually: func(r *sim.Run) error {
			if len(r.Effects) == 0 {
				return errors.New("no report was generated")
			}
			return nil
		},
	})
}
