package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/guarded"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/postgres"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// startPair starts a primary and a standby, and returns a connection string that lists both.
func startPair(t *testing.T, parameters map[string]string) (primary, standby *testbed.PostgresServer, dsn string) {
	t.Helper()
	primary = testbed.StartPostgres(t, parameters)
	standby, err := testbed.NewPostgres(testbed.PostgresConfig{Dir: testbed.Dir(t)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, standby.Kill()) })
	standby.Password = primary.Password
	require.NoError(t, standby.CopyFrom(t.Context(), primary.Host(), primary.Port(), primary.Superuser, primary.Password))
	require.NoError(t, standby.Follow(primary))
	require.NoError(t, standby.Start(t.Context()))
	return primary, standby, connString(primary, primary.Address()) +
		fmt.Sprintf(" host=%s,%s port=%d,%d target_session_attrs=read-write", primary.Host(), standby.Host(), primary.Port(), standby.Port())
}

// TestAsynchronousFailover promotes a standby that has the holder's session but not its lock.
func TestAsynchronousFailover(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	primary, standby, dsn := startPair(t, nil)
	a, b := newClient(t, dsn, "", 0), newClient(t, dsn, "", time.Minute)
	session := a.newSession(t, time.Hour)
	eventually(t, func() bool {
		rows, err := standby.Query(t.Context(), "SELECT id FROM pghad_sessions")
		return err == nil && len(rows) == 1
	}, "the standby did not receive the session")
	require.NoError(t, standby.Stop())
	first := a.create(t, mailer, session)

	require.NoError(t, primary.Kill())
	require.NoError(t, standby.Start(t.Context()))
	_, err := standby.Query(t.Context(), "SELECT pg_promote()")
	require.NoError(t, err)

	second := b.acquire(t, mailer)
	require.Greater(t, second.Token(), first.token)
	require.NoError(t, b.fence(t.Context(), second))
	require.ErrorIs(t, a.fence(t.Context(), first), postgres.ErrNotHeld)
	require.ErrorIs(t, b.fence(t.Context(), tokenOnly{first}), postgres.ErrNotHeld)
}

// TestUnreplicatedWrite verifies that a commit that has not reached the synchronous standby is
// neither acknowledged nor returned by a later read, from which a Locker would grant a lease.
func TestUnreplicatedWrite(t *testing.T) {
	t.Parallel()
	_, standby, dsn := startPair(t, map[string]string{"synchronous_standby_names": "*", "client_min_messages": "error"})
	c := newClient(t, dsn, "", 0)
	session := c.newSession(t, time.Hour)
	require.NoError(t, standby.Stop())

	result := make(chan error, 1)
	go func() {
		_, err := dcs.Create(t.Context(), c.store, mailer, nil, session.ID())
		result <- err
	}()
	eventually(t, func() bool {
		return c.queryInt(t, "SELECT count(pg_cancel_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") > 0
	}, "the commit did not wait for the standby")
	require.ErrorIs(t, <-result, dcs.ErrAmbiguous)
	require.EqualValues(t, 1, c.queryInt(t, "SELECT count(*) FROM pghad_keys"), "the key is visible on the primary")

	short, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := c.store.Get(short, mailer)
	require.ErrorIs(t, err, context.DeadlineExceeded)

	require.NoError(t, standby.Start(t.Context()))
	kv, err := c.store.Get(t.Context(), mailer)
	require.NoError(t, err)
	require.Equal(t, session.ID(), kv.Session)
}

func TestRestore(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	runOnOneServer(t, map[string]func(*testing.T, string, string){
		"a lost acquisition":                  testLostAcquisition,
		"a successor with the same token":     testReusedToken,
		"a lost release":                      func(t *testing.T, dsn, tables string) { testLostRelease(t, dsn, tables, 0) },
		"a lost release and lost renewals":    func(t *testing.T, dsn, tables string) { testLostRelease(t, dsn, tables, 2) },
		"a released lease whose key was lost": testResurrectedLease,
	})
}

// backUp copies the store's tables and returns a function that restores them.
func (c client) backUp(t *testing.T, tables string) (restore func()) {
	t.Helper()
	forEachTable := func(sql string) string {
		all := []string{"LOCK " + tables + "_head;"}
		for _, suffix := range []string{"_head", "_sessions", "_keys"} {
			all = append(all, strings.ReplaceAll(sql, "{}", tables+suffix))
		}
		return strings.Join(all, "")
	}
	c.exec(t, forEachTable("CREATE TABLE {}_backup AS TABLE {};"))
	return func() { c.exec(t, forEachTable("DELETE FROM {}; INSERT INTO {} TABLE {}_backup;")) }
}

func testLostAcquisition(t *testing.T, dsn, tables string) {
	a, b := newClient(t, dsn, tables, 0), newClient(t, dsn, tables, time.Minute)
	survivor := a.acquire(t, "/jobs/other")
	restore := a.backUp(t, tables)
	first := a.acquire(t, mailer)
	restore()

	second := b.acquire(t, mailer)
	require.Greater(t, second.Token(), first.Token())
	require.ErrorIs(t, a.fence(t.Context(), first), postgres.ErrNotHeld)
	<-first.Context().Done()
	require.ErrorIs(t, first.Check(), lock.ErrLockLost)
	require.NoError(t, first.Release(t.Context()))
	require.NoError(t, b.fence(t.Context(), second))
	require.NoError(t, a.fence(t.Context(), survivor))
}

// testReusedToken gives the lock to another session under the same token, as an older client or a
// server whose clock is behind could after a restore.
func testReusedToken(t *testing.T, dsn, tables string) {
	a, b := newClient(t, dsn, tables, 0), newClient(t, dsn, tables, 0)
	first := a.acquire(t, mailer)
	second := rawLease{mailer, first.Token(), b.newSession(t, time.Hour).ID()}
	a.exec(t, "UPDATE "+tables+"_keys SET session = '"+string(second.session)+"'")

	require.ErrorIs(t, b.fence(t.Context(), first), postgres.ErrNotHeld)
	require.ErrorIs(t, a.fence(t.Context(), tokenOnly{first}), postgres.ErrNotHeld)
	eventually(t, func() bool { return errors.Is(first.Check(), lock.ErrLockLost) }, "the renewal did not end the lease")
	require.NoError(t, first.Release(t.Context()))
	require.NoError(t, b.fence(t.Context(), second), "the former holder released its successor's lock")
}

func testLostRelease(t *testing.T, dsn, tables string, renewals int) {
	c := newClient(t, dsn, tables, 0)
	session := c.newSession(t, time.Hour)
	released, kept := c.create(t, mailer, session), c.create(t, "/jobs/other", session)
	restore := c.backUp(t, tables)
	require.NoError(t, guarded.Delete(t.Context(), c.store, mailer, released.token))
	for range renewals {
		require.NoError(t, session.Renew(t.Context()))
	}
	restore()

	require.NoError(t, session.Renew(t.Context()))
	_, err := c.store.Get(t.Context(), mailer)
	require.ErrorIs(t, err, dcs.ErrNotFound)
	require.NoError(t, c.fence(t.Context(), kept))
}

func testResurrectedLease(t *testing.T, dsn, tables string) {
	a, b := newClient(t, dsn, tables, 0), newClient(t, dsn, tables, time.Minute)
	first := a.acquire(t, mailer)
	restore := a.backUp(t, tables)
	require.NoError(t, first.Release(t.Context()))
	second := a.acquire(t, mailer)
	restore()

	require.ErrorIs(t, a.fence(t.Context(), first), postgres.ErrNotHeld)
	require.ErrorIs(t, a.fence(t.Context(), second), postgres.ErrNotHeld)
	require.NoError(t, second.Release(t.Context()))
	require.NoError(t, b.fence(t.Context(), b.acquire(t, mailer)))
}
