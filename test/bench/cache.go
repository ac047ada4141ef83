package main

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pgxha"
)

const (
	hotRows      = 400_000 // about 1 GB
	cacheBuffers = "1200MB"
	cacheClients = 16
	cacheRate    = 500 // requests per second
	rowsPerRead  = 40
	diskReads    = 3000 // per second
	diskBytes    = 125_000_000
	// cacheWindow covers one pass of the replicas.
	cacheWindow = time.Minute

	warmSystem     = "warming-on"
	steadyScenario = "steady"
)

// cacheRun holds the figures of a run in the section on warm replicas.
type cacheRun struct {
	Slow int           `json:"slow"` // seconds after the event with some requests, but fewer than 90%
	P99  time.Duration `json:"p99"`  // of the commits before the event
}

func cacheContenders() (all []contender) {
	for _, name := range []string{"warming-off", warmSystem} {
		all = append(all, contender{
			name: name, product: ours, profile: profileDefault, make: layout{nodes: names, buffers: cacheBuffers}.make,
			scenarios: []scenario{
				cacheScenario(steadyScenario, "", nil),
				cacheScenario(switchoverScenario, "Switchover", (*cluster).requestSwitchover),
				cacheScenario(hostScenario, "Primary's host dies", (*cluster).killHost),
			},
		})
	}
	return all
}

// cacheScenario returns a scenario that empties the replicas' caches, waits, and causes an event. Without
// an event, it only waits.
func cacheScenario(name, title string, event routeEvent) scenario {
	return scenario{name: name, title: title, first: event == nil, measure: func(c *cluster, ctx context.Context, _ *bench, result *measured) (err error) {
		load, err := c.startReaders(ctx)
		if err != nil {
			return err
		}
		defer load.stop()
		leader, err := c.prepareCaches(ctx, load.pool, event != nil)
		if err != nil {
			return err
		}
		for _, machine := range c.deployment().machines {
			lift, failed := machine.LimitReads(diskReads, diskBytes)
			if failed != nil {
				return failed
			}
			defer func() { err = errors.Join(err, lift()) }()
		}
		requests, commits, err := load.observe(ctx, cacheWindow)
		if len(commits) == 0 {
			return errors.Join(errors.New("no client has committed"), err)
		}
		slices.Sort(commits)
		if result.Cache = (&cacheRun{P99: commits[len(commits)*99/100]}); event == nil || err != nil {
			return err
		}
		var counter sync.WaitGroup
		over := make(chan struct{})
		counter.Go(func() { result.Cache.Slow = load.countSlow(ctx, requests/int(cacheWindow/time.Second), over) })
		repair, err := event(c, ctx, leader)
		close(over)
		if counter.Wait(); err != nil {
			return err
		}
		return errors.Join(repair(), context.Cause(ctx))
	}}
}

// prepareCaches fills the primary's buffers, and optionally leaves the replicas as after a reboot.
func (c *cluster) prepareCaches(ctx context.Context, pool *pgxpool.Pool, reboot bool) (leader string, err error) {
	nodes := c.deployment().cluster
	if leader, err = c.awaitReady(ctx); err != nil {
		return "", err
	}
	var file string
	if err := pool.QueryRow(ctx, "SELECT pg_relation_filepath('item'), sum((SELECT n FROM item WHERE id = g)) FROM generate_series(0, $1) g", hotRows).Scan(&file, nil); err != nil {
		return "", err
	}
	_, err = nodes.Command(ctx, "edit-config", "--yes", "--wait", "--set", "postgres.warm_replicas="+strconv.FormatBool(c.name == warmSystem))
	for _, name := range append([]string{leader}, names...) {
		_, failed := nodes.Query(ctx, name, "CHECKPOINT")
		err = errors.Join(err, failed)
	}
	for _, name := range names {
		if reboot && name != leader && err == nil {
			forget := exec.CommandContext(ctx, "sh", "-ec", `for f in "$0"*; do sync "$f"; dd if="$f" iflag=nocache count=0; done`, filepath.Join(c.dir, name, "data", file)) //nolint:gosec // our own file
			if err = errors.Join(nodes.StopAgent(ctx, name), forget.Run()); err == nil {
				_, err = c.awaitReady(ctx) // starts the node
			}
		}
	}
	return leader, err
}

// readers is an application that reads random rows at a fixed rate.
type readers struct {
	pool *pgxpool.Pool
	stop func()

	mu       sync.Mutex
	requests int
	commits  []time.Duration
}

// startReaders creates the table if necessary, and starts the clients.
func (c *cluster) startReaders(ctx context.Context) (*readers, error) {
	url, err := c.deployment().cluster.Command(ctx, "dsn", "--url", "--driver", "pgx")
	if err != nil {
		return nil, err
	}
	cfg, err := pgxpool.ParseConfig(strings.TrimSpace(url))
	if err != nil {
		return nil, err
	}
	cfg.MaxConns = cacheClients
	followed, err := pgxha.Follow(cfg, pgxha.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	pool, _ := pgxpool.NewWithConfig(ctx, cfg) // It fails only for an invalid size.
	ctx, cancel := context.WithCancel(ctx)
	var clients sync.WaitGroup
	r := &readers{pool: pool, stop: func() { cancel(); clients.Wait(); pool.Close(); followed.Close() }}
	for _, sql := range []string{
		`CREATE TABLE IF NOT EXISTS item (id int PRIMARY KEY, n int, pad text) WITH (fillfactor = 10);
		INSERT INTO item SELECT generate_series(0, ` + strconv.Itoa(hotRows) + `), 0, repeat('x', 160) WHERE NOT EXISTS (TABLE item)`,
		"VACUUM (FREEZE, ANALYZE) item",
	} {
		if _, err := pool.Exec(ctx, sql); err != nil {
			r.stop()
			return nil, err
		}
	}
	const period = cacheClients * time.Second / cacheRate
	for i := range cacheClients {
		clients.Go(func() {
			for first := time.Now().Add(-time.Duration(i) * time.Second / cacheRate); timectx.Pause(ctx, period-time.Since(first)%period) == nil; {
				r.request(ctx)
			}
		})
	}
	return r, nil
}

func (r *readers) request(ctx context.Context) {
	ids := make([]int, rowsPerRead)
	for i := range ids {
		ids[i] = rand.N(hotRows)
	}
	_, err := r.pool.Exec(ctx, "SELECT sum(n) FROM item WHERE id = ANY($1)", ids)
	var commits []time.Duration
	if began := time.Now(); err == nil && ids[1]%10 == 0 {
		_, err = r.pool.Exec(ctx, "UPDATE item SET n = n + 1 WHERE id = $1", ids[0])
		commits = append(commits, time.Since(began))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.requests, r.commits = r.requests+1, append(r.commits, commits...)
	}
}

// observe returns the successful requests of the next period, and the latencies of their commits.
func (r *readers) observe(ctx context.Context, period time.Duration) (int, []time.Duration, error) {
	r.mu.Lock()
	r.requests, r.commits = 0, nil
	r.mu.Unlock()
	err := timectx.Pause(ctx, period)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requests, slices.Clone(r.commits), err
}

// countSlow counts the slow seconds until the event is over and five in a row have the normal rate.
func (r *readers) countSlow(ctx context.Context, normal int, over <-chan struct{}) (slow int) {
	for good := 0; good < 5 && ctx.Err() == nil; {
		if requests, _, _ := r.observe(ctx, time.Second); requests < normal*9/10 {
			good, slow = 0, slow+min(1, requests)
			continue
		}
		select {
		case <-over:
			good++
		default:
		}
	}
	return slow
}

func (r *results) writeCache(text *report) {
	var rows [][]string
	for _, c := range r.measuredIn(sectionCache) {
		row, afterReboot := []string{strings.TrimPrefix(c.name, "warming-")}, []measured{}
		for _, event := range []string{switchoverScenario, hostScenario} {
			runs := r.runs(sectionCache, c.name, event)
			row, afterReboot = append(row, seriesOf(runs, func(m measured) float64 { return float64(m.Cache.Slow) }).cell(number)), append(afterReboot, runs...)
		}
		for _, runs := range [][]measured{r.runs(sectionCache, c.name, steadyScenario), afterReboot} {
			row = append(row, seriesOf(runs, func(m measured) float64 { return m.Cache.P99.Seconds() * 1000 }).cell(seconds))
		}
		rows = append(rows, row)
	}
	text.heading("## Warm replicas")
	text.table([]string{"Warming", "Slow seconds, switchover", "Slow seconds, dead host", "Commit latency in ms, 99th percentile", "The same after the reboot"}, rows)
	r.writeChecks(text, sectionCache)
	text.paragraphf("%d clients offer %d requests a second through `pgxha`. Each request reads %d random rows of a 1 GB table, and one in ten also "+
		"updates a row. Every node has %s of `shared_buffers`, and may read %d times and %d MB a second from the shared disk. Both replicas restart "+
		"with empty caches, as after a reboot, %s before each event. In a slow second, some requests succeed, but fewer than 90%% of the earlier "+
		"rate. Each latency covers %[7]s, either of a cluster at rest or between the reboot and the event. "+
		"Compare the ranges: on a shared disk, the latency varies widely between runs.",
		cacheClients, cacheRate, rowsPerRead, cacheBuffers, diskReads, diskBytes/1_000_000, duration(cacheWindow))
}
