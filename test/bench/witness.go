package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	witnessName = "w"
	// faultLength is the minimum length of a fault that needs no failover. It exceeds the TTL, so
	// that an outage that starts when a lease expires is measured too.
	faultLength = 12 * time.Second
	// linkOutage is the length of a failure of the link between two sites. It exceeds the target.
	linkOutage = 20 * time.Second
	// backlog is the amount of WAL that the replica lacks in the catch-up scenario.
	backlog = 100 << 20

	// Throughput is measured in pairs of short bursts, so that changes in the host's speed affect
	// both clusters equally.
	burstClients   = 8
	burstLength    = 2 * time.Second
	pairsPerRepeat = 4
)

// layout is a cluster from `pghad init`, and the scenarios that run on it.
type layout struct {
	name      string
	nodes     []string
	zones     map[string]string
	scenarios []scenario
}

func layouts() []layout {
	fault := func(name, title string, target time.Duration, run func(*play, context.Context) error) scenario {
		return scenario{name: name, title: title, cuts: true, target: map[string]time.Duration{profileDefault: target}, play: run}
	}
	sites := []scenario{
		fault("lose-other-site", "The other site is cut off, then destroyed", 5*time.Second, (*play).loseOtherSite),
		fault("lose-primary-site", "The primary's site is cut off, then destroyed", 5*time.Second, (*play).losePrimarySite),
	}
	zones := map[string]string{"a": "east", "b": "east", "c": "west", "d": "west", "e": "east", witnessName: "third"}
	return []layout{
		{name: "1+1+witness", nodes: []string{"a", "b", witnessName}, scenarios: []scenario{
			fault("lose-primary", "The primary's host dies", 2500*time.Millisecond, (*play).losePrimary),
			fault("lose-primary-ahead", "The same, and only the witness has the last 100 MB of WAL", 10*time.Second, (*play).losePrimaryAhead),
			fault("lose-replica", "The replica's host dies", 500*time.Millisecond, (*play).loseReplica),
			fault("lose-witness", "The witness's host dies", 500*time.Millisecond, (*play).loseWitness),
		}},
		{name: "2+2+witness", nodes: []string{"a", "b", "c", "d", witnessName}, zones: zones, scenarios: append(slices.Clone(sites),
			fault("cut-sites", "Only the link between the sites fails", 15*time.Second, (*play).cutSites))},
		{name: "3+2+witness", nodes: []string{"a", "b", "c", "d", "e", witnessName}, zones: zones, scenarios: sites},
	}
}

// witnessScenarios returns the names that -scenarios accepts together with -witness.
func witnessScenarios() []string {
	all := []string{throughputScenario}
	for _, l := range layouts() {
		for _, s := range l.scenarios {
			if !slices.Contains(all, s.name) {
				all = append(all, s.name)
			}
		}
	}
	return all
}

const throughputScenario = "throughput"

func (l layout) contender() contender {
	return contender{name: l.name, product: ours, profile: profileDefault, loop: 3 * time.Second, make: func(at place) (system, error) {
		return &deployment{pghad: &pghad{machines: newMachines(at.dir, l.nodes), place: at}, layout: l}, nil
	}}
}

// deployment is a pghad cluster with the embedded store and TLS, as `pghad init` creates it.
type deployment struct {
	*pghad

	layout layout
}

func (d *deployment) start(ctx context.Context) (err error) {
	d.cluster, err = testbed.NewCluster(testbed.ClusterConfig{
		Binary: d.place.pghad, Dir: d.dir, Net: d.network, Init: true, Store: &testbed.Store{Kind: testbed.StoreEmbedded},
		Names: d.layout.nodes, Witnesses: []string{witnessName}, Zones: d.layout.zones, Parameters: parameters(),
	})
	if err == nil {
		_, err = d.cluster.Launch(ctx, quorum.ModeQuorum)
	}
	return err
}

func (d *deployment) ready(ctx context.Context) (string, error) {
	leader, err := d.pghad.ready(ctx)
	if err == nil {
		err = d.cluster.CheckProtected(ctx)
	}
	return leader, err
}

// deployment returns the cluster of a scenario that belongs to a layout.
func (c *cluster) deployment() *deployment {
	d, _ := c.system.(*deployment)
	return d
}

// sites returns the database servers in the primary's zone, and the other database servers.
func (p *play) sites() (own, other []string) {
	zones := p.deployment().layout.zones
	for _, node := range p.target().Nodes {
		if node.Name == p.leader || zones != nil && zones[node.Name] == zones[p.leader] {
			own = append(own, node.Name)
		} else {
			other = append(other, node.Name)
		}
	}
	return own, other
}

func (p *play) losePrimary(ctx context.Context) error { return p.loseHost(ctx, p.leader, 0) }

func (p *play) loseWitness(ctx context.Context) error {
	return p.loseHost(ctx, witnessName, faultLength)
}

func (p *play) loseReplica(ctx context.Context) error {
	_, replicas := p.sites()
	return p.loseHost(ctx, replicas[0], faultLength)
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

// losePrimaryAhead interrupts replication to the replica, writes the backlog, and kills the
// primary.
func (p *play) losePrimaryAhead(ctx context.Context) error {
	nodes := p.deployment().cluster
	_, replicas := p.sites()
	err := p.duringCut(ctx, testbed.Cut{From: []string{p.leader}, To: replicas, Ports: testbed.PostgresTraffic()}, func() error {
		end, err := nodes.Query(ctx, p.leader, fmt.Sprintf(
			"CREATE TABLE backlog AS SELECT repeat('x', 1024) FROM generate_series(1, %d); SELECT pg_current_wal_insert_lsn()", backlog/1024))
		if err != nil {
			return err
		}
		if err := timectx.Pause(ctx, steady); err != nil {
			return err
		}
		behind, err := nodes.Query(ctx, replicas[0], fmt.Sprintf("SELECT '%s' - pg_last_wal_receive_lsn() >= %d", end[0], backlog))
		if err != nil || behind[0] != "t" {
			return errors.Join(errors.New("could not confirm that the replica lacks the backlog"), err)
		}
		p.fault = p.Ledger.Now()
		return p.losePrimary(ctx)
	})
	if err == nil {
		_, err = nodes.Query(ctx, replicas[0], "DROP TABLE backlog")
	}
	return err
}

func (p *play) losePrimarySite(ctx context.Context) error {
	own, other := p.sites()
	return p.loseSite(ctx, own, other)
}

func (p *play) loseOtherSite(ctx context.Context) error {
	own, other := p.sites()
	return p.loseSite(ctx, other, own)
}

// loseSite cuts a site off from the other nodes, and later deletes its data. Clients can reach the
// site until then, so any commit that it acknowledges alone is lost.
func (p *play) loseSite(ctx context.Context, lost, remaining []string) error {
	return p.duringCut(ctx, testbed.Cut{From: lost, To: append(remaining, witnessName)}, func() error {
		if err := timectx.Pause(ctx, faultLength/2); err != nil {
			return err
		}
		for _, name := range lost {
			if err := p.deployment().cluster.ReplaceNode(name); err != nil {
				return err
			}
		}
		return p.observe(ctx, faultLength)
	})
}

func (p *play) cutSites(ctx context.Context) error {
	own, other := p.sites()
	return p.duringCut(ctx, testbed.Cut{From: own, To: other}, func() error { return p.observe(ctx, linkOutage) })
}

func (p *play) duringCut(ctx context.Context, what testbed.Cut, do func() error) error {
	heal, err := p.network.Cut(ctx, what)
	if err != nil {
		return err
	}
	return errors.Join(do(), heal())
}

// observe records the outage once the fault has lasted for minLength and clients can write.
func (p *play) observe(ctx context.Context, minLength time.Duration) error {
	// Responses that were in transit at the time of the fault must not count as resumed writes.
	if err := p.AwaitWrite(ctx, max(p.fault+minLength, p.Ledger.Now()+workload.GapFloor)); err != nil {
		return err
	}
	err := timectx.Pause(ctx, steady)
	p.recordOutage()
	return err
}

// measureWitness measures throughput, and then runs the scenarios of one layout at a time.
func (b *bench) measureWitness(ctx context.Context) error {
	if !testbed.Isolated() {
		return fmt.Errorf("-witness needs a simulated network: %w", testbed.ErrNotIsolated)
	}
	w := &witnessResults{Began: b.results.Began, Command: b.command, Machine: b.results.Machine, Versions: b.results.Versions}
	b.results.Witness, b.deadline = w, b.limit
	if slices.Contains(b.scenarios, throughputScenario) {
		pair := []layout{layouts()[0], {name: "three-servers", nodes: names}}
		if err := b.withLayouts(ctx, pair, func() error { return b.measureThroughput(ctx, w) }); err != nil {
			return err
		}
	}
	for _, l := range layouts() {
		chosen := slices.DeleteFunc(slices.Clone(l.scenarios), func(s scenario) bool { return !slices.Contains(b.scenarios, s.name) })
		if len(chosen) == 0 || b.over() {
			continue
		}
		err := b.withLayouts(ctx, []layout{l}, func() error {
			b.playAlone(ctx, chosen, b.repeats)
			return context.Cause(ctx)
		})
		if err != nil {
			return err
		}
	}
	w.Runs, b.results.Runs, b.results.Systems = b.results.Runs, nil, nil
	return nil
}

// withLayouts runs a cluster for each layout while it calls a function.
func (b *bench) withLayouts(ctx context.Context, all []layout, do func() error) error {
	var group []contender
	for _, l := range all {
		group = append(group, l.contender())
	}
	err := b.start(ctx, group)
	if err == nil {
		err = do()
	}
	err = errors.Join(err, b.stop())
	b.clusters = nil
	return err
}

// measureThroughput compares the first cluster, which has a witness, with the second.
func (b *bench) measureThroughput(ctx context.Context, w *witnessResults) error {
	for pair := range pairsPerRepeat * b.repeats {
		var rates [2]float64
		for turn := range rates {
			at := (pair + turn) % 2
			var err error
			if rates[at], err = b.clusters[at].commitRate(ctx); err != nil {
				return fmt.Errorf("could not measure the throughput of %s: %w", b.clusters[at].name, err)
			}
		}
		b.logf("%.0f commits per second with a witness, %.0f with three servers", rates[0], rates[1])
		w.Rates = append(w.Rates, commitRates{Witness: rates[0], Servers: rates[1]})
	}
	used, err := b.clusters[0].deployment().machines[witnessName].Usage()
	w.Memory = used.PeakRSS
	return err
}

// commitRate returns the commits per second of clients that write as fast as possible.
func (c *cluster) commitRate(ctx context.Context) (float64, error) {
	if c.system == nil {
		return 0, errors.New("the cluster did not start")
	}
	ctx, cancel := context.WithTimeout(ctx, scenarioTimeout)
	defer cancel()
	leader, err := c.awaitReady(ctx)
	if err != nil {
		return 0, err
	}
	burst, err := workload.OpenBurst(ctx, c.target(), leader, burstClients)
	if err != nil {
		return 0, err
	}
	defer burst.Close()
	writing, stop := context.WithTimeout(ctx, burstLength)
	defer stop()
	result, err := burst.Run(writing, func() error { return nil })
	if err == nil && result.Acknowledged == 0 {
		err = errors.New("no commit was acknowledged")
	}
	return float64(result.Acknowledged) / burstLength.Seconds(), err
}
