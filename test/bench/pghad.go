package main

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// pghad is a pghad cluster that runs with guards.
type pghad struct {
	machines

	place

	timing ha.Timing

	store   *etcd
	cluster *testbed.Cluster
}

// shortest is the timing for a TTL of 2 s, the minimum that etcd grants with its default settings.
var shortest = ha.Timing{
	TTL: 2 * time.Second, RenewEvery: 600 * time.Millisecond, Margin: 700 * time.Millisecond, Observe: 500 * time.Millisecond,
	Request: 500 * time.Millisecond, RemovalDelay: 2 * time.Second, ElectionTimeout: 5 * time.Second,
}

func newPghad(at place, timing ha.Timing) *pghad {
	return &pghad{machines: newMachines(at.dir, names), place: at, timing: timing}
}

func (p *pghad) start(ctx context.Context) error {
	var err error
	if p.store, err = startEtcd(ctx, filepath.Join(p.dir, "etcd"), p.network); err != nil {
		return err
	}
	p.cluster, err = testbed.NewCluster(testbed.ClusterConfig{
		Binary: p.pghad, Dir: p.dir, Net: p.network, Names: names, Store: p.store.Store, Timing: p.timing, Mode: string(quorum.ModeQuorum), Parameters: parameters(),
	})
	if err != nil {
		return err
	}
	_, err = p.cluster.Launch(ctx, quorum.ModeQuorum)
	return err
}

func (p *pghad) target() workload.Target { return p.cluster.Target() }

func (p *pghad) ready(ctx context.Context) (string, error) {
	records, err := p.cluster.Records(ctx)
	if err == nil {
		err = testbed.CheckHealthy(records, len(p.machines), quorum.ModeQuorum)
	}
	return records.Leader.Holder, err
}

// killAgent kills the agent but not the guard, whose purpose is to handle this case.
func (p *pghad) killAgent(_ context.Context, name string) error { return p.cluster.KillAgent(name) }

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

func (p *pghad) components() components { return components{nodes: p.machines, store: p.store} }

func (p *pghad) stop() error {
	err := p.killAll()
	if p.store != nil {
		err = joined(err, p.store.Kill())
	}
	return err
}
