package main

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// runChaos performs a short run on a cluster with its own etcd.
func runChaos(t *testing.T, o options) (result, string) {
	t.Helper()
	testbed.NeedPostgres(t)
	testbed.NeedEtcd(t)
	o.nodes, o.store, o.members, o.mode, o.seed, o.out = 3, storeEtcd, 1, quorum.ModeQuorum, 1, t.TempDir()
	found, err := run(t.Context(), o, t.Output())
	require.NoError(t, err)
	return found, o.out
}

// TestShortMix injects a few faults and verifies that nothing is lost and that the report is
// written.
func TestShortMix(t *testing.T) {
	prove.Only(t, "programs")
	mix := []string{"kill-server", "crash", "kill-agent", "switchover"}
	found, dir := runChaos(t, options{duration: 36 * time.Second, faults: mix})
	require.True(t, found.safe(), "%s: %v", found.Verdict, found.Why)
	for _, family := range mix {
		require.Positive(t, found.Injections[family], family)
	}
	require.Positive(t, found.Acknowledged)
	require.Greater(t, found.Registers.Operations, 100)
	require.Positive(t, found.Outages["crash"].Max+found.Outages["kill-server"].Max, "the faults should have caused an outage")

	var kept result
	text, err := os.ReadFile(filepath.Join(dir, "result.json"))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &kept))
	require.Equal(t, found.Acknowledged, kept.Acknowledged)
	for _, name := range []string{"report.html", "plan", "transcript.log", "ledger.jsonl", "logs/a-pghad.log", "logs/c-postgres.log"} {
		require.FileExists(t, filepath.Join(dir, name))
	}
}

// TestLostStateAndNamesake verifies that a duplicate node starts, and that a primary that loses its
// state after it has diverged is re-cloned.
func TestLostStateAndNamesake(t *testing.T) {
	prove.Only(t, "programs")
	if !testbed.Isolated() {
		testbed.Skipf(t, "network namespaces, which require root")
	}
	plan, err := hatest.ParsePlan(`nodes 3
clients 2 every=50ms
length 30s
servers slowdown=1 retry=200ms
timing ttl=5s renew=1s margin=1.5s observe=500ms request=1s removal=2s election=5s silence=1s
guard
at 2s namesake replica1 for 4s
at 12s isolate leader for 10s
at 12.5s lose-state leader for 12s`)
	require.NoError(t, err)
	found, dir := runChaos(t, options{plan: &plan})
	require.True(t, found.safe(), "%s: %v", found.Verdict, found.Why)
	require.Positive(t, found.Injections["namesake"])
	transcript, err := os.ReadFile(filepath.Join(dir, "transcript.log"))
	require.NoError(t, err)
	require.Regexp(t, `preserves its data .*no record of where this data came from.*running pghad reinit`, string(transcript))
}

// TestImpossibleFault verifies that a fault that can never be injected fails the run, even with
// -untimed. A primary has no WAL receiver.
func TestImpossibleFault(t *testing.T) {
	prove.Only(t, "programs")
	plan, err := hatest.ParsePlan(`nodes 3
clients 2 every=50ms
length 3s
servers slowdown=1 retry=200ms
timing ttl=5s renew=1s margin=1.5s observe=500ms request=1s removal=2s election=5s silence=1s
at 1s kill-process leader receiver`)
	require.NoError(t, err)
	found, _ := runChaos(t, options{plan: &plan})
	require.Equal(t, string(workload.VerdictError), found.Verdict, found.Why)
	require.Contains(t, found.Why[0], "could not inject kill-process")
}

// TestSabotageIsFound verifies that the checker detects deliberate violations.
func TestSabotageIsFound(t *testing.T) {
	prove.Only(t, "programs")
	calm := options{duration: 10 * time.Second, faults: []string{"disconnect"}}
	t.Run(sabotageLose, func(t *testing.T) {
		calm.sabotage = sabotageLose
		found, _ := runChaos(t, calm)
		require.Equal(t, string(workload.VerdictLost), found.Verdict)
		require.Equal(t, 3, found.Lost)
		require.Empty(t, found.TwoWriterWindows)
	})
	t.Run(sabotageTwoWriters, func(t *testing.T) {
		calm.sabotage = sabotageTwoWriters
		found, _ := runChaos(t, calm)
		require.Equal(t, string(workload.VerdictTwoWriters), found.Verdict)
		require.Len(t, found.TwoWriterWindows, 1)
		require.Equal(t, "twin", found.TwoWriterWindows[0].Node)
	})
}

// TestInterrupted verifies that a run that is interrupted during startup or during a fault reports
// the interruption and leaves nothing behind.
func TestInterrupted(t *testing.T) {
	prove.Only(t, "programs")
	testbed.NeedPostgres(t)
	testbed.NeedEtcd(t)
	for name, after := range map[string]string{"during startup": "started 3 nodes", "during a fault": "pause-host"} {
		t.Run(name, func(t *testing.T) {
			out, temporary := t.TempDir(), testbed.Dir(t)
			t.Setenv("TMPDIR", temporary)
			ctx, cancel := context.WithCancel(t.Context())
			interrupt := writerFunc(func(line []byte) (int, error) {
				if strings.Contains(string(line), after) {
					cancel()
				}
				return t.Output().Write(line)
			})
			_, err := run(ctx, options{
				nodes: 3, store: storeEtcd, members: 1, mode: quorum.ModeQuorum, duration: 30 * time.Second, faults: []string{"pause-host"}, out: out,
			}, interrupt)
			require.ErrorIs(t, err, context.Canceled)
			require.NotContains(t, err.Error(), "clean up")
			require.Empty(t, testbed.Running(temporary))
			left, err := os.ReadDir(temporary)
			require.NoError(t, err)
			require.Empty(t, left)
		})
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }
