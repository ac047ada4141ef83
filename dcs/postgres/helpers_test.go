package postgres_test

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/postgres"
	"github.com/pghad/pghad/internal/test/testbed"
)

const mailer = "/jobs/mailer"

var tableCount atomic.Uint64

// newTables returns a table prefix that no other test uses.
func newTables() string { return fmt.Sprintf("case_%d", tableCount.Add(1)) }

// connString returns a connection string for the superuser of server, reached at address.
func connString(server *testbed.PostgresServer, address string) string {
	host, port, _ := net.SplitHostPort(address)
	return fmt.Sprintf("host=%s port=%s user=%s password=%s dbname=postgres sslmode=disable", host, port, server.Superuser, server.Password)
}

// client is one instance of an application.
type client struct {
	pool   *pgxpool.Pool
	store  *postgres.Store
	locker *lock.Locker
}

// openClient returns a client without creating the tables. A zero ttl selects the default.
func openClient(tb testing.TB, dsn, tables string, ttl time.Duration) client {
	tb.Helper()
	pool, err := pgxpool.New(tb.Context(), dsn)
	require.NoError(tb, err)
	store, err := postgres.Open(postgres.Config{Pool: pool, Tables: tables})
	require.NoError(tb, err)
	// With a long TTL, requests also get a timeout that is long enough for a busy host.
	locker, err := lock.NewLocker(lock.LockerConfig{Store: store, TTL: ttl, RenewEvery: ttl / 4, Request: ttl / 4})
	require.NoError(tb, err)
	tb.Cleanup(func() {
		require.NoError(tb, store.Close())
		_ = locker.Close(context.Background())
		pool.Close()
	})
	return client{pool, store, locker}
}

// newClient is like openClient, but also creates the tables.
func newClient(tb testing.TB, dsn, tables string, ttl time.Duration) client {
	tb.Helper()
	c := openClient(tb, dsn, tables, ttl)
	require.NoError(tb, c.store.Migrate(tb.Context()))
	return c
}

func (c client) acquire(tb testing.TB, key string) *lock.Lease {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), time.Minute)
	defer cancel()
	lease, err := c.locker.Acquire(ctx, key, nil)
	require.NoError(tb, err)
	return lease
}

// fence commits an empty fenced transaction.
func (c client) fence(ctx context.Context, lease postgres.Lease) error {
	return pgx.BeginFunc(ctx, c.pool, func(tx pgx.Tx) error { return c.store.Fence(ctx, tx, lease) })
}

// beginFenced returns an open fenced transaction.
func (c client) beginFenced(tb testing.TB, lease postgres.Lease) pgx.Tx {
	tb.Helper()
	tx, err := c.pool.Begin(tb.Context())
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	require.NoError(tb, c.store.Fence(tb.Context(), tx, lease))
	return tx
}

func (c client) exec(tb testing.TB, sql string) {
	tb.Helper()
	_, err := c.pool.Exec(tb.Context(), sql)
	require.NoError(tb, err)
}

func (c client) queryInt(tb testing.TB, sql string) (n int64) {
	tb.Helper()
	require.NoError(tb, c.pool.QueryRow(tb.Context(), sql).Scan(&n))
	return n
}

// tokenOnly hides the optional methods of a lease.
type tokenOnly struct{ postgres.Lease }

// rawLease is a key that was written without a Locker, whose session nothing renews.
type rawLease struct {
	key     string
	token   dcs.Revision
	session dcs.SessionID
}

func (l rawLease) Key() string            { return l.key }
func (l rawLease) Token() dcs.Revision    { return l.token }
func (l rawLease) Session() dcs.SessionID { return l.session }

func (c client) newSession(tb testing.TB, ttl time.Duration) dcs.Session {
	tb.Helper()
	session, err := c.store.NewSession(tb.Context(), ttl)
	require.NoError(tb, err)
	return session
}

// shorten reduces the TTL of a session to one second. It lets a test do its setup under a long TTL.
func (c client) shorten(tb testing.TB, tables string, session dcs.SessionID) {
	tb.Helper()
	c.exec(tb, "UPDATE "+tables+"_sessions SET ttl = '1s', ends = clock_timestamp() + '1s', renewals = renewals + 1 WHERE id = '"+string(session)+"'")
}

func (c client) create(tb testing.TB, key string, session dcs.Session) rawLease {
	tb.Helper()
	token, err := dcs.Create(tb.Context(), c.store, key, nil, session.ID())
	require.NoError(tb, err)
	return rawLease{key, token, session.ID()}
}

// eventually waits for a condition, generously enough for a busy machine.
func eventually(tb testing.TB, condition func() bool, message string) {
	tb.Helper()
	require.Eventually(tb, condition, time.Minute, 20*time.Millisecond, message)
}

// runOnOneServer runs parallel subtests that share a server. Each gets its own table prefix.
func runOnOneServer(t *testing.T, tests map[string]func(t *testing.T, dsn, tables string)) {
	t.Helper()
	server := testbed.StartPostgres(t, nil)
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, connString(server, server.Address()), newTables())
		})
	}
}
