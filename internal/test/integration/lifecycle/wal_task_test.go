package lifecycle_test

import (
	"context"
	"errors"

	"github.com/pghad/pghad/internal/test/workload"
)

const defaultSegmentSize = 16 << 20

// interruptBatch runs a batch job that writes unusual WAL. The primary changes, or all hosts
// reboot, while the job has a prepared transaction and an open one with overflowed subtransactions.
// The task leaves neither behind, because a major upgrade refuses prepared transactions.
func (c *cluster) interruptBatch() {
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	var load workload.WALLoad
	primary, server := c.primary(), c.dsn()
	checkpoint := func(context.Context) error {
		c.sql(primary, "CHECKPOINT")
		end := c.sql(primary, "SELECT pg_current_wal_flush_lsn()")
		for _, n := range c.servers() {
			if n != primary {
				c.until(n.name+" to replay the checkpoint", func() error { return c.expect(n, "SELECT pg_last_wal_replay_lsn() >= '"+end+"'", "t") })
				c.sql(n, "CHECKPOINT")
			}
		}
		return nil
	}
	c.check(load.CreateTables(ctx, server))
	c.check(load.Round(ctx, workload.WALRound{
		Server: server, Rand: c.random, SegmentSize: defaultSegmentSize, Checkpoint: checkpoint,
		Switch: func(context.Context) error {
			_, err := c.query(primary, "SELECT pg_switch_wal()")
			return err
		},
	}))
	open, err := load.Overflow(ctx, server)
	c.check(err)
	defer open.Close()
	c.check(checkpoint(ctx))

	disruptions := []func(){c.switchOver}
	if _, systemd := c.site.(*containers); systemd {
		disruptions = append(disruptions, c.rebootAll)
		if primary != c.authority {
			disruptions = append(disruptions, func() { c.loseHosts(primary) })
		}
	}
	disruptions[c.random.IntN(len(disruptions))]()

	c.awaitHealthy()
	server = c.dsn() // a replaced host may have a new address
	c.until("the prepared transactions to commit", func() error { return load.CommitPrepared(c.t.Context(), server) })
	c.check(errors.Join(load.Verify(c.t.Context(), server), load.DropTables(c.t.Context(), server)))
	c.sql(c.primary(), "CHECKPOINT") // lets restarted standbys accept sessions without further delay
}
