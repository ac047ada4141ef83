package main

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestWitnessSection verifies the section's figures, and that separate runs keep each other's
// results.
func TestWitnessSection(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, publish(recorded(), dir, nil))
	r, err := (&results{Witness: &witnessResults{
		Runs: []measured{
			{System: "1+1+witness", Scenario: "lose-primary", Outage: 2 * time.Second},
			{System: "1+1+witness", Scenario: "lose-primary", Outage: 4 * time.Second, Lost: 3},
			{System: "3+2+witness", Scenario: "lose-other-site", Outage: time.Second, Stuck: "timed out"},
		},
		Rates: []commitRates{{90, 100}, {200, 200}, {600, 300}}, Memory: 50 << 20,
	}}).mergedWith(dir)
	require.NoError(t, err)
	require.NoError(t, publish(r, dir, nil))
	later, err := recorded().mergedWith(dir)
	require.NoError(t, err)
	require.Equal(t, page(r), page(later))
	for _, part := range []string{
		"| 3.00 | 4.00 | ≤ 2.50, **missed** | 2 | 3 | 0 |", "| 1.00 | 1.00 | ≤ 5.00, met | 1 | 0 | 0 |",
		"lose-other-site on 3+2+witness failed", "ratio is 1.00", "0.90 to 2.00", "is 50 MB",
	} {
		require.Contains(t, page(r), part)
	}
}

// TestWitnessRun measures throughput and a failover that needs the witness's WAL.
func TestWitnessRun(t *testing.T) {
	prove.Only(t, "programs")
	testbed.NeedPostgres(t)
	out, temporary := t.TempDir(), testbed.Dir(t)
	output, err := program(t, temporary, "-witness", "-scenarios", "throughput,lose-primary-ahead", "-repeats", "1", "-out", out).CombinedOutput()
	require.NoError(t, err, "%s", output)
	r, err := readResults(filepath.Join(out, "benchmarks.json"))
	require.NoError(t, err)
	require.Len(t, r.Witness.Rates, pairsPerRepeat)
	require.Positive(t, r.Witness.Memory)
	require.Len(t, r.Witness.Runs, 1, "%s", output)
	run := r.Witness.Runs[0]
	require.Empty(t, run.Error+run.Stuck)
	require.Zero(t, run.Lost+run.TwoWriters)
	require.Positive(t, run.Outage)
	requireNothingLeft(t, temporary)
}
