package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// results holds all measurements of one benchmark run. The report is generated from it alone.
type results struct {
	Began    time.Time         `json:"began"`
	Took     time.Duration     `json:"took"`
	Command  string            `json:"command"`
	Machine  string            `json:"machine"`
	Others   float64           `json:"others"` // share of the host's CPU time used by unrelated processes
	Versions map[string]string `json:"versions"`
	Systems  []entry           `json:"systems"`
	Missing  []string          `json:"missing,omitempty"` // selected systems that are not installed
	Runs     []measured        `json:"runs"`
	Rest     []cost            `json:"rest,omitempty"`
	Notes    []string          `json:"notes,omitempty"`   // remarks added to the file after the run
	Routes   *routeResults     `json:"routes,omitempty"`  // from a separate run with -routes
	Witness  *witnessResults   `json:"witness,omitempty"` // from a separate run with -witness
}

// entry describes a contender that took part in the run.
type entry struct {
	Name    string `json:"name"`
	Product string `json:"product"`
	Profile string `json:"profile"`
	About   string `json:"about"`
	Beyond  bool   `json:"beyond,omitempty"`
}

// measured is the result of one run of a scenario.
type measured struct {
	System   string        `json:"system"`
	Scenario string        `json:"scenario"`
	At       time.Duration `json:"at"` // time since the start of the benchmark

	Outage time.Duration `json:"outage"`           // longest time without an acknowledgment; 0 if below 100 ms
	Rejoin time.Duration `json:"rejoin,omitempty"` // time from the restart of the failed node until all replicas stream
	// Milestones holds the time of each of the scenario's milestones, relative to the last
	// acknowledgment before the outage.
	Milestones   []time.Duration `json:"milestones,omitempty"`
	Acknowledged int             `json:"acknowledged"`
	Unknown      int             `json:"unknown"`
	Failed       int             `json:"failed"`
	Lost         int             `json:"lost"`               // acknowledged rows that are missing on a node
	TwoWriters   int             `json:"two_writers"`        // acknowledgments that prove that two nodes accepted writes at once
	Conflict     string          `json:"conflict,omitempty"` // description of the first such acknowledgment
	Stuck        string          `json:"stuck,omitempty"`    // why the cluster did not recover in time; Outage is still valid
	Error        string          `json:"error,omitempty"`    // why the run produced no result
}

// cost is the resource usage of an idle cluster.
type cost struct {
	System string `json:"system"`

	NodeMemory  int64   `json:"node_memory"`  // bytes per node, excluding PostgreSQL
	NodeCPU     float64 `json:"node_cpu"`     // fraction of one core per node, excluding PostgreSQL
	StoreMemory int64   `json:"store_memory"` // bytes used by etcd, or by the monitor and its PostgreSQL server
	StoreCPU    float64 `json:"store_cpu"`
	Requests    float64 `json:"requests"` // store requests per second from the whole cluster
}

func (r *results) write(path string) error {
	text, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644) //nolint:gosec // the results are not secret
}

// mergedWith completes r with the results in dir. Downtime, routes and witnesses are measured in
// separate runs, and each keeps the results of the others.
func (r *results) mergedWith(dir string) (*results, error) {
	if dir == "" {
		return r, nil
	}
	earlier, err := readResults(filepath.Join(dir, "benchmarks.json"))
	switch {
	case errors.Is(err, os.ErrNotExist):
		return r, nil
	case err != nil:
		return nil, err
	case r.Routes != nil:
		earlier.Routes = r.Routes
		return earlier, nil
	case r.Witness != nil:
		earlier.Witness = r.Witness
		return earlier, nil
	}
	r.Routes, r.Witness = earlier.Routes, earlier.Witness
	return r, nil
}

func readResults(path string) (*results, error) {
	text, err := os.ReadFile(path) //nolint:gosec // the user chooses the path
	if err != nil {
		return nil, err
	}
	r := new(results)
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("parse results in %s: %w", path, err)
	}
	return r, nil
}

// series holds the sorted values of one figure from several runs.
type series []time.Duration

// series collects one figure from all successful runs of a scenario on a system.
func (r *results) series(system, scenario string, figure func(measured) time.Duration) series {
	var s series
	for _, run := range r.Runs {
		if run.System == system && run.Scenario == scenario && run.Error == "" {
			s = append(s, figure(run))
		}
	}
	slices.Sort(s)
	return s
}

// violations returns the lost rows and the writes by a second writer in all runs of a scenario on a
// system.
func (r *results) violations(system, scenario string) (lost, second int) {
	for _, run := range r.Runs {
		if run.System == system && run.Scenario == scenario {
			lost += run.Lost
			second += run.TwoWriters
		}
	}
	return lost, second
}

// median returns the middle value, or the mean of the two middle values.
func (s series) median() time.Duration { return (s[len(s)/2] + s[(len(s)-1)/2]) / 2 }

// String summarizes the result in one line.
func (m measured) String() string {
	text := fmt.Sprintf("%d ms", m.Outage.Milliseconds())
	if m.Rejoin > 0 {
		text += fmt.Sprintf(", rejoined after %d ms", m.Rejoin.Milliseconds())
	}
	text += fmt.Sprintf("; %d acknowledged, %d lost, %d by a second writer", m.Acknowledged, m.Lost, m.TwoWriters)
	if m.Stuck != "" {
		text += "; STUCK: " + m.Stuck
	}
	if m.Error != "" {
		text += "; ERROR: " + m.Error
	}
	return text
}
