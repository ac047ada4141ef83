package walcuts_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

// result describes how far a cut got.
type result struct {
	plan

	cuts     []string // a description of each standby's cut
	equal    bool
	recycled bool          // a replica's segment has old content after the cut
	outage   time.Duration // from the failure to the next acknowledged commit
	rejoin   time.Duration // from the return of the failed host until the rows are checked everywhere
	elapsed  time.Duration
	err      error
}

// cut is one run of a plan on a cluster.
type cut struct {
	*cluster

	plan     plan
	kind     kind
	random   *rand.Rand
	result   result
	timeline uint32
	traces   map[string]testbed.Traces
	// Clients whose commits wait for the stopped streams run until the failure.
	clients     sync.WaitGroup
	stopClients context.CancelFunc
	waiting     int
}

// run stops both streams, lets the primary write, and chooses the cuts from what it has written. It
// then delivers the WAL up to the cuts, injects the failure and checks the recovery.
func (c *cut) run(ctx context.Context) error {
	setup, cancel := context.WithTimeout(ctx, setupTimeout)
	c.stopClients = cancel
	defer c.clients.Wait()
	defer cancel()

	if err := c.prepare(setup); err != nil {
		return fmt.Errorf("before the cut: %w", err)
	}
	write := c.writeRecords
	if c.kind.needs == newTimeline {
		write = c.startTimeline
	}
	records, err := write(setup)
	if err == nil {
		err = c.deliver(setup, records)
	}
	if err != nil {
		return fmt.Errorf("could not cut the WAL: %w", err)
	}
	return c.failAndRecover(ctx)
}

// prepare runs the part of the workload that all standbys receive.
func (c *cut) prepare(ctx context.Context) (err error) {
	login := c.logins[c.primary]
	c.traces = map[string]testbed.Traces{}
	for name := range c.logins {
		if c.traces[name], err = c.Traces(name); err != nil {
			return err
		}
	}
	if err := errors.Join(c.load.Prepare(ctx, login), c.load.LargeRecord(ctx, login, c.random.IntN(segmentSize))); err != nil {
		return err
	}
	if c.plan.overflow {
		open, err := c.load.Overflow(ctx, login)
		if err != nil {
			return err
		}
		c.clients.Go(func() {
			<-ctx.Done()
			open.Close()
		})
	}
	if err := c.checkpoint(ctx); err != nil {
		return err
	}
	if c.plan.restart {
		if err := c.restartReplica(ctx); err != nil {
			return err
		}
	}
	c.timeline = c.proxy.Stream(c.primary, c.standbys()[0]).Timeline
	return nil
}

func (c *cut) restartReplica(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, *deadline)
	defer cancel()
	primary, replicas := c.primary, c.replicas()
	name := replicas[c.random.IntN(len(replicas))]
	if err := errors.Join(c.StopAgent(ctx, name), c.StartNode(name)); err != nil {
		return err
	}
	if err := c.awaitHealthy(ctx); err != nil {
		return fmt.Errorf("after a restart of %s: %w", name, err)
	}
	if c.primary != primary {
		return fmt.Errorf("%s replaced %s during a restart of %s", c.primary, primary, name)
	}
	return nil
}

// holdStreams withholds all further WAL of the current timeline from the standbys.
func (c *cut) holdStreams() {
	for _, name := range c.standbys() {
		c.proxy.Limit(c.primary, name, testbed.WALLimit{Timeline: c.timeline})
	}
}

// writeRecords holds the streams, and writes the content for the kind of cut between transactions
// that wait for a standby. Each of them is acknowledged if a cut delivers its commit record.
func (c *cut) writeRecords(ctx context.Context) ([]walRecord, error) {
	c.holdStreams()
	from, err := c.queryLSN(ctx, c.primary, "SELECT pg_current_wal_insert_lsn()")
	if err != nil {
		return nil, err
	}
	transactions := []func(context.Context, *pgconn.Config) error{c.load.Commit, c.load.Prepare, c.load.DDL}
	c.random.Shuffle(len(transactions), func(i, j int) { transactions[i], transactions[j] = transactions[j], transactions[i] })
	if err := c.startTransactions(ctx, transactions[:2]...); err != nil {
		return nil, err
	}
	if err := c.writeContent(ctx); err != nil {
		return nil, err
	}
	if err := c.startTransactions(ctx, transactions[2]); err != nil {
		return nil, err
	}
	to, err := c.flushed(ctx)
	if err != nil {
		return nil, err
	}
	return dumpWAL(ctx, c.binDir, c.walDir(c.primary), c.timeline, from, to)
}

// startTransactions returns when the transactions have flushed their WAL and wait for a standby.
func (c *cut) startTransactions(ctx context.Context, transactions ...func(context.Context, *pgconn.Config) error) error {
	login, ended := c.logins[c.primary], make(chan error, len(transactions))
	for _, transaction := range transactions {
		c.waiting++
		c.clients.Go(func() { ended <- transaction(ctx, login) })
	}
	return testbed.Until(ctx, slowPoll/8, "commits to wait for a standby", func(ctx context.Context) error {
		if len(ended) > 0 {
			return testbed.FinalError{Err: errors.Join(errors.New("a transaction ended without a standby"), <-ended)}
		}
		pids, err := c.Query(ctx, c.primary,
			"SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = '"+workload.WALApplication+"'")
		if err == nil && len(pids) < c.waiting {
			err = fmt.Errorf("%d of %d are waiting", len(pids), c.waiting)
		}
		return err
	})
}

func (c *cut) writeContent(ctx context.Context) error {
	message := func(size any) string {
		return fmt.Sprintf("SELECT pg_logical_emit_message(false, 'cut', repeat('x', (%v)::int));", size)
	}
	rest := fmt.Sprintf("%d - (pg_current_wal_insert_lsn() - '0/0') %% %[1]d", segmentSize)
	var sql string
	switch c.kind.needs {
	case smallRecords, newTimeline:
		return nil
	case pageRecord:
		sql = message(3*pageSize + c.random.IntN(3*pageSize))
	case segmentRecord:
		// The second record starts up to a few pages before the boundary. The factor leaves room
		// for the page headers.
		before := pageSize + c.random.IntN(4*pageSize)
		sql = message(fmt.Sprintf("greatest(0, (%s) * 0.997 - %d)", rest, before)) + message(rest+" + 10000")
	case largeRecord:
		sql = message(segmentSize + c.random.IntN(segmentSize))
	case hugeRecord:
		sql = message(4*segmentSize + c.random.IntN(segmentSize))
	case segmentSwitch:
		// A switch at the very end of a segment would have no padding.
		sql = message(fmt.Sprintf("CASE WHEN %s < %d THEN %[2]d ELSE 0 END", rest, 2*pageSize)) + "SELECT pg_switch_wal()"
	case checkpoint:
		sql = "CHECKPOINT"
	}
	_, err := c.Query(ctx, c.primary, "SET synchronous_commit = local; "+sql)
	return err
}

// startTimeline switches over to a replica whose streams are held. It returns the first records of
// the new timeline. The switchover cannot finish, because no standby confirms those records.
func (c *cut) startTimeline(ctx context.Context) ([]walRecord, error) {
	replicas := c.replicas()
	c.primary = replicas[c.random.IntN(len(replicas))]
	c.timeline++
	c.holdStreams()
	candidate := c.primary
	c.clients.Go(func() { _, _ = c.Command(ctx, "switchover", "--to", candidate, "--yes") })
	err := testbed.Until(ctx, fastPoll, "the standbys to request the new timeline", func(context.Context) error {
		first, second := c.proxy.Stream(candidate, c.standbys()[0]), c.proxy.Stream(candidate, c.standbys()[1])
		if first.Timeline < c.timeline || first.Timeline != second.Timeline {
			return fmt.Errorf("the streams are on timelines %d and %d", first.Timeline, second.Timeline)
		}
		c.timeline = first.Timeline // an abandoned promotion may have used a number
		return nil
	})
	if err != nil {
		return nil, err
	}
	history, err := os.ReadFile(filepath.Join(c.walDir(candidate), fmt.Sprintf("%08X.history", c.timeline)))
	if err != nil {
		return nil, err
	}
	lines := strings.Split(strings.TrimSpace(string(history)), "\n")
	from, err := parseLSN(strings.Fields(lines[len(lines)-1])[1])
	if err != nil {
		return nil, err
	}
	to, err := c.flushed(ctx)
	if err != nil {
		return nil, err
	}
	records, err := dumpWAL(ctx, c.binDir, c.walDir(candidate), c.timeline, from, to)
	if err == nil {
		records[0].first = records[0].start == from.skipHeader()
	}
	return records, err
}

// chooseCuts returns the standbys and the position of each. The first position is of the planned
// kind.
func (c *cut) chooseCuts(records []walRecord) (standbys []string, cuts []position, err error) {
	positions, restricted := positionsIn(records, c.random), *senderCuts && c.layout == witness
	if restricted {
		positions = slices.DeleteFunc(positions, position.inAlignment)
	}
	first, found := pick(positions, c.random, func(p position) bool {
		return c.kind.matches(p.record, p.at) && (c.plan.where == nil || c.plan.where(p))
	})
	if !found {
		return nil, nil, fmt.Errorf("no position of kind %s in %v", c.kind.name, records)
	}
	standbys, cuts = c.standbys(), []position{first, c.plan.secondCut(positions, first, c.random)}
	switch {
	case c.plan.witnessFirst && (!restricted || first.endsMessage()), c.layout == servers && c.random.IntN(2) == 0:
		slices.Reverse(standbys)
	case restricted: // the last position always ends a message
		cuts[1] = positions[slices.IndexFunc(positions, func(p position) bool { return p.at >= cuts[1].at && p.endsMessage() })]
	}
	return standbys, cuts, nil
}

// deliver sends the WAL up to the cuts, and waits until each standby reports exactly that position.
func (c *cut) deliver(ctx context.Context, records []walRecord) error {
	standbys, cuts, err := c.chooseCuts(records)
	if err != nil {
		return err
	}
	c.result.equal = cuts[0] == cuts[1]
	for i, name := range standbys {
		c.result.cuts = append(c.result.cuts, fmt.Sprintf("%s at %s on timeline %d (%s)", name, cuts[i].at, c.timeline, cuts[i].record))
		c.proxy.Limit(c.primary, name, testbed.WALLimit{Timeline: c.timeline, LSN: uint64(cuts[i].at)})
	}
	ctx, cancel := context.WithTimeout(ctx, *deadline)
	defer cancel()
	for i, name := range standbys {
		at := uint64(cuts[i].at)
		err := testbed.Until(ctx, fastPoll, name+" to flush "+cuts[i].at.String(), func(context.Context) error {
			if s := c.proxy.Stream(c.primary, name); s != (testbed.WALStream{Timeline: c.timeline, Sent: at, Written: at, Flushed: at}) {
				return fmt.Errorf("timeline %d, sent %s, written %s, flushed %s", s.Timeline, lsn(s.Sent), lsn(s.Written), lsn(s.Flushed))
			}
			return nil
		})
		if err != nil {
			return err
		}
		c.result.recycled = c.result.recycled || c.hasOldContent(name, c.timeline, cuts[i].at)
	}
	// Replay and the acknowledgments need some time to follow. A shorter delay only weakens the test.
	delay := 100 * time.Millisecond
	if c.plan.linger {
		delay = 6 * time.Second
	}
	return timectx.Pause(ctx, delay)
}
