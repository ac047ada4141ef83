package processes_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/prove"
	"github.com/pghad/pghad/internal/testbed"
)

// programsOf are those of a major version that scripts/postgres-versions has installed.
func programsOf(t *testing.T, major string) string {
	t.Helper()
	dir, err := filepath.Abs(filepath.Join("../../../.cache/postgres", major, "bin"))
	require.NoError(t, err)
	if _, err := os.Stat(filepath.Join(dir, "pg_upgrade")); err != nil {
		testbed.Skipf(t, "PostgreSQL %s: scripts/postgres-versions --install %[1]s", major)
	}
	return dir
}

// setPrograms writes postgres.bin_dir of a node.
func (c *cluster) setPrograms(name, from, to string) {
	c.t.Helper()
	path := c.configFile(name)
	text, err := os.ReadFile(path)
	require.NoError(c.t, err)
	require.Contains(c.t, string(text), from)
	require.NoError(c.t, os.WriteFile(path, []byte(strings.ReplaceAll(string(text), from, to)), 0o600))
}

func (c *cluster) configFile(name string) string {
	c.t.Helper()
	path, err := c.ConfigFile(name)
	require.NoError(c.t, err)
	return path
}

func (c *cluster) version(name string) string {
	c.t.Helper()
	rows, err := c.Query(c.patient(), name, "SELECT current_setting('server_version_num')::int / 10000")
	require.NoError(c.t, err)
	return strings.Join(rows, "")
}

// socketOf is the environment by which programs find the server of a node.
func (c *cluster) socketOf(name string) []string {
	c.t.Helper()
	for _, node := range c.Target().Nodes {
		if node.Name == name {
			return []string{"PGHOST=" + filepath.Join(filepath.Dir(c.configFile(name)), "run"), "PGUSER=postgres", "PGPORT=" + strconv.Itoa(node.Port)}
		}
	}
	return nil
}

// TestCollations: a database that the system sorts in another way than when its indexes were made is warned of, and the
// commands that the page has listed mend it.
func TestCollations(t *testing.T) {
	t.Parallel()
	prove.Only(t, "guides")
	c := startAs(t, testbed.ClusterConfig{}, "etcd", 3)
	g := c.follow("upgrade.md", "## Operating system upgrades")
	sql, err := filepath.Abs("../../../examples/collations.sql")
	require.NoError(t, err)
	g.env, g.vary = c.socketOf("a"), strings.NewReplacer("/usr/share/doc/pghad/examples/collations.sql", sql)
	c.superuser("a", "CREATE DATABASE orders TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de' LOCALE 'C'")
	do := func(statement string) {
		t.Helper()
		_, err := g.run("a", `psql -d orders -v ON_ERROR_STOP=1 -c "`+statement+`"`)
		require.NoError(t, err)
	}
	do("CREATE TABLE customers (id int PRIMARY KEY, name text); CREATE INDEX by_name ON customers (name)")
	again := g.blocks[0]
	require.Empty(t, strings.TrimSpace(g.next("a")))
	do("UPDATE pg_database SET datcollversion = '1' WHERE datname = 'orders'")
	require.Eventually(t, func() bool {
		why, err := c.Command(c.patient(), "why")
		return err == nil && strings.Contains(why, "collation version mismatch in database orders")
	}, patience, patience/100, "no warning")
	g.blocks = [][]string{again}
	const commands = "REINDEX INDEX CONCURRENTLY by_name;\nALTER DATABASE orders REFRESH COLLATION VERSION;\n"
	require.True(t, strings.HasSuffix(g.next("a"), "\n"+commands)) // PostgreSQL's own warning comes first
	for command := range strings.Lines(commands) {
		do(strings.TrimSpace(command))
	}
	g.blocks = [][]string{again}
	require.Empty(t, strings.TrimSpace(g.next("a")))
	g.end()
}

// TestMajorUpgrade plays docs/upgrade.md on a cluster whose clients write all the time: PostgreSQL 15 becomes 17, a node that
// was off joins, and nothing that was acknowledged is missing. Then the cluster goes back.
func TestMajorUpgrade(t *testing.T) {
	t.Parallel()
	prove.Only(t, "guides")
	before, after := programsOf(t, "15"), programsOf(t, "17")
	c := startAs(t, testbed.ClusterConfig{BinDir: before}, "etcd", 3)
	minor := c.follow("upgrade.md", "## Minor version upgrades")
	minor.next("a")
	minor.end()
	c.awaitWhole("a")

	for _, name := range c.Names() {
		c.setPrograms(name, before, after)
	}
	g := c.follow("upgrade.md", "## Major version upgrades")
	g.env = c.socketOf("a")
	conf := filepath.Join(filepath.Dir(c.configFile("a")), "data", "postgresql.conf")
	own, err := os.ReadFile(conf)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(conf, append([]byte("old_snapshot_threshold = 5min\n"), own...), 0o600))
	_, err = g.run("a", g.blocks[0][0])
	require.ErrorContains(t, err, `unrecognized configuration parameter "old_snapshot_threshold"`)
	require.NoError(t, os.WriteFile(conf, own, 0o600))
	require.Contains(t, g.next("a"), "can be upgraded")
	c.awaitWrites()
	c.superuser("a", "CREATE TABLE before_upgrade AS SELECT 1 AS i")
	require.NoError(t, c.KillNode("c")) // it knows of nothing
	g.next("a")
	c.awaitWrites()
	require.NoError(t, c.StartNode("c"))
	c.awaitWhole("a")
	for _, name := range c.Names() {
		require.Equal(t, "17", c.version(name))
	}
	g.next("a")
	list, err := c.Command(c.patient(), "list")
	require.NoError(t, err)
	require.Contains(t, list, "PostgreSQL 15 becomes 17")
	c.check("a")

	c.superuser("a", "CREATE TABLE since_upgrade AS SELECT 1 AS i")
	back := c.follow("upgrade.md", "## Rolling back a major upgrade")
	back.next("c", "b", "a")
	for _, name := range c.Names() {
		c.setPrograms(name, after, before)
	}
	back.next("b")
	back.next("b", "a", "c")
	back.end()
	c.awaitWhole("b")
	for _, name := range c.Names() {
		require.Equal(t, "15", c.version(name))
		rows, err := c.Query(c.patient(), name, "SELECT to_regclass('before_upgrade') IS NOT NULL AND to_regclass('since_upgrade') IS NULL")
		require.NoError(t, err)
		require.Equal(t, []string{"t"}, rows)
	}

	g.next("b")
	g.end()
	require.Eventually(t, func() bool {
		left, err := filepath.Glob(filepath.Join(filepath.Dir(filepath.Dir(c.configFile("a"))), "*", "data.former-*"))
		return err == nil && len(left) == 0
	}, patience, patience/100, "old data stays")
	c.awaitWhole("b")
}

// TestMajorUpgradeOfAll: where every replica has all that the primary had, one keeps its old data as the way back, and the other
// makes the new data out of its old files. It has every row, also of tables that no WAL is written for, and can be the primary.
func TestMajorUpgradeOfAll(t *testing.T) {
	t.Parallel()
	prove.Only(t, "guides")
	before, after := programsOf(t, "17"), programsOf(t, "18")
	c := startAs(t, testbed.ClusterConfig{BinDir: before}, "etcd", 3)
	c.superuser("a", "CREATE TABLE big AS SELECT i, repeat('x', 500) AS text FROM generate_series(1, 40000) i")
	c.superuser("a", "CREATE UNLOGGED TABLE cache AS SELECT i, text FROM big")
	// A bulk load leaves empty pages at the end of the primary's file, which replicas do not get.
	c.superuser("a", "CREATE TABLE loaded (i int)")
	c.superuser("a", "COPY loaded FROM PROGRAM 'seq 100000'")
	c.superuser("a", "CREATE INDEX by_i ON big (i)")
	for _, name := range c.Names() {
		c.setPrograms(name, before, after)
	}
	g := c.follow("upgrade.md", "## Major version upgrades")
	g.env = c.socketOf("a")
	g.next("a")
	g.next("a")
	c.awaitWhole("a")
	unlogged, err := c.Query(c.patient(), "a", "SELECT count(*) FROM cache")
	require.NoError(t, err)
	require.Equal(t, []string{"40000"}, unlogged, "the upgrade keeps unlogged tables")
	now, err := c.Records(c.patient())
	require.NoError(t, err)
	keeper := now.Generation.Value.Keeper
	grown := c.other("a", keeper)
	require.Zero(t, c.linkedFiles(keeper), "%s is the way back", keeper)
	require.Positive(t, c.linkedFiles(grown), "%s was copied as a whole", grown)
	c.superuser("a", "DELETE FROM big WHERE i % 2 = 0")
	c.moveTo(grown)
	rows, err := c.Query(c.patient(), grown, "SET enable_seqscan = off; SELECT count(*) FROM big WHERE i > 0")
	require.NoError(t, err)
	require.Equal(t, []string{"20000"}, rows)
	rows, err = c.Query(c.patient(), grown, "SELECT count(*) FROM cache")
	require.NoError(t, err)
	require.Equal(t, []string{"0"}, rows, "as after every change of the primary")
	c.check(grown)
}

// TestMajorUpgradeWithLogicalSlots checks that unread changes block an upgrade, whether their
// consumer is disconnected or stalled, and that a refused upgrade keeps unlogged tables too.
func TestMajorUpgradeWithLogicalSlots(t *testing.T) {
	t.Parallel()
	prove.Only(t, "guides")
	before, after := programsOf(t, "15"), programsOf(t, "17")
	c := startAs(t, testbed.ClusterConfig{BinDir: before}, "etcd", 3)
	c.configureAll("postgres: {parameters: {wal_level: logical}}")
	leader := c.awaitWhole("")
	c.superuser(leader, "CREATE UNLOGGED TABLE cache AS SELECT 1 AS i")
	c.superuser(leader, "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')")
	c.superuser(leader, "CREATE TABLE orders AS SELECT 1 AS i")
	g := c.follow("upgrade.md", "## Major version upgrades")
	g.env = c.socketOf(leader)
	run := func(commands ...string) {
		t.Helper()
		g.blocks = [][]string{commands}
		g.next(leader)
	}
	requireUnlogged := func() {
		t.Helper()
		c.awaitWhole(leader)
		rows, err := c.Query(c.patient(), leader, "SELECT count(*) FROM cache")
		require.NoError(t, err)
		require.Equal(t, []string{"1"}, rows)
	}

	c.setPrograms(leader, before, after)
	require.Contains(t, g.next(leader), "logical slot cdc")
	run("pghad maintenance enable --wait", "systemctl stop pghad")
	_, err := g.run(leader, "pghad upgrade --yes")
	require.ErrorContains(t, err, "unread changes, which would be lost: cdc")
	require.NotZero(t, c.postmaster(leader), "a slot without a consumer is found before the shutdown")

	// This consumer receives the changes and never confirms them.
	consumer := exec.CommandContext(t.Context(), filepath.Join(before, "pg_recvlogical"), "-d", "postgres", "-S", "cdc", "--start", "-n", "-F", "0", "-s", "1", "-f", "-")
	consumer.Env = append(os.Environ(), g.env...)
	changes, err := consumer.StdoutPipe() // not read after the first byte
	require.NoError(t, err)
	require.NoError(t, consumer.Start())
	t.Cleanup(func() { _ = consumer.Wait() })
	_, err = changes.Read(make([]byte, 1))
	require.NoError(t, err)
	_, err = g.run(leader, "pghad upgrade --yes")
	require.ErrorContains(t, err, "unread changes, which would be lost: cdc")
	c.setPrograms(leader, after, before)
	run("systemctl start pghad", "pghad maintenance disable --wait")
	requireUnlogged()

	for _, name := range c.Names() {
		c.setPrograms(name, before, after)
	}
	run("pghad maintenance enable --wait", "systemctl stop pghad", "pghad upgrade --yes --allow-data-loss", "systemctl start pghad")
	requireUnlogged()
	require.Equal(t, "17", c.version(leader))
	c.moveTo(c.other(leader)) // pg_upgrade returned to timeline 1, so this promotion skips numbers
	c.awaitWrites()
	c.awaitWhole("")
}

// linkedFiles is how many files of a node's tables belong to two data directories.
func (c *cluster) linkedFiles(name string) int {
	c.t.Helper()
	count := 0
	err := filepath.WalkDir(filepath.Join(filepath.Dir(c.configFile(name)), "data", "base"), func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil //nolint:nilerr // the server deletes files meanwhile
		}
		info, err := entry.Info()
		if err != nil {
			return nil //nolint:nilerr // see above
		}
		if stat, ok := info.Sys().(*syscall.Stat_t); ok && stat.Nlink > 1 {
			count++
		}
		return nil
	})
	require.NoError(c.t, err)
	return count
}
