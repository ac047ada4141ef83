package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/test/routes"
)

// results holds the measurements of any number of invocations.
type results struct {
	Parts []*part `json:"parts"`
}

// part holds the runs of one invocation that no later invocation has replaced.
type part struct {
	Section string        `json:"section"`
	Size    mebibytes     `json:"size,omitempty"` // the large profile's -size
	Began   time.Time     `json:"began"`
	Took    time.Duration `json:"took"`
	Command string        `json:"command"`
	Commit  string        `json:"commit"`
	Machine string        `json:"machine"`
	// Others is the share of the host's CPU time that unrelated processes used. It is nil if the
	// invocation was killed.
	Others   *float64          `json:"others"`
	Versions map[string]string `json:"versions"`
	Runs     []measured        `json:"runs"`
}

// measured is the result of one run of a scenario.
type measured struct {
	System   string        `json:"system"`
	Scenario string        `json:"scenario"`
	At       time.Duration `json:"at"` // time since the start of the invocation

	Outage       time.Duration `json:"outage,omitempty"` // longest time without an acknowledgment; 0 if below 100 ms
	Capped       bool          `json:"capped,omitempty"` // the clients were still waiting when the fault was repaired
	Rejoin       time.Duration `json:"rejoin,omitempty"` // time from the restart of the failed node until all replicas stream; see also largeRun
	Acknowledged int           `json:"acknowledged,omitempty"`
	Unknown      int           `json:"unknown,omitempty"`
	Failed       int           `json:"failed,omitempty"`
	Lost         int           `json:"lost,omitempty"`        // acknowledged rows that are missing on a node
	TwoWriters   int           `json:"two_writers,omitempty"` // acknowledgments that prove that two nodes accepted writes at once
	Conflict     string        `json:"conflict,omitempty"`    // description of the first such acknowledgment

	Idle          *cost          `json:"idle,omitempty"`
	Large         *largeRun      `json:"large,omitempty"`
	Cache         *cacheRun      `json:"cache,omitempty"`
	Routes        []routes.Count `json:"routes,omitempty"`
	Rates         []commitRates  `json:"rates,omitempty"`
	WitnessMemory int64          `json:"witness_memory,omitempty"` // peak RSS of the witness's processes, in bytes

	Stuck string `json:"stuck,omitempty"` // why the cluster did not recover in time; Outage is still valid
	Error string `json:"error,omitempty"` // why the run produced no result
}

// cost is the resource usage of an idle cluster.
type cost struct {
	Length      time.Duration `json:"length"`
	NodeMemory  int64         `json:"node_memory"`  // bytes per node, excluding PostgreSQL
	NodeCPU     float64       `json:"node_cpu"`     // fraction of one core per node, excluding PostgreSQL
	StoreMemory int64         `json:"store_memory"` // bytes used by a separate store; 0 if there is none
	StoreCPU    float64       `json:"store_cpu"`
}

// largeRun holds the additional figures of a run of the large profile. In such a run, Rejoin lasts
// until the cluster is redundant again, and in a switchover it starts with the request.
type largeRun struct {
	// These sizes are in bytes, and are measured immediately before the fault.
	Table        int64 `json:"table"`
	Dirty        int64 `json:"dirty"` // dirty buffers of the server that has the fewest
	WAL          int64 `json:"wal"`   // WAL since the start of the primary's last checkpoint
	WALDirectory int64 `json:"wal_directory"`

	Stalled  time.Duration `json:"stalled"`            // sum of all interruptions, including Outage
	Recovery time.Duration `json:"recovery,omitempty"` // crash recovery in a rejoin by hand
	Rewind   time.Duration `json:"rewind,omitempty"`   // pg_rewind in a rejoin by hand
}

// commitRates holds the commits per second of two consecutive bursts.
type commitRates struct {
	Witness float64 `json:"witness"` // two database servers and a witness
	Servers float64 `json:"servers"` // three database servers
}

// add adds a run to a part. Unless keep is true, it deletes the other parts' runs of the same
// scenario on the same system.
func (r *results) add(to *part, run measured, keep bool) {
	if !slices.Contains(r.Parts, to) {
		r.Parts = append(r.Parts, to)
	}
	to.Runs = append(to.Runs, run)
	for _, p := range r.Parts {
		if !keep && p != to && p.Section == to.Section {
			p.Runs = slices.DeleteFunc(p.Runs, func(old measured) bool { return old.System == run.System && old.Scenario == run.Scenario })
		}
	}
	r.Parts = slices.DeleteFunc(r.Parts, func(p *part) bool { return len(p.Runs) == 0 })
}

// section returns all runs of a section, including the failed ones.
func (r *results) section(name string) []measured {
	var all []measured
	for _, p := range r.Parts {
		if p.Section == name {
			all = append(all, p.Runs...)
		}
	}
	return all
}

// runs returns the successful runs of a scenario on a system.
func (r *results) runs(section, system, scenario string) []measured {
	return slices.DeleteFunc(r.section(section), func(m measured) bool { return m.System != system || m.Scenario != scenario || m.Error != "" })
}

// earlierResults returns the results in dir, which may have none.
func earlierResults(dir string) (*results, error) {
	if dir == "" {
		return new(results), nil
	}
	r, err := readResults(filepath.Join(dir, "benchmarks.json"))
	if errors.Is(err, os.ErrNotExist) {
		return new(results), nil
	}
	return r, err
}

func readResults(path string) (*results, error) {
	text, err := os.ReadFile(path) //nolint:gosec // the user chooses the path
	if err != nil {
		return nil, err
	}
	r := new(results)
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields() // the report would describe the wrong method for results in another format
	if err := decoder.Decode(r); err != nil {
		return nil, fmt.Errorf("could not parse the results in %s: %w; delete the file to start over", path, err)
	}
	return r, nil
}

// series holds the sorted values of one figure from several runs.
type series []float64

// seriesOf collects one figure from each of the given results.
func seriesOf[T any](all []T, figure func(T) float64) series {
	var s series
	for _, one := range all {
		s = append(s, figure(one))
	}
	slices.Sort(s)
	return s
}

// median returns the middle value, or the mean of the two middle values.
func (s series) median() float64 { return (s[len(s)/2] + s[(len(s)-1)/2]) / 2 }

func (s series) mean() float64 {
	var sum float64
	for _, value := range s {
		sum += value
	}
	return sum / float64(len(s))
}

// String summarizes the result in one line.
func (m measured) String() string {
	var parts []string
	addf := func(format string, args ...any) { parts = append(parts, fmt.Sprintf(format, args...)) }
	if m.Acknowledged > 0 {
		addf("%d ms; %d acknowledged, %d lost, %d by a second writer", m.Outage.Milliseconds(), m.Acknowledged, m.Lost, m.TwoWriters)
	}
	if m.Capped {
		addf("not over after %s", patience)
	}
	if m.Rejoin > 0 {
		addf("rejoined after %d ms", m.Rejoin.Milliseconds())
	}
	if m.Large != nil {
		addf("%d ms in all interruptions; %d MiB dirty", m.Large.Stalled.Milliseconds(), m.Large.Dirty>>20)
		if m.Large.Rewind > 0 {
			addf("crash recovery %d ms, pg_rewind %d ms", m.Large.Recovery.Milliseconds(), m.Large.Rewind.Milliseconds())
		}
	}
	if m.Cache != nil {
		addf("%d slow seconds; 99%% of commits within %s", m.Cache.Slow, m.Cache.P99)
	}
	if m.Idle != nil {
		addf("%d MiB and %.2f%% of a core per node", m.Idle.NodeMemory>>20, 100*m.Idle.NodeCPU)
	}
	for _, count := range m.Routes {
		addf("%s: %d ms, %d failed", count.Route, count.OutageMS, count.Failed)
	}
	for _, pair := range m.Rates {
		addf("%.0f commits per second, and %.0f with three servers", pair.Witness, pair.Servers)
	}
	if m.Stuck != "" {
		addf("STUCK: %s", m.Stuck)
	}
	if m.Error != "" {
		addf("ERROR: %s", m.Error)
	}
	return strings.Join(parts, "; ")
}
