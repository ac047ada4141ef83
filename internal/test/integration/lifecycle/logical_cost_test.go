package lifecycle_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
)

// TestSubscriberCost prints the figures in docs/benchmarks.md. It verifies only that changes arrive.
func TestSubscriberCost(t *testing.T) {
	prove.Only(t, "logical")
	if testbed.Delegate(t) {
		return
	}
	p := newPublisher(t, newImage(t, ""))
	var bare, withSlot []time.Duration
	for range 2 { // alternate, so that a drift of the machine affects both
		bare = append(bare, p.switchoverPauses(p.awaitHealthy)...)
		p.subscribe("ledger", "failover = true")
		withSlot = append(withSlot, p.switchoverPauses(p.awaitSlots)...)
		p.check(p.compare())
		p.onSubscriber("DROP SUBSCRIPTION ledger")
		p.onSubscriber("TRUNCATE ledger")
		p.sql(p.primary(), "DROP PUBLICATION ledger")
		for _, n := range p.nodes {
			p.until(n.name+" to stop synchronizing", func() error { return p.expect(n, "SHOW hot_standby_feedback", "off") })
		}
	}
	t.Logf("median pause in a switchover: %s without a slot, %s with a subscriber (%d runs each)", median(bare), median(withSlot), len(bare))

	// Both hosts use the same clock.
	for table, options := range map[string]string{"held": "failover = true", "direct": "failover = false"} {
		p.sql(p.primary(), "CREATE TABLE "+table+" (sent timestamptz DEFAULT clock_timestamp())")
		p.onSubscriber("CREATE TABLE " + table + " (sent timestamptz, arrived timestamptz DEFAULT clock_timestamp())")
		p.subscribe(table, options)
	}
	primary := p.primary()
	t.Logf("delay with all replicas: %s", p.delays(primary, func() {}))
	t.Logf("delay while a replica's host dies: %s", p.delays(primary, func() { p.destroy(p.pick(primary)) }))
}

func median(values []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(values))[len(values)/2].Round(time.Millisecond)
}

// switchoverPauses returns the longest time without a commit in each of several switchovers.
func (p *publisher) switchoverPauses(ready func()) (pauses []time.Duration) {
	config := p.dsn()
	for range *switchoversFlag {
		ready()
		ctx, cancel := context.WithCancel(p.t.Context())
		var writer sync.WaitGroup
		writer.Go(func() { pauses = append(pauses, longestPause(ctx, config)) })
		p.switchOver()
		p.awaitWrite()
		cancel()
		writer.Wait()
	}
	return pauses
}

func longestPause(ctx context.Context, config *pgconn.Config) (longest time.Duration) {
	const interval = 5 * time.Millisecond
	var last time.Time
	for timectx.Pause(ctx, interval) == nil {
		conn, err := pgconn.ConnectConfig(ctx, config)
		if err != nil {
			continue
		}
		for conn.Exec(ctx, "SELECT pg_logical_emit_message(true, 'test', '')").Close() == nil {
			if !last.IsZero() {
				longest = max(longest, time.Since(last))
			}
			last = time.Now()
			_ = timectx.Pause(ctx, interval) // the next statement reports a canceled context
		}
		_ = conn.Close(ctx) // the connection is broken
	}
	return longest
}

// delays writes rows for both subscriptions, calls midway after a quarter of them, and describes how
// long the rows took to arrive.
func (p *publisher) delays(primary *node, midway func()) string {
	const rows = 400
	p.onSubscriber("TRUNCATE held, direct")
	conn, err := primary.connect(p.t.Context())
	p.check(err)
	defer func() { _ = conn.Close(p.t.Context()) }()
	for i := range rows {
		if i == rows/4 {
			midway()
		}
		p.check(conn.Exec(p.t.Context(), "INSERT INTO held DEFAULT VALUES; INSERT INTO direct DEFAULT VALUES").Close())
		p.check(timectx.Pause(p.t.Context(), time.Duration(p.random.Int64N(int64(100*time.Millisecond)))))
	}
	p.until("the rows to arrive", func() error {
		if got := p.onSubscriber("SELECT (SELECT count(*) FROM held) + (SELECT count(*) FROM direct)"); got != fmt.Sprint(2*rows) {
			return fmt.Errorf("%s rows have arrived", got)
		}
		return nil
	})
	const summary = `SELECT format('median %s ms, maximum %s ms', round(percentile_cont(0.5) WITHIN GROUP (ORDER BY ms)), round(max(ms)))
		FROM (SELECT extract(epoch FROM arrived - sent) * 1000 AS ms FROM `
	return "failover slot: " + p.onSubscriber(summary+"held) d") + "; other slot: " + p.onSubscriber(summary+"direct) d")
}
