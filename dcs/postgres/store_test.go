package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
)

func TestStore(t *testing.T) {
	t.Parallel()
	runOnOneServer(t, map[string]func(*testing.T, string, string){
		"missing tables and privileges":        testSetupErrors,
		"waiting is read-only":                 testWaitingIsReadOnly,
		"concurrent writes are batched":        testBatching,
		"renewals need no shared resource":     testRenewalIsolation,
		"a stalled writer is terminated":       testStalledWriter,
		"sessions expire without a watch":      testExpiryWithoutWatch,
		"query modes without prepared queries": testQueryModes,
		"a database that is not UTF-8":         testOtherEncoding,
	})
}

func testSetupErrors(t *testing.T, dsn, tables string) {
	owner := openClient(t, dsn, "public."+tables, 0)
	_, err := owner.store.Get(t.Context(), "/k")
	require.ErrorIs(t, err, dcs.ErrUnavailable)
	require.ErrorContains(t, err, "call Migrate")
	_, err = dcs.Put(t.Context(), owner.store, "/k", nil)
	require.ErrorIs(t, err, dcs.ErrUnavailable)
	require.ErrorContains(t, err, "call Migrate")

	owner.exec(t, owner.store.SQL())
	roleDSN := owner.newRole(t, dsn, tables)
	_, err = openClient(t, roleDSN+" password=wrong", tables, 0).store.Get(t.Context(), "/k")
	require.ErrorIs(t, err, dcs.ErrDenied)
	app := openClient(t, roleDSN, tables, time.Minute)
	_, err = app.store.Get(t.Context(), "/k")
	require.ErrorIs(t, err, dcs.ErrDenied)
	_, err = app.locker.Acquire(t.Context(), mailer, nil)
	require.ErrorIs(t, err, dcs.ErrDenied, "Acquire must not retry forever")

	// The statements in the error message must be sufficient.
	err = app.store.Migrate(t.Context())
	require.ErrorIs(t, err, dcs.ErrDenied)
	_, grants, found := strings.Cut(err.Error(), "GRANT")
	require.True(t, found, err)
	owner.exec(t, "GRANT"+grants)
	require.NoError(t, app.store.Migrate(t.Context()))
	lease := app.acquire(t, mailer)
	require.NoError(t, app.fence(t.Context(), lease))
	require.NoError(t, app.locker.Close(t.Context()))
}

func testWaitingIsReadOnly(t *testing.T, dsn, tables string) {
	a, b := newClient(t, dsn, tables, time.Minute), newClient(t, dsn, tables, time.Minute)
	a.acquire(t, mailer)
	head := "SELECT xmin::text::bigint + xmax::text::bigint FROM " + tables + "_head"
	before := a.queryInt(t, head)
	for range 2 { // without and with a watch
		_, err := b.locker.TryAcquire(t.Context(), mailer, nil)
		require.ErrorIs(t, err, lock.ErrHeld)
		require.NoError(t, (<-b.store.Watch(t.Context(), mailer)).Err)
	}
	require.Equal(t, before, a.queryInt(t, head))
}

// testBatching has ten goroutines compete for each of 50 keys through one store.
func testBatching(t *testing.T, dsn, tables string) {
	c := newClient(t, dsn, tables, 0)
	var wg sync.WaitGroup
	errs := make([]error, 500)
	for i := range errs {
		wg.Go(func() { _, errs[i] = dcs.Create(t.Context(), c.store, fmt.Sprint("/k/", i%50), fmt.Append(nil, i), "") })
	}
	wg.Wait()
	for i, err := range errs {
		kv, getErr := c.store.Get(t.Context(), fmt.Sprint("/k/", i%50))
		require.NoError(t, getErr)
		if string(kv.Value) == fmt.Sprint(i) {
			require.NoError(t, err)
		} else {
			require.ErrorIs(t, err, dcs.ErrConflict)
		}
	}
	require.Less(t, c.queryInt(t, "SELECT count(DISTINCT revision) FROM "+tables+"_keys"), int64(50))
}

// testRenewalIsolation renews while the application's pool is exhausted and all writes are blocked.
func testRenewalIsolation(t *testing.T, dsn, tables string) {
	c := newClient(t, dsn+" pool_max_conns=1", tables, 0)
	session := c.newSession(t, time.Hour)
	tx, err := c.pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), "SELECT FROM "+tables+"_head FOR UPDATE")
	require.NoError(t, err)
	var wg sync.WaitGroup
	errs := make([]error, 20)
	for i := range errs {
		wg.Go(func() { _, errs[i] = dcs.Create(t.Context(), c.store, fmt.Sprint("/k/", i), nil, session.ID()) })
	}
	for range 20 {
		require.NoError(t, session.Renew(t.Context()))
	}
	require.NoError(t, tx.Commit(t.Context()))
	wg.Wait()
	require.NoError(t, errors.Join(errs...))
}

// testStalledWriter sends only the first statement of a pipeline, as if the network had failed.
func testStalledWriter(t *testing.T, dsn, tables string) {
	c := newClient(t, dsn, tables, 0)
	pooled, err := c.pool.Acquire(t.Context())
	require.NoError(t, err)
	conn := pooled.Hijack()
	defer conn.Close(context.Background()) //nolint:errcheck // the backend has been terminated
	frontend := conn.PgConn().Frontend()
	frontend.Send(&pgproto3.Parse{Query: "UPDATE " + tables + "_head SET revision = revision + 1"})
	frontend.Send(&pgproto3.Bind{})
	frontend.Send(&pgproto3.Execute{})
	require.NoError(t, frontend.Flush())
	eventually(t, func() bool {
		return c.queryInt(t, "SELECT count(*) FROM "+tables+"_head WHERE xmax::text <> '0'") > 0
	}, "the head row was not locked")

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err = dcs.Put(ctx, c.store, "/k", nil)
	require.NoError(t, err)
}

func testExpiryWithoutWatch(t *testing.T, dsn, tables string) {
	a, b := newClient(t, dsn, tables, 0), newClient(t, dsn, tables, time.Minute)
	a.create(t, mailer, a.newSession(t, 2*time.Second))
	eventually(t, func() bool {
		_, err := b.locker.TryAcquire(t.Context(), mailer, nil)
		return err == nil
	}, "TryAcquire never got the lock of an expired session")
}

// testQueryModes covers the pgx modes that are used behind connection poolers.
func testQueryModes(t *testing.T, dsn, tables string) {
	for _, mode := range []string{"cache_describe", "describe_exec", "exec", "simple_protocol"} {
		c := newClient(t, dsn+" default_query_exec_mode="+mode, tables, time.Minute)
		session := c.newSession(t, time.Hour)
		lease := c.create(t, mailer, session)
		prover, ok := session.(dcs.Prover)
		require.True(t, ok)
		require.NoError(t, prover.RenewIf(t.Context(), []dcs.Guard{dcs.Held(mailer, lease.token)}), mode)
		require.NoError(t, c.fence(t.Context(), lease), mode)
		require.Len(t, (<-c.store.Watch(t.Context(), "/jobs/")).KVs, 1, mode)
		require.NoError(t, c.acquire(t, "/other").Release(t.Context()), mode)
		require.NoError(t, session.Close(t.Context()), mode)
	}
}

func testOtherEncoding(t *testing.T, dsn, tables string) {
	openClient(t, dsn, tables, 0).exec(t, "CREATE DATABASE "+tables+" ENCODING 'LATIN1' TEMPLATE template0")
	c := newClient(t, dsn+" client_encoding=UTF8 dbname="+tables, tables, 0)
	keys := []string{"/e", "/é", "/éÿ", "/ê", "/世"}
	var wg sync.WaitGroup
	errs := make([]error, len(keys))
	for i, key := range keys {
		wg.Go(func() { _, errs[i] = dcs.Put(t.Context(), c.store, key, nil) })
	}
	wg.Wait()
	require.NoError(t, errors.Join(errs[:4]...), "an invalid request must not fail its batch")
	require.ErrorIs(t, errs[4], dcs.ErrInvalid)
	kvs, err := c.store.List(t.Context(), "/é")
	require.NoError(t, err)
	require.Len(t, kvs, 2)
}
