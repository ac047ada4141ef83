package ha_test

import (
	"context"
	"fmt"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/role"
)

// One node creates a cluster and becomes its primary.
func ExampleInstance() {
	ctx := context.Background()
	f := hatest.NewFixture(hatest.FixtureConfig{NoCluster: true})
	defer f.Close()
	a := f.Node("a") // in production: etcd.Open, pgctl.New, ha.OpenMemory and ha.NewLocker

	elector := must(ha.NewElector(ha.ElectorConfig{
		Store: a.Store, Locker: a.Locker, Keys: f.Keys, Postgres: a.Postgres, Memory: a.Memory, Name: a.Name, Clock: f.Clock,
	}))
	tracker := must(ha.NewQuorumTracker(ha.QuorumTrackerConfig{
		Store: a.Store, Keys: f.Keys, Postgres: a.Postgres, Self: a.Memory.State().Member(a.Name), Clock: f.Clock,
	}))
	coordinator := must(ha.NewSwitchoverCoordinator(ha.SwitchoverConfig{
		Store: a.Store, Keys: f.Keys, Postgres: a.Postgres, Memory: a.Memory, Name: a.Name, Clock: f.Clock,
	}))
	instance := must(ha.NewInstance(ha.InstanceConfig{
		Host: "a", Port: 5432, SingleNode: true, // Otherwise, clients wait for the first replica.
		Postgres: a.Postgres, Locker: a.Locker, Elector: elector, Tracker: tracker, Coordinator: coordinator,
	}))
	serve := func(ctx context.Context, primary ha.Primary) error {
		outcome, err := coordinator.Step(ctx, primary.Switchover)
		if err != nil || outcome.Again {
			return err
		}
		_, err = tracker.Step(ctx, primary.Lock, primary.Quorum)
		return err
	}

	for !instance.Status().Server.GateOpen {
		switch must(instance.Observe(ctx)) {
		case role.Bootstrap:
			check(instance.CreateCluster(ctx))
		case role.Lead:
			check(instance.Lead(ctx, serve))
		default: // A complete loop also has role.Elect and role.Follow.
		}
		f.Advance(100 * time.Millisecond) // in production: instance.Wait(ctx)
	}
	status := instance.Status()
	fmt.Println(status.Leader, "accepts clients in term", status.Term)

	// Close gives clients time to finish, so the mock clock must advance meanwhile.
	closed := make(chan error, 1)
	go func() { closed <- instance.Close(ctx) }()
	for len(closed) == 0 {
		f.Advance(100 * time.Millisecond)
	}
	check(<-closed)
	// Output: a accepts clients in term 1
}
