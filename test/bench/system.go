package main

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// system is a cluster of one product.
type system interface {
	// start creates the cluster. Call the other methods only afterwards, from one goroutine at a
	// time.
	start(ctx context.Context) error
	// target returns the connection settings for clients.
	target() workload.Target
	// ready returns the leader. It returns an error if the system's own records show that the
	// cluster is not ready for the next fault.
	ready(ctx context.Context) (leader string, err error)
	// query runs SQL as the superuser over a node's Unix socket, and returns the first column of the
	// result. It is safe for concurrent use.
	query(ctx context.Context, name, sql string) ([]string, error)

	killPostmaster(ctx context.Context, name string) error
	killNode(ctx context.Context, name string) error
	freezeNode(ctx context.Context, name string) error
	thawNode(ctx context.Context, name string) error
	killAgent(ctx context.Context, name string) error
	// freezeStore suspends all servers of the store.
	freezeStore() (thaw func() error, err error)
	// startNode starts a node's agent, as a service manager does after a boot or a crash.
	startNode(ctx context.Context, name string) error
	// revive restarts every agent that has exited, as a service manager does.
	revive(ctx context.Context) error
	// switchover moves the primary to another node, using the product's documented procedure.
	switchover(ctx context.Context, leader string) error

	components() components
	// stop kills all processes.
	stop() error
}

// components holds the parts of a cluster other than its PostgreSQL servers.
type components struct {
	nodes machines
	// store is etcd, or the monitor of pg_auto_failover. It is nil if the store runs on the nodes.
	store      *testbed.Machine
	storeHosts []string // the store's own hosts on the network
}

// names lists the node names. The first node bootstraps the cluster.
var names = []string{"a", "b", "c"}

// machines maps each node name to the testbed.Machine through which its processes are killed or
// frozen. These faults are the same for all systems.
type machines map[string]testbed.Machine

// newMachines returns one machine for each node, with its own directory under dir.
func newMachines(dir string, names []string) machines {
	m := make(machines)
	for _, name := range names {
		m[name] = testbed.Machine{Dir: filepath.Join(dir, name), Data: filepath.Join(dir, name, "data")}
	}
	return m
}

func (m machines) killPostmaster(_ context.Context, name string) error {
	return m[name].KillPostmaster()
}
func (m machines) killNode(ctx context.Context, name string) error  { return m[name].Kill(ctx) }
func (m machines) freezeNode(_ context.Context, name string) error  { return m[name].Freeze() }
func (m machines) thawNode(_ context.Context, name string) error    { return m[name].Thaw() }
func (m machines) killAgent(ctx context.Context, name string) error { return m[name].KillAgents(ctx) }

// killAll kills all processes on all nodes.
func (m machines) killAll() error {
	ctx, cancel := context.WithTimeout(context.Background(), cleanUpTime)
	defer cancel()
	var errs []error
	for _, machine := range m {
		errs = append(errs, machine.Kill(ctx))
	}
	return errors.Join(errs...)
}

// cleanUpTime is the timeout for killed processes to exit.
const cleanUpTime = 30 * time.Second

// parameters returns the PostgreSQL settings that all systems share. Other settings keep
// PostgreSQL's or the system's defaults.
func parameters() map[string]string {
	return map[string]string{
		"shared_buffers":  "64MB",
		"wal_keep_size":   "256MB",
		"max_connections": "200",
	}
}

// tunedParameters returns the settings that pghad applies automatically and that also speed up the
// other systems. They make standbys reconnect sooner, shorten crash recovery, and avoid
// zero-filling the first WAL segment of a new timeline.
func tunedParameters() map[string]string {
	return map[string]string{"wal_retrieve_retry_interval": "100ms", "recovery_init_sync_method": "syncfs", "wal_init_zero": "off"}
}

// hosts returns a host on the network for each name.
func hosts(network *testbed.Net, names ...string) (map[string]*testbed.Host, error) {
	found := make(map[string]*testbed.Host)
	for _, name := range names {
		host, err := network.HostOf(name)
		if err != nil {
			return nil, err
		}
		found[name] = host
	}
	return found, nil
}

// clientRole is the role that clients use on the other products' servers.
const clientRole = "client"
