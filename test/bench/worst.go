package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

// This file has the untidy faults of one host: those that are partial, or that hit a cluster which has not
// settled.

const (
	// patience is the time after which a fault is repaired even if the clients are still waiting.
	patience = time.Minute
	// faultsPerCluster keeps pghad from backing off, as it does after repeated failovers.
	faultsPerCluster = 3
	// worstLanes is the number of Patroni clusters that run at the same time.
	worstLanes = 5

	everyVisit = 100 * time.Millisecond // between two rows of the client that connects for each
	calmLength = 2 * time.Second        // the time for which the clients must write again
	slowOnset  = 6 * time.Second        // the minimum length of a fault that clients may not notice at once
	shortWhile = 2 * time.Second        // between a recovery and the death of the host
	lostStore  = 15 * time.Second       // the length of the store outage that precedes it
)

// worstContenders returns pghad and Patroni with their default settings.
func worstContenders() (all []contender) {
	for _, c := range products() {
		if c.profile != profileDefault || c.product != ours && c.product != productPatroni {
			continue
		}
		c.scenarios = []scenario{
			{name: hostScenario, title: "The host dies", play: (*play).endureDeath},
			{name: "after-switchover", title: "It dies right after a switchover", play: (*play).dieAfterSwitchover},
			{name: "after-rejoin", title: "It dies right after a former primary has rejoined", play: (*play).dieAfterRejoin},
			{name: "after-agent-restart", title: "It dies 2 s after a replica's agent has restarted", play: (*play).dieAfterAgentRestart},
			{name: "after-store-outage", title: "It dies 2 s after a store outage", play: (*play).dieAfterStoreOutage},
			{name: "store-leader", title: "It dies while it leads the store", play: (*play).dieAsStoreLeader, onlyOurs: true},
			{name: "sync-primary", title: "It dies in `sync` mode", play: (*play).endureDeath, sync: true, onlyOurs: true},
			{name: "sync-standby", title: "The standby's host dies in `sync` mode", play: (*play).loseSyncStandby, sync: true},
			{name: "disk-fails", title: "The disk fails", play: (*play).failDisk},
			{name: "disk-full", title: "The disk is full", play: (*play).fillDisk},
			{name: "disk-hangs", title: "The disk hangs", play: (*play).hangDisk},
			{name: "emptied", title: "The data directory is emptied", play: (*play).emptyData},
			{name: "sigterm", title: "PostgreSQL gets SIGTERM", play: (*play).terminate},
			{name: "server-hangs", title: "All PostgreSQL processes hang", play: (*play).hangServer},
			{name: "postmaster-hangs", title: "The postmaster hangs", play: (*play).hangPostmaster},
			{name: "port", title: "PostgreSQL's port is blocked", play: (*play).blockPort},
			{name: "loss", title: "Half of the host's packets are lost", play: (*play).losePackets},
		}
		c.scenarios = slices.DeleteFunc(c.scenarios, func(s scenario) bool { return s.onlyOurs && c.product != ours })
		all = append(all, c)
	}
	return all
}

// endure records the longest wait of both kinds of client since the fault. It returns once they have
// written for calmLength, but not before minLength or after patience. It then calls repair.
func (p *play) endure(ctx context.Context, minLength time.Duration, repair func() error) error {
	longest := func(since time.Duration) (wait time.Duration) {
		for _, gaps := range []*workload.Gaps{p.Writers.Gaps(), p.visitors.Gaps()} {
			wait = max(wait, gaps.Longest(since).Length(), gaps.Open(p.Ledger.Now()))
		}
		return wait
	}
	err := testbed.Until(ctx, 50*time.Millisecond, "the clients to write again", func(context.Context) error {
		now := p.Ledger.Now()
		p.result.Capped = now >= p.fault+patience
		isOver := now >= p.fault+max(minLength, calmLength) && longest(now-calmLength) < clientTimeout*9/10
		if !isOver && !p.result.Capped {
			return errors.New("they are waiting")
		}
		return nil
	})
	p.outageRecorded = true
	p.result.Outage = longest(p.fault)
	return errors.Join(err, repair())
}

// die kills a host as in loseHost, and starts the measurement anew.
func (p *play) die(ctx context.Context, name string) error {
	p.fault = p.Ledger.Now()
	heal, err := p.killHost(ctx, name)
	if err != nil {
		return err
	}
	return p.endure(ctx, 0, heal)
}

func (p *play) endureDeath(ctx context.Context) error { return p.die(ctx, p.leader) }

// successor waits until a node other than the leader accepts writes, and returns it.
func (p *play) successor(ctx context.Context) (name string, _ error) {
	looker, err := workload.NewLooker(p.target())
	if err != nil {
		return "", err
	}
	defer looker.Close()
	err = testbed.Until(ctx, 10*time.Millisecond, "a new primary", func(ctx context.Context) error {
		for _, look := range looker.Look(ctx) {
			if look.Primary && look.Node != p.leader {
				name = look.Node
				return nil
			}
		}
		return errors.New("there is none")
	})
	return name, err
}

func (p *play) dieAfterSwitchover(ctx context.Context) error {
	if err := p.switchover(ctx); err != nil {
		return err
	}
	next, err := p.successor(ctx)
	if err != nil {
		return err
	}
	return p.die(ctx, next)
}

func (p *play) dieAfterRejoin(ctx context.Context) error {
	if err := p.system.killNode(ctx, p.leader); err != nil {
		return err
	}
	next, err := p.successor(ctx)
	if err == nil {
		err = timectx.Pause(ctx, settleTime)
	}
	if err == nil {
		err = p.system.startNode(ctx, p.leader)
	}
	if err == nil {
		err = p.awaitStreaming(ctx)
	}
	if err != nil {
		return err
	}
	return p.die(ctx, next)
}

func (p *play) dieAfterAgentRestart(ctx context.Context) error {
	replica := names[(slices.Index(names, p.leader)+1)%len(names)]
	err := p.system.killAgent(ctx, replica)
	if err == nil {
		err = timectx.Pause(ctx, restartDelay)
	}
	if err == nil {
		err = p.system.startNode(ctx, replica)
	}
	if err = errors.Join(err, timectx.Pause(ctx, shortWhile)); err != nil {
		return err
	}
	return p.die(ctx, p.leader)
}

func (p *play) dieAfterStoreOutage(ctx context.Context) error {
	thaw, err := p.system.freezeStore()
	if err == nil {
		err = errors.Join(timectx.Pause(ctx, lostStore), thaw(), timectx.Pause(ctx, shortWhile))
	}
	if err != nil {
		return err
	}
	return p.die(ctx, p.leader)
}

// dieAsStoreLeader switches over to the store's leader. pghad moves that leadership away a few seconds later.
func (p *play) dieAsStoreLeader(ctx context.Context) error {
	node, err := p.deployment().storeLeader(ctx)
	if err == nil {
		_, err = p.deployment().cluster.Command(ctx, "switchover", "--yes", "--to", node)
	}
	if err = errors.Join(err, timectx.Pause(ctx, steady)); err != nil {
		return err
	}
	return p.die(ctx, node)
}

func (p *play) loseSyncStandby(ctx context.Context) error {
	found, err := p.system.query(ctx, p.leader, "SELECT application_name FROM pg_stat_replication WHERE sync_state <> 'async'")
	if err != nil || len(found) != 1 {
		return errors.Join(fmt.Errorf("want one synchronous standby, got %q", found), err)
	}
	name, _, _ := strings.Cut(found[0], ".") // pghad adds the incarnation.
	return p.die(ctx, name)
}

func (p *play) machine() testbed.Machine { return p.system.components().nodes[p.leader] }
func (p *play) disk() disk               { return disk{p.machine().Dir} }

// restartIfStuck returns a repair that also kills the node if its fault has lasted. The final check starts it again.
func (p *play) restartIfStuck(ctx context.Context, repair func() error) func() error {
	return func() error {
		if err := repair(); err != nil || !p.result.Capped {
			return err
		}
		return p.system.killNode(ctx, p.leader)
	}
}

func (p *play) failDisk(ctx context.Context) error {
	if err := p.disk().sync(ctx); err != nil { // The node needs its configuration file afterward.
		return err
	}
	p.fault = p.Ledger.Now()
	if err := p.disk().fail(); err != nil {
		return err
	}
	return p.endure(ctx, 0, func() error {
		return errors.Join(p.system.killNode(ctx, p.leader), p.disk().unmount(ctx), p.disk().mount(ctx))
	})
}

func (p *play) fillDisk(ctx context.Context) error {
	if err := p.disk().fill(ctx); err != nil {
		return err
	}
	return p.endure(ctx, slowOnset, p.restartIfStuck(ctx, func() error { return os.Remove(p.disk().ballast()) }))
}

func (p *play) hangDisk(ctx context.Context) error {
	if err := p.disk().freeze(ctx); err != nil {
		return err
	}
	return p.endure(ctx, 0, func() error { return p.disk().thaw(context.WithoutCancel(ctx)) })
}

func (p *play) emptyData(ctx context.Context) error {
	entries, err := os.ReadDir(p.machine().Data)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		_ = os.RemoveAll(filepath.Join(p.machine().Data, entry.Name())) // The server may create files meanwhile.
	}
	return p.endure(ctx, 0, p.restartIfStuck(ctx, func() error { return nil }))
}

// terminate requests a smart shutdown, which lasts for as long as the clients keep their sessions.
func (p *play) terminate(ctx context.Context) error {
	if err := p.machine().SignalPostmaster(syscall.SIGTERM); err != nil {
		return err
	}
	return p.endure(ctx, 0, p.restartIfStuck(ctx, func() error { return nil }))
}

func (p *play) hangServer(ctx context.Context) error {
	if err := p.machine().FreezeServer(); err != nil {
		return err
	}
	return p.endure(ctx, 0, p.machine().Thaw)
}

func (p *play) hangPostmaster(ctx context.Context) error {
	if err := p.machine().SignalPostmaster(syscall.SIGSTOP); err != nil {
		return err
	}
	return p.endure(ctx, 0, p.machine().Thaw)
}

func (p *play) blockPort(ctx context.Context) error {
	nodes := p.target().Nodes
	port := nodes[slices.IndexFunc(nodes, func(n workload.Node) bool { return n.Name == p.leader })].Port
	return p.endureCut(ctx, 0, testbed.Cut{From: []string{p.leader}, Ports: []int{port}})
}

func (p *play) losePackets(ctx context.Context) error {
	return p.endureCut(ctx, slowOnset, testbed.Cut{From: []string{p.leader}, OneWay: true, Percent: 50})
}

func (p *play) endureCut(ctx context.Context, minLength time.Duration, cut testbed.Cut) error {
	heal, err := p.network.Cut(ctx, cut)
	if err != nil {
		return err
	}
	return p.endure(ctx, minLength, heal)
}
