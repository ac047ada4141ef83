package testbed

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// processTitles maps the process kinds of Cluster.Process to a substring of their process title.
// The other kinds are identified in other ways.
var processTitles = map[string]string{
	"startup": "startup", "receiver": "walreceiver", "checkpointer": "checkpointer", "backend": "client ",
}

// Process is a process of a node. It may have exited since it was found.
type Process struct{ proc }

// Signal sends a signal. It is not an error if the process has exited.
func (p Process) Signal(sig syscall.Signal) error { return signalAll([]proc{p.proc}, sig) }

// Process finds a node's process of the given kind: postmaster, startup, receiver, checkpointer,
// backend (a client backend), guard or member (of the embedded store).
func (c *Cluster) Process(name, kind string) (Process, error) {
	node, err := c.node(name)
	if err != nil {
		return Process{}, err
	}
	title, titled := processTitles[kind]
	var found []proc
	switch {
	case titled:
		found = slices.DeleteFunc(serverProcesses(node.data()), func(p proc) bool { return !strings.Contains(p.commandLine(), title) })
	case kind == "postmaster":
		found = serverProcesses(node.data())
	case kind == "guard":
		found = slices.DeleteFunc(node.processes(), func(p proc) bool {
			program, _, _ := strings.Cut(p.commandLine(), " ")
			return filepath.Base(program) != "pghad-guard"
		})
	case kind == "member":
		found = slices.DeleteFunc(node.processes(), func(p proc) bool { return !strings.Contains(p.commandLine(), " pghad-helper member") })
	default:
		return Process{}, fmt.Errorf("unknown process kind %q", kind)
	}
	if len(found) == 0 {
		return Process{}, fmt.Errorf("node %s has no running %s process", name, kind)
	}
	return Process{found[0]}, nil
}

// Backend returns the process of a node's server that has the given PID.
func (c *Cluster) Backend(name, pid string) (Process, error) {
	node, err := c.node(name)
	if err != nil {
		return Process{}, err
	}
	for _, p := range serverProcesses(node.data()) {
		if strconv.Itoa(p.pid) == pid {
			return Process{p}, nil
		}
	}
	return Process{}, fmt.Errorf("the server of node %s has no process %s", name, pid)
}

// StopAgent stops a node's agent with SIGTERM, as a service manager would. If ctx is done first, it
// kills the agent and returns an error.
func (c *Cluster) StopAgent(ctx context.Context, name string) error {
	return c.onAgent(name, func(n *clusterNode) error { return n.process.stop(ctx) })
}

// KillHost kills a node of a cluster on a Net. Its address stays silent, as that of a dead host does,
// until reconnect is called. The other given nodes are killed at the same time, but stay connected.
func (c *Cluster) KillHost(ctx context.Context, name string, others ...string) (reconnect func() error, err error) {
	if reconnect, err = c.cfg.Net.Cut(ctx, Cut{From: []string{name}}); err != nil {
		return nil, err
	}
	victims := append([]string{name}, others...)
	errs := make([]error, len(victims))
	var kills sync.WaitGroup
	for i, victim := range victims {
		kills.Go(func() { errs[i] = c.KillNode(victim) })
	}
	kills.Wait()
	// The store client may be connected to the silent host.
	return reconnect, errors.Join(errors.Join(errs...), c.CloseClient())
}

// LoseDisk deletes the agent's state directory and, if data is true, the data directory. The node
// must not be running.
func (c *Cluster) LoseDisk(name string, data bool) error {
	node, err := c.node(name)
	if err != nil {
		return err
	}
	if left := node.processes(); len(left) > 0 {
		return fmt.Errorf("wipe the disk of %s: still in use by process %d: %s", name, left[0].pid, left[0].commandLine())
	}
	lost := []string{node.state()}
	if data {
		lost = append(lost, node.data())
	}
	for _, dir := range lost {
		if err := RemoveAll(dir); err != nil {
			return fmt.Errorf("wipe the disk of %s: %w", name, err)
		}
	}
	return nil
}

// Logs returns the paths of a node's log files.
func (c *Cluster) Logs(name string) ([]string, error) {
	node, err := c.node(name)
	if err != nil {
		return nil, err
	}
	return []string{node.log(), node.server(), filepath.Join(node.state(), "guard.log")}, nil
}

// StartDuplicate starts a second agent with the name of an existing node but its own host,
// directory and ports, as happens when a configuration file is copied. The returned function kills
// the duplicate and its children and removes its files.
func (c *Cluster) StartDuplicate(name string) (stop func() error, err error) {
	node, err := c.node(name)
	if err != nil {
		return nil, err
	}
	if c.cfg.Store.Kind == StoreEmbedded {
		return nil, errors.New("a duplicate node is not supported with the embedded store, because it would need its own etcd member")
	}
	host, err := c.cfg.Net.HostOf(name + "-namesake")
	if err != nil {
		return nil, err
	}
	ports, err := host.ports(postgresPort, agentPort)
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(c.cfg.Dir, name+"-namesake")
	second := &clusterNode{name: node.name, dir: dir, host: host, port: ports[0], api: ports[1], binary: c.cfg.Binary}
	alone := &Cluster{cfg: c.cfg, account: c.account, nodes: []*clusterNode{second}, password: c.password, replication: c.replication, api: c.api}
	stop = func() error { return errors.Join(alone.Kill(), RemoveAll(dir)) }
	err = alone.prepare(second, false)
	if err == nil {
		err = alone.StartNode(name)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start a duplicate of %s: %w", name, err), stop())
	}
	return stop, nil
}
