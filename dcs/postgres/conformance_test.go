package postgres_test

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/dcstest"
	"github.com/pghad/pghad/dcs/postgres"
	"github.com/pghad/pghad/internal/test/lockertest"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// backend is a dcstest backend with its own tables on a shared server.
type backend struct {
	server *testbed.PostgresServer
	tables string

	mu           sync.Mutex
	proxies      map[string][]*testbed.Proxy // by client name
	clockOffsets map[string]time.Duration    // by client name
}

func newBackend(t *testing.T, server *testbed.PostgresServer) *backend {
	t.Helper()
	b := &backend{server: server, tables: newTables(), proxies: map[string][]*testbed.Proxy{}, clockOffsets: map[string]time.Duration{}}
	store, err := postgres.Open(postgres.Config{ConnString: connString(server, server.Address()), Tables: b.tables})
	require.NoError(t, err)
	require.Eventually(t, func() bool { return store.Migrate(t.Context()) == nil }, time.Minute, 100*time.Millisecond)
	require.NoError(t, store.Migrate(t.Context()), "Migrate must be idempotent")
	require.NoError(t, store.Close())
	return b
}

// commits returns a function that counts the COMMIT responses in a byte stream. Each write of a
// store produces one.
func commits() func([]byte) int {
	var rest []byte
	return func(chunk []byte) int {
		text := slices.Concat(rest, chunk)
		rest = bytes.Clone(text[max(0, len(text)-len(committed)+1):])
		return bytes.Count(text, committed)
	}
}

var committed = []byte("COMMIT\x00")

// Client implements dcstest.Cluster.
func (b *backend) Client(tb testing.TB, name string) (dcs.Store, clock.Clock) {
	tb.Helper()
	proxy, err := testbed.NewProxy(b.server.Address(), commits)
	require.NoError(tb, err)
	tb.Cleanup(func() { require.NoError(tb, proxy.Close()) })
	b.mu.Lock()
	b.proxies[name] = append(b.proxies[name], proxy)
	clk := dcstest.Ahead(clock.New(), b.clockOffsets[name])
	b.mu.Unlock()
	store, err := postgres.Open(postgres.Config{ConnString: connString(b.server, proxy.Address()), Tables: b.tables, Clock: clk})
	require.NoError(tb, err)
	return store, clk
}

// SetDay implements dcstest.DaySetter.
func (b *backend) SetDay(client string, ahead time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.clockOffsets[client] = ahead
}

// True implements dcstest.Cluster.
func (b *backend) True() clock.Clock { return clock.New() }

func (b *backend) each(client string, do func(*testbed.Proxy)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, proxy := range b.proxies[client] {
		do(proxy)
	}
}

// Partition implements dcstest.Partitioner.
func (b *backend) Partition(client string) { b.each(client, (*testbed.Proxy).Cut) }

// DropReplies implements dcstest.ReplyDropper.
func (b *backend) DropReplies(client string) <-chan struct{} {
	dropped := make(chan struct{})
	signal := sync.OnceFunc(func() { close(dropped) })
	b.each(client, func(proxy *testbed.Proxy) { proxy.DropAnswers(signal) })
	return dropped
}

// Heal implements dcstest.Partitioner.
func (b *backend) Heal(client string) { b.each(client, (*testbed.Proxy).Heal) }

// Pause implements dcstest.Pauser.
func (b *backend) Pause() error { return b.server.Pause() }

// Resume implements dcstest.Pauser.
func (b *backend) Resume() error { return b.server.Resume() }

// KillLeader implements dcstest.LeaderKiller. There is only one server, so it is restarted.
func (b *backend) KillLeader(ctx context.Context) error {
	if err := b.server.Kill(); err != nil {
		return err
	}
	return b.Restore(ctx)
}

// Restore implements dcstest.LeaderKiller.
func (b *backend) Restore(ctx context.Context) error { return b.server.Start(ctx) }

// Expire implements dcstest.SessionExpirer.
func (b *backend) Expire(ctx context.Context, id dcs.SessionID) error {
	_, err := b.server.Query(ctx, "WITH k AS (DELETE FROM "+b.tables+"_keys WHERE session = '"+string(id)+"') DELETE FROM "+b.tables+"_sessions WHERE id = '"+string(id)+"' RETURNING pg_notify('"+b.tables+"', '')")
	return err
}

func TestConformance(t *testing.T) {
	t.Parallel()
	prove.Only(t, "ensembles")
	server := testbed.StartPostgres(t, map[string]string{"max_connections": strconv.Itoa(400)})
	dcstest.Run(t, dcstest.Harness[*backend]{
		New:    func(t *testing.T) *backend { t.Helper(); return newBackend(t, server) },
		Lock:   lockertest.Contend,
		Traits: dcstest.Traits{MinTTL: time.Second, MaxTTL: 24 * time.Hour, Linger: 10*time.Second + dcstest.RealTimeSlack},
	})
}
