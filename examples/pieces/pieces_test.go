package pieces

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/pg"
)

func TestLocker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clk := clock.NewMock()
		store := memory.New(memory.Config{Clock: clk})
		defer store.Close()
		var started atomic.Int32
		job := func(ctx context.Context, _ *ha.Lease) error {
			started.Add(1)
			<-ctx.Done()
			return nil
		}
		ctxA, stopA := context.WithCancel(t.Context())
		go RunExclusively(ctxA, ha.LockerConfig{Store: store.Client("a"), Clock: clk}, "a", job)
		store.Advance(time.Second)
		go RunExclusively(t.Context(), ha.LockerConfig{Store: store.Client("b"), Clock: clk}, "b", job)

		store.Advance(time.Minute)
		require.EqualValues(t, 1, started.Load(), "b must wait while a holds the lock")
		stopA()
		store.Advance(time.Second)
		require.EqualValues(t, 2, started.Load())
	})
}

func TestQuorumTracker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := hatest.NewFixture(hatest.FixtureConfig{EmptyQuorum: true})
		defer f.Close()
		a := f.Node("a")
		cfg := ha.QuorumTrackerConfig{Store: a.Store, Keys: f.Keys, Postgres: a.Postgres, Self: a.Member, Strict: true, Clock: f.Clock}
		go TrackQuorum(t.Context(), cfg, f.Office.Lease)

		f.Advance(10 * time.Second)
		require.Equal(t, "a.1 + ANY 1 (b.1, c.1)", f.Records().Quorum.Value.Config.String())
		f.Crash("c")
		f.Advance(2 * time.Minute)
		require.Equal(t, "a.1 + ANY 1 (b.1)", f.Records().Quorum.Value.Config.String())
	})
}

func TestElector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := hatest.NewFixture(hatest.FixtureConfig{})
		defer f.Close()
		campaign := func(n *hatest.FixtureNode) {
			Campaign(t.Context(), ha.ElectorConfig{
				Store: n.Store, Locker: n.Locker, Keys: f.Keys, Postgres: n.Postgres, Memory: n.Memory, Name: n.Name, Clock: f.Clock,
			})
		}
		f.Crash("a")
		f.Advance(10 * time.Second) // the leader lock expires

		go campaign(f.Node("b"))
		f.Advance(5 * time.Second)
		require.False(t, f.Records().Leader.Held(), "one vote must not decide the election")
		go campaign(f.Node("c"))
		f.Advance(5 * time.Second)
		require.Equal(t, "b", f.Records().Leader.Holder)
	})
}

func TestSwitchoverCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := hatest.NewFixture(hatest.FixtureConfig{})
		defer f.Close()
		a := f.Node("a")
		cfg := ha.SwitchoverConfig{Store: a.Store, Keys: f.Keys, Postgres: a.Postgres, Memory: a.Memory, Name: a.Name, Clock: f.Clock}
		upstream := func(node string) (pg.Upstream, error) { return f.Upstream(node, "a"), nil }
		go HandOver(t.Context(), cfg, a.Postgres, ha.SwitchoverSeen{Office: f.Office, Upstream: upstream})

		operator, err := admin.NewOperator(admin.OperatorConfig{Store: f.Store.Client("operator"), Keys: f.Keys})
		require.NoError(t, err)
		_, err = operator.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{To: "c", By: "test"})
		require.NoError(t, err)
		f.Advance(5 * time.Second)

		require.Equal(t, "c", f.Records().Failover.Value.Winner.Node)
		require.False(t, f.Records().Leader.Held())
		require.False(t, f.Servers.Server("a").Writable)
	})
}

func TestPostgresController(t *testing.T) {
	f := hatest.NewFixture(hatest.FixtureConfig{})
	defer f.Close()
	f.Crash("a")
	f.Advance(10 * time.Second)
	b := f.Node("b")
	lease, err := b.Locker.Acquire(t.Context(), f.Keys.Leader(), []byte("b"))
	require.NoError(t, err)
	require.NoError(t, b.Postgres.Fence(t.Context()))

	office := &ha.Office{Lease: lease, Timeline: 2, Recorded: f.Office.Recorded} // stands in for an election
	require.NoError(t, Promote(t.Context(), b.Postgres, office))
	status, err := b.Postgres.Status(t.Context())
	require.NoError(t, err)
	require.True(t, status.IsPrimary())
	require.EqualValues(t, 2, status.Timeline)
	require.False(t, status.Sync.Empty())
	require.False(t, status.GateOpen)
}
