package clients_test

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/integration/traffic"
	"github.com/pghad/pghad/internal/timectx"
)

// This file has a database that keeps changing without its clients, and the check with which its
// upgrades and restores end. The check uses only PostgreSQL's own programs.

var plain = flag.Bool("plain", false, "omit the tablespace and the WAL volume, which earlier releases refuse")

// busyCluster has an archive, a subscription, a background worker that writes, a tablespace and a WAL
// volume.
type busyCluster struct {
	*cluster

	t         *testing.T
	layout    layout
	publisher *pgxpool.Pool
	feeding   sync.Mutex // held to pause the publisher
}

func startBusy(t *testing.T, l layout) *busyCluster {
	t.Helper()
	l.archive = true
	c := &busyCluster{cluster: startLayout(t, l), t: t, layout: l}
	c.install(newMajor, nodes...)
	for _, major := range []int{l.major, newMajor} {
		const script = `touch "$1/xlocale.h"; to=$("$0/pg_config" --pkglibdir)/test_writer.so
 cc -shared -fPIC -D_GNU_SOURCE -I "$("$0/pg_config" --includedir-server)" -I "$0/../include" -I "$1" -o "$to.$$" testdata/writer.c; mv "$to.$$" "$to"`
		out, err := exec.Command("sh", "-ec", script, installation(t, major)+"/bin", t.TempDir()).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	// The tables have free space, so that a stray write does not change the size of a file.
	const table = "CREATE TABLE %s (id int PRIMARY KEY) %s; INSERT INTO %[1]s SELECT generate_series(1, 20000); DELETE FROM %[1]s WHERE id %% 2 = 0"
	space := ""
	if !*plain {
		space = "TABLESPACE space"
		c.sql("SET allow_in_place_tablespaces = on", "CREATE TABLESPACE space LOCATION ''")
	}
	c.sql("CREATE EXTENSION amcheck", fmt.Sprintf(table, "ticks", space), fmt.Sprintf(table, "feed", ""),
		"CREATE TABLE log (id int) "+space, "CREATE TABLE writing AS SELECT")
	c.awaitReplay()
	for _, node := range nodes {
		c.query(c.socketDir(node), "ALTER SYSTEM SET shared_preload_libraries = test_writer", "ALTER SYSTEM SET allow_in_place_tablespaces = on")
	}
	c.stopAll()
	for _, node := range nodes {
		c.addVolumes(node)
	}
	c.startAll("n1")
	c.sql("VACUUM")
	c.startPublisher(fmt.Sprintf(table, "feed", ""))
	return c
}

// addVolumes moves the WAL of a stopped node to another file system, and its tablespace out of the data
// directory.
func (c *busyCluster) addVolumes(node string) {
	if *plain {
		return
	}
	dir := filepath.Join(c.Dir, node)
	c.tool("mkdir", dir+"/volume")
	require.NoError(c.t, exec.Command("mount", "-t", "tmpfs", "tmpfs", dir+"/volume").Run())
	c.t.Cleanup(func() {
		require.NoError(c.t, errors.Join(c.Machine(node).Kill(context.WithoutCancel(c.t.Context())), exec.Command("umount", "--lazy", dir+"/volume").Run()))
	})
	const relocate = `from=$(echo $0); mv $from $1; ln -s $1 $from`
	c.tool("sh", "-ec", relocate, dir+"/data/pg_wal", dir+"/volume/wal")
	if !c.layout.inPlace {
		c.tool("sh", "-ec", relocate, dir+"/data/pg_tblspc/*", dir+"/space")
	}
}

func (c *busyCluster) startPublisher(feed string) {
	dir := filepath.Join(c.Dir, "publisher")
	require.NoError(c.t, c.Account.MakeDir(dir))
	c.tool("sh", "-ec", `cd $0; $1/initdb -N data; $1/pg_ctl -D data -l log -o "-k $0 -h '' -F --wal_level=logical" start; $1/createdb -h $0 orders`,
		dir, installation(c.t, newMajor)+"/bin")
	c.query(dir, feed, "CREATE TABLE log (id int)", "CREATE PUBLICATION feed FOR ALL TABLES")
	var err error
	c.publisher, err = pgxpool.New(c.t.Context(), "user=postgres dbname=orders host="+dir)
	require.NoError(c.t, err)
	c.subscribe(false)
	var feeder sync.WaitGroup
	c.t.Cleanup(func() { feeder.Wait(); c.publisher.Close() })
	feeder.Go(func() {
		for id := 2; timectx.Pause(c.t.Context(), 100*time.Millisecond) == nil; id += 2 {
			c.feeding.Lock()
			_, err := c.publisher.Exec(context.WithoutCancel(c.t.Context()), "WITH l AS (INSERT INTO log VALUES ($1)) INSERT INTO feed VALUES ($1)", id)
			c.feeding.Unlock()
			assert.NoError(c.t, err)
		}
	})
}

func (c *busyCluster) subscribe(copyData bool) {
	c.sql(fmt.Sprintf("CREATE SUBSCRIPTION feed CONNECTION '%s' PUBLICATION feed WITH (synchronous_commit = on, copy_data = %t)",
		c.publisher.Config().ConnString(), copyData))
}

// awaitReplay waits until every node has replayed the primary's WAL.
func (c *cluster) awaitReplay() {
	c.tb.Helper()
	end := c.sql("SELECT pg_current_wal_flush_lsn()")
	for _, node := range nodes {
		c.awaitValue(c.socketDir(node), "SELECT NOT pg_is_in_recovery() OR pg_last_wal_replay_lsn() >= '"+end+"'", "t")
	}
}

func digest(table string) string {
	return "SELECT count(*), md5(string_agg(t::text, ',' ORDER BY t::text)) FROM " + table + " t"
}

// requireIntact verifies the indexes, the rows and the layout of every node. The clients must have stopped.
func (c *busyCluster) requireIntact() {
	c.t.Helper()
	primary := c.socketDir(c.awaitSettled().Leader)
	c.awaitValue(primary, "SELECT count(*) > "+c.sql("SELECT count(*) FROM ticks")+" FROM ticks", "t")
	c.feeding.Lock()
	defer c.feeding.Unlock()
	c.sql("TRUNCATE writing") // waits for the worker's transaction
	if assert.Equal(c.t, "t", c.sql("SELECT subenabled FROM pg_subscription"), "the subscription must be enabled") {
		for _, table := range []string{"feed", "log"} {
			c.awaitValue(primary, digest(table), c.query(filepath.Join(c.Dir, "publisher"), digest(table)))
		}
	}
	c.awaitReplay()
	var digests []string
	for table := range strings.FieldsSeq(c.sql("SELECT tablename FROM pg_tables WHERE schemaname = 'public'")) {
		digests = append(digests, digest(table))
	}
	for _, node := range nodes {
		assert.Equal(c.t, c.query(primary, digests...), c.query(c.socketDir(node), digests...), "the rows of %s", node)
		out, err := c.Account.Command(installation(c.t, newMajor)+"/bin/pg_amcheck", "--heapallindexed", "-h", c.socketDir(node), "orders").CombinedOutput()
		assert.NoError(c.t, err, "pg_amcheck on %s: %s", node, out)
		if dir := filepath.Join(c.Dir, node); !*plain {
			want := dir + "/volume/wal"
			if !c.layout.inPlace {
				want += "\n" + dir + "/space"
			}
			assert.Equal(c.t, want, c.tool("find", dir+"/data/pg_wal", dir+"/data/pg_tblspc", "-type", "l", "-printf", `%l\n`))
		}
	}
	c.sql("INSERT INTO writing DEFAULT VALUES")
}

// branch is a base backup, and the timeline along which it is recovered.
type branch struct{ major, backup, timeline string }

// branch takes a base backup, unless one is given, and returns it with the current timeline.
func (c *busyCluster) branch(backup string) branch {
	c.t.Helper()
	if backup == "" {
		c.backUp()
		backup = filepath.Join(c.Dir, "archive", rand.Text())
		c.tool("cp", "-al", filepath.Join(c.Dir, "archive", "base"), backup)
	}
	return branch{c.tool("cat", backup+"/PG_VERSION"), backup, c.sql("SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int")}
}

// requireRecoverable verifies that a recovery from the archive alone finds the given commits.
func (c *busyCluster) requireRecoverable(b branch, acknowledged []int64) {
	c.t.Helper()
	require.NotEmpty(c.t, acknowledged)
	dir, bin := filepath.Join(c.Dir, "archive", "recovery"), filepath.Join(c.Dir, "n1", b.major, "bin")
	c.tool("sh", "-ec", `cp -a $1 $0; cd $0; touch recovery.signal; echo 'local all all trust' >pg_hba.conf; : >postgresql.auto.conf
 printf '%s\n' "restore_command = '$3'" "recovery_target_timeline = $4" hot_standby=off max_worker_processes=0 allow_in_place_tablespaces=on >postgresql.conf
 $2/pg_ctl -D . -l log -o "-k $0 -h '' -F" start || { cat log; false; }
 until $2/pg_isready -qh $0; do test -e postmaster.pid || { cat log; false; }; sleep 0.1; done`,
		dir, b.backup, bin, c.restoreCommand(c.layout, dir), b.timeline)
	defer c.tool("sh", "-ec", `$1/pg_ctl -D $0 -m immediate stop; rm -r $0`, dir, bin)
	found := strings.Fields(c.query(dir, "SELECT id FROM traffic"))
	missing := slices.DeleteFunc(slices.Clone(acknowledged), func(id int64) bool { return slices.Contains(found, fmt.Sprint(id)) })
	assert.Empty(c.t, missing, "the archive of PostgreSQL %s, timeline %s, lacks %d of %d commits", b.major, b.timeline, len(missing), len(acknowledged))
}

// awaitOldWAL waits until no node reports unarchived WAL of its old data.
func (c *cluster) awaitOldWAL() {
	c.tb.Helper()
	c.await("the old WAL to be archived", func(context.Context) error {
		if text := c.Must("n1", "list"); strings.Contains(text, "unarchived_wal") {
			return errors.New(text)
		}
		return nil
	})
}

// event performs an upgrade, a restore or a rollback while clients write, and then runs every check. It
// returns the errors of the clients.
func (c *busyCluster) event(perform func(*traffic.Traffic)) error {
	c.t.Helper()
	clients := c.startTraffic()
	before := c.branch("")
	clients.AwaitWrites()
	perform(clients)
	c.awaitSettled()
	c.awaitOldWAL()
	var switched time.Time
	require.NoError(c.t, switched.UnmarshalJSON([]byte(c.sql("SELECT to_json(pg_postmaster_start_time())"))))
	backup := before.backup
	if c.sql("SELECT current_setting('server_version_num')::int / 10000") != before.major {
		backup = ""
		c.stanza(c.layout, "stanza-upgrade")
	}
	after := c.branch(backup)
	pause, failures := clients.Stop()
	c.t.Logf("from PostgreSQL %s to %s with a pause of %.1f s", before.major, after.major, pause.Seconds())
	c.Must(c.awaitSettled().Leader, "check", "--archive")
	c.requireIntact()
	c.requireRecoverable(before, clients.Acknowledged(time.Time{}, switched))
	c.requireRecoverable(after, clients.Acknowledged(switched, time.Now()))
	return failures
}

// finish runs a command with --finish, and waits until no old data is left on any volume.
func (c *cluster) finish(command string, options ...string) {
	c.tb.Helper()
	c.Must("n1", append([]string{command, "--finish", "--yes"}, options...)...)
	current := c.tool("cat", "data/PG_VERSION")
	c.await("the old data to be deleted", func(context.Context) error {
		const script = `find ../n? -name '*former-*' -o -name '*.made*' -o -name '*.seed' -o -name 'PG_1*' ! -name "PG_$0_*" 2>/dev/null | head -n 5`
		if left := c.tool("sh", "-c", script, current); left != "" {
			return errors.New(left)
		}
		return nil
	})
}
