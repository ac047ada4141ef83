package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

// mebibytes is the size of the large profile's table. It is 0 in the other sections.
type mebibytes int

const (
	// fullSize is the default size, and the smallest one whose results may be published.
	fullSize mebibytes = 3072
	// minSize is the smallest size that the large profile accepts.
	minSize mebibytes = 30

	// largeTimeout is the timeout for filling the table and for one run, at fullSize or less.
	largeTimeout = 8 * time.Minute
	// calmTime is how long the clients write between the last bulk update and the fault.
	calmTime = 2 * time.Second
	// aftermath is how long the clients write on the new primary before a dead host returns. A
	// switchover is observed for at least as long.
	aftermath = 5 * time.Second
	// maxPasses limits the attempts to dirty enough buffers before a fault.
	maxPasses = 6
	// maxLag is the replay lag, in bytes, up to which a standby counts as caught up.
	maxLag = 4 << 20

	pagesPerMiB = 128
	// rowsPerPage follows from the row width and the fill factor in createLargeTable.
	rowsPerPage = 13
	// batchPages is the number of pages that one transaction fills or changes.
	batchPages = 16 * pagesPerMiB
)

func (m mebibytes) bytes() int64 { return int64(m) << 20 }
func (m mebibytes) pages() int   { return int(m) * pagesPerMiB }

// dirty returns the amount of dirty buffers that every server must have before a fault.
func (m mebibytes) dirty() mebibytes { return m / 3 }

// parameters returns the PostgreSQL settings that all systems share at this size.
func (m mebibytes) parameters() map[string]string {
	all := parameters()
	if m > 0 {
		// The dirty pages must fit into the buffers, and their WAL must not trigger a checkpoint,
		// which starts at about half of max_wal_size.
		all["shared_buffers"] = fmt.Sprintf("%dMB", 2*m.dirty())
		all["max_wal_size"] = fmt.Sprintf("%dMB", max(m, 1024))
		all["checkpoint_timeout"] = "1h"
	}
	return all
}

// timeout returns the timeout for one run of a scenario at this size.
func (m mebibytes) timeout() time.Duration {
	if m == 0 {
		return scenarioTimeout
	}
	return largeTimeout * time.Duration((m+fullSize-1)/fullSize)
}

// largeContenders returns the contenders of the large profile.
func largeContenders() []contender {
	all := slices.DeleteFunc(products(), func(c contender) bool { return c.name != ours && c.name != "patroni" })
	// The reference precedes Patroni, so that a run that is cut short still yields the ratios.
	all = slices.Insert(all, 1, contender{
		name: byHand, product: "By hand", profile: profileDefault, loop: time.Second,
		make: func(at place) (system, error) { return newManual(at) },
	})
	for i := range all {
		all[i].scenarios = []scenario{
			{name: hostScenario, title: "Primary's host dies", play: (*play).loseLargePrimary},
			{name: switchoverScenario, title: "Switchover", play: (*play).switchOverLarge},
		}
	}
	return all
}

// createLargeTable creates the table, and a trigger through which each of the clients' inserts also
// updates a random row. Its arguments are the number of rows, the clients' table and their role.
//
// The fill factor leaves room for updates within each page. Autovacuum is off because it would
// rewrite the new table at an arbitrary time during the runs.
const createLargeTable = `CREATE EXTENSION pg_buffercache;
CREATE TABLE large (id integer PRIMARY KEY, changes integer NOT NULL, filler text NOT NULL)
	WITH (fillfactor = 90, autovacuum_enabled = off);
GRANT SELECT, UPDATE ON large TO %[3]s;
CREATE FUNCTION update_large() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE chosen integer := floor(random() * %[1]d);
BEGIN
	UPDATE large SET changes = changes + 1 WHERE id = chosen;
	RETURN NULL;
END $$;
CREATE TRIGGER update_large AFTER INSERT ON %[2]s FOR EACH ROW EXECUTE FUNCTION update_large()`

// fill creates the large table on a new cluster. All runs on the cluster share it.
func (c *cluster) fill(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, c.size.timeout(), fmt.Errorf("timed out after %s", c.size.timeout()))
	defer cancel()
	leader, err := c.awaitReady(ctx)
	if err != nil {
		return err
	}
	_, err = c.system.query(ctx, leader, fmt.Sprintf(createLargeTable, c.size.pages()*rowsPerPage, workload.Table, c.target().User))
	if err == nil {
		err = c.inBatches(ctx, leader, c.size.pages(), "INSERT INTO large SELECT id, 0, repeat('x', 500) FROM generate_series(%d, %d) id")
	}
	if err != nil {
		return fmt.Errorf("could not fill the table on %s: %w", c.name, err)
	}
	return nil
}

// inBatches runs a statement for the table's pages before end, in several transactions. The
// statement's arguments are the IDs of a batch's first and last rows.
func (c *cluster) inBatches(ctx context.Context, leader string, end int, format string) error {
	for page := 0; page < end; page += batchPages {
		if _, err := c.system.query(ctx, leader, fmt.Sprintf(format, page*rowsPerPage, min(page+batchPages, end)*rowsPerPage-1)); err != nil {
			return err
		}
	}
	return nil
}

// queryNumber returns the result of a query that yields one integer.
func (c *cluster) queryNumber(ctx context.Context, name, sql string) (int64, error) {
	column, err := c.system.query(ctx, name, sql)
	if err != nil {
		return 0, err
	}
	if len(column) != 1 {
		return 0, fmt.Errorf("query %q returned %d rows on %s", sql, len(column), name)
	}
	return strconv.ParseInt(column[0], 10, 64)
}

// awaitRedundant waits until all standbys stream and have caught up, and the given number of them
// are synchronous. It returns the primary.
func (c *cluster) awaitRedundant(ctx context.Context, synchronous int) (primary workload.Look, err error) {
	looker, err := workload.NewLooker(c.target())
	if err != nil {
		return primary, err
	}
	defer looker.Close()
	err = testbed.Until(ctx, 100*time.Millisecond, "the cluster to be redundant", func(ctx context.Context) (err error) {
		looks := looker.Look(ctx)
		if primary, err = workload.HealthyPrimary(looks); err != nil {
			return err
		}
		if primary.Counted < synchronous || slices.ContainsFunc(looks, func(l workload.Look) bool { return l.LSN+maxLag < primary.LSN }) {
			return fmt.Errorf("want %d synchronous standbys and no replay lag, got %+v", synchronous, looks)
		}
		return nil
	})
	return primary, err
}

// checkpointAll runs a checkpoint on the primary and then a restartpoint on each standby, so that
// every run starts with the same amount of WAL to recover.
func (p *play) checkpointAll(ctx context.Context) error {
	end, err := p.queryNumber(ctx, p.leader, "CHECKPOINT; SELECT pg_current_wal_flush_lsn() - '0/0'")
	if err != nil {
		return err
	}
	errs := make([]error, len(names))
	var running sync.WaitGroup
	for i, name := range names {
		if name == p.leader {
			continue
		}
		running.Go(func() {
			errs[i] = testbed.Until(ctx, 100*time.Millisecond, name+" to replay the checkpoint", func(ctx context.Context) error {
				replayed, err := p.queryNumber(ctx, name, "SELECT pg_last_wal_replay_lsn() - '0/0'")
				if err == nil && replayed < end {
					err = fmt.Errorf("replay is %d bytes behind", end-replayed)
				}
				return err
			})
			if errs[i] == nil {
				_, errs[i] = p.system.query(ctx, name, "CHECKPOINT")
			}
		})
	}
	running.Wait()
	return errors.Join(errs...)
}

// prepareFault dirties the buffers, records the state of the servers, and sets the time of the
// fault, which must follow immediately. It returns the number of synchronous standbys.
func (p *play) prepareFault(ctx context.Context) (synchronous int, err error) {
	if err := p.checkpointAll(ctx); err != nil {
		return 0, err
	}
	// A sequential scan would write the changed pages out through its small ring of buffers.
	update := fmt.Sprintf("SET enable_seqscan = off; UPDATE large SET changes = changes + 1 WHERE id = ANY (ARRAY(SELECT generate_series(%%d, %%d, %d)))", rowsPerPage)
	// The servers evict or clean some of the changed pages, so a margin and further passes are
	// needed. A page that changes again adds little WAL, because its full image is already logged.
	wanted := p.size.dirty()
	for range maxPasses {
		if err := p.inBatches(ctx, p.leader, wanted.pages()*11/10, update); err != nil {
			return 0, err
		}
		primary, err := p.awaitRedundant(ctx, 1)
		if err != nil {
			return 0, err
		}
		if primary.Node != p.leader {
			return 0, fmt.Errorf("the primary moved from %s to %s before the fault", p.leader, primary.Node)
		}
		if err := timectx.Pause(ctx, calmTime); err != nil {
			return 0, err
		}
		if p.result.Large, err = p.inspect(ctx); err != nil {
			return 0, err
		}
		if size := p.result.Large.Table; size < p.size.bytes() {
			return 0, fmt.Errorf("the table has only %d MiB, want %d MiB", size>>20, p.size)
		}
		if p.result.Large.Dirty >= wanted.bytes() {
			p.fault = p.Ledger.Now()
			return primary.Counted, nil
		}
	}
	return 0, fmt.Errorf("a server has only %d MiB of dirty buffers, want %d MiB", p.result.Large.Dirty>>20, wanted)
}

// inspect measures the table, the primary's WAL and the dirty buffers of all servers.
func (p *play) inspect(ctx context.Context) (*largeRun, error) {
	var errs []error
	number := func(name, sql string) int64 {
		n, err := p.queryNumber(ctx, name, sql)
		errs = append(errs, err)
		return n
	}
	run := &largeRun{
		Table:        number(p.leader, "SELECT pg_relation_size('large')"),
		WAL:          number(p.leader, "SELECT pg_current_wal_lsn() - redo_lsn FROM pg_control_checkpoint()"),
		WALDirectory: number(p.leader, "SELECT sum(size) FROM pg_ls_waldir()"),
	}
	var dirty []int64
	for _, name := range names {
		dirty = append(dirty, number(name, "SELECT count(*) * current_setting('block_size')::bigint FROM pg_buffercache WHERE isdirty"))
	}
	run.Dirty = slices.Min(dirty)
	return run, errors.Join(errs...)
}

// loseLargePrimary kills the primary's host while it has WAL that no standby has, and restarts it
// after the failover. One fault thus measures both the failover and the rejoin.
func (p *play) loseLargePrimary(ctx context.Context) error {
	synchronous, err := p.prepareFault(ctx)
	if err != nil {
		return err
	}
	operator, isManual := p.system.(*manual)
	err = p.duringCut(ctx, testbed.Cut{From: []string{p.leader}}, func() error {
		// This commit is flushed after the cut, so the node is certain to diverge.
		if _, err := p.system.query(ctx, p.leader, "SET synchronous_commit = local; SELECT pg_logical_emit_message(true, 'bench', 'unsent')"); err != nil {
			return fmt.Errorf("could not make %s diverge: %w", p.leader, err)
		}
		err := p.system.killNode(ctx, p.leader)
		if err == nil && isManual {
			err = operator.failOver(ctx)
		}
		if err == nil {
			err = p.AwaitResumed(ctx, p.fault)
		}
		returns := time.Now().Add(aftermath)
		if err == nil && isManual {
			err = operator.checkpoint(ctx) // before version 16, pg_rewind needs it to see the new timeline
		}
		if err != nil {
			return err
		}
		return timectx.Pause(ctx, max(time.Millisecond, time.Until(returns)))
	})
	if err != nil {
		return err
	}
	p.recordOutage()
	began := time.Now()
	if isManual {
		if p.result.Large.Recovery, p.result.Large.Rewind, err = operator.rewind(ctx, p.leader); err != nil {
			return err
		}
	}
	if err := p.system.startNode(ctx, p.leader); err != nil {
		return err
	}
	if err := p.recordRejoin(ctx, synchronous, began); err != nil {
		return err
	}
	p.recordStalls()
	return nil
}

func (p *play) switchOverLarge(ctx context.Context) error {
	synchronous, err := p.prepareFault(ctx)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := p.switchover(ctx); err != nil {
		return err
	}
	resumed := p.Ledger.Now()
	if err := p.recordRejoin(ctx, synchronous, began); err != nil {
		return err
	}
	if err := p.AwaitWrite(ctx, resumed+aftermath); err != nil {
		return err
	}
	p.recordOutage()
	p.recordStalls()
	return nil
}

// recordRejoin waits until the cluster is redundant again under a new primary.
func (p *play) recordRejoin(ctx context.Context, synchronous int, began time.Time) error {
	primary, err := p.awaitRedundant(ctx, synchronous)
	p.result.Rejoin = time.Since(began)
	if err == nil && primary.Node == p.leader {
		err = fmt.Errorf("%s is still the primary", p.leader)
	}
	return err
}

// recordStalls records the sum of all interruptions since the fault.
func (p *play) recordStalls() {
	now := p.Ledger.Now()
	p.result.Large.Stalled = p.Writers.Gaps().Open(now)
	for _, gap := range p.Writers.Gaps().Between(p.fault, now) {
		p.result.Large.Stalled += gap.Length()
	}
}
