package hatest

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// FixtureConfig selects the initial state of a [Fixture]. The zero value is a healthy cluster with
// the primary a and the quorum members b and c.
type FixtureConfig struct {
	// Nodes lists the node names. The first node is the primary.
	Nodes []string
	// EmptyQuorum leaves the replicas out of the quorum, so that commits wait for no standby.
	// Otherwise all replicas are members, and commits wait for half of them, rounded up.
	EmptyQuorum bool
	// NoCluster leaves the store and the nodes empty. Use it to test a loop around an ha.Instance, which
	// then creates the cluster. Fixture.Office and the nodes' Member and MemberLock are zero.
	NoCluster bool
}

// Fixture is a cluster in its first term, for unit tests of code that uses the pieces of package
// ha. It consists of a dcs/memory store, modeled PostgreSQL servers and a mock clock. No agent runs
// on it: apart from lock renewals and replication, nothing happens unless the test does it.
//
// Tests that run code in goroutines should create the Fixture inside a testing/synctest bubble,
// where [Fixture.Advance] waits for those goroutines at every step. Like httptest.NewServer, the
// functions of a Fixture panic instead of returning errors.
type Fixture struct {
	Clock   *clock.Mock
	Store   *memory.Cluster
	Servers *pgmodel.Cluster // a pgtest.Cluster, for injecting faults and running client sessions
	Keys    record.Keys      // of the cluster "fixture" in the namespace "service"
	Office  ha.Office        // the leadership of the initial primary

	nodes []*FixtureNode
}

// FixtureNode holds the dependencies that the components of package ha need on one node of a
// [Fixture].
type FixtureNode struct {
	Name     string
	Member   quorum.Member
	Store    dcs.Store
	Locker   *lock.Locker
	Postgres *pgmodel.Controller // a pgtest.Controller
	Memory   *ha.Memory
	// MemberLock announces that a replica is streaming and may be a quorum member. It is nil on the
	// initial primary.
	MemberLock *lock.Lease
}

const (
	fixtureNonce       = "first"
	fixtureIncarnation = "1"
	fixturePort        = 5432
	// replicationInterval is how often Advance lets the servers replicate.
	replicationInterval = 250 * time.Millisecond
	// retryAction is the timer of the model at which a standby looks for WAL again.
	retryAction = "wake"
)

// NewFixture returns a running cluster. The caller must call [Fixture.Close].
func NewFixture(cfg FixtureConfig) *Fixture {
	if len(cfg.Nodes) == 0 {
		cfg.Nodes = []string{"a", "b", "c"}
	}
	var servers pgmodel.Config
	for _, name := range cfg.Nodes {
		servers.Nodes = append(servers.Nodes, pgmodel.Node{Name: name})
	}
	f := &Fixture{Clock: clock.NewMock(), Servers: orPanic(pgmodel.New(servers)), Keys: orPanic(record.NewKeys("service", "fixture"))}
	f.Store = memory.New(memory.Config{Clock: f.Clock})
	for _, name := range cfg.Nodes {
		f.nodes = append(f.nodes, f.newNode(name))
	}
	if cfg.NoCluster {
		return f
	}
	for _, n := range f.nodes {
		n.Member = quorum.Member{Node: n.Name, Incarnation: fixtureIncarnation}
		panicOn(n.Memory.Update(func(s *localstate.LocalState) { s.Incarnation = fixtureIncarnation }))
		panicOn(n.Memory.Pledge(1, fixtureNonce))
	}
	primary, replicas := f.nodes[0], f.nodes[1:]
	recorded := quorum.Config{Mode: quorum.ModeQuorum, Primary: primary.Member}
	if !cfg.EmptyQuorum {
		for _, name := range slices.Sorted(slices.Values(cfg.Nodes[1:])) {
			recorded.Members = append(recorded.Members, f.Node(name).Member)
		}
		recorded.K = (len(replicas) + 1) / 2
	}

	ctx := context.Background()
	f.bootstrap(ctx, primary, recorded)
	for _, n := range replicas {
		upstream := f.Upstream(primary.Name, n.Name)
		orPanic(n.Postgres.Clone(ctx, upstream))
		panicOn(n.Postgres.StartStandby(ctx, upstream))
	}
	f.Servers.Settle(nil)
	panicOn(primary.Postgres.OpenGate(ctx))
	for _, n := range f.nodes {
		f.publish(ctx, n, n == primary)
	}
	return f
}

func (f *Fixture) newNode(name string) *FixtureNode {
	n := &FixtureNode{
		Name:     name,
		Store:    f.Store.Client(name),
		Postgres: orPanic(f.Servers.Controller(name, &pgmodel.Driver{Cluster: f.Servers})),
		Memory:   orPanic(localstate.OpenMemory(NewDisk())),
	}
	n.Locker = orPanic(lock.NewLocker(lock.LockerConfig{Store: n.Store, Clock: f.Clock}))
	return n
}

// bootstrap initializes and starts the primary, and writes the records of term 1.
func (f *Fixture) bootstrap(ctx context.Context, primary *FixtureNode, recorded quorum.Config) {
	panicOn(primary.Postgres.Init(ctx))
	election := stored.FailoverState{
		Format: stored.Format, ID: 1, Nonce: fixtureNonce, Phase: stored.PhaseTaken, Winner: primary.Member, Electorate: recorded.D(),
	}
	lease := orPanic(primary.Locker.TryAcquireWith(ctx, f.Keys.Leader(), []byte(primary.Name), dcs.Txn{Then: []dcs.Op{
		{Key: f.Keys.Initialize(), Value: []byte(orPanic(primary.Postgres.OnDisk(ctx)).SystemID)},
		{Key: f.Keys.Quorum(), Value: stored.Encode(stored.Quorum{Format: stored.Format, Version: 1, Nonce: fixtureNonce, Config: recorded})},
		{Key: f.Keys.FailoverState(), Value: stored.Encode(election)},
		{Key: f.Keys.History(), Value: stored.Encode(stored.History{{ID: 1, Primary: primary.Name, Timeline: 1}})},
	}}))
	f.Office = ha.Office{Term: 1, Nonce: fixtureNonce, Timeline: 1, Recorded: recorded, Lease: lease}
	panicOn(primary.Postgres.StartPrimary(ctx, lease, recorded.Setting()))
}

// publish writes the records that a node's agent would publish.
func (f *Fixture) publish(ctx context.Context, n *FixtureNode, isPrimary bool) {
	member := stored.Member{Format: stored.Format, Incarnation: fixtureIncarnation, Role: "replica", State: "streaming"}
	if isPrimary {
		member.Role, member.State = "primary", "running"
	}
	member.SetAddress(n.Name, fixturePort)
	session := orPanic(n.Locker.Session(ctx))
	ops := []dcs.Op{{Key: f.Keys.Member(n.Name), Value: stored.Encode(member), Session: session}}
	if isPrimary {
		status := orPanic(n.Postgres.Status(ctx))
		report := stored.Status{Format: stored.Format, Term: 1, Leader: n.Name, Flushed: status.Flushed, Gate: "open", Nodes: map[string]stored.NodeStatus{}}
		for _, replica := range f.nodes[1:] {
			report.Nodes[replica.Name] = stored.NodeStatus{Stream: "streaming"}
		}
		ops = append(ops,
			dcs.Op{Key: f.Keys.Status(), Value: stored.Encode(report)},
			dcs.Op{Key: f.Keys.ReplicsInfo(), Value: stored.Encode(stored.ReplicsInfo{Format: stored.Format, Senders: status.Senders})})
	} else {
		n.MemberLock = orPanic(n.Locker.TryAcquire(ctx, f.Keys.QuorumMember(n.Name), []byte(n.Member.String())))
	}
	orPanic(n.Store.Commit(ctx, dcs.Txn{Then: ops}))
}

// Node returns the node with the given name.
func (f *Fixture) Node(name string) *FixtureNode {
	i := slices.IndexFunc(f.nodes, func(n *FixtureNode) bool { return n.Name == name })
	if i < 0 {
		panic(fmt.Sprintf("hatest: fixture has no node %q", name))
	}
	return f.nodes[i]
}

// Upstream returns the connection settings with which the node standby streams from the node source.
func (f *Fixture) Upstream(source, standby string) pg.Upstream {
	return pg.Upstream{Host: f.Node(source).Name, Port: fixturePort, Name: f.Node(standby).Member.String()}
}

// Records returns the cluster's current records.
func (f *Fixture) Records() ha.Records {
	return orPanic(ha.ReadRecords(context.Background(), f.Store.Client("fixture"), f.Keys))
}

// Advance moves the mock clock forward by d. Meanwhile the servers replicate, standbys retry their
// connections, and the nodes that have not crashed keep their locks. See [memory.Cluster.Advance].
func (f *Fixture) Advance(d time.Duration) {
	for f.Servers.Settle(nil); d > 0; d -= replicationInterval {
		f.Store.Advance(min(d, replicationInterval))
		for _, event := range f.Servers.Enabled() {
			if event.Action == retryAction {
				f.Servers.Fire(event)
			}
		}
		f.Servers.Settle(nil)
	}
}

// Crash simulates the loss of a node's host. Its server stops, and its locks remain in the store
// until [Fixture.Advance] has passed their TTL of 10 s.
func (f *Fixture) Crash(name string) {
	n := f.Node(name)
	panicOn(n.Store.Close())
	panicOn(n.Locker.Abandon(context.Background()))
	panicOn(f.Servers.CrashNode(name))
}

// Close stops the nodes' Lockers and the store.
func (f *Fixture) Close() {
	for _, n := range f.nodes {
		_ = n.Locker.Abandon(context.Background()) // fails only if its context ends
	}
	f.Store.Close()
}

// NewDisk returns an empty Disk that keeps the state of one node in memory.
func NewDisk() ha.Disk { return &memoryDisk{} }

type memoryDisk struct{ state localstate.LocalState }

func (d *memoryDisk) Load() (localstate.LocalState, error) { return d.state, nil }

func (d *memoryDisk) Save(state localstate.LocalState) error {
	d.state = state
	return nil
}

func orPanic[T any](value T, err error) T {
	panicOn(err)
	return value
}

func panicOn(err error) {
	if err != nil {
		panic(fmt.Errorf("hatest: fixture: %w", err))
	}
}
