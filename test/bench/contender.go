package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/testbed"
)

// A section is a part of the report. One invocation measures one section.
const (
	sectionDowntime = "downtime"
	sectionRoutes   = "routes"
	sectionWitness  = "witness"
	sectionLarge    = "large"
	sectionCache    = "cache"
	sectionWorst    = "worst"
)

// A profile groups comparable configurations.
const (
	profileDefault = "default" // default timing
	profileTuned   = "tuned"   // short timeouts
)

// contender is one product in one configuration.
type contender struct {
	name    string // name in the -systems flag
	product string
	profile string
	about   string // description of the configuration
	// loop is the longest interval of the agents' main loop. Faults are injected at a random offset
	// within it.
	loop time.Duration
	// needs lists the required programs. The contender is skipped if one is missing.
	needs []string
	// onRequest marks a contender that runs only if -systems names it.
	onRequest bool
	scenarios []scenario

	make func(at place) (system, error)
}

// place holds the directory, network, binaries and table size for a cluster.
type place struct {
	dir            string
	network        *testbed.Net
	pghad, patroni string
	size           mebibytes
	mode           quorum.Mode // of pghad
}

// contenders returns the contenders of a section in the order in which the report lists them.
func contenders(section string) []contender {
	switch section {
	case sectionWitness:
		return layouts()
	case sectionWorst:
		return worstContenders()
	case sectionCache:
		return cacheContenders()
	case sectionLarge:
		return largeContenders()
	}
	var all []contender
	for _, c := range products() {
		if c.scenarios = scenarios(c); section == sectionRoutes {
			c.scenarios = routeScenarios(c)
		}
		if len(c.scenarios) > 0 {
			all = append(all, c)
		}
	}
	return all
}

// products returns the three-node clusters, without their scenarios.
func products() []contender {
	return []contender{
		{
			name: "pghad", product: ours, profile: profileDefault, loop: 3 * time.Second,
			about: "The configuration that `pghad init` writes",
			make:  layout{nodes: names}.make,
		},
		{
			name: "patroni", product: productPatroni, profile: profileDefault, loop: 10 * time.Second, needs: []string{patroniProgram, etcdProgram},
			about: "`synchronous_mode`, `synchronous_mode_strict` and `use_pg_rewind`; `ttl` 30, `loop_wait` 10, `retry_timeout` 10",
			make: func(at place) (system, error) {
				return newPatroni(at, patroniTiming{ttl: 30, loopWait: 10, retryTimeout: 10})
			},
		},
		{
			name: "pg_auto_failover", product: "pg_auto_failover", profile: profileDefault, loop: 5 * time.Second, needs: autoFailoverNeeds(),
			about: "The default settings, including `number_sync_standbys` 1",
			make:  func(at place) (system, error) { return newAutoFailover(at) },
		},
		{
			name: "pghad-tuned", product: ours, profile: profileTuned, loop: tunedTiming.RenewEvery,
			about: fmt.Sprintf("In `timing`: `silence` %s, `ttl` %s, `renew` %s, `margin` %s, `observe` %s, `request` %s, `removal_delay` %s, `election_timeout` %s",
				tunedTiming.Silence, tunedTiming.TTL, tunedTiming.RenewEvery, tunedTiming.Margin, tunedTiming.Observe, tunedTiming.Request,
				tunedTiming.RemovalDelay, tunedTiming.ElectionTimeout),
			make: layout{nodes: names, timing: tunedTiming}.make,
		},
		{
			name: "patroni-tuned", product: productPatroni, profile: profileTuned, loop: time.Second, needs: []string{patroniProgram, etcdProgram},
			about: "As above, but with `failsafe_mode` and the documented minimums: `ttl` 20, `loop_wait` 1, `retry_timeout` 3",
			make: func(at place) (system, error) {
				return newPatroni(at, patroniTiming{ttl: 20, loopWait: 1, retryTimeout: 3, failsafe: true, tuned: true})
			},
		},
		{
			// In this configuration, two nodes accept writes after the agent is killed, which
			// verifies that the benchmark detects a split brain. With the default timing, a standby
			// may never take over while the agent is down: as long as the orphaned primary accepts
			// writes, each standby sees the other standby ahead of itself and retries after
			// loop_wait.
			name: "patroni-async", product: "Patroni, asynchronous", profile: profileTuned, loop: time.Second, needs: []string{patroniProgram, etcdProgram},
			onRequest: true,
			about:     "No `synchronous_mode`; `ttl` 20, `loop_wait` 1, `retry_timeout` 9",
			make: func(at place) (system, error) {
				return newPatroni(at, patroniTiming{ttl: 20, loopWait: 1, retryTimeout: 9, async: true})
			},
		},
		{
			name: "pg_auto_failover-tuned", product: "pg_auto_failover", profile: profileTuned, loop: time.Second, needs: autoFailoverNeeds(),
			about: "Health checks every 1 s with a 1 s timeout and one retry after 0.5 s, unhealthy after 3 s, `primary_demote_timeout` 4 s, " +
				"`network_partition_timeout` 3 s",
			make: func(at place) (system, error) {
				f, err := newAutoFailover(at)
				if err == nil {
					f.tune()
				}
				return f, err
			},
		},
	}
}

// The product names in the report.
const (
	ours           = "pghad"
	productPatroni = "Patroni"
)

const etcdProgram = "/usr/bin/etcd"

func autoFailoverNeeds() []string {
	return []string{autoctlProgram, "/usr/share/postgresql/*/extension/pgautofailover.control"}
}

func systemNames(all []contender) []string {
	var found []string
	for _, c := range all {
		found = append(found, c.name)
	}
	return found
}

// scenariosOf returns the scenarios of all given contenders, each one once.
func scenariosOf(all []contender) []scenario {
	var found []scenario
	for _, c := range all {
		for _, s := range c.scenarios {
			if !slices.ContainsFunc(found, func(other scenario) bool { return other.name == s.name }) {
				found = append(found, s)
			}
		}
	}
	return found
}

func scenarioNames(section string) []string {
	var found []string
	for _, s := range scenariosOf(contenders(section)) {
		found = append(found, s.name)
	}
	return found
}

// missing returns the first required program that is not installed, or "" if all are.
func (c contender) missing(patroni string) string {
	for _, pattern := range c.needs {
		if pattern == patroniProgram {
			pattern = patroni
		}
		found, err := filepath.Glob(pattern)
		if err != nil || len(found) == 0 {
			return pattern
		}
		if _, err := os.Stat(found[0]); err != nil {
			return pattern
		}
	}
	return ""
}
