// Package lifecycle_test runs sequences of operator tasks on a cluster created by `pghad init`,
// while a client writes. The tasks use only documented commands. After each task, the test compares
// the cluster with a model. At the end, it recovers the backups without pghad. The package
// also tests the installation instructions and the Debian package.
package lifecycle_test

import (
	"context"
	"flag"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

var (
	seedsFlag   = flag.String("seeds", "1", "comma-separated seeds; each seed has its own cluster")
	tasksFlag   = flag.Int("tasks", 25, "number of tasks per seed")
	scriptFlag  = flag.String("script", "", "comma-separated kinds of task to run instead of random ones; a slash starts the list for the next seed")
	layoutsFlag = flag.String("layouts", layoutServers, "comma-separated layouts, which the seeds use in turn: servers, witness or zones")
	releaseFlag = flag.String("release", "", "for odd seeds, create the cluster with this commit or directory of binaries, and then upgrade pghad")
	debFlag     = flag.String("deb", "", "absolute path of the Debian package to test")
	spendFlag   = flag.Duration("spend", 0, "start no further task after this time")
	holdFlag    = flag.Duration("hold", 0, "keep the hosts running for this long after a failure")
)

func TestMain(m *testing.M) {
	if err := testbed.IsolateBuilder(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err) // tests that need isolation skip or fail
	}
	os.Exit(m.Run())
}

// TestFixedSequence runs the quickest tasks on hosts without systemd, and ends with a failover.
func TestFixedSequence(t *testing.T) {
	t.Parallel()
	c := newCluster(t, newDirectories(t), 0)
	c.create()
	for _, kind := range prove.Size([]string{"switch-over"}, []string{"back-up", "configure", "switch-over", "rotate-certificates", "add-node", "remove-node"}) {
		c.perform(kind)
	}
	c.survive(c.primary())
	c.verifyRows()
	if prove.Exhaustive() {
		c.verifyBackups()
	}
}

// TestUpgradeSequence changes the primary before and after a major upgrade, which takes a backup. Both
// versions share one archive, so the new version's timelines must not mislead an older backup.
func TestUpgradeSequence(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	d := newDirectories(t)
	d.subnet = "127.77.2."
	runUpgradeSequence(t, d, "back-up", "switch-over", "upgrade-online", "switch-over")
}

// TestUpgradeSequenceWithNewArchive covers an archive that lacks the old version's history files. In
// a shared archive, they would hide a gap in the new version's timelines.
func TestUpgradeSequenceWithNewArchive(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	d := newDirectories(t)
	d.subnet = "127.77.3."
	d.archivePerVersion = true
	runUpgradeSequence(t, d, "switch-over", "upgrade-online", "switch-over")
}

func runUpgradeSequence(t *testing.T, d *directories, tasks ...string) {
	t.Helper()
	c := newCluster(t, d, 0)
	c.major, c.oldest, c.newest = lastMajor-1, lastMajor-1, lastMajor-1
	require.NoError(t, d.installPostgres(c.major))
	c.create()
	for _, kind := range tasks {
		c.perform(kind)
	}
	c.verifyBackups()
}

// TestWitnessSequence is like TestFixedSequence, for two database servers and a witness in three
// zones.
func TestWitnessSequence(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	d := newDirectories(t)
	d.subnet = "127.77.1."
	c := newCluster(t, d, 0)
	c.layout = layoutZones
	c.create()
	for _, kind := range []string{"back-up", "configure", "switch-over", "interrupt-batch", "reinit", "reinit-witness", "rotate-passwords", "rotate-certificates", "replace-witness", "add-node", "remove-witness", "add-witness", "remove-node"} {
		c.perform(kind)
	}
	c.survive(c.primary())
	c.verifyRows()
	c.verifyBackups()
}

// TestRandomTasks runs random tasks on containers with systemd, and prints how many of each kind
// have passed.
func TestRandomTasks(t *testing.T) {
	t.Parallel()
	prove.Only(t, "lifecycle")
	image := newImage(t, *releaseFlag)
	began := time.Now()
	var mu sync.Mutex
	passed := map[string]int{}
	for kind := range tasks {
		passed[kind] = 0
	}
	t.Cleanup(func() {
		total := 0
		for _, kind := range slices.Sorted(maps.Keys(passed)) {
			t.Logf("%4d %s", passed[kind], kind)
			total += passed[kind]
		}
		t.Logf("%4d tasks passed", total)
	})
	scripts, layouts := strings.Split(*scriptFlag, "/"), strings.Split(*layoutsFlag, ",")
	for number, text := range strings.Split(*seedsFlag, ",") {
		seed, err := strconv.ParseUint(text, 10, 64)
		require.NoError(t, err, "invalid value for -seeds")
		t.Run(text, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, newContainers(t, image, number), seed)
			c.layout = layouts[number%len(layouts)]
			require.Contains(t, []string{layoutServers, layoutWitness, layoutZones}, c.layout, "invalid value for -layouts")
			c.create()
			c.takeFullBackup()
			perform := func(kind string) {
				c.perform(kind)
				mu.Lock()
				defer mu.Unlock()
				passed[kind]++
			}
			for kind := range c.sequence(scripts[number%len(scripts)]) {
				if *spendFlag > 0 && time.Since(began) > *spendFlag {
					break
				}
				perform(kind)
			}
			if c.rebootDue {
				perform("reboot")
			}
			c.verifyBackups()
		})
	}
}

// sequence returns the kinds of task in a script, or random ones if the script is empty.
func (c *cluster) sequence(script string) iter.Seq[string] {
	if script != "" {
		return strings.SplitSeq(script, ",")
	}
	return func(yield func(string) bool) {
		for i := 0; i < *tasksFlag && yield(c.draw()); i++ {
			c.random = rand.New(rand.NewPCG(c.seed, uint64(i)+1)) // independent of the previous task's draws
		}
	}
}

// draw selects a random task among the possible ones. It strongly prefers the kinds that have run
// least often, so that tasks with rare preconditions run when they can. A reboot follows a few tasks
// after every interruption.
func (c *cluster) draw() (chosen string) {
	if c.rebootDue && c.random.IntN(3) == 0 {
		return "reboot"
	}
	var earliest float64
	for _, kind := range slices.Sorted(maps.Keys(tasks)) {
		task := tasks[kind]
		count := float64(c.done[kind] + 1)
		at := c.random.ExpFloat64() * count * count * count / float64(max(task.weight, 1))
		if (task.possible == nil || task.possible(c)) && (chosen == "" || at < earliest) {
			chosen, earliest = kind, at
		}
	}
	return chosen
}

// perform runs one task and verifies the cluster afterward.
func (c *cluster) perform(kind string) {
	c.t.Helper()
	task, found := tasks[kind]
	require.True(c.t, found, "unknown task %q", kind)
	require.True(c.t, task.possible == nil || task.possible(c), "task %s is not possible now", kind)
	c.notef("TASK %s", kind)
	began := time.Now()
	task.run(c)
	c.verify()
	c.done[kind]++
	c.t.Logf("seed %d: %s passed in %.0f s", c.seed, kind, time.Since(began).Seconds())
}
