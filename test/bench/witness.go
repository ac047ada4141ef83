package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	witnessName = "w"
	// faultLength is the minimum length of a fault that needs no failover. It exceeds the TTL, so
	// that an outage that starts when a lease expires is measured too.
	faultLength = 12 * time.Second
	// linkOutage is the length of a failure of the link between two sites.
	linkOutage = 20 * time.Second
	// backlog is the amount of WAL that the replica lacks in the catch-up scenario.
	backlog = 100 << 20

	// Throughput is measured in pairs of short bursts, so that changes in the host's speed affect
	// both clusters equally.
	burstClients = 8
	burstLength  = 2 * time.Second
	pairsPerRun  = 2
)

// witnessPair is the smallest layout with a witness.
const witnessPair = "1+1+witness"

// layouts returns the contenders of the section on witnesses and zones.
func layouts() []contender {
	sites := []scenario{
		{name: "lose-other-site", title: "The other site is cut off, then destroyed", play: (*play).loseOtherSite},
		{name: "lose-primary-site", title: "The primary's site is cut off, then destroyed", play: (*play).losePrimarySite},
	}
	zones := map[string]string{"a": "east", "b": "east", "c": "west", "d": "west", "e": "east", witnessName: "third"}
	return []contender{
		layout{nodes: []string{"a", "b", witnessName}}.contender(witnessPair,
			scenario{name: throughputScenario, first: true, measure: (*cluster).measureThroughput},
			scenario{name: "lose-primary", title: "The primary's host dies", play: (*play).losePrimary},
			scenario{name: "lose-primary-ahead", title: "The same, and only the witness has the last 100 MB of WAL", play: (*play).losePrimaryAhead},
			scenario{name: "lose-replica", title: "The replica's host dies", play: (*play).loseReplica},
			scenario{name: "lose-witness", title: "The witness's host dies", play: (*play).loseWitness}),
		layout{nodes: []string{"a", "b", "c", "d", witnessName}, zones: zones}.contender("2+2+witness", sites[0], sites[1],
			scenario{name: "cut-sites", title: "Only the link between the sites fails", play: (*play).cutSites}),
		layout{nodes: []string{"a", "b", "c", "d", "e", witnessName}, zones: zones}.contender("3+2+witness", sites...),
	}
}

const throughputScenario = "throughput"

func (l layout) contender(name string, all ...scenario) contender {
	return contender{name: name, product: ours, profile: profileDefault, loop: 3 * time.Second, make: l.make, scenarios: all}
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

func (p *play) loseWitness(ctx context.Context) error {
	return p.loseHost(ctx, witnessName, faultLength)
}

func (p *play) loseReplica(ctx context.Context) error {
	_, replicas := p.sites()
	return p.loseHost(ctx, replicas[0], faultLength)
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

// measureThroughput compares the cluster, which has a witness, with three database servers.
func (c *cluster) measureThroughput(ctx context.Context, b *bench, result *measured) (err error) {
	other := b.newCluster(layout{nodes: names}.contender("three-servers"))
	defer func() { err = errors.Join(err, other.stop()) }()
	if err := other.start(ctx); err != nil {
		return err
	}
	pair := [2]*cluster{c, other}
	for round := range pairsPerRun {
		var rates [2]float64
		for turn := range rates {
			at := (round + turn) % 2
			if rates[at], err = pair[at].commitRate(ctx); err != nil {
				return fmt.Errorf("could not measure the throughput of %s: %w", pair[at].name, err)
			}
		}
		result.Rates = append(result.Rates, commitRates{Witness: rates[0], Servers: rates[1]})
	}
	used, err := c.deployment().machines[witnessName].Usage()
	result.WitnessMemory = used.PeakRSS
	return err
}

// commitRate returns the commits per second of clients that write as fast as possible.
func (c *cluster) commitRate(ctx context.Context) (float64, error) {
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
