package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/routes"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

// cluster is a running instance of a contender.
type cluster struct {
	contender

	system system
	parent string // parent of the cluster's directories
	place
	logs    string      // directory in which to keep the logs; empty to discard them
	healthy time.Time   // when the cluster first became healthy
	routes  *routes.Set // nil until a scenario needs the routes

	untidy bool   // the cluster is for the untidy faults, and each node has its own disk
	disks  []disk // the mounted ones
	faults int    // since the start
}

// prepareFor stops a cluster that does not suit an untidy fault, so that a new one is created.
func (c *cluster) prepareFor(s scenario) (err error) {
	mode := quorum.ModeQuorum
	if s.sync && c.product == ours {
		mode = quorum.ModeSync
	}
	if c.untidy && (c.mode != mode || c.faults >= faultsPerCluster) {
		err = c.stop()
	}
	c.mode = mode
	c.faults++
	return err
}

// createDisks gives each node its own disk, if the cluster needs that.
func (c *cluster) createDisks(ctx context.Context) error {
	if !c.untidy {
		return nil
	}
	for _, machine := range newMachines(c.dir, names) {
		d := disk{machine.Dir}
		if err := d.create(ctx); err != nil {
			return err
		}
		c.disks = append(c.disks, d)
	}
	return nil
}

// starts numbers the clusters, so that each one has its own directory for its logs.
var starts atomic.Int64

// start creates the cluster in a new directory and waits until it is healthy.
func (c *cluster) start(ctx context.Context) error {
	// The name is short, because the path of a server's socket is limited to 107 bytes.
	c.dir = filepath.Join(c.parent, strconv.FormatInt(starts.Add(1), 10))
	if err := os.Mkdir(c.dir, 0o755); err != nil { //nolint:gosec // the PostgreSQL user needs access
		return err
	}
	var err error
	if c.network, err = testbed.NewNet(ctx); err != nil {
		return err
	}
	made, err := c.make(c.place)
	if err != nil {
		return fmt.Errorf("prepare %s: %w", c.name, err)
	}
	c.system = made // assign only on success, to avoid a typed nil
	ctx, cancel := context.WithTimeoutCause(ctx, scenarioTimeout, fmt.Errorf("timed out after %s", scenarioTimeout))
	defer cancel()
	if err = c.createDisks(ctx); err == nil {
		err = c.system.start(ctx)
	}
	if err == nil {
		_, err = c.awaitReady(ctx)
	}
	if err == nil {
		err = workload.CreateTable(ctx, c.target())
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", c.name, err)
	}
	c.healthy = time.Now()
	return nil
}

// stop stops the cluster and removes its files.
func (c *cluster) stop() error {
	if c.dir == "" {
		return nil // not running
	}
	var err error
	if c.system != nil {
		err = c.system.stop()
	}
	if c.routes != nil {
		err = errors.Join(err, c.routes.Close())
	}
	c.system, c.routes = nil, nil
	// A child of a killed process may have started further processes in the meantime.
	ctx, cancel := context.WithTimeout(context.Background(), cleanUpTime)
	defer cancel()
	err = errors.Join(err, testbed.Machine{Dir: c.dir}.Kill(ctx))
	if c.network != nil {
		err = errors.Join(err, c.network.Close())
		c.network = nil
	}
	err = errors.Join(err, c.keepLogs())
	for _, d := range c.disks {
		err = errors.Join(err, d.unmount(ctx))
	}
	err = errors.Join(err, testbed.RemoveAll(c.dir))
	c.dir, c.disks, c.faults = "", nil, 0
	return err
}

// keepLogs copies the logs of all agents and servers to the -logs directory, if one was given.
func (c *cluster) keepLogs() error {
	if c.logs == "" {
		return nil
	}
	return filepath.WalkDir(c.dir, func(path string, found fs.DirEntry, err error) error {
		if err != nil || found.IsDir() || filepath.Ext(path) != ".log" {
			return err
		}
		text, err := os.ReadFile(path) //nolint:gosec // the file belongs to the benchmark
		if err != nil {
			return err
		}
		name, err := filepath.Rel(c.parent, path)
		if err != nil {
			return err
		}
		kept := filepath.Join(c.logs, c.name, name)
		return errors.Join(
			os.MkdirAll(filepath.Dir(kept), 0o755), //nolint:gosec // the logs are not secret
			os.WriteFile(kept, text, 0o644),        //nolint:gosec // the logs are not secret
		)
	})
}

// target returns the connection settings for clients.
func (c *cluster) target() workload.Target {
	target := c.system.target()
	target.ConnectTimeout, target.StatementTimeout = clientTimeout, clientTimeout
	return target
}

// clientTimeout is the clients' timeout for a statement and for a connection attempt. The two are
// equal, because a session uses the longer one for its statements. Clients cannot notice a dead
// host sooner, but with a shorter timeout their retries can overload a slow server.
const clientTimeout = time.Second

// awaitReady waits until both the system's own records and its servers show a healthy cluster. It
// returns the name of the leader.
func (c *cluster) awaitReady(ctx context.Context) (string, error) {
	looker, err := workload.NewLooker(c.target())
	if err != nil {
		return "", err
	}
	defer looker.Close()
	var leader string
	err = testbed.Until(ctx, 100*time.Millisecond, "the cluster to be healthy", func(ctx context.Context) error {
		if err := c.system.revive(ctx); err != nil {
			return err
		}
		writes, err := workload.HealthyPrimary(looker.Look(ctx)) // run the cheaper check first
		if err != nil {
			return err
		}
		if leader, err = c.system.ready(ctx); err == nil && writes.Node != leader {
			err = fmt.Errorf("the leader is %s, but %s accepts writes", leader, writes.Node)
		}
		return err
	})
	return leader, err
}

// awaitStreaming waits until all replicas stream from the primary, regardless of what the agents
// report.
func (c *cluster) awaitStreaming(ctx context.Context) error {
	looker, err := workload.NewLooker(c.target())
	if err != nil {
		return err
	}
	defer looker.Close()
	return testbed.Until(ctx, 10*time.Millisecond, "all nodes to stream", func(ctx context.Context) error {
		_, err := workload.HealthyPrimary(looker.Look(ctx))
		return err
	})
}

// warmUp is the minimum time between the start of a cluster and an idle measurement.
const warmUp = 10 * time.Second

// measureIdle measures the resource usage of the idle cluster.
func (c *cluster) measureIdle(ctx context.Context, b *bench, result *measured) error {
	if err := timectx.Pause(ctx, max(time.Millisecond, warmUp-time.Since(c.healthy))); err != nil {
		return err
	}
	parts := c.system.components()
	before, err := parts.spent()
	if err != nil {
		return err
	}
	began := time.Now()
	if err := timectx.Pause(ctx, b.rest); err != nil {
		return err
	}
	after, err := parts.spent()
	took := time.Since(began).Seconds()
	result.Idle = &cost{
		Length:     b.rest,
		NodeMemory: after.nodes.PSS / int64(len(names)), NodeCPU: (after.nodes.CPU - before.nodes.CPU).Seconds() / took / float64(len(names)),
		StoreMemory: after.store.PSS, StoreCPU: (after.store.CPU - before.store.CPU).Seconds() / took,
	}
	return err
}

// spent is the cumulative resource usage of a cluster's agents and store.
type spent struct{ nodes, store testbed.Usage }

func (r components) spent() (sum spent, err error) {
	for _, machine := range r.nodes {
		used, err := machine.AgentUsage()
		if err != nil {
			return sum, err
		}
		sum.nodes.PSS += used.PSS
		sum.nodes.CPU += used.CPU
	}
	if r.store != nil {
		sum.store, err = r.store.Usage()
	}
	return sum, err
}
