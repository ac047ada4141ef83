// Package traffic writes to a cluster through pgxha and through PgBouncer, and reports what the two
// routes have experienced.
package traffic

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pgxha"
)

const (
	clientsPerRoute = 2
	interval        = 100 * time.Millisecond // of each client, for 20 commits a second on a route
	requestTimeout  = 3 * time.Minute

	// Table creates the table. Each row records the standbys for which its commit had to wait.
	Table = `CREATE TABLE IF NOT EXISTS traffic (id bigint PRIMARY KEY, at timestamptz DEFAULT clock_timestamp(),
 standbys text DEFAULT current_setting('synchronous_standby_names'))`
)

// Traffic is a set of running clients. They never retry a request.
type Traffic struct {
	// Pool follows the primary.
	Pool *pgxpool.Pool

	tb   testing.TB
	stop func()

	mu           sync.Mutex
	acknowledged map[int64]time.Time
	lastBegan    [2 * clientsPerRoute]time.Time // of each client's last successful request
	failures     []error
	pause        time.Duration
}

// Start starts the clients, given the connection strings of the cluster and of PgBouncer.
func Start(tb testing.TB, cluster, pgBouncer string) *Traffic {
	tb.Helper()
	t := &Traffic{tb: tb, acknowledged: map[int64]time.Time{}}
	cfg, err := pgxpool.ParseConfig(cluster)
	require.NoError(tb, err)
	followed, err := pgxha.Follow(cfg, pgxha.Config{Logger: slog.New(slog.DiscardHandler)})
	require.NoError(tb, err)
	t.Pool, err = pgxpool.NewWithConfig(tb.Context(), cfg)
	require.NoError(tb, err)
	pooled, err := pgxpool.New(tb.Context(), pgBouncer)
	require.NoError(tb, err)
	var clients sync.WaitGroup
	running, cancel := context.WithCancel(tb.Context())
	t.stop = sync.OnceFunc(func() { cancel(); clients.Wait() })
	tb.Cleanup(func() { t.stop(); pooled.Close(); t.Pool.Close(); followed.Close() })
	_, err = t.Pool.Exec(tb.Context(), Table)
	require.NoError(tb, err)
	for i := range clientsPerRoute {
		clients.Go(func() { t.write(running, 2*i, "pgxha", t.Pool) })
		clients.Go(func() { t.write(running, 2*i+1, "PgBouncer", pooled) })
	}
	t.AwaitWrites()
	return t
}

func (t *Traffic) write(running context.Context, client int, route string, pool *pgxpool.Pool) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for last := time.Now(); running.Err() == nil; <-ticker.C {
		ctx, cancel := context.WithTimeout(t.tb.Context(), requestTimeout)
		id, began := rand.Int64(), time.Now()
		_, err := pool.Exec(ctx, "INSERT INTO traffic VALUES ($1)", pgx.QueryExecModeExec, id)
		cancel()
		t.mu.Lock()
		if now := time.Now(); err != nil {
			t.failures = append(t.failures, fmt.Errorf("%s at %s: %w", route, now.Format(time.StampMilli), err))
		} else {
			t.acknowledged[id], t.lastBegan[client], t.pause, last = now, began, max(t.pause, now.Sub(last)), now
		}
		t.mu.Unlock()
	}
}

// AwaitWrites waits until every client has committed a new request.
func (t *Traffic) AwaitWrites() {
	t.tb.Helper()
	since := time.Now()
	require.Eventually(t.tb, func() bool {
		t.mu.Lock()
		defer t.mu.Unlock()
		return slices.MinFunc(t.lastBegan[:], time.Time.Compare).After(since)
	}, requestTimeout, interval/4, "the clients must commit again")
}

// Stop stops the clients once they commit again. It returns the longest time between two commits of
// a client, and the errors of all requests.
func (t *Traffic) Stop() (pause time.Duration, _ error) {
	t.tb.Helper()
	t.AwaitWrites()
	t.stop()
	return t.pause, errors.Join(t.failures...)
}

// Acknowledged returns, after Stop, the rows whose commits were acknowledged within a period.
func (t *Traffic) Acknowledged(from, to time.Time) (ids []int64) {
	for id, at := range t.acknowledged {
		if !at.Before(from) && at.Before(to) {
			ids = append(ids, id)
		}
	}
	return ids
}

// RequireRows verifies, after Stop, that the commits that were acknowledged before a time exist.
func (t *Traffic) RequireRows(before time.Time) {
	t.tb.Helper()
	ids := t.Acknowledged(time.Time{}, before)
	require.NotEmpty(t.tb, ids)
	require.Equal(t.tb, len(ids), t.Count("id = ANY($1)", ids), "acknowledged commits")
}

// RequireDurable verifies, after Stop, that every acknowledged commit exists and has waited for a
// standby.
func (t *Traffic) RequireDurable() {
	t.tb.Helper()
	t.RequireRows(time.Now())
	require.Zero(t.tb, t.Count("standbys = ''"), "commits with a single copy")
}

// Count returns the number of rows that satisfy a condition.
func (t *Traffic) Count(condition string, args ...any) (count int) {
	t.tb.Helper()
	require.NoError(t.tb, t.Pool.QueryRow(t.tb.Context(), "SELECT count(*) FROM traffic WHERE "+condition, args...).Scan(&count))
	return count
}
