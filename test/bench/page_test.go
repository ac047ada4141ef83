package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestPageMatchesResults verifies that docs/benchmarks.md is generated from docs/benchmarks.json,
// so that no figure in it is edited manually.
func TestPageMatchesResults(t *testing.T) {
	t.Parallel()
	dir := filepath.Join("..", "..", pages)
	r, err := readResults(filepath.Join(dir, "benchmarks.json"))
	require.NoError(t, err)
	text, err := os.ReadFile(filepath.Join(dir, "benchmarks.md"))
	require.NoError(t, err)
	require.Equal(t, page(r), string(text), "regenerate the page: go run ./test/bench -from docs/benchmarks.json -out docs")
}

// recorded returns results that exercise every part of the report.
func recorded() *results {
	runs := func(system, scenario string, milliseconds ...int64) []measured {
		var all []measured
		for _, outage := range milliseconds {
			all = append(all, measured{System: system, Scenario: scenario, Outage: time.Duration(outage) * time.Millisecond})
		}
		return all
	}
	r := &results{
		Began: time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC), Took: 90 * time.Second, Command: "go run ./test/bench", Machine: "2 cores",
		Versions: map[string]string{"pghad": "abc", "Patroni": "3.0"}, Missing: []string{"pg_auto_failover"},
		Systems: []entry{
			{Name: "pghad", Product: ours, Profile: profileDefault, About: "default settings"},
			{Name: "patroni", Product: "Patroni", Profile: profileDefault, About: "default settings"},
			{Name: "pghad-fastest", Product: ours, Profile: profileFastest},
			{Name: "patroni-fastest", Product: "Patroni", Profile: profileFastest},
			{Name: "patroni-beyond", Product: "Patroni below its minimum TTL", Profile: profileFastest, Beyond: true},
			{Name: "floor", Product: "baseline script", Profile: profileFloor},
		},
		Rest: []cost{{System: "pghad", NodeMemory: 30 << 20, NodeCPU: 0.0025, StoreMemory: 20 << 20, StoreCPU: 0.01, Requests: 3}},
	}
	for _, some := range [][]measured{
		runs("pghad", "switchover", 300, 100, 200, 400), runs("patroni", "switchover", 3000, 2000, 5000), runs("floor", "switchover", 110),
		runs("pghad-fastest", "kill-node", 4000), runs("patroni-fastest", "kill-node", 20000), runs("patroni-beyond", "kill-node", 1000),
		runs("pghad", "restart-agent", 0, 0), runs("patroni", "restart-agent", 0), runs("pghad", "dcs-outage", 0), runs("patroni", "dcs-outage", 29000),
		runs("pghad", "kill-agent", 3000), runs("patroni", "kill-agent", 0),
	} {
		r.Runs = append(r.Runs, some...)
	}
	for _, at := range []time.Duration{10 * time.Millisecond, 20 * time.Millisecond, 60 * time.Millisecond} {
		r.Runs = append(r.Runs, measured{System: "pghad", Scenario: "kill-postmaster", Outage: 10 * at, Milestones: []time.Duration{at, 2 * at, 3 * at, 4 * at}})
	}
	r.Runs = append(r.Runs, measured{System: "patroni", Scenario: "switchover", Outage: 1, Error: "did not recover"})
	for i := range r.Runs {
		switch r.Runs[i].System {
		case "pghad-fastest":
			r.Runs[i].Rejoin = 2 * time.Second
		case "patroni-fastest":
			r.Runs[i].Rejoin = 5 * time.Second
		case "patroni":
			r.Runs[i].Lost = 2
		}
	}
	return r
}

func TestPage(t *testing.T) {
	t.Parallel()
	r := recorded()
	require.NotContains(t, page(r), "host was busy")
	r.Others = 0.3
	text := page(r)
	for _, line := range []string{
		"Other processes used 30%", "**The host was busy.",
		"**pg_auto_failover was not installed and is not included.**",
		// The median of four values is the mean of the middle two. A failed run is excluded.
		"| Planned switchover | default | 0.25 | ≤ 0.40, met | 3.00 Patroni | 12.0 |",
		"| pghad | default | 0.25 | 0.10 | 0.40 | 4 | 0 | 0 |",
		"| Patroni | default | 3.00 | 2.00 | 5.00 | 3 | 8 | 0 |",
		"- patroni in switchover, not counted: 1",
		// A configuration below the documented minimum is excluded from the comparison.
		"| All processes on the primary's node killed | fastest | 4.00 | ≤ 2.00, **missed** | 20.00 Patroni | 5.0 |",
		"| Patroni below its minimum TTL | fastest | 1.00 | 1.00 | 1.00 | 1 | 0 | 0 |",
		"| Rejoin of the killed node, until it streams | fastest | 2.00 | ≤ 3.00, met | 5.00 Patroni | 2.5 |",
		"| Primary's agent killed and restarted after 0.1 s | default | 0 | 0, met | 0 Patroni | no downtime |",
		"| Store unavailable for 40 s | default | 0 | 0, met | 29.00 Patroni | only the alternative is down |",
		"| Primary's agent killed and down for 40 s | default | 3.00 | – | 0 Patroni | **only pghad is down** |",
		"| pghad | default | 30.0 | 0.25 % | 20.0 | 1.00 % | 3.0 |",
		"| Phase | default |\n|---|---|\n| all server processes have exited | 0.02 |\n", "| a standby is streaming, and client access is open | 0.08 |\n| first write is acknowledged | 0.20 |\n",
		"Versions: Patroni 3.0, pghad abc.",
	} {
		require.Contains(t, text, line)
	}
}

// TestMilestones verifies that milestones are matched in order and only within the outage.
func TestMilestones(t *testing.T) {
	t.Parallel()
	dir, began := t.TempDir(), time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	log := func(node string, lines ...string) {
		require.NoError(t, os.MkdirAll(filepath.Join(dir, node), 0o755))
		require.NoError(t, os.WriteFile(filepath.Join(dir, node, "pghad.log"), []byte(strings.Join(lines, "\n")), 0o644))
	}
	log("a", `time=2030-01-02T03:04:04.900Z level=INFO msg="accepting client connections" term=1`, `not a log line`,
		`time=2030-01-02T03:04:05.030Z level=INFO msg="PostgreSQL exited unexpectedly" pid=7`)
	log("b", `time=2030-01-02T03:04:05.020Z level=INFO msg="restarting the primary in place"`, `time=2030-01-02T03:04:05.050Z level=INFO msg="restarting the primary in place"`,
		`time=2030-01-02T03:04:05.070Z level=INFO msg="started PostgreSQL"`, `time=2030-01-02T03:04:05.110Z level=INFO msg="accepting client connections"`)
	on := milestones("kill-postmaster")
	times := milestoneTimes(agentLogs(dir), on, began, began.Add(time.Second))
	require.Equal(t, []time.Duration{30 * time.Millisecond, 50 * time.Millisecond, 70 * time.Millisecond, 110 * time.Millisecond}, times)
	require.Empty(t, milestoneTimes(agentLogs(dir), on, began, began.Add(100*time.Millisecond)), "the last milestone is after the end of the outage")
}
