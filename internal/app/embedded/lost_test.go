package embedded_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestInquire verifies that member a obeys a repair only if it was made at a recorded address, and
// only until a has joined the repaired store.
func TestInquire(t *testing.T) {
	prove.OnlyExhaustive(t)
	t.Parallel()
	ports, err := testbed.FreePorts(8)
	require.NoError(t, err)
	names := []string{"a", "b", "c"}
	all := nodeConfigs(t, "http", ports, names)
	a := all[0]
	ctx, cancel := context.WithTimeout(t.Context(), 3*eventTimeout)
	defer cancel()
	var monitor embedded.Monitor
	defer monitor.Close()
	inquire := func(node string) (report embedded.Report) {
		require.Eventually(t, func() bool {
			report, err = monitor.Inquire(ctx, a, node)
			return err == nil
		}, eventTimeout, 10*time.Millisecond)
		return report
	}
	// repair starts a member and repairs the store on it.
	repair := func(cfg *config.Config) (stop func()) {
		lost := embedded.NotRunning(ctx, cfg)
		require.Equal(t, []string{"a", "b"}, lost)
		require.NoError(t, embedded.RequestRepair(cfg, lost))
		stop = run(t, cfg)
		awaitVoters(t, cfg, 1)
		return stop
	}
	stops := []func(){run(t, a), run(t, all[1]), run(t, all[2])}
	require.Eventually(t, func() bool {
		nodes, _ := embedded.Recorded(a)
		return len(nodes) == 2
	}, eventTimeout, 10*time.Millisecond)
	require.Empty(t, inquire("c").Repairs)
	for _, stop := range stops {
		stop()
	}

	t.Log("c is repaired at another address, and b joins that store")
	copies := nodeConfigs(t, "http", slices.Concat(ports[:4], ports[6:]), names)
	require.NoError(t, os.MkdirAll(copies[2].DCS.Embedded.DataDir, 0o700))
	stops = []func(){repair(copies[2]), run(t, copies[1])}
	awaitVoters(t, copies[2], 2)
	require.Empty(t, inquire("b").Repairs)
	stops[1]()
	stops[0]()

	t.Log("c is repaired at its recorded address")
	repair(all[2])
	var report embedded.Report
	require.Eventually(t, func() bool { report = inquire("c"); return len(report.Repairs) == 1 }, eventTimeout, 10*time.Millisecond)
	require.True(t, report.HasOldData(a))
	require.NoError(t, report.RenameOldData(a))

	run(t, a)
	awaitVoters(t, all[2], 2)
	require.False(t, report.HasOldData(a), "an outdated report must not remove the new data")
	require.Empty(t, inquire("c").Repairs)

	t.Log("a moves to another address, while the store still lists the former one")
	a = nodeConfigs(t, "http", slices.Concat(ports[6:], ports[2:6]), names)[0]
	a.DCS.Embedded.DataDir = all[0].DCS.Embedded.DataDir
	require.Len(t, inquire("c").Repairs, 1, "the node has not accepted the repaired records")
	require.NoError(t, os.MkdirAll(a.Postgres.StateDir, 0o700))
	state := `{"seen_repairs": "` + report.Repairs[0].ID + `"}`
	require.NoError(t, os.WriteFile(filepath.Join(a.Postgres.StateDir, "state.json"), []byte(state), 0o600))
	require.Empty(t, inquire("c").Repairs)
}
