// Package fleet_test tests and measures the fleet functions of ha/admin on real stores.
package fleet_test

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

const testTimeout = 5 * time.Minute

// meter counts the connections to a server, and the bytes that it sends.
type meter struct {
	*testbed.Proxy
	connections, received atomic.Int64
}

func startMeter(tb testing.TB, address string) *meter {
	tb.Helper()
	m := &meter{}
	var err error
	m.Proxy, err = testbed.NewProxy(strings.TrimPrefix(address, "http://"), func() func([]byte) int {
		m.connections.Add(1)
		return func(data []byte) int {
			m.received.Add(int64(len(data)))
			return 1
		}
	})
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, m.Close()) })
	return m
}

func openEtcd(tb testing.TB, endpoints ...string) dcs.Store {
	tb.Helper()
	store, err := etcd.Open(tb.Context(), etcd.Config{Endpoints: endpoints})
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, store.Close()) })
	return store
}

func copyName(i int) string { return fmt.Sprintf("copy%03d", i) }

// writeCopies writes the keys of one cluster, which start with prefix, as n clusters.
func writeCopies(tb testing.TB, store dcs.Store, prefix string, kvs []dcs.KV, n int) {
	tb.Helper()
	for i := range n {
		var txn dcs.Txn
		for _, kv := range kvs {
			txn.Then = append(txn.Then, dcs.Op{Key: "/fleet/" + copyName(i) + "/" + strings.TrimPrefix(kv.Key, prefix), Value: kv.Value})
		}
		_, err := store.Commit(tb.Context(), txn)
		require.NoError(tb, err)
	}
}

// events reads from a watch.
type events struct {
	tb   testing.TB
	next func() (admin.Event, error, bool)
}

func watch(tb testing.TB, target admin.Target) events {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), testTimeout)
	next, stop := iter.Pull2(admin.Watch(ctx, target))
	tb.Cleanup(func() {
		stop()
		cancel()
	})
	return events{tb, next}
}

// until returns the events up to the first one of the given kind. The empty kind selects an error.
func (e events) until(kind admin.EventKind) (all []admin.Event) {
	e.tb.Helper()
	for {
		event, err, ok := e.next()
		require.True(e.tb, ok, "the watch ended before the event %q", kind)
		if err != nil && kind != "" { // A busy host can delay the store.
			continue
		}
		all = append(all, event)
		if event.Kind == kind {
			return all
		}
	}
}

func TestOneConnectionPerEtcdMember(t *testing.T) {
	t.Parallel()
	const clusters = 60 // They have enough keys for the store to combine their changes.
	f := hatest.NewFixture(hatest.FixtureConfig{})
	defer f.Close()
	for _, name := range []string{"a", "b", "c"} { // Inspect must not contact the fixture's made-up hosts.
		member, _ := f.Records().Member(name)
		member.ConnURL = ""
		_, err := dcs.Put(t.Context(), f.Node(name).Store, f.Keys.Member(name), stored.Encode(member))
		require.NoError(t, err)
	}
	kvs, err := f.Node("a").Store.List(t.Context(), f.Keys.Prefix())
	require.NoError(t, err)
	server := testbed.StartEtcd(t)
	writer := openEtcd(t, server.Address())
	writeCopies(t, writer, f.Keys.Prefix(), kvs, clusters)
	first, second := startMeter(t, server.Address()), startMeter(t, server.Address())
	target := admin.Target{Store: openEtcd(t, first.Address(), second.Address()), Namespace: "fleet"}

	changes := watch(t, target)
	require.Len(t, changes.until(admin.EventSynced), clusters+1)
	names, err := admin.Clusters(t.Context(), target.Store, target.Namespace)
	require.NoError(t, err)
	require.Len(t, names, clusters)
	for _, target.Cluster = range names {
		state, _, err := admin.Inspect(t.Context(), target)
		require.NoError(t, err)
		require.True(t, state.Health.Healthy, state.Health.Warnings)
	}
	require.EqualValues(t, 1, first.connections.Load())
	require.EqualValues(t, 1, second.connections.Load())

	first.Cut()
	second.Cut()
	require.Len(t, changes.until(""), 1, "an outage is no change in any cluster")
	history := f.Records().History.Value.With(stored.Term{ID: 2, Primary: "b", Timeline: 2, Parent: 1, SwitchAt: 1, Cause: stored.CauseFailover})
	_, err = dcs.Put(t.Context(), writer, "/fleet/"+copyName(7)+"/history", stored.Encode(history))
	require.NoError(t, err)
	first.Heal()
	second.Heal()
	missed := changes.until(admin.EventSynced)
	require.Len(t, missed, 2)
	require.Equal(t, admin.EventFailover, missed[0].Kind)
	require.Equal(t, copyName(7), missed[0].Cluster)
}

func TestWatchOfARealCluster(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	c, primary := testbed.StartCluster(t, testbed.ClusterConfig{NoCommitModule: true})
	store, err := c.Client(t.Context())
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	namespace := strings.Split(c.Keys().Prefix(), "/")[1]
	target := admin.Target{Store: store, Namespace: namespace, Cluster: c.Name()}
	changes := watch(t, admin.Target{Store: store, Namespace: namespace})
	require.Equal(t, primary, changes.until(admin.EventSynced)[0].View.Leader)
	last := func(kind admin.EventKind) admin.Event {
		all := changes.until(kind)
		return all[len(all)-1]
	}

	operator, err := admin.NewOperator(admin.OperatorConfig{Store: store, Keys: c.Keys()})
	require.NoError(t, err)
	_, err = operator.ScheduleSwitchover(ctx, admin.SwitchoverRequest{})
	require.NoError(t, err)
	switchover := last(admin.EventSwitchover)
	require.Equal(t, primary, switchover.From.Primary)
	_, err = c.AwaitReady(ctx, quorum.ModeQuorum)
	require.NoError(t, err)
	state, err := admin.WaitHealthy(ctx, target)
	require.NoError(t, err)
	require.Equal(t, switchover.To.Primary, state.Leader)

	require.NoError(t, c.KillNode(state.Leader))
	failover := last(admin.EventFailover)
	require.Equal(t, switchover.To, failover.From)
	require.False(t, failover.PossibleLoss)
	leader, err := c.AwaitLeader(ctx, state.Leader)
	require.NoError(t, err)
	require.Equal(t, leader, failover.To.Primary)
}
