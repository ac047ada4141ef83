package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// tunedTiming halves the time after which the replicas suspect the primary. Its lease still outlasts
// one lost renewal, and its TTL exceeds an election of the embedded store, which takes up to 2 s.
var tunedTiming = ha.Timing{
	Silence: 500 * time.Millisecond, TTL: 4 * time.Second, RenewEvery: time.Second, Margin: time.Second, Observe: 500 * time.Millisecond,
	Request: 750 * time.Millisecond, RemovalDelay: 2 * time.Second, ElectionTimeout: 5 * time.Second,
}

// layout describes a pghad cluster.
type layout struct {
	nodes   []string
	zones   map[string]string
	buffers string    // overrides shared_buffers
	timing  ha.Timing // zero for the default timing
}

func (l layout) make(at place) (system, error) {
	settings := at.size.parameters()
	settings["shared_buffers"] = cmp.Or(l.buffers, settings["shared_buffers"])
	nodes, err := testbed.NewCluster(testbed.ClusterConfig{
		Binary: at.pghad, Dir: at.dir, Net: at.network, Init: true, Store: &testbed.Store{Kind: testbed.StoreEmbedded},
		Names: l.nodes, Witnesses: []string{witnessName}, Zones: l.zones, Timing: l.timing, Parameters: settings, Mode: string(at.mode),
	})
	return &pghad{machines: newMachines(at.dir, l.nodes), place: at, layout: l, cluster: nodes}, err
}

// pghad is a cluster as `pghad init` creates it, with the embedded store and TLS.
type pghad struct {
	machines
	place

	layout  layout
	cluster *testbed.Cluster
}

// deployment returns the cluster of a scenario that runs only on pghad.
func (c *cluster) deployment() *pghad {
	p, _ := c.system.(*pghad)
	return p
}

func (p *pghad) start(ctx context.Context) error {
	_, err := p.cluster.Launch(ctx, p.mode)
	return err
}

func (p *pghad) target() workload.Target { return p.cluster.Target() }

func (p *pghad) query(ctx context.Context, name, sql string) ([]string, error) {
	return p.cluster.Query(ctx, name, sql)
}

// ready implements system. It also waits until pghad has moved the store's leadership off the
// primary's host, because faults in quick succession would otherwise hit a transient state.
func (p *pghad) ready(ctx context.Context) (string, error) {
	records, err := p.cluster.Records(ctx)
	if err == nil {
		err = testbed.CheckHealthy(records, len(p.machines), p.mode)
	}
	if err == nil {
		err = p.cluster.CheckProtected(ctx)
	}
	if err == nil {
		err = p.checkPromises()
	}
	if err != nil {
		return "", err
	}
	node, err := p.storeLeader(ctx)
	if err == nil && node == records.Leader.Holder {
		err = fmt.Errorf("the store's leader is still on the primary, %s", node)
	}
	return records.Leader.Holder, err
}

// checkPromises returns an error while a node may hold a long promise not to vote, as it does after
// a store outage. That promise would delay the failover of a later scenario.
func (p *pghad) checkPromises() error {
	for _, name := range p.layout.nodes {
		disk, err := localstate.FileDisk(filepath.Join(p.dir, name, "state"))
		if err != nil {
			return err
		}
		state, err := disk.Load()
		if err != nil {
			return err
		}
		if state.Promising > p.layout.timing.Defaults().Promise() {
			return fmt.Errorf("%s may have promised not to vote for %s", name, state.Promising)
		}
	}
	return nil
}

// storeLeader returns the node whose member leads the embedded store.
func (p *pghad) storeLeader(ctx context.Context) (string, error) {
	type member struct {
		Node  string `json:"node"`
		State string `json:"state"`
	}
	var members []member
	out, err := p.cluster.Command(ctx, "store", "members", "-o", "json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &members)
	}
	if err != nil {
		return "", err
	}
	at := slices.IndexFunc(members, func(m member) bool { return m.State == "leader" })
	if at < 0 {
		return "", fmt.Errorf("the store has no leader: %v", members)
	}
	return members[at].Node, nil
}

// killAgent kills the agent but not the guard, whose purpose is to handle this case. The node's
// store member exits with its agent.
func (p *pghad) killAgent(_ context.Context, name string) error { return p.cluster.KillAgent(name) }

// freezeStore implements system. A member that was killed instead would be restarted by its agent.
func (p *pghad) freezeStore() (thaw func() error, err error) {
	var members []testbed.Process
	signal := func(sig syscall.Signal) (err error) {
		for _, member := range members {
			err = errors.Join(err, member.Signal(sig))
		}
		return err
	}
	for _, name := range p.layout.nodes {
		member, err := p.cluster.Process(name, "member")
		if err != nil {
			return nil, err
		}
		members = append(members, member)
	}
	return func() error { return signal(syscall.SIGCONT) }, signal(syscall.SIGSTOP)
}

func (p *pghad) startNode(ctx context.Context, name string) error {
	select {
	case <-p.cluster.AgentDone(name):
	case <-ctx.Done():
		return fmt.Errorf("previous agent of %s did not exit: %w", name, context.Cause(ctx))
	}
	return p.cluster.StartNode(name)
}

func (p *pghad) revive(context.Context) error { return p.cluster.Start() }

func (p *pghad) switchover(ctx context.Context, _ string) error {
	_, err := p.cluster.Command(ctx, "switchover", "--yes")
	return err
}

func (p *pghad) components() components { return components{nodes: p.machines} }

func (p *pghad) stop() error { return errors.Join(p.killAll(), p.cluster.CloseClient()) }
