package processes_test

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/pg"
)

// witnessed is a cluster from `pghad init` with the primary a, the replica b and the witness c.
type witnessed struct {
	*cluster

	dir string // the witness's directory
}

// TestWitnessDiskFaults damages the witness's disk while it has the only second copy of some
// commits, and then kills the primary. The replica must not be promoted without those commits,
// unless the history reports the loss and the old primary preserves them.
func TestWitnessDiskFaults(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	for name, tc := range map[string]struct {
		prepare, fault func(*witnessed)
		intact         bool // the witness keeps all WAL that it has acknowledged, so no election reports a loss
		resumes        bool // the replica must accept writes without the old primary
		mayLose        bool // the witness cannot know which WAL it has acknowledged
	}{
		"restarted":                      {fault: (*witnessed).stopWitness, intact: true, resumes: true},
		"full disk":                      {prepare: (*witnessed).mountSmallDisk, fault: (*witnessed).fillDisk, intact: true, resumes: true},
		"old WAL damaged":                {fault: func(c *witnessed) { c.damageSegment(2) }},
		"last WAL damaged":               {fault: func(c *witnessed) { c.damageSegment(1) }},
		"last WAL damaged after a stop":  {fault: func(c *witnessed) { c.stopWitness(); c.damageSegment(1) }},
		"last WAL damaged after a crash": {fault: func(c *witnessed) { c.killWitness(); c.damageSegment(1) }, mayLose: true},
		"emptied":                        {fault: (*witnessed).emptyDisk},
		"emptied after a crash":          {fault: func(c *witnessed) { c.killWitness(); c.emptyDisk() }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startWitnessed(t)
			if tc.prepare != nil {
				tc.prepare(c)
			}
			require.NoError(t, c.StopAgent(c.waitCtx(), "b")) // after a crash, every election would report a possible loss
			for range 2 {
				c.awaitWrites()
				c.superuser("a", "SELECT pg_switch_wal()")
			}
			c.awaitWrites()
			tc.fault(c)
			require.NoError(t, c.KillNode("a"))
			require.NoError(t, c.writers.Stop())
			require.NoError(t, c.StartNode("b"))
			require.NoError(t, c.StartNode("c"))

			limit := 4 * ttl
			if tc.resumes {
				limit = waitTimeout
			}
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			report, err := workload.Check(ctx, workload.CheckConfig{Ledger: c.path, Target: c.Target(), Primary: "b"})
			t.Logf("b accepts writes: %t; missing rows: %d", err == nil, len(report.Lost))
			if err != nil {
				require.ErrorIs(t, err, workload.ErrNoPrimary)
				require.False(t, tc.resumes, "the replica did not take over")
			}

			require.NoError(t, c.StartNode("a"))
			if err != nil && tc.mayLose {
				// The replica may have won its election just before the old primary returned.
				report, err = workload.Check(c.waitCtx(), workload.CheckConfig{Ledger: c.path, Target: c.Target(), Primary: c.awaitLeader()})
				require.NoError(t, err)
			}
			if len(report.Lost) > 0 {
				require.True(t, tc.mayLose, "acknowledged rows are missing")
				c.requireReportedLoss(report.LostIDs())
				return
			}
			c.startWriters()
			require.NoError(t, testbed.Until(c.waitCtx(), 200*time.Millisecond, "all warnings to clear", func(ctx context.Context) error {
				if !tc.intact {
					c.reinitPreserved(ctx)
				}
				return c.CheckProtected(ctx)
			}))
			c.check(c.awaitHealthy(""))
		})
	}
}

func startWitnessed(t *testing.T) *witnessed {
	t.Helper()
	c := startAs(t, testbed.ClusterConfig{Net: testbed.StartNet(t), Init: true, Witnesses: []string{"c"}}, testbed.StoreEmbedded, 3)
	config, err := c.ConfigFile("c")
	require.NoError(t, err)
	return &witnessed{cluster: c, dir: filepath.Join(filepath.Dir(config), "data")}
}

func (c *witnessed) stopWitness() { require.NoError(c.t, c.StopAgent(c.waitCtx(), "c")) }
func (c *witnessed) killWitness() { require.NoError(c.t, c.KillNode("c")) }

// awaitWarning waits until `pghad list` reports a warning with the given code.
func (c *witnessed) awaitWarning(code string) {
	require.Eventually(c.t, func() bool {
		health, _ := c.Health(c.t.Context()) // retried
		return slices.ContainsFunc(health.Warnings, func(w pg.Warning) bool { return w.Code == code })
	}, waitTimeout, 200*time.Millisecond, "pghad list does not report %s", code)
}

// reinitPreserved follows the advice of `pghad list` for a node that has stopped replicating
// because the election could not rule out a loss.
func (c *witnessed) reinitPreserved(ctx context.Context) {
	records, _ := c.Records(ctx) // the caller retries
	for _, node := range records.Members {
		if node.Value.Preserved != "" {
			c.t.Logf("%s preserves its data: %s", node.Name, node.Value.Preserved)
			c.requireLossInHistory()
			_, err := c.Command(ctx, "reinit", node.Name, "--yes")
			require.NoError(c.t, err)
		}
	}
}

func (c *witnessed) requireLossInHistory() {
	out, err := c.Command(c.waitCtx(), "history", "-o", "json")
	require.NoError(c.t, err)
	var history clusterview.History
	require.NoError(c.t, json.Unmarshal([]byte(out), &history))
	require.True(c.t, slices.ContainsFunc(history.Terms, func(term clusterview.HistoryTerm) bool { return term.Loss != nil }), out)
}

// requireReportedLoss asserts that the history records a possible loss, and that the old primary
// preserves the missing rows.
func (c *witnessed) requireReportedLoss(ids []uint64) {
	c.awaitWarning("preserved")
	c.requireLossInHistory()
	rows, err := c.Query(c.waitCtx(), "a", "SELECT id FROM "+workload.Table)
	require.NoError(c.t, err)
	for _, id := range ids {
		require.Contains(c.t, rows, strconv.FormatUint(id, 10))
	}
}

// mountSmallDisk gives the witness a new file system with room for a few WAL segments.
func (c *witnessed) mountSmallDisk() {
	c.killWitness()
	out, err := exec.Command("mount", "-t", "tmpfs", "-o", "size=128m", "tmpfs", c.dir).CombinedOutput()
	require.NoError(c.t, err, "%s", out)
	c.t.Cleanup(func() { require.NoError(c.t, exec.Command("umount", "--lazy", c.dir).Run()) })
	account, err := testbed.ServerAccount()
	require.NoError(c.t, err)
	require.NoError(c.t, account.Own(c.dir))
	require.NoError(c.t, c.StartNode("c"))
	require.Eventually(c.t, func() bool { return len(c.segments()) > 0 }, waitTimeout, 50*time.Millisecond)
	c.awaitHealthy("a")
}

// fillDisk writes more WAL than the small disk holds.
func (c *witnessed) fillDisk() {
	for range 8 {
		c.superuser("a", "SET synchronous_commit = local; SELECT pg_logical_emit_message(true, 'filler', ''), pg_switch_wal()")
	}
	c.awaitWarning("witness_full")
	c.requireNoCommitsFor(time.Second)
}

// segments returns the witness's WAL files, oldest first.
func (c *witnessed) segments() []string {
	files, _ := filepath.Glob(filepath.Join(c.dir, "current", "active", "pg_wal", "00000001????????????????")) // the pattern is valid
	return files
}

// damageSegment overwrites the first records of a WAL file. The newest file is number 1.
func (c *witnessed) damageSegment(fromEnd int) {
	files := c.segments()
	require.GreaterOrEqual(c.t, len(files), fromEnd)
	file, err := os.OpenFile(files[len(files)-fromEnd], os.O_WRONLY, 0)
	require.NoError(c.t, err)
	_, err = file.WriteAt(bytes.Repeat([]byte{0xa5}, 64), 64)
	require.NoError(c.t, err)
	require.NoError(c.t, file.Close())
}

func (c *witnessed) emptyDisk() {
	require.NoError(c.t, os.Rename(filepath.Join(c.dir, "current"), c.dir+".lost")) // a running witness may be adding files
	require.NoError(c.t, os.RemoveAll(c.dir+".lost"))
}
