package ha_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// looper is a node whose loop the test runs by hand.
type looper struct {
	*ha.Instance

	cfg    ha.InstanceConfig
	host   *hatest.FixtureNode
	store  *faultyStore
	paused bool
}

// faultyStore can lose the writes of the quorum record, without the writer knowing whether it has.
type faultyStore struct {
	dcs.Store

	quorumKey   string
	losesQuorum bool
}

func (s *faultyStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	if len(txn.Then) == 1 && txn.Then[0].Key == s.quorumKey && s.losesQuorum {
		return 0, dcs.ErrAmbiguous
	}
	return s.Store.Commit(ctx, txn)
}

// piecesOf creates the five pieces of a node of the fixture.
func piecesOf(f *hatest.Fixture, n *hatest.FixtureNode) ha.InstanceConfig {
	return ha.InstanceConfig{
		Host: n.Name, Port: 5432, Postgres: n.Postgres, Locker: n.Locker,
		Elector: must(ha.NewElector(ha.ElectorConfig{
			Store: n.Store, Locker: n.Locker, Keys: f.Keys, Postgres: n.Postgres, Memory: n.Memory, Name: n.Name, Clock: f.Clock,
		})),
		Tracker: must(ha.NewQuorumTracker(ha.QuorumTrackerConfig{
			Store: n.Store, Keys: f.Keys, Postgres: n.Postgres, Self: n.Memory.State().Member(n.Name), Clock: f.Clock,
		})),
		Coordinator: must(ha.NewSwitchoverCoordinator(ha.SwitchoverConfig{
			Store: n.Store, Keys: f.Keys, Postgres: n.Postgres, Memory: n.Memory, Name: n.Name, Clock: f.Clock,
		})),
	}
}

func (l *looper) serve(ctx context.Context, primary ha.Primary) error {
	outcome, err := l.cfg.Coordinator.Step(ctx, primary.Switchover)
	if err != nil || outcome.Again {
		return err
	}
	_, err = l.cfg.Tracker.Step(ctx, primary.Lock, primary.Quorum)
	return err
}

// step runs one iteration without its Wait. It never rebuilds.
func (l *looper) step(ctx context.Context) error {
	action, err := l.Observe(ctx)
	if call, ok := l.methods()[action]; ok && (action != role.Bootstrap || l.host.Name == "a") {
		return call(ctx)
	}
	return err
}

// methods returns the method for each role.
func (l *looper) methods() map[role.Action]func(context.Context) error {
	return map[role.Action]func(context.Context) error{
		role.Bootstrap: l.CreateCluster,
		role.Elect:     l.Vote,
		role.Follow:    l.Follow,
		role.Lead:      func(ctx context.Context) error { return l.Lead(ctx, l.serve) },
	}
}

// instances is a cluster of three instances on dcs/memory, with a mock clock.
type instances struct {
	*hatest.Fixture

	t       *testing.T
	a, b, c *looper
}

// withInstances runs a test on three nodes that have not created a cluster yet.
func withInstances(t *testing.T, test func(t *testing.T, c *instances), edits ...func(*ha.InstanceConfig)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := hatest.NewFixture(hatest.FixtureConfig{NoCluster: true})
		defer f.Close()
		newLooper := func(name string) *looper {
			host := f.Node(name)
			store := &faultyStore{Store: host.Store, quorumKey: f.Keys.Quorum()}
			host.Store = store
			cfg := piecesOf(f, host)
			for _, edit := range edits {
				edit(&cfg)
			}
			return &looper{Instance: must(ha.NewInstance(cfg)), cfg: cfg, host: host, store: store}
		}
		c := &instances{Fixture: f, t: t, a: newLooper("a"), b: newLooper("b"), c: newLooper("c")}
		defer func() {
			for _, l := range []*looper{c.a, c.b, c.c} {
				_ = c.call(l.Close)
			}
		}()
		test(t, c)
	})
}

// call runs a method, and advances the clock while the method waits.
func (c *instances) call(method func(context.Context) error) error {
	result := make(chan error, 1)
	go func() { result <- method(c.t.Context()) }()
	for {
		synctest.Wait()
		select {
		case err := <-result:
			return err
		default:
			c.Advance(50 * time.Millisecond)
		}
	}
}

// run runs the loops of the nodes that are not paused.
func (c *instances) run(d time.Duration) {
	for end := c.Clock.Now().Add(d); c.Clock.Now().Before(end); c.Advance(250 * time.Millisecond) {
		for _, l := range []*looper{c.a, c.b, c.c} {
			if !l.paused {
				require.NotErrorIs(c.t, c.call(l.step), ha.ErrOutOfOrder)
			}
		}
	}
}

// create runs the loops until a is the primary, and b and c are in its quorum.
func (c *instances) create() {
	c.run(15 * time.Second)
	c.requirePrimary("a", 2)
}

func (c *instances) requirePrimary(name string, members int) {
	c.t.Helper()
	records := c.Records()
	require.Equal(c.t, name, records.Leader.Holder)
	require.Len(c.t, records.Quorum.Value.Members, members)
	require.Equal(c.t, 1, records.Quorum.Value.K)
	require.Equal(c.t, pgmodel.Acked, c.insert(name, "at "+c.Clock.Now().String()).Outcome)
}

func (c *instances) insert(primary, row string) pgmodel.Commit {
	session := must(c.Servers.Connect("client", primary))
	defer session.Close()
	check(session.Begin())
	check(session.Insert(row))
	must(session.Commit())
	c.Advance(time.Second)
	return must(c.Servers.Commit(row))
}

// observe starts an iteration, and requires the given role.
func (c *instances) observe(l *looper, want role.Action) {
	c.t.Helper()
	require.Equal(c.t, want, must(l.Observe(c.t.Context())), l.Status().Because)
}

// requireOnly requires that only the method for the given role is allowed after an observation, and
// only once.
func (c *instances) requireOnly(l *looper, allowed role.Action) {
	c.t.Helper()
	c.observe(l, allowed)
	before, state := c.Records(), l.host.Memory.State()
	for action, method := range l.methods() {
		if action != allowed {
			require.ErrorIs(c.t, c.call(method), ha.ErrOutOfOrder, action)
		}
	}
	require.ErrorIs(c.t, c.call(l.Rebuild), ha.ErrOutOfOrder)
	if allowed != role.Lead {
		require.ErrorIs(c.t, l.StepDown(c.t.Context(), "test"), ha.ErrOutOfOrder)
	}
	require.Equal(c.t, before, c.Records(), "a refused call must have no effect")
	require.Equal(c.t, state, l.host.Memory.State(), "a refused call must have no effect")
	require.NoError(c.t, c.call(l.methods()[allowed]))
	require.ErrorIs(c.t, c.call(l.methods()[allowed]), ha.ErrOutOfOrder, "the observation is outdated")
}

// diverge leaves a with a commit that no other node has, and lets b take over.
func (c *instances) diverge() {
	c.create()
	for _, name := range []string{"b", "c"} {
		check(c.Node(name).Postgres.Fence(c.t.Context()))
	}
	require.NotEqual(c.t, pgmodel.Acked, c.insert("a", "unacknowledged").Outcome)
	c.observe(c.a, role.Lead)
	require.NoError(c.t, c.call(func(ctx context.Context) error { return c.a.StepDown(ctx, "test") }))
	c.run(20 * time.Second)
	require.Equal(c.t, "b", c.Records().Leader.Holder, "a node that has stepped down must not win again")
}

func TestInstanceRequiresAnObservation(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		requireRefusals := func() {
			for action, method := range c.a.methods() {
				require.ErrorIs(t, c.call(method), ha.ErrOutOfOrder, action)
			}
			require.ErrorIs(t, c.call(c.a.Rebuild), ha.ErrOutOfOrder)
			require.ErrorIs(t, c.a.StepDown(t.Context(), "test"), ha.ErrOutOfOrder)
			require.ErrorIs(t, c.call(c.a.Wait), ha.ErrOutOfOrder)
		}
		requireRefusals()
		c.observe(c.a, role.Bootstrap)
		require.NoError(t, c.call(c.a.Wait))
		requireRefusals() // Wait has ended the iteration.
		require.False(t, c.Servers.Server("a").Data)
	})
}

func TestInstanceAllowsOnlyTheMethodOfItsRole(t *testing.T) {
	withInstances(t, func(_ *testing.T, c *instances) {
		c.requireOnly(c.a, role.Bootstrap)
		c.create()
		c.requireOnly(c.a, role.Lead)
		c.requireOnly(c.b, role.Follow)
		check(c.call(c.a.Close))
		c.a.paused = true
		c.requireOnly(c.b, role.Elect)
		c.run(15 * time.Second)
		c.requirePrimary("b", 1)
	})
}

func TestInstanceCreatesNoClusterUnlessAsked(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.a.paused = true
		c.run(time.Minute)
		require.False(t, c.Records().Initialize.Exists())
		require.False(t, c.Servers.Server("b").Data)
	})
}

// exposedStore is a store without a login.
type exposedStore struct{ dcs.Store }

func (exposedStore) Exposure() error { return errors.New("no login") }

func TestInstanceCreatesNoClusterInAnUnprotectedStore(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		restart := func(l *looper, trusted bool) {
			require.NoError(t, c.call(l.Close))
			l.host.Store = &exposedStore{l.store}
			l.host.Locker = must(ha.NewLocker(ha.LockerConfig{Store: l.host.Store, Clock: c.Clock, Wall: c.Clock.Now}))
			l.cfg = piecesOf(c.Fixture, l.host)
			l.cfg.TrustedNetwork = trusted
			l.Instance = must(ha.NewInstance(l.cfg))
		}
		restart(c.a, false)
		restart(c.b, false)
		c.observe(c.a, role.Bootstrap)
		require.ErrorContains(t, c.call(c.a.CreateCluster), "TrustedNetwork")
		c.run(time.Minute)
		require.False(t, c.Servers.Server("a").Data)

		restart(c.a, true)
		c.create()
		require.NotContains(t, fmt.Sprint(c.a.Status().Warnings), "no login")
		require.Contains(t, fmt.Sprint(c.b.Status().Warnings), "no login", "a member of an existing cluster only warns")
	})
}

func TestInstanceRebuildsOnlyOnRequest(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.diverge()
		lost := must(c.Servers.Commit("unacknowledged"))
		require.ErrorIs(t, c.call(c.a.step), ha.ErrRebuildNeeded)
		require.True(t, c.Servers.Contains("a", lost), "Follow must not discard data")

		c.observe(c.a, role.Follow)
		require.ErrorIs(t, c.call(c.a.Rebuild), ha.ErrOutOfOrder, "the permission belongs to the last iteration")
		require.ErrorIs(t, c.call(c.a.Follow), ha.ErrRebuildNeeded)
		require.NoError(t, c.call(c.a.Rebuild))
		require.ErrorIs(t, c.call(c.a.Rebuild), ha.ErrOutOfOrder)
		require.False(t, c.Servers.Contains("a", lost))
		c.run(15 * time.Second)
		c.requirePrimary("b", 2)
	})
}

func TestInstanceRefusesARebuildAfterTheLeaderHasGone(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.diverge()
		require.ErrorIs(t, c.call(c.a.step), ha.ErrRebuildNeeded)
		check(c.call(c.b.Close))
		require.Error(t, c.call(c.a.Rebuild))
		require.True(t, c.Servers.Contains("a", must(c.Servers.Commit("unacknowledged"))))
	})
}

func TestInstanceLimitsPrimaryToLead(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		c.observe(c.a, role.Lead)
		require.ErrorIs(t, c.a.Lead(t.Context(), nil), dcs.ErrInvalid)
		var kept ha.Primary
		errServe := errors.New("serve failed")
		err := c.a.Lead(t.Context(), func(ctx context.Context, primary ha.Primary) error {
			kept = primary
			require.NoError(t, primary.Lock.Check())
			_, err := c.a.Observe(ctx)
			require.ErrorIs(t, err, ha.ErrOutOfOrder)
			require.ErrorIs(t, c.a.Wait(ctx), ha.ErrOutOfOrder)
			require.ErrorIs(t, c.a.Close(ctx), ha.ErrOutOfOrder)
			require.ErrorIs(t, c.a.StepDown(ctx, "test"), ha.ErrOutOfOrder)
			return errServe
		})
		require.ErrorIs(t, err, errServe)
		require.Contains(t, c.a.Status().Why, errServe.Error())

		kept.Quorum.Removed = []string{"c"}
		kept.Quorum.Replicas = kept.Quorum.Replicas[:1]
		_, err = c.a.cfg.Tracker.Step(t.Context(), kept.Lock, kept.Quorum)
		require.ErrorIs(t, err, ha.ErrOutOfOrder)
		c.requirePrimary("a", 2)
	})
}

func TestInstanceStopsThePrimaryOfAStalledLoop(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		c.a.paused = true
		c.run(time.Minute)
		require.False(t, c.Servers.Server("a").Writable)
		require.NotEmpty(t, c.a.Status().Hangs)
		c.requirePrimary("b", 1)
	})
}

func TestInstanceLeavesAnElectionThatItDoesNotRun(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		check(c.call(c.a.Close))
		check(c.call(c.b.step))
		require.Equal(t, "b", c.Records().EpochManager.Holder)
		c.observe(c.b, role.Elect)
		check(c.call(c.b.Wait))
		require.False(t, c.Records().EpochManager.Held())
	})
}

func TestInstanceSwitchesOverAndBack(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		operator := must(admin.NewOperator(admin.OperatorConfig{Store: c.Store.Client("operator"), Keys: c.Keys}))
		for _, to := range []string{"c", "a"} { // The second term of a uses the same tracker.
			must(operator.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{To: to}))
			c.run(10 * time.Second)
			c.requirePrimary(to, 2)
		}
	})
}

// The caller runs the tracker first, so the input of the coordinator predates the lost write.
func TestSwitchoverWaitsForASettledQuorum(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		operator := must(admin.NewOperator(admin.OperatorConfig{Store: c.Store.Client("operator"), Keys: c.Keys}))
		must(operator.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{To: "b"}))
		c.a.store.losesQuorum = true
		trackerFirst := func(ctx context.Context, primary ha.Primary) error {
			primary.Quorum.Removed = []string{"c"}
			primary.Quorum.Replicas = primary.Quorum.Replicas[:1]
			primary.Switchover.Busy = ""
			_, _ = c.a.cfg.Tracker.Step(ctx, primary.Lock, primary.Quorum)
			_, err := c.a.cfg.Coordinator.Step(ctx, primary.Switchover)
			return err
		}
		lead := func(ctx context.Context) error { return c.a.Lead(ctx, trackerFirst) }
		var last error
		for range 20 {
			c.observe(c.a, role.Lead)
			last = c.call(lead)
			c.Advance(250 * time.Millisecond)
		}
		require.ErrorIs(t, last, dcs.ErrAmbiguous, "Lead must report the error that the function has dropped")
		require.False(t, c.a.cfg.Tracker.Settled())
		require.Equal(t, record.SwitchoverPreparing, c.Records().SwitchoverState.Value)

		c.a.store.losesQuorum = false
		c.observe(c.a, role.Lead)
		check(c.a.Lead(t.Context(), func(ctx context.Context, primary ha.Primary) error {
			_, err := c.a.cfg.Tracker.Step(ctx, primary.Lock, primary.Quorum)
			return err
		}))
		c.run(10 * time.Second)
		c.requirePrimary("b", 2)
	})
}

// A cluster's first primary may serve without the store, because no election can succeed without
// it. That must end as soon as the caller's tracker has added members.
func TestInstanceLimitsTheWriteLeaseOnceMembersJoin(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		for c.Records().Quorum.Value.K == 0 {
			c.run(250 * time.Millisecond)
		}
		require.WithinDuration(t, c.Clock.Now(), c.a.Status().WritableUntil, ha.DefaultTTL)
	})
}

func TestInstanceLeadsAfterItsFirstClone(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create() // The trackers of b and c were created before those nodes had an incarnation.
		c.b.cfg.Elector.Reconfigure(ha.ElectorSettings{NoFailover: true})
		c.run(5 * time.Second)
		published, _ := c.Records().Member("b")
		require.True(t, published.NoFailover)
		check(c.call(c.a.Close))
		c.run(15 * time.Second)
		c.requirePrimary("c", 1)
	})
}

func TestInstanceReportsANeglectedPiece(t *testing.T) {
	t.Parallel()
	for name, serve := range map[string]func(*looper, context.Context, ha.Primary) error{
		"QuorumTracker": func(l *looper, ctx context.Context, primary ha.Primary) error {
			_, err := l.cfg.Coordinator.Step(ctx, primary.Switchover)
			return err
		},
		"SwitchoverCoordinator": func(l *looper, ctx context.Context, primary ha.Primary) error {
			_, err := l.cfg.Tracker.Step(ctx, primary.Lock, primary.Quorum)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			withInstances(t, func(t *testing.T, c *instances) {
				c.create()
				lead := func() error {
					c.observe(c.a, role.Lead)
					return c.a.Lead(t.Context(), func(ctx context.Context, primary ha.Primary) error { return serve(c.a, ctx, primary) })
				}
				require.NoError(t, lead(), "a program may run a piece less often than its loop")
				c.Advance(ha.DefaultTTL)
				require.ErrorIs(t, lead(), ha.ErrOutOfOrder)
				require.Contains(t, c.a.Status().Why, name)
				require.NoError(t, c.call(c.a.step))
			})
		})
	}
}

func TestInstanceStepsDownWithoutLead(t *testing.T) {
	withInstances(t, func(_ *testing.T, c *instances) {
		c.create()
		c.a.paused = true
		for range 20 {
			must(c.a.Observe(c.t.Context()))
			c.run(time.Second)
		}
		c.requirePrimary("b", 1)
	})
}

func TestInstanceDoesNotStepDownInMaintenance(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		operator := must(admin.NewOperator(admin.OperatorConfig{Store: c.Store.Client("operator"), Keys: c.Keys}))
		check(operator.EnableMaintenance(t.Context(), "test"))
		c.run(3 * time.Second)
		c.observe(c.a, role.Lead)
		require.ErrorIs(t, c.a.StepDown(t.Context(), "test"), admin.ErrRefused)
		c.requirePrimary("a", 2)
	})
}

func TestInstanceEndsTheLoopWithoutItsLocker(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		check(c.b.cfg.Locker.Close(t.Context()))
		require.ErrorIs(t, c.call(c.b.Wait), ha.ErrClosed)
		require.NoError(t, c.call(c.b.Close))
		require.Equal(t, pg.ProcessStopped, c.Servers.Server("b").Process)
	})
}

// If the store were restored to the previous record, only the nodes that have saved the weaker one
// would notice.
func TestInstanceSavesAWeakerQuorumBeforeItApplies(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		c.a.cfg.Tracker.Reconfigure(quorum.ModeAsync, false)
		commitsWait := func() bool { return !must(c.a.host.Postgres.Status(t.Context())).Sync.Empty() }
		for range 5 {
			check(c.call(c.a.step))
		}
		require.Zero(t, c.Records().Quorum.Value.K)
		require.True(t, commitsWait(), "no replica has run its loop yet")
		c.run(3 * time.Second)
		require.False(t, commitsWait())
	})
}

// The first clone of a node that has lost the race fails, which must not turn its data into foreign
// data.
func TestInstanceJoinsAfterALostRace(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.observe(c.b, role.Bootstrap)
		check(c.b.CreateCluster(t.Context()))
		c.b.paused = true
		c.run(15 * time.Second)
		check(c.b.host.Memory.Update(func(s *ha.LocalState) { // as before a clone
			s.SystemID = c.Records().Initialize.Value
			s.Creating = false
			s.Copying = true
		}))
		c.b.paused = false
		c.create()
	})
}

func TestInstanceClose(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		c.observe(c.a, role.Lead)
		require.NoError(t, c.call(c.a.Close))
		require.Equal(t, pg.ProcessStopped, c.Servers.Server("a").Process)
		require.False(t, c.Records().Leader.Held())

		_, err := c.a.Observe(t.Context())
		require.ErrorIs(t, err, ha.ErrClosed)
		for action, method := range c.a.methods() {
			require.ErrorIs(t, c.call(method), ha.ErrClosed, action)
		}
		require.ErrorIs(t, c.call(c.a.Rebuild), ha.ErrClosed)
		require.ErrorIs(t, c.call(c.a.Wait), ha.ErrClosed)
		require.NoError(t, c.call(c.a.Close))
	})
}

func TestInstanceEndsTheLoopOnForeignData(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.c.paused = true
		c.run(15 * time.Second)
		server := c.Node("c").Postgres
		check(server.Init(t.Context()))
		check(server.StartStandby(t.Context(), pg.Upstream{}))

		_, err := c.c.Observe(t.Context())
		require.ErrorIs(t, err, ha.ErrForeignData)
		require.ErrorIs(t, c.call(c.c.Wait), ha.ErrForeignData)
		require.NoError(t, c.call(c.c.Close))
		require.Equal(t, pg.ProcessRunning, c.Servers.Server("c").Process, "the server belongs to another cluster")
	})
}

func TestInstanceWaitEndsWithItsContext(t *testing.T) {
	withInstances(t, func(t *testing.T, c *instances) {
		c.create()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		check(c.call(c.b.step))
		require.ErrorIs(t, c.b.Wait(ctx), context.Canceled)
	})
}

func TestNewInstanceRejectsMismatchedPieces(t *testing.T) {
	t.Parallel()
	f := hatest.NewFixture(hatest.FixtureConfig{NoCluster: true})
	defer f.Close()
	a := f.Node("a")
	other := piecesOf(f, f.Node("b"))
	coordinator := func(change func(*ha.SwitchoverConfig)) *ha.SwitchoverCoordinator {
		cfg := ha.SwitchoverConfig{Store: a.Store, Keys: f.Keys, Postgres: a.Postgres, Memory: a.Memory, Name: a.Name}
		change(&cfg)
		return must(ha.NewSwitchoverCoordinator(cfg))
	}
	used := piecesOf(f, a)
	must(ha.NewInstance(used))
	for problem, change := range map[string]func(*ha.InstanceConfig){
		"another Instance": func(c *ha.InstanceConfig) { c.Elector = used.Elector },
		"five pieces":      func(c *ha.InstanceConfig) { c.Tracker = nil },
		"invalid address":  func(c *ha.InstanceConfig) { c.Port = 0 },
		"another Locker":   func(c *ha.InstanceConfig) { c.Locker = other.Locker },
		"node names":       func(c *ha.InstanceConfig) { c.Tracker = other.Tracker },
		"one Memory": func(c *ha.InstanceConfig) {
			c.Coordinator = coordinator(func(s *ha.SwitchoverConfig) { s.Memory = must(ha.OpenMemory(hatest.NewDisk())) })
		},
		"different Keys": func(c *ha.InstanceConfig) {
			c.Coordinator = coordinator(func(s *ha.SwitchoverConfig) { s.Keys = must(record.NewKeys("service", "other")) })
		},
		"TTL is 1m0s in the Locker": func(c *ha.InstanceConfig) {
			c.Locker = must(ha.NewLocker(ha.LockerConfig{Store: a.Store, TTL: time.Minute}))
			t.Cleanup(func() { _ = c.Locker.Close(context.Background()) })
			c.Elector = must(ha.NewElector(ha.ElectorConfig{
				Store: a.Store, Locker: c.Locker, Keys: f.Keys, Postgres: a.Postgres, Memory: a.Memory, Name: a.Name,
			}))
		},
		"RemovalDelay is 1m0s in the Tracker": func(c *ha.InstanceConfig) {
			c.Tracker = must(ha.NewQuorumTracker(ha.QuorumTrackerConfig{
				Store: a.Store, Keys: f.Keys, Postgres: a.Postgres, Self: a.Memory.State().Member(a.Name), RemovalDelay: time.Minute,
			}))
		},
		"ElectionTimeout is 1m0s in the Coordinator": func(c *ha.InstanceConfig) {
			c.Coordinator = coordinator(func(s *ha.SwitchoverConfig) { s.Timing.ElectionTimeout = time.Minute })
		},
		"another QuorumTracker": func(c *ha.InstanceConfig) {
			c.Coordinator = coordinator(func(s *ha.SwitchoverConfig) { s.Tracker = other.Tracker })
		},
	} {
		cfg := piecesOf(f, a)
		change(&cfg)
		_, err := ha.NewInstance(cfg)
		require.ErrorContains(t, err, problem)
	}
}

// The first term has no nonce in the history.
func TestPromiseTheFirstTerm(t *testing.T) {
	t.Parallel()
	f := hatest.NewFixture(hatest.FixtureConfig{})
	defer f.Close()
	term := must(f.Records().InOffice())
	require.NoError(t, f.Node("b").Memory.Pledge(term.ID, term.Nonce))
}
