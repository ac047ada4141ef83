package clients_test

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/timectx"
)

// route is a way to run a request. A route is measured alone, so that the others take no CPU time.
type route struct {
	name    string
	clients int
	pause   time.Duration // the maximum pause between two requests of a client
	request func(context.Context) error
}

// TestPause compares the wait on each route in a switchover with the duration of a bare switchover,
// which is the wait of a single client that reconnects and retries at once. No request may fail.
func TestPause(t *testing.T) {
	prove.Only(t, "applications")
	const insert = "INSERT INTO visits DEFAULT VALUES"
	c := startCluster(t)
	followed, pool := c.follow(connections, slog.DiscardHandler)
	db := c.openDB(followed, pool)
	_, err := pool.Exec(t.Context(), "CREATE TABLE visits (at timestamptz DEFAULT now())")
	require.NoError(t, err)
	pooled, err := pgxpool.New(t.Context(), c.startPgBouncer()+" pool_max_conns=20")
	require.NoError(t, err)
	defer pooled.Close()
	transaction := func(pool *pgxpool.Pool) func(context.Context) error {
		return func(ctx context.Context) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { _, err := tx.Exec(ctx, insert); return err })
		}
	}
	var bare *pgconn.PgConn
	routes := []route{
		{"bare switchover", 1, 10 * time.Millisecond, func(ctx context.Context) (err error) {
			for bare == nil || bare.Exec(ctx, insert).Close() != nil {
				if err := timectx.Pause(ctx, 5*time.Millisecond); err != nil {
					return err
				}
				bare, _ = pgconn.Connect(ctx, c.url) // It is nil after a failure.
			}
			return nil
		}},
		{"Go pool", connections, 100 * time.Millisecond, transaction(pool)},
		{"database/sql", connections, 100 * time.Millisecond, func(ctx context.Context) error { _, err := db.ExecContext(ctx, insert); return err }},
		{"PgBouncer", connections, 100 * time.Millisecond, transaction(pooled)},
	}
	waits := make([][]float64, len(routes))
	for range *repeats {
		for i, r := range routes {
			waits[i] = append(waits[i], c.switchOver(r)...)
		}
	}
	for i, r := range routes {
		t.Logf("%s: median wait %.2f s (%.2f times the bare one), longest %.2f s, in %d switchovers",
			r.name, median(waits[i]), median(waits[i])/median(waits[0]), slices.Max(waits[i]), *repeats)
	}
}

// switchOver performs a switchover while the route's clients are running. It returns the duration of
// the longest request of each client, in seconds.
func (c *cluster) switchOver(r route) []float64 {
	// The health checks of awaitHealthy look like a load balancer, for which the drain would wait.
	const warmUp = 2500 * time.Millisecond
	primary, measured := c.awaitHealthy(), time.Now().Add(warmUp)
	running, stop := context.WithCancel(c.tb.Context())
	var workers sync.WaitGroup
	defer func() { stop(); workers.Wait() }()
	longest, errs := make([]float64, r.clients), make([]error, r.clients)
	for i := range r.clients {
		workers.Go(func() {
			for errs[i] == nil && timectx.Pause(running, rand.N(r.pause)) == nil {
				ctx, cancel := context.WithTimeout(c.tb.Context(), waitTimeout)
				began := time.Now()
				if errs[i] = r.request(ctx); began.After(measured) {
					longest[i] = max(longest[i], time.Since(began).Seconds())
				}
				cancel()
			}
		})
	}
	require.NoError(c.tb, timectx.Pause(running, warmUp))
	c.Must(primary, "switchover", "--yes")
	stop()
	workers.Wait()
	assert.NoError(c.tb, errors.Join(errs...), r.name)
	return longest
}
