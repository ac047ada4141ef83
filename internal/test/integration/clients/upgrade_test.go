package clients_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/test/integration/traffic"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

const oldMajor, newMajor = 17, 18

var upgradeCommand = []string{"upgrade", "--to", "18", "--yes"}

// The log messages with which the primary starts the steps of an upgrade, before and after the
// transaction that makes it take effect.
var (
	stepsBefore = []string{"draining the clients", "running pg_upgrade", "Restoring global objects", "Linking user relation files", "putting the new data in place"}
	stepsAfter  = []string{"replaced the cluster's data", "until a replica has the data"}
)

// startOld starts a cluster on the old version whose hosts also have the new one.
func startOld(t *testing.T, l layout, tables int) *cluster {
	t.Helper()
	l.major = oldMajor
	c := startLayout(t, l)
	c.install(newMajor, nodes...)
	c.sql("SET synchronous_commit = off", fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..%d LOOP
 EXECUTE format('CREATE TABLE t%%1$s (id bigserial PRIMARY KEY, n int, note text); CREATE INDEX ON t%%1$s (n);
  INSERT INTO t%%1$s (n, note) SELECT g, md5(g::text) FROM generate_series(1, 100) g', i); COMMIT; END LOOP; END $$`, tables),
		"CREATE UNLOGGED TABLE scratch AS SELECT 7", "ANALYZE", "CHECKPOINT")
	return c
}

func (c *cluster) requireVersion(major int) {
	c.tb.Helper()
	require.Equal(c.tb, strconv.Itoa(major), c.sql("SELECT current_setting('server_version_num')::int / 10000"))
}

// upgrade upgrades the cluster from a replica's host, which must fail no query.
func (c *cluster) upgrade() (pause, predicted float64) {
	c.tb.Helper()
	clients := c.startTraffic()
	var progress string
	var err error
	// On a busy host, a store member can miss a health probe. The refusal then changes nothing.
	for range 3 {
		_, progress, err = c.Output(replicasOf(c.awaitSettled().Leader)[0], append(upgradeCommand, "--max-pause", "55s")...)
		if err == nil || !strings.Contains(err.Error(), "upgrade refused: the cluster is not healthy: the store member") {
			break
		}
	}
	require.NoError(c.tb, err)
	longest, failures := clients.Stop()
	require.NoError(c.tb, failures)
	clients.RequireDurable()
	c.requireVersion(newMajor)
	require.Equal(c.tb, "7", c.sql("TABLE scratch"))
	conn, err := pgconn.Connect(c.tb.Context(), c.pooler)
	require.NoError(c.tb, err)
	require.Regexp(c.tb, `^18\.`, conn.ParameterStatus("server_version"), "the version that PgBouncer announces")
	require.NoError(c.tb, conn.Close(c.tb.Context()))
	c.awaitSettled()
	c.await("the statistics", func(context.Context) error {
		if c.sql("SELECT analyze_count > 0 FROM pg_stat_user_tables WHERE relname = 't1'") != "t" {
			return errors.New("t1 has not been analyzed")
		}
		return nil
	})
	predicted, err = strconv.ParseFloat(regexp.MustCompile(`about (\d+) s`).FindStringSubmatch(progress)[1], 64)
	require.NoError(c.tb, err)
	return longest.Seconds(), predicted
}

// floor returns the seconds for a shutdown, pg_upgrade --link, a start and a commit on a copy of the
// primary's tables.
func (c *cluster) floor() float64 {
	dir := filepath.Join(c.Dir, "floor")
	require.NoError(c.tb, c.Account.MakeDir(dir))
	defer func() { require.NoError(c.tb, os.RemoveAll(dir)); syscall.Sync() }()
	oldBin, newBin := installation(c.tb, oldMajor)+"/bin/", installation(c.tb, newMajor)+"/bin/"
	script := func(text string) {
		c.tool("sh", "-ec", `cd $0; export PGHOST=$0; start() { $1/pg_ctl -s -D $2 -l log -o "-k $0 -h ''" start; }; `+text, dir, oldBin, newBin, c.socketDir(c.awaitSettled().Leader))
	}
	script(`$1/initdb -N -k old; $2/initdb -N -k new; start $1 old; $1/createdb orders; $1/pg_dump -h $3 -Ox orders | PGOPTIONS=--synchronous_commit=off $1/psql -Xq orders
 $1/psql orders -c ANALYZE -c CHECKPOINT; sync`)
	script(`date +%s.%N >times; $1/pg_ctl -s -D old stop; $2/pg_upgrade --link -b $1 -d old -D new -j ` + strconv.Itoa(runtime.NumCPU()) + `
 start $2 new; $2/psql orders -c 'INSERT INTO t1 (n) VALUES (1)'; date +%s.%N >>times; $2/pg_ctl -s -D new stop`)
	var began, ended float64
	_, err := fmt.Sscan(c.tool("cat", dir+"/times"), &began, &ended)
	require.NoError(c.tb, err)
	return ended - began
}

func TestSmallUpgrade(t *testing.T) {
	prove.OnlyExhaustive(t)
	startOld(t, layout{}, 1).upgrade()
}

// TestUpgradePause verifies that no query fails. It prints the wait of the clients, its prediction, and with
// -large the time for the same upgrade by hand.
func TestUpgradePause(t *testing.T) { //nolint:tparallel // the sizes are measured in turn
	t.Parallel()
	prove.Only(t, "procedures")
	for _, size := range []struct {
		name            string
		layout          layout
		tables, ballast int
	}{{name: "small", tables: 10}, {name: "witness", layout: layout{witness: true, xfs: true}, tables: 10}, {name: "tables", tables: 2000}, {name: "5GB", tables: 10, ballast: 5 << 10}} {
		if !*large && !size.layout.witness { // TestUpgradeRollsBack ends with a small upgrade.
			continue
		}
		t.Run(size.name, func(t *testing.T) {
			var pauses, floors, predictions []float64
			for i := range *repeats {
				t.Run(strconv.Itoa(i), func(t *testing.T) {
					c := startOld(t, size.layout, size.tables)
					if *large && len(floors) < 3 {
						floors = append(floors, c.floor())
					}
					if size.ballast > 0 {
						c.addBallast(size.ballast)
						syscall.Sync()
					}
					pause, predicted := c.upgrade()
					t.Logf("pause %.1f s, predicted %.0f s, floors %.1f", pause, predicted, floors)
					pauses, predictions = append(pauses, pause), append(predictions, predicted)
				})
			}
			require.NotEmpty(t, pauses)
			if *large {
				t.Logf("medians of %d: pause %.1f s, predicted %.0f s, floor %.1f s", len(pauses), median(pauses), median(predictions), median(floors))
			}
		})
	}
}

// TestUpgradeRefusals verifies that an upgrade that cannot work stops nothing.
func TestUpgradeRefusals(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startOld(t, layout{witness: true}, 1)
	const started = "SELECT pg_postmaster_start_time()"
	before, clients := c.sql(started), c.startTraffic()
	refuse := func(mention string, options ...string) {
		t.Helper()
		_, err := c.Run("n3", append(upgradeCommand, options...)...)
		c.requireExit(1, err)
		require.ErrorContains(t, err, mention)
	}
	refuse("--allow-single-copy")
	refuse("17", "--to", "17")
	refuse("--max-pause", "--allow-single-copy", "--max-pause", "1s")
	c.Must("n1", "maintenance", "enable", "--wait")
	refuse("maintenance")
	c.Must("n1", "maintenance", "disable", "--wait")
	require.NoError(t, os.Remove(filepath.Join(c.Dir, "n2", "18")))
	refuse("on n2", "--allow-single-copy")
	c.install(newMajor, "n2")

	c.tool(c.binDir+"/psql", "-h", c.socketDir("n2"), "-c", "SELECT pg_wal_replay_pause()")
	refuse("pg_is_wal_replay_paused", "--allow-single-copy")
	c.tool(c.binDir+"/psql", "-h", c.socketDir("n2"), "-c", "SELECT pg_wal_replay_resume()")

	// The replica preloads a library that only the old version can load.
	c.tool(c.binDir+"/psql", "-h", c.socketDir("n2"), "-c", "ALTER SYSTEM SET shared_preload_libraries = '"+installation(t, oldMajor)+"/lib/auto_explain'")
	c.Must("n2", "restart", "--yes", "n2")
	c.awaitValue(c.socketDir("n1"), "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", "2")
	refuse("auto_explain", "--allow-single-copy")
	c.tool(c.binDir+"/psql", "-h", c.socketDir("n2"), "-c", "ALTER SYSTEM RESET shared_preload_libraries")
	c.Must("n2", "restart", "--yes", "n2")
	c.awaitSettled()
	require.Equal(t, before, c.sql(started))

	// Without a module for the new version, the upgrade only warns.
	require.NoError(t, os.Rename(filepath.Join(c.Dir, "modules", "17", "pghad_hold.so"), filepath.Join(c.Dir, "modules", "18", "pghad_hold.so")))
	_, progress, err := c.Output("n3", append(upgradeCommand, "--allow-single-copy")...)
	require.NoError(t, err)
	require.Regexp(t, "on n2, .*pghad_hold", progress)
	c.requireProtection(false)
	_, failures := clients.Stop()
	require.NoError(t, failures)
	clients.RequireRows(time.Now())
	c.requireVersion(newMajor)
	c.awaitSettled()
}

// TestUpgradeWarns verifies that the operator sees the warnings of a pg_upgrade that succeeds.
func TestUpgradeWarns(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startOld(t, layout{}, 1)
	c.sql("CREATE INDEX depends_on_unicode ON t1 (lower(note COLLATE pg_c_utf8))")
	_, progress, err := c.Output("n2", append(upgradeCommand, "--check")...)
	require.NoError(t, err)
	require.Contains(t, progress, "depends_on_unicode")
	require.Contains(t, c.Must("n2", upgradeCommand...), "depends_on_unicode")
	require.FileExists(t, filepath.Join(c.Dir, "n1", "data.pghad", "pg_upgrade", "unicode_dependent_rels.txt"))
	require.NoDirExists(t, filepath.Join(c.Dir, "n1", "data", "pg_upgrade_output.d"))
}

// TestUpgradeRollsBack kills pg_upgrade once it has linked files, and then lets it hang.
func TestUpgradeRollsBack(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startOld(t, layout{}, 10)
	for _, fault := range []struct {
		step   string
		signal syscall.Signal
	}{{"Linking user relation files", syscall.SIGKILL}, {"Restoring global objects", syscall.SIGSTOP}} {
		clients, signaled := c.startTraffic(), 0
		wait := c.runUntil("n1", fault.step, "n2", append(upgradeCommand, "--max-pause", "35s")...)
		for _, p := range procfs.All() {
			if p.Name == "pg_upgrade" && strings.Contains(strings.Join(procfs.Arguments(p.PID), " "), c.Dir) && syscall.Kill(p.PID, fault.signal) == nil {
				signaled++
			}
		}
		require.Positive(t, signaled)
		began := time.Now()
		_, failures := clients.Stop()
		t.Logf("pg_upgrade %s after %q: writes resumed %.1f s later", fault.signal, fault.step, time.Since(began).Seconds())
		require.NoError(t, failures)
		c.requireExit(3, wait())
		clients.RequireDurable()
		c.requireVersion(oldMajor)
		require.Equal(t, "7", c.sql("TABLE scratch"))
		require.NotNil(t, c.awaitSettled().Data.Void)
	}
	c.upgrade()
}

// TestUpgradeLosesPrimary kills the primary's host before and after the upgrade takes effect. The
// package replace interrupts every step on a fake host.
func TestUpgradeLosesPrimary(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startOld(t, layout{}, 10)
	for _, step := range []string{"Linking user relation files", stepsAfter[0]} {
		clients, primary := c.startTraffic(), c.awaitSettled().Leader
		wait := c.runUntil(primary, step, replicasOf(primary)[0], upgradeCommand...)
		began, version := time.Now(), newMajor
		boot := c.killHost(primary)
		if slices.Contains(stepsBefore, step) {
			clients.AwaitWrites()
			t.Logf("killed at %q: writes resumed %.1f s later", step, time.Since(began).Seconds())
			version = oldMajor
		}
		boot()
		require.Equal(t, version == newMajor, wait() == nil, "the command must report the outcome")
		_, _ = clients.Stop() // Requests in flight may fail.
		c.awaitSettled()
		clients.RequireDurable()
		c.requireVersion(version)
	}
}

// TestUpgradeLosesOnlyCopy loses the primary's host for good while it has the only upgraded data.
func TestUpgradeLosesOnlyCopy(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startOld(t, layout{}, 1)
	clients := c.startTraffic()
	wait := c.runUntil("n1", stepsAfter[0], "n1", upgradeCommand...)
	c.killHost("n1")
	require.Error(t, wait())
	for _, node := range replicasOf("n1") {
		c.await(node+" to retire its data", func(context.Context) error {
			_, err := os.Stat(filepath.Join(c.Dir, node, "data.pghad", "undo.json"))
			return err
		})
	}
	for _, node := range replicasOf("n1") {
		require.NoError(t, c.Machine(node).Kill(t.Context()))
	}
	c.Must("n2", "upgrade", "--undo", "--yes")
	c.Start("n2")
	c.Start("n3")
	_, _ = clients.Stop() // Requests fail while no agent runs.
	clients.RequireRows(time.Now())
}

// TestUpgradeLosesReplica kills the host of each replica at each step.
func TestUpgradeLosesReplica(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	for _, step := range slices.Concat(stepsBefore[:2], stepsBefore[4:], stepsAfter) { // The others are within pg_upgrade.
		for _, replica := range replicasOf("n1") {
			t.Run(replica+" "+step, func(t *testing.T) {
				t.Parallel()
				c := startOld(t, layout{}, 1)
				clients := c.startTraffic()
				wait := c.runUntil("n1", step, "n1", upgradeCommand...)
				boot, version := c.killHost(replica), newMajor
				if err := wait(); err != nil {
					c.requireExit(3, err)
					version = oldMajor
				}
				if slices.Contains(stepsBefore[:2], step) { // One replica cannot both retain and reuse its files.
					require.Equal(t, oldMajor, version, "the upgrade took effect without a replica that it needs")
				}
				pause, failures := clients.Stop()
				t.Logf("version %d after a pause of %.1f s; failed requests: %v", version, pause.Seconds(), failures)
				boot()
				c.awaitSettled()
				clients.RequireDurable()
				c.requireVersion(version)
			})
		}
	}
}

// TestUpgradeWithSubscriber verifies that a subscriber with a failover slot receives every row.
func TestUpgradeWithSubscriber(t *testing.T) {
	prove.Only(t, "procedures")
	if testbed.Delegate(t) {
		return
	}
	c := startOld(t, layout{}, 1)
	c.Must("n1", "edit-config", "--yes", "--pg", "wal_level=logical")
	c.Must("n1", "restart", "--yes")
	c.awaitSettled()
	c.sql("ALTER ROLE orders REPLICATION", "SET ROLE orders", traffic.Table, "CREATE PUBLICATION traffic FOR TABLE traffic")
	t.Setenv("PGHAD_POSTGRES_BIN", installation(t, newMajor)+"/bin")
	t.Setenv("HOME", c.Dir) // libpq looks for a client certificate there
	subscriber := testbed.StartPostgres(t, nil)
	for _, statement := range []string{
		traffic.Table, "CREATE SUBSCRIPTION traffic CONNECTION $$" + c.Must("n1", "dsn", "--url", "--driver", "libpq") + "$$ PUBLICATION traffic WITH (failover, copy_data = false)",
	} {
		_, err := subscriber.Query(t.Context(), statement)
		require.NoError(t, err)
	}
	c.upgrade()
	const digest = "SELECT count(*) || ' ' || coalesce(sum(id), 0) FROM traffic"
	want := c.sql(digest)
	c.await("the subscriber to have every row", func(ctx context.Context) error {
		if got, err := subscriber.Query(ctx, digest); err != nil || got[0] != want {
			return errors.Join(fmt.Errorf("it has %s instead of %s", got, want), err)
		}
		return nil
	})
}
