package walcuts_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

const (
	witnessNode = "c"
	// setupTimeout limits the steps that involve no failure.
	setupTimeout = 3 * time.Minute
	// Intervals for polling the proxy, which is free, and the servers or the store.
	fastPoll = 5 * time.Millisecond
	slowPoll = 200 * time.Millisecond
)

// cluster is a cluster from `pghad init`, with the default timing, whose replication streams pass
// through a proxy. It is healthy between two cuts.
type cluster struct {
	*testbed.Cluster

	layout, dir, binDir string
	proxy               *testbed.WALProxy
	load                workload.WALLoad
	logins              map[string]*pgconn.Config // the application's login, by server
	primary             string
}

// start creates and starts the cluster. The caller must call stop even if it fails.
func (c *cluster) start(ctx context.Context, binary string) (err error) {
	c.Cluster, err = testbed.NewInitCluster(ctx, func(cfg *testbed.ClusterConfig) error {
		c.dir = cfg.Dir
		cfg.Binary, cfg.BinDir = binary, c.binDir
		cfg.Parameters = map[string]string{
			"max_prepared_transactions": "10", "shared_buffers": "16MB",
			// These limits make the servers recycle segments after a few megabytes.
			"wal_keep_size": "8MB", "min_wal_size": "32MB", "max_wal_size": "128MB",
		}
		if c.layout == witness {
			cfg.Witnesses = []string{witnessNode}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if c.proxy, err = c.StartWALProxy(ctx); err != nil {
		return err
	}
	target := c.Target()
	target.ConnectTimeout = 10 * time.Second
	c.logins = map[string]*pgconn.Config{}
	for _, node := range target.Nodes {
		if c.logins[node.Name], err = target.Config(node.Name); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, setupTimeout)
	defer cancel()
	if _, err := c.Launch(ctx, quorum.ModeQuorum); err != nil {
		return err
	}
	if err := c.awaitHealthy(ctx); err != nil {
		return err
	}
	if err := c.load.CreateTables(ctx, c.logins[c.primary]); err != nil {
		return err
	}
	return c.recycleSegments(ctx)
}

// recycleSegments fills segments and waits until the replicas have recycled them, so that even the
// first cut is followed by old content instead of zeros.
func (c *cluster) recycleSegments(ctx context.Context) error {
	if err := c.load.LargeRecord(ctx, c.logins[c.primary], 18*segmentSize); err != nil {
		return err
	}
	err := testbed.Until(ctx, time.Second, "recycled segments", func(ctx context.Context) error {
		if err := c.checkpoint(ctx); err != nil {
			return err
		}
		end, err := c.flushed(ctx)
		for _, name := range c.replicas() {
			timeline := c.proxy.Stream(c.primary, name).Timeline
			if err == nil && !c.hasOldContent(name, timeline, (end+10*segmentSize).roundUp(segmentSize)) {
				err = fmt.Errorf("%s has too few", name)
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	// The current segment is new, and the next one may have been preallocated.
	return c.load.LargeRecord(ctx, c.logins[c.primary], 2*segmentSize)
}

func (c *cluster) stop(ctx context.Context) error {
	if c.proxy != nil {
		c.proxy.Close()
	}
	return c.Destroy(ctx)
}

func (c *cluster) isWitness(name string) bool { return c.layout == witness && name == witnessNode }

// standbys returns all nodes but the primary, with the witness last.
func (c *cluster) standbys() []string {
	return slices.DeleteFunc(c.Names(), func(name string) bool { return name == c.primary })
}

func (c *cluster) replicas() []string { return slices.DeleteFunc(c.standbys(), c.isWitness) }

func (c *cluster) walDir(name string) string { return filepath.Join(c.dir, name, "data", "pg_wal") }

// hasOldContent reports whether a replica's segment contains anything after a position.
func (c *cluster) hasOldContent(name string, timeline uint32, at lsn) bool {
	const perID = 1 << 32 / segmentSize
	segment := uint64(at / segmentSize)
	data, _ := os.ReadFile(filepath.Join(c.walDir(name), fmt.Sprintf("%08X%08X%08X", timeline, segment/perID, segment%perID))) // may not exist
	return len(data) == segmentSize && len(bytes.Trim(data[at%segmentSize:], "\x00")) > 0
}

// queryLSN returns the last value that the statements select.
func (c *cluster) queryLSN(ctx context.Context, name, sql string) (lsn, error) {
	column, err := c.Query(ctx, name, sql)
	if err != nil {
		return 0, err
	}
	return parseLSN(column[len(column)-1])
}

func (c *cluster) flushed(ctx context.Context) (lsn, error) {
	return c.queryLSN(ctx, c.primary, "SELECT pg_current_wal_flush_lsn()")
}

// awaitReplay waits until the replicas have replayed the primary's current WAL.
func (c *cluster) awaitReplay(ctx context.Context) error {
	end, err := c.flushed(ctx)
	if err != nil {
		return err
	}
	for _, name := range c.replicas() {
		err := testbed.Until(ctx, slowPoll/4, name+" to replay "+end.String(), func(ctx context.Context) error {
			replayed, err := c.queryLSN(ctx, name, "SELECT pg_last_wal_replay_lsn()")
			if err == nil && replayed < end {
				err = fmt.Errorf("replay is at %s", replayed)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkpoint performs a checkpoint on the primary and then a restartpoint on the replicas.
func (c *cluster) checkpoint(ctx context.Context) error {
	if _, err := c.Query(ctx, c.primary, "CHECKPOINT"); err != nil {
		return err
	}
	if err := c.awaitReplay(ctx); err != nil {
		return err
	}
	for _, name := range c.replicas() {
		if _, err := c.Query(ctx, name, "CHECKPOINT"); err != nil {
			return err
		}
	}
	return nil
}

// awaitHealthy waits until all standbys are streaming quorum members and fast failover is
// available, and notes the primary. It needs no session on a standby.
func (c *cluster) awaitHealthy(ctx context.Context) error {
	_, err := c.AwaitHealthy(ctx, testbed.Goal{Interval: slowPoll, FailOnPreserved: true, Check: func(_ context.Context, records stored.Cluster) error {
		if !records.Quorum.Value.Deposable {
			return errors.New("fast failover is not available")
		}
		c.primary = records.Leader.Holder
		// The records may predate a restart, but a stream cannot.
		for _, name := range c.standbys() {
			if c.proxy.Stream(c.primary, name).Flushed == 0 {
				return fmt.Errorf("%s does not stream from %s", name, c.primary)
			}
		}
		return nil
	}})
	return err
}
