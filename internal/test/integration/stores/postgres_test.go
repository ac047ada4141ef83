package stores_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/dcstest"
	"github.com/pghad/pghad/dcs/postgres"
	"github.com/pghad/pghad/internal/test/lockertest"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// onCluster is a dcstest backend whose store tables are in a pghad cluster, so that the test can
// kill its nodes.
type onCluster struct {
	cluster *testbed.Cluster
	tables  string
}

var tables atomic.Uint64

// address returns a connection string that lists all nodes of the cluster.
func (b *onCluster) address() string {
	target, hosts, ports := b.cluster.Target(), []string{}, []string{}
	for _, address := range b.cluster.Addresses() {
		host, port, _ := net.SplitHostPort(address)
		hosts, ports = append(hosts, host), append(ports, port)
	}
	return fmt.Sprintf("host=%s port=%s user=%s password=%s dbname=%s sslmode=disable target_session_attrs=read-write connect_timeout=2 pool_max_conns=8",
		strings.Join(hosts, ","), strings.Join(ports, ","), target.User, target.Password, target.Database)
}

// withPool is a store that also closes its connection pool.
type withPool struct {
	*postgres.Store
	pool *pgxpool.Pool
	once sync.Once
}

func (s *withPool) Close() error {
	err := s.Store.Close()
	s.once.Do(s.pool.Close)
	return err
}

// Client implements dcstest.Cluster.
func (b *onCluster) Client(tb testing.TB, _ string) (dcs.Store, clock.Clock) {
	tb.Helper()
	pool, err := pgxpool.New(tb.Context(), b.address())
	require.NoError(tb, err)
	store, err := postgres.Open(postgres.Config{Pool: pool, Tables: b.tables})
	require.NoError(tb, err)
	require.NoError(tb, store.Migrate(tb.Context()))
	return &withPool{Store: store, pool: pool}, clock.New()
}

// True implements dcstest.Cluster.
func (b *onCluster) True() clock.Clock { return clock.New() }

// KillLeader implements dcstest.LeaderKiller. It kills the primary's entire node, which causes a
// failover.
func (b *onCluster) KillLeader(ctx context.Context) error { return b.kill(ctx, true) }

// KillFollower implements dcstest.FollowerKiller.
func (b *onCluster) KillFollower(ctx context.Context) error { return b.kill(ctx, false) }

func (b *onCluster) kill(ctx context.Context, primary bool) error {
	records, err := b.cluster.Records(ctx)
	if err != nil {
		return err
	}
	for _, name := range b.cluster.Names() {
		if (name == records.Quorum.Value.Primary.Node) == primary {
			return b.cluster.KillNode(name)
		}
	}
	return errors.New("no such node")
}

// Restore implements dcstest.LeaderKiller.
func (b *onCluster) Restore(ctx context.Context) error {
	if err := b.cluster.Start(); err != nil {
		return err
	}
	_, err := b.cluster.AwaitReady(ctx, "quorum")
	return err
}

// TestLocksSurviveFailover runs the store conformance suite against dcs/postgres on a cluster whose
// primary is killed repeatedly.
func TestLocksSurviveFailover(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c, primary := start(t, nil, testbed.ClusterConfig{})
	_, err := c.Query(t.Context(), primary, "GRANT CREATE ON SCHEMA public TO "+c.Target().User)
	require.NoError(t, err)
	dcstest.Run(t, dcstest.Harness[*onCluster]{
		New: func(*testing.T) *onCluster {
			return &onCluster{cluster: c, tables: fmt.Sprintf("public.case_%d", tables.Add(1))}
		},
		Lock:   lockertest.Contend,
		Traits: dcstest.Traits{MinTTL: time.Second, MaxTTL: 24 * time.Hour, Linger: 30*time.Second + dcstest.RealTimeSlack},
	})
}
