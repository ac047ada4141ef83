package main

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

// environment is the cluster and its infrastructure, on which faults operate.
type environment struct {
	cluster *testbed.Cluster
	store   *testbed.Store
	disks   map[string]string // mount points of the size-limited disks, by node
	links   *network          // nil on loopback, where links cannot be cut
	timing  time.Duration     // lease TTL
	mode    quorum.Mode
	logf    func(format string, args ...any)

	mu        sync.Mutex
	held      map[string]int         // number of faults that keep each agent down
	leader    string                 // last known leader
	destroyed map[quorum.Member]bool // incarnations whose data was destroyed
	stateless []string               // nodes that have lost their state but not their data
}

// records reads the cluster's records and remembers the leader.
func (f *environment) records(ctx context.Context) (stored.Cluster, error) {
	records, err := f.cluster.Records(ctx)
	if err != nil {
		return records, err
	}
	if records.Leader.Held() {
		f.mu.Lock()
		f.leader = records.Leader.Holder
		f.mu.Unlock()
	}
	return records, nil
}

// primary returns the current leader, or the last known one.
func (f *environment) primary(ctx context.Context) string {
	_, _ = f.records(ctx) // the store may be unavailable
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.leader
}

// resolve replaces the node aliases of a plan with node names, as the simulator does. "leader" is
// the current leader, and "replica1" is the first of the other nodes.
func (f *environment) resolve(ctx context.Context, args []string) []string {
	resolved := slices.Clone(args)
	for i, arg := range args {
		number, isReplica := strings.CutPrefix(arg, "replica")
		n, err := strconv.Atoi(number)
		switch {
		case arg == "leader":
			resolved[i] = f.primary(ctx)
		case isReplica && err == nil:
			leader := f.primary(ctx)
			others := slices.DeleteFunc(f.cluster.Names(), func(name string) bool { return name == leader })
			resolved[i] = others[min(max(n, 1), len(others))-1]
		}
	}
	return resolved
}

// hold prevents a node's agent from being restarted until release is called. Holds are counted.
func (f *environment) hold(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.held[name]++
}

// release restarts the agent unless another fault still holds it.
func (f *environment) release(name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.held[name]--; f.held[name] > 0 {
		return nil
	}
	return f.cluster.StartNode(name)
}

// supervise restarts agents that exit unexpectedly, like a service manager, until ctx is done.
func (f *environment) supervise(ctx context.Context) {
	look := time.NewTicker(time.Second)
	defer look.Stop()
	for {
		select {
		case <-look.C:
		case <-ctx.Done():
			return
		}
		for _, name := range f.cluster.Names() {
			f.mu.Lock()
			if f.held[name] == 0 && !f.cluster.AgentRuns(name) {
				f.logf("the agent of %s exited unexpectedly; restarting it", name)
				if err := f.cluster.StartNode(name); err != nil {
					f.logf("%v", err)
				}
			}
			f.mu.Unlock()
		}
	}
}

// reclonePreserved acts as the operator until ctx is done. A node preserves data that the primary lacks
// if it has lost its state, or if an election has reported a possible loss. Any other node that waits for
// an operator makes the run fail, and so does an acknowledged row that the re-clone discards.
func (f *environment) reclonePreserved(ctx context.Context) {
	for ; ctx.Err() == nil; pause(ctx, time.Second) {
		f.mu.Lock()
		stateless := slices.Clone(f.stateless)
		f.mu.Unlock()
		records, _ := f.records(ctx) // the store may be unavailable
		for _, node := range records.Members {
			missedVote := slices.ContainsFunc(records.History.Value, func(t stored.Term) bool {
				return t.Loss != nil && slices.ContainsFunc(t.Loss.Missing, func(m quorum.Member) bool { return m.Node == node.Name })
			})
			if node.Value.Preserved == "" || !missedVote && !slices.Contains(stateless, node.Name) {
				continue
			}
			f.logf("%s preserves its data (%s); running pghad reinit", node.Name, node.Value.Preserved)
			if _, err := f.cluster.Command(ctx, "reinit", node.Name, "--yes", "--timeout", recoveryLimit.String()); err != nil && ctx.Err() == nil {
				f.logf("%v", err)
			}
		}
	}
}

// repairAll reverts whatever the faults may have left behind, so that any remaining problem is
// caused by the cluster itself.
func (f *environment) repairAll(ctx context.Context) error {
	errs := []error{f.store.Revive(ctx)}
	f.mu.Lock()
	clear(f.held)
	f.mu.Unlock()
	for _, name := range f.cluster.Names() {
		if f.cluster.AgentRuns(name) {
			errs = append(errs, f.cluster.WakeAgent(name))
		}
		errs = append(errs, f.cluster.ThawNode(name), f.cluster.StartNode(name), f.empty(name))
	}
	if records, err := f.records(ctx); err == nil && records.Maintenance.Mode.Value == record.MaintenanceOn {
		_, err := f.cluster.Command(ctx, "maintenance", "disable")
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
