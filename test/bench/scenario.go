package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// steady is how long the clients write before and after a fault.
	steady = time.Second
	// outageLength is the length of a store outage, and the maximum length of an agent outage. It
	// exceeds the TTL of every system.
	outageLength = 40 * time.Second
	// restartDelay is the delay before a service manager restarts the agent. It is RestartSec in
	// pghad's systemd unit.
	restartDelay = time.Second
	// rejoinWait is how long the clients keep writing while a returning node rejoins.
	rejoinWait = 15 * time.Second
	// scenarioTimeout is the timeout for starting a cluster and for running a scenario.
	scenarioTimeout = 3 * time.Minute
	// healTime is the timeout for a cluster to become healthy after a scenario.
	healTime = 90 * time.Second
)

// The scenarios that the report refers to by name.
const (
	idleScenario       = "idle"
	hostScenario       = "lose-host"
	killScenario       = "kill-node"
	switchoverScenario = "switchover"
)

// scenario is one kind of measurement on a cluster. Exactly one of play and measure is set.
type scenario struct {
	name, title string
	// long marks a scenario that consists mostly of waiting. The systems other than pghad run it
	// concurrently.
	long bool
	// first marks a scenario whose runs all precede the first fault.
	first bool
	// sync marks a scenario that needs pghad's sync mode, and onlyOurs one that other systems skip.
	sync, onlyOurs bool

	// play injects a fault while the standard clients write.
	play func(p *play, ctx context.Context) error
	// measure performs a run with its own clients, or none.
	measure func(c *cluster, ctx context.Context, b *bench, result *measured) error
}

// scenarios returns the scenarios of a three-node cluster.
func scenarios(c contender) []scenario {
	all := []scenario{
		{name: idleScenario, long: true, first: true, measure: (*cluster).measureIdle},
		{name: hostScenario, title: "Primary's host dies", long: true, play: (*play).losePrimary},
		{name: killScenario, title: "Primary's processes are killed", long: true, play: (*play).killNode},
		{name: "freeze-node", title: "Primary's processes freeze", long: true, play: (*play).freezeNode},
		{name: "cut-node", title: "Primary is cut off", long: true, play: (*play).cutNode},
		{name: "kill-postmaster", title: "Primary's postmaster is killed", play: (*play).killPostmaster},
		{name: switchoverScenario, title: "Switchover", play: (*play).switchover},
		{name: "restart-agent", title: "Primary's agent restarts", play: (*play).restartAgent},
		{name: "kill-agent", title: "Primary's agent stays down", long: true, play: (*play).killAgent},
		{name: "dcs-outage", title: "Store is unavailable", long: true, play: (*play).loseStore},
	}
	if c.product == ours {
		all = append(all, scenario{name: "lose-store-leader", title: "Store leader's host dies", play: (*play).loseStoreLeader})
	}
	return all
}

func (p *play) losePrimary(ctx context.Context) error { return p.loseHost(ctx, p.leader, 0) }

// loseStoreLeader kills the host of the replica whose member leads the embedded store.
func (p *play) loseStoreLeader(ctx context.Context) error {
	node, err := p.deployment().storeLeader(ctx)
	if err != nil {
		return err
	}
	p.fault = p.Ledger.Now()
	return p.loseHost(ctx, node, faultLength)
}

// loseHost kills a node behind a partition, because a dead host does not reset its connections. The
// final check restarts the node.
func (p *play) loseHost(ctx context.Context, name string, minLength time.Duration) error {
	return p.duringCut(ctx, testbed.Cut{From: []string{name}}, func() error {
		if err := p.system.killNode(ctx, name); err != nil {
			return err
		}
		return p.observe(ctx, minLength)
	})
}

// killNode kills the primary's node and also measures how long the node takes to rejoin.
func (p *play) killNode(ctx context.Context) error {
	if err := p.system.killNode(ctx, p.leader); err != nil {
		return err
	}
	if err := p.observe(ctx, 0); err != nil {
		return err
	}
	began := time.Now()
	if err := p.system.startNode(ctx, p.leader); err != nil {
		return err
	}
	err := p.awaitStreaming(ctx)
	p.result.Rejoin = time.Since(began)
	return err
}

func (p *play) freezeNode(ctx context.Context) error {
	if err := p.system.freezeNode(ctx, p.leader); err != nil {
		return err
	}
	if err := errors.Join(p.observe(ctx, 0), p.system.thawNode(ctx, p.leader)); err != nil {
		return err
	}
	p.awaitRejoin(ctx)
	return nil
}

// cutNode isolates the primary's host from the other nodes and the store. Clients can still reach
// it, so they would notice if it kept acknowledging commits.
func (p *play) cutNode(ctx context.Context) error {
	others := slices.DeleteFunc(slices.Concat(names, p.system.components().storeHosts), func(name string) bool { return name == p.leader })
	err := p.duringCut(ctx, testbed.Cut{From: []string{p.leader}, To: others}, func() error { return p.observe(ctx, 0) })
	if err == nil {
		p.awaitRejoin(ctx)
	}
	return err
}

// awaitRejoin waits briefly for a returning node to start streaming. The final check waits longer
// and reports a node that never streams.
func (p *play) awaitRejoin(ctx context.Context) {
	soon, cancel := context.WithTimeout(ctx, rejoinWait)
	defer cancel()
	_ = p.awaitStreaming(soon)
}

func (p *play) killPostmaster(ctx context.Context) error {
	if err := p.system.killPostmaster(ctx, p.leader); err != nil {
		return err
	}
	return p.AwaitResumed(ctx, p.fault)
}

func (p *play) switchover(ctx context.Context) error {
	if err := p.system.switchover(ctx, p.leader); err != nil {
		return err
	}
	return p.AwaitResumed(ctx, p.fault)
}

func (p *play) restartAgent(ctx context.Context) error {
	return p.loseAgent(ctx, func() error { return timectx.Pause(ctx, restartDelay) })
}

// killAgent keeps the primary's agent down until another node has taken over, or for outageLength.
func (p *play) killAgent(ctx context.Context) error {
	looker, err := workload.NewLooker(p.target())
	if err != nil {
		return err
	}
	defer looker.Close()
	return p.loseAgent(ctx, func() error {
		for p.Ledger.Now() < p.fault+outageLength {
			if slices.ContainsFunc(looker.Look(ctx), func(l workload.Look) bool { return l.Primary && l.Node != p.leader }) {
				// An orphaned primary may keep running, so the clients need time to leave it.
				return timectx.Pause(ctx, settleTime)
			}
			if err := timectx.Pause(ctx, everyPinned); err != nil {
				return err
			}
		}
		return nil
	})
}

// settleTime is how long the clients keep writing after a change whose effects can appear late.
const settleTime = 4 * time.Second

// loseAgent kills the primary's agent, and starts it again when the wait function has returned.
func (p *play) loseAgent(ctx context.Context, wait func() error) error {
	if err := p.system.killAgent(ctx, p.leader); err != nil {
		return err
	}
	if err := wait(); err != nil {
		return err
	}
	if err := p.system.startNode(ctx, p.leader); err != nil {
		return err
	}
	return p.observe(ctx, p.Ledger.Now()-p.fault+settleTime)
}

func (p *play) loseStore(ctx context.Context) error {
	thaw, err := p.system.freezeStore()
	if err != nil {
		return err
	}
	if err := errors.Join(timectx.Pause(ctx, outageLength), thaw()); err != nil {
		return err
	}
	return p.observe(ctx, outageLength+settleTime) // the store expires leases when it resumes
}

func (p *play) duringCut(ctx context.Context, what testbed.Cut, do func() error) error {
	heal, err := p.network.Cut(ctx, what)
	if err != nil {
		return err
	}
	return errors.Join(do(), heal())
}

// observe records the outage once minLength has passed since the fault and clients can write.
func (p *play) observe(ctx context.Context, minLength time.Duration) error {
	// Responses that were in transit at the time of the fault must not count as resumed writes.
	if err := p.AwaitWrite(ctx, max(p.fault+minLength, p.Ledger.Now()+workload.GapFloor)); err != nil {
		return err
	}
	err := timectx.Pause(ctx, steady)
	p.recordOutage()
	return err
}
