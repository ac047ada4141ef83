package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/routes"
)

// TestPageMatchesResults verifies that docs/benchmarks.md and the README's table are generated from
// docs/benchmarks.json, so that no figure in them is edited manually.
func TestPageMatchesResults(t *testing.T) {
	t.Parallel()
	const hint = "regenerate it: go run ./test/bench -from docs/benchmarks.json -out docs"
	dir := filepath.Join("..", "..", pages)
	r, err := readResults(filepath.Join(dir, "benchmarks.json"))
	require.NoError(t, err)
	require.Equal(t, page(r), contentOf(t, dir, "benchmarks.md"), hint)
	require.False(t, r.largeSize() > 0 && r.largeSize() < fullSize, "a trial of the large profile must not be published")
	readme := contentOf(t, dir, "..", "README.md")
	require.Equal(t, withHeadlines(readme, r), readme, hint)
}

func contentOf(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	require.NoError(t, err)
	return string(text)
}

// recorded returns results that exercise every part of the report.
func recorded() *results {
	r := new(results)
	newPart := func(section string, day int, commit string) *part {
		return &part{
			Section: section, Began: time.Date(2030, 1, day, 3, 4, 5, 0, time.UTC), Took: 90 * time.Second, Command: "bench " + section, Commit: commit,
			Machine: "2 cores", Others: new(0.01), Versions: map[string]string{"Patroni": "3.0"},
		}
	}
	downtime, routed, witness := newPart(sectionDowntime, 1, "aaa"), newPart(sectionRoutes, 2, "bbb"), newPart(sectionWitness, 3, "ccc")
	witness.Machine, witness.Others = "4 cores", nil
	outages := func(to *part, system, scenario string, seconds ...int) {
		for _, s := range seconds {
			r.add(to, measured{System: system, Scenario: scenario, Outage: time.Duration(s) * time.Second, Acknowledged: 1}, false)
		}
	}
	outages(downtime, "pghad", hostScenario, 3, 1, 2, 4)
	outages(downtime, "patroni", hostScenario, 30, 20, 50)
	outages(downtime, "pghad-tuned", switchoverScenario, 0)
	outages(witness, witnessPair, "lose-primary", 2, 4)
	downtime.Runs = append(downtime.Runs,
		measured{System: "patroni", Scenario: hostScenario, Outage: 1, Error: "timed out"},
		measured{System: "patroni", Scenario: killScenario, Outage: time.Second, Rejoin: 7 * time.Second, Acknowledged: 9, Lost: 2},
		measured{System: "pghad", Scenario: idleScenario, Idle: &cost{Length: time.Second, NodeMemory: 30 << 20, NodeCPU: 0.0025}})
	witness.Runs = append(witness.Runs,
		measured{System: "3+2+witness", Scenario: "lose-other-site", Acknowledged: 1, Stuck: "timed out"},
		measured{System: witnessPair, Scenario: throughputScenario, Rates: []commitRates{{90, 100}, {200, 200}, {600, 300}}, WitnessMemory: 50 << 20})
	for i, milliseconds := range []int64{1500, 9000, 2200} {
		r.add(routed, measured{System: "pghad", Scenario: hostScenario, Routes: []routes.Count{
			{Route: routes.PgBouncer, OutageMS: milliseconds, Failed: i}, {Route: routes.DSN, OutageMS: 7000},
		}}, false)
	}
	return r
}

func TestPage(t *testing.T) {
	t.Parallel()
	r := recorded()
	text := strings.Join(strings.Fields(page(r)), " ")
	for _, want := range []string{
		// The median of four values is the mean of the middle two. A failed run is excluded.
		"| Primary's host dies | **2.50** (1.00–4.00, 4) | **30.00** (20.00–50.00, 3) |",
		"(not downtime) | – | **7.00** (7.00–7.00, 1) |",
		"| Switchover | **0** (0–0, 1) |",
		"In 8 runs, no acknowledged row was lost", "`lose-host` on `patroni` failed", "`kill-node` on `patroni` **lost 2 ",
		"| pghad, default | Driven PgBouncer | **2.20** (1.50–9.00, 3) | – |",
		"| pghad, default | Driven PgBouncer | **1** (0–2, 3) | – |",
		"| 1+1+witness | The primary's host dies | **3.00** (2.00–4.00, 2) |", "`lose-other-site` on `3+2+witness` is counted, but",
		"ratio is 1.00 (0.90–2.00)", "is 50 MiB",
		"| pghad, default | 30 MiB, 0.25% | None | 1 of 1 s |",
		"| Routes: lose-host on pghad | `bench routes` | 2030-01-02 | 1m30s | bbb | 1 | 1% |",
		"| 2030-01-03 | 1m30s | ccc | 2 | Unknown |", "Host 2: 4 cores; Patroni 3.0.",
	} {
		require.Contains(t, text, want)
	}
	require.NotContains(t, text, "host was busy")
	r.Parts[0].Others = new(0.3)
	require.Contains(t, page(r), "host was busy")
}

func TestWorstPage(t *testing.T) {
	t.Parallel()
	r, to := recorded(), &part{Section: sectionWorst}
	for scenario, seconds := range map[string][]int{hostScenario: {1, 2, 9}, "port": {4, 4, 5}, "loss": {7, 8, 8}} {
		for _, s := range seconds {
			r.add(to, measured{System: ours, Scenario: scenario, Outage: time.Duration(s) * time.Second}, false)
		}
	}
	r.add(to, measured{System: "patroni", Scenario: "loss", Outage: 20 * time.Second, Capped: true}, false)
	require.Contains(t, page(r), "| Half of the host's packets are lost | **8.0** (7.0–8.0, 3) | over 60 |")
	require.Contains(t, headlines(r), "| pghad | 4.0 s | 8.0 s | Half of the host's packets are lost |")
}

// recordedLarge returns results of the large profile.
func recordedLarge() *results {
	r, to := new(results), &part{Section: sectionLarge, Size: fullSize}
	for _, n := range []int64{1, 5, 2} {
		unit := time.Duration(n) * time.Second
		state := largeRun{Table: 3 << 30, Dirty: 1<<30 + n<<20, WAL: 1 << 30, WALDirectory: 2 << 30, Stalled: 4 * unit}
		repaired := state
		repaired.Recovery, repaired.Rewind = 2*unit, 3*unit
		r.add(to, measured{System: ours, Scenario: hostScenario, Outage: unit, Rejoin: 6 * unit, Large: &state}, false)
		r.add(to, measured{System: ours, Scenario: switchoverScenario, Outage: 3 * unit, Large: &state}, false)
		r.add(to, measured{System: byHand, Scenario: hostScenario, Rejoin: 8 * unit, Large: &repaired}, false)
		r.add(to, measured{System: byHand, Scenario: switchoverScenario, Outage: 2 * unit, Large: &state}, false)
	}
	r.add(to, measured{System: "patroni", Scenario: hostScenario, Error: "timed out"}, false)
	return r
}

func TestLargePage(t *testing.T) {
	t.Parallel()
	r := recordedLarge()
	text := strings.Join(strings.Fields(page(r)), " ")
	for _, want := range []string{
		"| Redundant again | **12.00** (6.00–30.00, 3) | **16.00** (8.00–40.00, 3) | – |",
		"| 6.00 s / 4.00 s = **1.50** |", "| 12.00 s / 10.00 s = **1.20** |", "| 12.00 s / 16.00 s = **0.75** |",
		"| pghad | 3072–3072 | 1025–1029 | 1024–1024 | 2048–2048 |", "`lose-host` on `patroni` failed",
	} {
		require.Contains(t, text, want)
	}
	require.NotContains(t, text, "trial")
	r.Parts[0].Size = 100
	require.Contains(t, page(r), "trial with 100 MiB")
}

// TestMerge verifies that a run replaces only the earlier runs of its own section, system and
// scenario.
func TestMerge(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), pages)
	require.NoError(t, publish(recorded(), dir, nil))
	r, err := earlierResults(dir)
	require.NoError(t, err)
	require.Equal(t, recorded(), r)

	run, later := measured{System: "pghad", Scenario: hostScenario}, &part{Section: sectionDowntime}
	r.add(later, run, true)
	require.Len(t, r.runs(sectionDowntime, "pghad", hostScenario), 5)
	r.add(later, run, false)
	require.Len(t, r.runs(sectionDowntime, "pghad", hostScenario), 2)
	require.Len(t, r.runs(sectionDowntime, "patroni", hostScenario), 3)
	require.Len(t, r.runs(sectionRoutes, "pghad", hostScenario), 3)

	r.add(&part{Section: sectionRoutes}, run, false)
	require.NotContains(t, page(r), "`bench routes`", "a part without runs is removed")

	require.NoError(t, os.WriteFile(filepath.Join(dir, "benchmarks.json"), []byte(`{"runs": []}`), 0o644))
	_, err = earlierResults(dir)
	require.Error(t, err, "results in another format")
}

// TestReadmeTable verifies that only the text between the README's markers is replaced.
func TestReadmeTable(t *testing.T) {
	t.Parallel()
	updated := func(readme string) string {
		root := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(root, "README.md"), []byte(readme), 0o644))
		require.NoError(t, publish(recorded(), filepath.Join(root, pages), nil))
		return contentOf(t, root, "README.md")
	}
	for _, unmarked := range []string{"text\n", openMarker + "\ntext\n", closeMarker + "\n" + openMarker} {
		require.Equal(t, unmarked, updated(unmarked))
	}
	text := updated("before\n" + openMarker + "\nstale\n" + closeMarker + "\nafter\n")
	require.Equal(t, "before\n"+openMarker+"\n\n"+headlines(recorded())+closeMarker+"\nafter\n", text)
	require.Equal(t, text, updated(text))
	require.Contains(t, text, "| pghad | PgBouncer, driven by pghad | 2.2 s | – |\n")
	require.NotContains(t, text, "#measurements")
	mixed := recorded()
	mixed.add(&part{Section: sectionRoutes}, measured{System: "patroni", Scenario: switchoverScenario}, true)
	require.Contains(t, headlines(mixed), "#measurements", "figures from several runs must be marked")
}
