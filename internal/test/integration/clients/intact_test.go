package clients_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/integration/traffic"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// requireReuse verifies that a replica has built the upgraded data from its own files.
func (c *cluster) requireReuse() {
	c.tb.Helper()
	var files []string
	for _, node := range replicasOf(c.awaitSettled().Leader) {
		files = append(files, filepath.Join(c.Dir, node, "data", c.sql("SELECT pg_relation_filepath('ticks')")))
	}
	require.NotEmpty(c.tb, c.tool("find", append(files, "-links", "2")...))
}

func (c *busyCluster) upgradeOnline() {
	c.t.Helper()
	var clients *traffic.Traffic
	require.NoError(c.t, c.event(func(running *traffic.Traffic) {
		clients = running
		c.Must("n2", upgradeCommand...)
	}))
	clients.RequireRows(time.Now())
	c.requireVersion(newMajor)
	c.requireReuse()
	c.requireProtection(true)
}

// undo rolls the last upgrade back, and copies the subscription's tables again as the command advises.
func (c *busyCluster) undo() {
	c.t.Helper()
	_ = c.event(func(*traffic.Traffic) { // Requests fail while no agent runs.
		keeper := c.awaitSettled().Data.Keeper
		c.stopAll()
		c.Must(keeper, "upgrade", "--undo", "--yes")
		c.startAll(keeper)
		c.sql("DROP SUBSCRIPTION feed", "TRUNCATE feed, log")
		c.subscribe(true)
	})
	c.requireVersion(c.layout.major)
}

func TestUpgradeKeepsEverything(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	for _, major := range []int{15, 17} {
		for i := range *repeats {
			t.Run(fmt.Sprint(major, "-", i), func(t *testing.T) {
				t.Parallel()
				c := startBusy(t, layout{major: major})
				c.upgradeOnline()
				c.finish("upgrade")
			})
		}
	}
}

// TestUpgradeAfterUndo upgrades twice from the same data, so both upgrades archive a timeline 1.
func TestUpgradeAfterUndo(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startBusy(t, layout{major: 15})
	_ = c.event(func(*traffic.Traffic) { // An offline upgrade disconnects the clients.
		primary := c.awaitSettled().Leader
		c.Must(primary, "maintenance", "enable", "--wait")
		c.Stop(primary)
		c.Must(primary, "upgrade", "--yes")
		c.Start(primary)
	})
	c.requireReuse()
	for range 8 {
		c.sql("SELECT pg_logical_emit_message(false, 'test', ''), pg_switch_wal()")
	}
	c.undo()
	c.finish("upgrade")
	c.upgradeOnline()
}

func TestUpgradeWithPgBackRest(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startBusy(t, layout{major: 17, pgBackRest: true, cloneCommand: true})
	c.upgradeOnline()
	c.undo()
	c.finish("upgrade")
}

// TestUpgradeDetectsWrites modifies a table while pg_upgrade runs the old version, and then the new one.
func TestUpgradeDetectsWrites(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startBusy(t, layout{major: 17, inPlace: true})
	upgradeWithWrite := func(step string, options ...string) (primary string, _ error) {
		primary = c.awaitSettled().Leader
		file, err := os.OpenFile(filepath.Join(c.Dir, primary, "data", c.sql("SELECT pg_relation_filepath('ticks')")), os.O_WRONLY, 0)
		require.NoError(t, err)
		wait := c.runUntil(primary, step, "n2", append(upgradeCommand, options...)...)
		_, err = file.WriteAt([]byte{0}, 3) // The high byte of the page's LSN is already zero.
		require.NoError(t, errors.Join(err, file.Close()))
		return primary, wait()
	}
	clients, old := c.startTraffic(), c.branch("")
	for i, step := range []string{"Creating dump of global objects", "Restoring global objects"} {
		primary, err := upgradeWithWrite(step)
		c.requireExit(3, err)
		require.Equal(t, i == 0, c.awaitSettled().Leader == primary, "the old data is usable only if the old version has written to it")
		c.requireVersion(17)
	}
	_, _ = clients.Stop() // The failover may fail requests.
	clients.RequireDurable()
	c.Must(c.awaitSettled().Leader, "check", "--archive")
	c.requireIntact()
	c.requireRecoverable(c.branch(old.backup), clients.Acknowledged(time.Time{}, time.Now()))

	primary, err := upgradeWithWrite("Restoring global objects", "--allow-single-copy")
	require.NoError(t, err)
	c.requireIntact()
	for _, node := range replicasOf(primary) {
		require.Empty(t, c.tool("find", filepath.Join(c.Dir, node, "data", "base"), "-type", "f", "-links", "2"))
	}
}

// advice returns the statement that a message advises to run.
func advice(t *testing.T, message, verb string) string {
	t.Helper()
	found := regexp.MustCompile(`run "(` + verb + ` [^"]*)"`).FindStringSubmatch(message)
	require.NotNil(t, found, message)
	return found[1]
}

// TestUpgradeChecksEveryNode gives one replica problems that the primary does not have, and then
// upgrades while the archive is unavailable.
func TestUpgradeChecksEveryNode(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startBusy(t, layout{major: 15})
	replica := replicasOf(c.awaitSettled().Leader)[0]
	refuse := func(code int, pattern string) string {
		t.Helper()
		_, err := c.Run("n1", upgradeCommand...)
		c.requireExit(code, err)
		require.Regexp(t, pattern, err.Error())
		return err.Error()
	}
	c.query(c.socketDir(replica), "ALTER SYSTEM SET vacuum_defer_cleanup_age = 0")
	refuse(1, "on "+replica+".*vacuum_defer_cleanup_age")
	c.tool("touch", filepath.Join(c.Dir, replica, "fuzzystrmatch.so")) // hides the real library
	c.query(c.socketDir(replica), "ALTER SYSTEM RESET vacuum_defer_cleanup_age", "ALTER SYSTEM SET dynamic_library_path = '"+filepath.Join(c.Dir, replica)+":$libdir'")
	c.sql("CREATE FUNCTION sound(text) RETURNS text AS 'fuzzystrmatch', 'soundex' LANGUAGE C")
	refuse(1, "on "+replica+".*fuzzystrmatch")
	c.query(c.socketDir(replica), "ALTER SYSTEM RESET dynamic_library_path")

	c.sql("DROP SUBSCRIPTION feed")
	c.subscribe(true) // The copy fails on the existing rows.
	c.sql(advice(t, refuse(3, "subscription feed"), "DROP"))

	c.tool("chmod", "u-w", filepath.Join(c.Dir, "archive"))
	c.Must("n1", upgradeCommand...)
	_, err := c.Run("n2", "upgrade", "--finish", "--yes")
	c.requireExit(1, err)
	require.Contains(t, c.Must("n2", "list"), "unarchived_wal")
	c.finish("upgrade", "--allow-data-loss")
	c.awaitOldWAL()
}

// TestUpgradeOfLastRelease finishes and undoes an upgrade that the last release has made.
func TestUpgradeOfLastRelease(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	earlier := testbed.BuildRelease(t, testbed.LastRelease)
	for action, version := range map[string]int{"finish": newMajor, "undo": oldMajor} {
		t.Run(action, func(t *testing.T) {
			t.Parallel()
			l := layout{binary: earlier, archive: true}
			c := &busyCluster{cluster: startOld(t, l, 1), t: t, layout: l}
			clients, old := c.startTraffic(), c.branch("")
			_, err := clients.Stop()
			require.NoError(t, err)
			c.Must("n1", upgradeCommand...)
			first := c.awaitSettled().Data.Keeper
			c.stopAll()
			c.Binary, err = testbed.Build(t.Context(), c.Dir, "pghad")
			require.NoError(t, err)
			if action == "undo" {
				c.Must(first, "upgrade", "--undo", "--yes")
			}
			c.startAll(first)
			c.finish("upgrade")
			c.requireVersion(version)
			clients.RequireDurable()
			c.requireRecoverable(old, clients.Acknowledged(time.Time{}, time.Now()))
		})
	}
}

// TestRestoreKeepsEverything also follows both kinds of advice for the subscription.
func TestRestoreKeepsEverything(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	repair := func(c *busyCluster, output string) {
		if !assert.Equal(c.t, "f", c.sql("SELECT subenabled FROM pg_subscription")) {
			output = `run "ALTER SUBSCRIPTION feed ENABLE" run "DROP SUBSCRIPTION feed"` // Continue with the other checks.
		}
		assert.Contains(c.t, output, "slot consumer")
		rows := c.sql("SELECT count(*) FROM log", advice(c.t, output, "ALTER"))
		c.awaitValue(c.socketDir(c.awaitSettled().Leader), "SELECT count(*) > "+rows+" FROM log", "t")
		c.sql(advice(c.t, output, "DROP"), "TRUNCATE feed, log")
		c.subscribe(true)
	}
	const slot = "SELECT pg_create_physical_replication_slot('consumer')"
	t.Run("online", func(t *testing.T) {
		t.Parallel()
		c := startBusy(t, layout{major: 17, inPlace: true})
		c.sql(slot)
		require.NoError(t, c.event(func(clients *traffic.Traffic) {
			target := time.Now()
			clients.AwaitWrites()
			p := c.awaitPrompt(c.awaitSettled().Leader, target)
			for range 12 { // as much WAL as the hint bits of a large table need
				c.query(p.socket, "SELECT pg_logical_emit_message(false, 'test', ''), pg_switch_wal()")
			}
			_, err := io.WriteString(p.answer, "yes\n")
			require.NoError(t, errors.Join(err, p.Wait()))
			repair(c, p.output)
		}))
		c.finish("restore")
	})
	t.Run("offline", func(t *testing.T) {
		t.Parallel()
		c := startBusy(t, layout{major: 17})
		c.sql(slot)
		_ = c.event(func(clients *traffic.Traffic) { // Requests fail while no agent runs.
			target, primary := time.Now(), c.awaitSettled().Leader
			clients.AwaitWrites()
			for _, node := range nodes { // The primary does not get to complete its last segment.
				require.NoError(t, c.Machine(node).Freeze())
			}
			for _, node := range nodes {
				require.NoError(t, c.Machine(node).Kill(t.Context()))
			}
			_, output, err := c.Output(primary, append(restoreTo(target), "--yes")...)
			require.NoError(t, err)
			c.startAll(primary)
			repair(c, output)
		})
		c.finish("restore")
	})
}
