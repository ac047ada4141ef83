package main

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

// TestSingleActiveInstance runs three instances, stops the active one, and then fails over the
// server. It verifies that no acknowledged transaction is lost and that each one saw all earlier
// ones, which proves that no two instances were active at once.
func TestSingleActiveInstance(t *testing.T) {
	t.Parallel()
	primary := testbed.StartPostgres(t, map[string]string{"synchronous_standby_names": "*"})
	standby, err := testbed.NewPostgres(testbed.PostgresConfig{Dir: testbed.Dir(t)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, standby.Kill()) })
	standby.Password = primary.Password // the standby has the primary's roles
	require.NoError(t, standby.CopyFrom(t.Context(), primary.Host(), primary.Port(), primary.Superuser, primary.Password))
	require.NoError(t, standby.Follow(primary))
	require.NoError(t, standby.Start(t.Context()))

	address := fmt.Sprintf("host=%s,%s port=%d,%d user=%s password=%s dbname=postgres sslmode=disable target_session_attrs=read-write connect_timeout=30",
		primary.Host(), standby.Host(), primary.Port(), standby.Port(), primary.Superuser, primary.Password)
	pool, err := pgxpool.New(t.Context(), address)
	require.NoError(t, err)
	defer pool.Close()
	_, err = pool.Exec(t.Context(), "CREATE TABLE work (replica text, before bigint)")
	require.NoError(t, err)

	var (
		done      atomic.Int64
		active    atomic.Value
		instances sync.WaitGroup
		stop      = map[string]context.CancelFunc{}
	)
	for i := range 3 {
		name := strconv.Itoa(i)
		ctx, cancel := context.WithCancel(t.Context())
		stop[name] = cancel
		own, err := pgxpool.New(ctx, address)
		require.NoError(t, err)
		instances.Go(func() {
			defer own.Close()
			_ = run(ctx, own, name, func(ctx context.Context, commit commit) error {
				for ctx.Err() == nil {
					active.Store(name)
					if commit(func(tx pgx.Tx) error {
						_, err := tx.Exec(ctx, "INSERT INTO work SELECT $1, count(*) FROM work", name)
						return err
					}) == nil {
						done.Add(1)
					}
				}
				return context.Cause(ctx)
			})
		})
	}
	awaitProgress := func(message string) {
		t.Helper()
		before := done.Load()
		require.Eventually(t, func() bool { return done.Load() > before+10 }, time.Minute, 10*time.Millisecond, message)
	}
	awaitProgress("no progress after startup")
	first, _ := active.Load().(string)
	stop[first]()
	require.Eventually(t, func() bool { return active.Load() != first }, time.Minute, 10*time.Millisecond, "no other instance took over")
	awaitProgress("no progress after the takeover")

	require.NoError(t, primary.Kill())
	_, err = standby.Query(t.Context(), "SELECT pg_promote()")
	require.NoError(t, err)
	awaitProgress("no progress after the failover")
	for _, end := range stop {
		end()
	}
	instances.Wait()

	pool.Reset() // discard the connections to the old primary
	rows, err := pool.Query(t.Context(), "SELECT before FROM work ORDER BY before")
	require.NoError(t, err)
	all, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	require.NoError(t, err)
	for i, before := range all {
		require.EqualValues(t, i, before, "two instances were active at once")
	}
	require.GreaterOrEqual(t, int64(len(all)), done.Load(), "an acknowledged transaction was lost")
}
