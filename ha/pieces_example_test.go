package ha_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

// Two processes compete for a lock. The holder keeps it until it releases the lease.
func ExampleLocker() {
	ctx := context.Background()
	clk := clock.NewMock()
	store := memory.New(memory.Config{Clock: clk}) // in production: etcd.Open, postgres.Open, ...
	defer store.Close()
	a := must(ha.NewLocker(ha.LockerConfig{Store: store.Client("a"), Clock: clk}))
	b := must(ha.NewLocker(ha.LockerConfig{Store: store.Client("b"), Clock: clk}))

	first := must(a.Acquire(ctx, "/jobs/mailer", []byte("a")))
	store.Advance(time.Minute)
	_, err := b.TryAcquire(ctx, "/jobs/mailer", []byte("b"))
	fmt.Println("still held after a minute:", errors.Is(err, ha.ErrHeld))

	check(first.Release(ctx))
	second := must(b.Acquire(ctx, "/jobs/mailer", []byte("b")))
	fmt.Println("the fencing token has increased:", second.Token() > first.Token())
	check(errors.Join(a.Close(ctx), b.Close(ctx)))
	// Output:
	// still held after a minute: true
	// the fencing token has increased: true
}

// Two replicas are streaming but are not quorum members yet. The tracker adds them, and records
// that commits wait for one of them only after that is true.
func ExampleQuorumTracker() {
	ctx := context.Background()
	f := hatest.NewFixture(hatest.FixtureConfig{EmptyQuorum: true})
	defer f.Close()
	a := f.Node("a")
	tracker := must(ha.NewQuorumTracker(ha.QuorumTrackerConfig{
		Store: a.Store, Keys: f.Keys, Postgres: a.Postgres, Self: a.Member, Clock: f.Clock,
	}))
	defer tracker.Close()

	for {
		report := must(tracker.Step(ctx, f.Office.Lease, must(tracker.Observe(ctx))))
		if report.Step.Kind == quorum.None {
			fmt.Println("synchronous_standby_names:", report.InForce)
			fmt.Println("recorded:", report.Recorded.Config)
			return
		}
		f.Advance(100 * time.Millisecond)
	}
	// Output:
	// synchronous_standby_names: ANY 1 ("b.1", "c.1")
	// recorded: a.1 + ANY 1 (b.1, c.1)
}

// The primary's host is lost. The replicas vote, and the winner is promoted to a new timeline.
func ExampleElector() {
	ctx := context.Background()
	f := hatest.NewFixture(hatest.FixtureConfig{})
	defer f.Close()
	f.Crash("a")
	f.Advance(10 * time.Second) // the leader lock expires

	nodes := []*hatest.FixtureNode{f.Node("b"), f.Node("c")}
	var electors []*ha.Elector
	for _, n := range nodes {
		electors = append(electors, must(ha.NewElector(ha.ElectorConfig{
			Store: n.Store, Locker: n.Locker, Keys: f.Keys, Postgres: n.Postgres, Memory: n.Memory, Name: n.Name, Clock: f.Clock,
		})))
	}
	for {
		for i, n := range nodes { // in production, each node runs its own loop
			if activeTerm := must(electors[i].Step(ctx, f.Records())).Office; activeTerm != nil {
				fmt.Printf("%s won term %d with quorum %s\n", n.Name, activeTerm.Term, activeTerm.Recorded)
				check(n.Postgres.SetSync(ctx, activeTerm.Recorded.Setting()))
				promotion := must(n.Postgres.Promote(ctx, activeTerm.Lease, activeTerm.Timeline, pg.Position{}))
				fmt.Println("promoted to timeline", promotion.Timeline)
				return
			}
		}
	}
	// Output:
	// b won term 2 with quorum b.1 + ANY 1 (a.1, c.1)
	// promoted to timeline 2
}

// An operator requests a switchover to b. The leader stops its server and hands over the term.
func ExampleSwitchoverCoordinator() {
	ctx := context.Background()
	f := hatest.NewFixture(hatest.FixtureConfig{})
	defer f.Close()
	a := f.Node("a")
	operator := must(admin.NewOperator(admin.OperatorConfig{Store: f.Store.Client("operator"), Keys: f.Keys}))
	must(operator.ScheduleSwitchover(ctx, admin.SwitchoverRequest{To: "b", By: "operator"}))

	coordinator := must(ha.NewSwitchoverCoordinator(ha.SwitchoverConfig{
		Store: a.Store, Keys: f.Keys, Postgres: a.Postgres, Memory: a.Memory, Name: a.Name, Clock: f.Clock,
	}))
	defer coordinator.Close()
	for handedOver := false; !handedOver; f.Advance(100 * time.Millisecond) {
		handedOver = must(coordinator.Step(ctx, ha.SwitchoverSeen{
			Office: f.Office, Records: f.Records(), Server: must(a.Postgres.Status(ctx)),
			Upstream: func(host string) (pg.Upstream, error) { return f.Upstream(host, a.Name), nil },
		})).HandedOver
	}
	check(f.Office.Lease.Release(ctx))
	fmt.Println("the next leader is", f.Records().Failover.Value.Winner.Node)
	// Output:
	// the next leader is b
}

// A standby is isolated from its primary and then reconnected.
func ExamplePostgresController() {
	ctx := context.Background()
	f := hatest.NewFixture(hatest.FixtureConfig{})
	defer f.Close()
	var server ha.PostgresController = f.Node("b").Postgres // in production: pgctl.New
	primary := f.Node("a").Postgres

	check(server.Fence(ctx))
	f.Advance(time.Second)
	fmt.Println("isolated on timeline", must(server.Position(ctx)).Timeline)
	fmt.Println("streaming standbys:", len(must(primary.Status(ctx)).Senders))

	check(server.Follow(ctx, f.Upstream("a", "b")))
	f.Advance(time.Second)
	fmt.Println("streaming standbys:", len(must(primary.Status(ctx)).Senders))
	// Output:
	// isolated on timeline 1
	// streaming standbys: 1
	// streaming standbys: 2
}

// A Node is the control loop that combines all five pieces.
func ExampleNode() { //nolint:testableexamples // needs a server and runs until it is stopped
	run := func(ctx context.Context, store dcs.Store, server ha.PostgresController) error {
		disk, err := ha.FileDisk("/var/lib/pghad/state")
		if err != nil {
			return err
		}
		node, err := ha.NewNode(ha.NodeConfig{
			Cluster: "orders", Name: "db1", Host: "10.0.0.1", Port: 5432, Bootstrap: true,
			Store:    store,  // etcd.Open or zk.Open
			Postgres: server, // pgctl.New
			Disk:     disk,
			Events: ha.Events{Office: func(info ha.OfficeInfo) {
				log.Printf("term %d, started: %t, cause: %v", info.Term, info.Begins, info.Cause)
			}},
		})
		if err != nil {
			return err
		}
		return node.Run(ctx) // node.Status reports the node's state at any time
	}
	_ = run
}
