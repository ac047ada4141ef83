package postgres_test

import (
	"context"
	"database/sql"
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/postgres"
)

func TestFence(t *testing.T) {
	t.Parallel()
	runOnOneServer(t, map[string]func(*testing.T, string, string){
		"the lock stays held until the transaction ends": testOpenTransaction,
		"a fenced key cannot move to another session":    testFencedMove,
		"a release waits for the transaction":            testFencedRelease,
		"database/sql and wrappers":                      testDatabaseSQL,
		"read-only transaction":                          testReadOnlyTransaction,
		"an idle transaction times out":                  testIdleTransaction,
		"a holder that stalls in COPY loses the lock":    testStalledCopy,
		"a holder that cannot be terminated":             testUnterminableHolder,
	})
}

func testOpenTransaction(t *testing.T, dsn, tables string) {
	a, b := newClient(t, dsn, tables, time.Minute), newClient(t, dsn, tables, time.Minute)
	lease := a.acquire(t, mailer)
	a.acquire(t, "/jobs/other")
	tx := a.beginFenced(t, lease)

	closed := make(chan error, 1)
	go func() { closed <- a.locker.Close(t.Context()) }()
	b.acquire(t, "/jobs/other") // not fenced, so Close releases it at once
	_, err := b.locker.TryAcquire(t.Context(), mailer, nil)
	require.ErrorIs(t, err, lock.ErrHeld)
	require.ErrorIs(t, a.fence(t.Context(), lease), postgres.ErrNotHeld, "an ended lease must not start another transaction")

	require.NoError(t, tx.Commit(t.Context()))
	require.NoError(t, <-closed)
	require.Greater(t, b.acquire(t, mailer).Token(), lease.Token())
	require.ErrorIs(t, a.fence(t.Context(), tokenOnly{lease}), postgres.ErrNotHeld)
}

func testFencedRelease(t *testing.T, dsn, tables string) {
	a, b := newClient(t, dsn, tables, time.Minute), newClient(t, dsn, tables, time.Minute)
	a.acquire(t, "/jobs/other") // keeps the session open
	lease := a.acquire(t, mailer)
	tx := a.beginFenced(t, lease)
	short, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	require.Error(t, lease.Release(short))
	_, err := b.locker.TryAcquire(t.Context(), mailer, nil)
	require.ErrorIs(t, err, lock.ErrHeld)

	require.NoError(t, tx.Commit(t.Context()))
	require.NoError(t, lease.Release(t.Context()))
	b.acquire(t, mailer)
}

func testFencedMove(t *testing.T, dsn, tables string) {
	c := newClient(t, dsn, tables, 0)
	lease, next := c.create(t, mailer, c.newSession(t, time.Hour)), c.newSession(t, time.Hour)
	tx := c.beginFenced(t, lease)
	write := func(ctx context.Context, session dcs.SessionID) error {
		_, err := c.store.Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: mailer, Session: session}}})
		return err
	}
	require.NoError(t, write(t.Context(), lease.session), "the holder can update its own key")
	short, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	require.Error(t, write(short, next.ID()))

	require.NoError(t, tx.Commit(t.Context()))
	require.NoError(t, write(t.Context(), next.ID()))
	require.ErrorIs(t, c.fence(t.Context(), lease), postgres.ErrNotHeld)
}

func testDatabaseSQL(t *testing.T, dsn, tables string) {
	store, err := postgres.Open(postgres.Config{ConnString: dsn, Tables: tables})
	require.NoError(t, err)
	defer store.Close() //nolint:errcheck // never fails
	require.NoError(t, store.Migrate(t.Context()))
	c := client{store: store}
	lease := c.create(t, mailer, c.newSession(t, time.Hour))

	db, err := sql.Open("pgx", dsn)
	require.NoError(t, err)
	defer db.Close() //nolint:errcheck // test cleanup
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	type ormTx struct{ *sql.Tx }
	require.NoError(t, store.FenceSQL(t.Context(), tx, lease))
	require.NoError(t, store.FenceTx(t.Context(), ormTx{tx}, lease))
	require.ErrorIs(t, store.FenceSQL(t.Context(), tx, rawLease{mailer, lease.token, "other"}), postgres.ErrNotHeld)
	require.ErrorIs(t, store.FenceTx(t.Context(), db, lease), dcs.ErrInvalid)
	require.NoError(t, tx.Commit())
}

func testReadOnlyTransaction(t *testing.T, dsn, tables string) {
	c := newClient(t, dsn, tables, time.Minute)
	lease := c.acquire(t, mailer)
	err := pgx.BeginTxFunc(t.Context(), c.pool, pgx.TxOptions{AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
		return c.store.Fence(t.Context(), tx, lease)
	})
	require.ErrorContains(t, err, "read-only")
	require.NotErrorIs(t, err, postgres.ErrNotHeld)
}

// testIdleTransaction verifies that the server ends an idle transaction without help from a waiter.
func testIdleTransaction(t *testing.T, dsn, tables string) {
	c := newClient(t, dsn, tables, 0)
	session := c.newSession(t, time.Hour)
	lease := c.create(t, mailer, session)
	c.shorten(t, tables, lease.session) // no client is watching or writing, so none expires the session
	tx := c.beginFenced(t, lease)
	require.NoError(t, session.Close(t.Context()))
	require.Error(t, tx.Commit(t.Context()))
}

// stallInCopy leaves a fenced transaction in the middle of COPY FROM STDIN, where no server timeout
// applies. The returned function completes the COPY and commits.
func stallInCopy(t *testing.T, c client, lease postgres.Lease) (finish func() error) {
	t.Helper()
	tx := c.beginFenced(t, lease)
	_, err := tx.Exec(t.Context(), "CREATE TEMPORARY TABLE import (n int)")
	require.NoError(t, err)
	input, writer := io.Pipe()
	var copyErr error
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, copyErr = tx.Conn().PgConn().CopyFrom(context.Background(), input, "COPY import FROM STDIN")
	}()
	endCopy := func() {
		_ = writer.Close()
		<-done
	}
	t.Cleanup(endCopy)
	return func() error {
		if endCopy(); copyErr != nil {
			return copyErr
		}
		return tx.Commit(t.Context())
	}
}

func testStalledCopy(t *testing.T, dsn, tables string) {
	a, b := newClient(t, dsn, tables, 0), newClient(t, dsn, tables, time.Minute)
	healthy := stallInCopy(t, b, b.acquire(t, "/jobs/other"))
	lease := a.create(t, mailer, a.newSession(t, time.Hour))
	stalled := stallInCopy(t, a, lease)
	a.shorten(t, tables, lease.session)
	b.acquire(t, mailer)
	require.Error(t, stalled())
	require.NoError(t, healthy(), "the transaction of a live session must not be terminated")
}

// testUnterminableHolder verifies that one fenced transaction of an expired session blocks only its
// own lock. The waiter is not allowed to terminate a superuser's backend.
func testUnterminableHolder(t *testing.T, dsn, tables string) {
	a := newClient(t, dsn, tables, 0)
	b := openClient(t, a.newRole(t, dsn, tables), tables, time.Minute)
	a.exec(t, "GRANT ALL ON "+tables+"_keys, "+tables+"_sessions, "+tables+"_head TO "+tables)
	session := a.newSession(t, time.Hour)
	other := a.create(t, "/jobs/other", session)
	lease := a.create(t, mailer, session)
	finish := stallInCopy(t, a, lease)
	a.shorten(t, tables, lease.session)

	b.acquire(t, other.key)
	_, err := b.locker.TryAcquire(t.Context(), mailer, nil)
	require.ErrorIs(t, err, lock.ErrHeld)
	require.ErrorIs(t, session.Renew(t.Context()), dcs.ErrSessionLost)
	require.ErrorIs(t, a.fence(t.Context(), lease), postgres.ErrNotHeld)
	require.NoError(t, finish())
	b.acquire(t, mailer)
}

// newRole creates an unprivileged role and returns a connection string for it.
func (c client) newRole(t *testing.T, dsn, name string) string {
	t.Helper()
	c.exec(t, "CREATE ROLE "+name+" LOGIN PASSWORD 'secret'")
	return dsn + " user=" + name + " password=secret"
}

func TestOpenRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), "host=127.0.0.1")
	require.NoError(t, err)
	defer pool.Close()
	for _, cfg := range []postgres.Config{
		{},
		{Pool: pool, ConnString: "host=127.0.0.1"},
		{ConnString: "port=none"},
		{Pool: pool, Tables: "a b"},
		{Pool: pool, Tables: "a.b.c"},
	} {
		_, err := postgres.Open(cfg)
		require.ErrorIs(t, err, dcs.ErrInvalid)
	}
}
