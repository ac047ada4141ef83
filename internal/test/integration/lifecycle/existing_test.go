package lifecycle_test

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	debianData = "/var/lib/postgresql/15/main"
	debianLog  = "/var/log/postgresql/postgresql-15-main.log"
	// existingSQL creates the application, and a backup role with the name of pghad's usual role.
	existingSQL = `psql -qv ON_ERROR_STOP=1 <<'END'
		SET password_encryption = md5;
		CREATE ROLE orders LOGIN PASSWORD 'shop'; CREATE ROLE replicator LOGIN REPLICATION PASSWORD 'backup'; CREATE ROLE admin LOGIN;
		CREATE DATABASE orders OWNER orders; ALTER SYSTEM SET random_page_cost = 1.5;
		\c orders
		CREATE EXTENSION hstore; CREATE TABLE ledger (id int PRIMARY KEY); ALTER TABLE ledger OWNER TO orders;
		CREATE UNLOGGED TABLE scratch AS SELECT 1 AS id;
END
`
)

// script runs shell commands on a host as the user postgres.
func (o *operator) script(n *node, commands string) string {
	o.t.Helper()
	return o.must(n, append(asPostgres("PGHOST=/var/run/postgresql sh -ec"), commands)...)
}

// convertCommand returns the command in the manual.
func (o *operator) convertCommand() string {
	return documentedCommands(o.t, "docs/existing.md", "## Converting a server")[0]
}

// startOldClient starts an application that knows only db1.
func (o *operator) startOldClient() {
	var err error
	o.client.config, err = pgconn.ParseConfig("host=10.0.0.11 user=orders password=shop")
	o.check(err)
	ctx, cancel := context.WithCancel(o.t.Context())
	var writer sync.WaitGroup
	writer.Go(func() { o.client.run(ctx) })
	o.t.Cleanup(func() { cancel(); writer.Wait() })
	o.awaitWrite()
}

// longestWait returns the longest time without an acknowledged row during an action.
func (o *operator) longestWait(action func()) (longest time.Duration) {
	ctx, cancel := context.WithCancel(o.t.Context())
	var sampler sync.WaitGroup
	defer sampler.Wait()
	defer cancel()
	sampler.Go(func() {
		for last, at := 0, time.Now(); timectx.Pause(ctx, 10*time.Millisecond) == nil; {
			o.client.paused(func() {
				if longest = max(longest, time.Since(at)); o.client.acknowledged != last {
					last, at = o.client.acknowledged, time.Now()
				}
			})
		}
	})
	action()
	o.awaitWrite()
	return longest
}

// verifyRows compares the rows of the server on a host with the model.
func (o *operator) verifyRows(n *node) {
	o.t.Helper()
	o.awaitWrite()
	o.client.paused(func() {
		output, _, err := o.output(n, append(asPostgres("psql -h /var/run/postgresql orders -Atc"), "SELECT id FROM ledger")...)
		o.check(err)
		var found []int
		for value := range strings.FieldsSeq(output) {
			id, _ := strconv.Atoi(value) // the column is an integer
			found = append(found, id)
		}
		o.check(o.client.rows.compare(found))
	})
}

func (o *operator) cutPower(n *node) {
	m, _ := n.machine.(*container) // the operator's hosts are containers
	o.check(m.cutPower(o.t.Context()))
}

// TestExistingServer converts a production server on Debian, operates the cluster, and leaves pghad.
func TestExistingServer(t *testing.T) {
	prove.Only(t, "existing")
	if testbed.Delegate(t) {
		return
	}
	o := newOperator(t)
	o.prepareImage(`rm -r usr/lib/postgresql/15; ln -s "$1/postgres/15" usr/lib/postgresql
		ln -s "$1/pgbackrest/usr/bin/pgbackrest" usr/bin; chroot . install -d -o postgres -g postgres /var/log/pgbackrest
		echo '` + strings.ReplaceAll(pgBackRestConfig, dataDir, debianData) + `' >etc/pgbackrest.conf`)
	db1, db2, db3 := o.installHost("db1", 11), o.installHost("db2", 12), o.installHost("db3", 13)
	// An upgrade renames the data directory, which the image's file system does not allow.
	o.must(db1, "sh", "-ec", "pg_dropcluster --stop 15 main; pg_createcluster 15 main; systemctl start "+defaultUnit)
	o.script(db1, existingSQL+`cd /etc/postgresql/15/main
		psql orders -c 'CREATE TABLE ballast (id int, pad text) WITH (fillfactor = 10)' -c "INSERT INTO ballast SELECT generate_series(1, 131072), repeat('x', 500)"
		issue() { name=$1; shift; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=$name -keyout $name.key -out $name.crt "$@" 2>/dev/null; }
		issue company
		for name in db.example.com postgres; do
			issue $name -CA company.crt -CAkey company.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:$name
		done
		psql -c "ALTER SYSTEM SET ssl_cert_file = '$PWD/db.example.com.crt'" -c "ALTER SYSTEM SET ssl_key_file = '$PWD/db.example.com.key'"
		printf '%s\n' "listen_addresses = '*'" work_mem=16MB synchronous_commit=local archive_mode=on shared_preload_libraries=pg_stat_statements \
			"archive_command = 'pgbackrest --stanza=orders archive-push %p'" >conf.d/own.conf
		echo 'host all,replication all 10.0.0.0/24 md5' >>pg_hba.conf`)
	o.must(db1, "systemctl", "restart", defaultUnit)
	o.script(db1, "pgbackrest --stanza=orders stanza-create; pgbackrest --stanza=orders backup")
	const settings = "SELECT current_setting('work_mem') || current_setting('random_page_cost') || current_setting('pg_stat_statements.max') || ('a=>b'::hstore -> 'a')"
	oldClients := func() {
		t.Helper()
		o.equal("16MB1.55000b", o.must(db1, asAdmin(`psql -h /var/run/postgresql orders -Atc "`+settings+`"`)...))
		o.script(db1, `psql 'host=10.0.0.11 user=replicator password=backup replication=true' -c IDENTIFY_SYSTEM
			psql 'hostaddr=10.0.0.11 host=db.example.com user=orders password=shop sslmode=verify-full sslrootcert=/etc/postgresql/15/main/company.crt' -c ''
			pgbackrest --stanza=orders check`)
		o.verifyRows(db1)
	}
	o.startOldClient()
	oldClients()

	restart := o.longestWait(func() { o.must(db1, "systemctl", "restart", defaultUnit) })
	o.must(db1, "truncate", "--size=0", debianLog)
	conversion := o.longestWait(func() { o.contains(o.typeLine(db1, o.convertCommand()), "synchronous_commit") })
	t.Logf("the client waited %.1f s for a restart, and %.1f s for the conversion", restart.Seconds(), conversion.Seconds())
	o.equal("1", o.must(db1, "grep", "-c", "ready to accept", debianLog))
	o.nodes = []*node{db1, db2, db3}
	// Debian's package does this for a minor upgrade. Only an active unit can be reloaded.
	o.must(db1, "sh", "-ec", `systemctl stop "$0"; systemctl start postgresql; systemctl reload "$0"`, defaultUnit)
	oldClients()
	o.typeLine(db1, "! sudo pg_ctlcluster 15 main restart --skip-systemctl-redirect && "+o.convertCommand())
	o.contains(o.typeLine(db2, `PGPASSWORD=shop psql "$(sudo pghad dsn --driver libpq) user=orders" -Atc 'SELECT 6 * 7'`), "42")
	// The issuer of the server's certificate must not be able to create a superuser.
	o.script(db1, `cd /etc/postgresql/15/main; ! psql -w 'host=10.0.0.11 sslmode=require sslcert=postgres.crt sslkey=postgres.key' -c ''`)

	healthy := func() {
		t.Helper()
		o.until("a healthy cluster without warnings", func() error {
			view, err := o.list(db2)
			if err == nil && (!view.Health.Healthy || len(view.Health.Warnings) > 0) {
				err = fmt.Errorf("%v", view.Health)
			}
			return err
		})
	}
	healthy()
	o.client.paused(func() {
		o.client.config, _ = pgconn.ParseConfig("host=10.0.0.11,10.0.0.12,10.0.0.13 user=orders password=shop target_session_attrs=read-write")
	})
	o.cutPower(db1)
	o.awaitWrite()
	o.contains(o.typeLine(db2, `sudo pghad psql -- -d orders -Atc "`+settings+`"`), "16MB1.55000b")
	o.boot(db1)
	healthy()
	for _, step := range []string{"ca", "all", "ca --finish"} {
		o.typeLine(db1, "sudo pghad rotate "+step+" --ssh")
	}
	o.restoreConverted()
	healthy()
	o.installPostgres(lastMajor)
	o.typeLine(db1, "sudo pghad upgrade --to 18")
	o.pgBackRest("stanza-upgrade")
	healthy()
	for _, n := range o.nodes { // The old package's script for a purge must keep the data.
		o.must(n, "sh", "-ec", `DEBIAN_FRONTEND=noninteractive DPKG_MAINTSCRIPT_PACKAGE=postgresql-15 /var/lib/dpkg/info/postgresql-15.postrm purge
			test -e "$0/PG_VERSION"`, debianData)
	}
	if o.primary() != db1 {
		o.typeLine(db1, "sudo pghad switchover --to db1")
	}
	o.typeLine(db2, "sudo pghad leave; test $? = 1")
	for _, line := range documentedCommands(t, "docs/existing.md", "## Leaving pghad") {
		o.typeLine(db1, line)
	}
	o.reboot(db1)
	o.awaitWrite()
	oldClients()
	o.must(db1, "systemctl", "is-active", "postgresql@18-orders")
	o.equal("0|on|", o.script(db1, `psql -Atc "SELECT count(*), current_setting('restart_after_crash'), current_setting('synchronous_standby_names') FROM pg_replication_slots"`))
}

// restoreConverted restores from the backup that was taken before the conversion.
func (o *operator) restoreConverted() {
	_, settings, _ := strings.Cut(o.sections["backup.md: Backups with pgBackRest"].files[2], "\nbackup:")
	for _, n := range o.nodes {
		o.editFile(n, "\npostgres:\n", "\nbackup:"+settings+"postgres:\n")
	}
	primary := o.primary()
	o.pghad(primary, "reload")
	o.client.paused(func() {
		target := time.Now().UTC().Format(time.RFC3339Nano)
		o.script(primary, "psql orders -c 'DROP TABLE ledger'")
		o.typeLine(primary, "sudo pghad restore --yes --time "+target)
	})
	o.verifyRows(primary)
	o.typeLine(primary, "sudo pghad restore --finish --yes")
}

// TestExistingInterrupted interrupts the command of a conversion at each step, and its systemd unit at
// a sample of the steps that the package handover tests. The database must serve after each.
func TestExistingInterrupted(t *testing.T) {
	prove.Only(t, "existing")
	if testbed.Delegate(t) {
		return
	}
	o := newOperator(t)
	db1, _, db3 := o.installHost("db1", 11), o.installHost("db2", 12), o.installHost("db3", 13)
	o.script(db1, existingSQL+`psql -c "ALTER SYSTEM SET listen_addresses = '*'"; echo 'host all orders 10.0.0.0/24 md5' >>/etc/postgresql/15/main/pg_hba.conf`)
	o.must(db1, "systemctl", "restart", defaultUnit)
	o.startOldClient()
	convert := o.convertCommand() + " --yes"

	const library, files = "/usr/lib/postgresql/15/lib/hstore.so", "find /etc /home /var/lib/postgresql -maxdepth 3 | sort | md5sum"
	before := o.must(db1, "sh", "-c", files)
	o.must(db3, "mv", library, library+".off")
	o.script(db3, "psql -c 'CREATE TABLE precious ()'")
	output := o.typeLine(db1, convert+"; test $? = 1")
	o.contains(output, library)
	o.contains(output, debianData)
	o.must(db3, "mv", library+".off", library)
	o.script(db3, "psql -c 'DROP TABLE precious' -c CHECKPOINT")
	o.typeLine(db1, convert+" --check")
	o.equal(before, o.must(db1, "sh", "-c", files))
	o.verifyRows(db1)

	phase := func(name string) string { return `grep -qs '"phase": "` + name + `"' /etc/pghad/handover.json` }
	// killWhen kills the command and the handover as soon as a condition holds.
	killWhen := func(condition string) {
		t.Helper()
		o.must(db1, "timeout", "120", "sh", "-c", `until `+condition+`; do sleep 0.01; done
			for p in $(grep -lzxE 'handover|--existing' /proc/[0-9]*/cmdline | cut -d/ -f3); do kill -9 $p; done; true`)
	}
	begin := func() {
		o.must(db1, "systemd-run", "--uid=admin", "--working-directory=/home/admin", "sh", "-c", convert)
	}
	settled := func() {
		t.Helper()
		o.must(db1, "timeout", "120", "sh", "-c", "while test -e /etc/systemd/system/pghad-handover.service; do sleep 0.1; done")
		o.verifyRows(db1)
	}
	for _, step := range []string{phase("configuring"), "test -e " + configFile, phase("waiting"), "test ! -e /home/admin/db2.bundle"} {
		begin()
		killWhen(step)
		settled()
		o.must(db1, "systemctl", "is-active", defaultUnit)
	}

	// The power fails while a suspended process delays the shutdown.
	o.script(db1, `kill -STOP $(psql -Atc "SELECT pid FROM pg_stat_activity WHERE backend_type = 'logical replication launcher'")`)
	begin()
	killWhen("grep -qs 'waiting for process.*launcher' /etc/pghad/handover.json")
	o.cutPower(db1)
	o.boot(db1)
	settled()
	o.must(db1, "systemctl", "is-active", defaultUnit)

	// pghad creates the cluster, but cannot start the server.
	o.must(db1, "sh", "-c", `mv $0 $0.off; printf '#!/bin/sh\ntest -e %s && exit 1\nexec %s "$@"\n' $1 $0.off >$0; chmod +x $0`, "/usr/bin/pghad-guard", debianData+"/pghad.conf")
	begin()
	killWhen(phase("reverting"))
	settled()
	o.must(db1, "systemctl", "is-active", defaultUnit)
	o.must(db1, "mv", "/usr/bin/pghad-guard.off", "/usr/bin/pghad-guard")

	o.typeLine(db1, convert)
	o.nodes = o.hosts
	o.awaitHealthy()
	o.verifyRows(db1)

	// The result is an ordinary cluster.
	db4 := o.installHost("db4", 14)
	o.typeLine(db1, "sudo pghad bundle --ssh db4=10.0.0.14")
	o.nodes = o.hosts
	o.awaitHealthy()
	o.check(o.expect(db4, "SHOW random_page_cost", "1.5"))

	o.must(db1, "systemd-run", "pghad", "leave", "--yes")
	killWhen(phase("leaving"))
	settled()
	o.typeLine(db1, "sudo pghad leave && systemctl is-active "+defaultUnit)
}

// TestExistingByHand converts a server that pg_ctl has started with its configuration in the data
// directory. It has a standby, and the cluster gets a witness.
func TestExistingByHand(t *testing.T) {
	prove.Only(t, "existing")
	if testbed.Delegate(t) {
		return
	}
	o := newOperator(t)
	db1, db2, w := o.installHost("db1", 11), o.installHost("db2", 12), o.installHost("w", 13)
	w.witness = true
	o.must(db1, "sh", "-ec", "pg_dropcluster --stop 15 main; install -d -o postgres -m 700 /srv/data /srv/space")
	o.script(db1, `PATH=/usr/lib/postgresql/15/bin:$PATH; initdb -NA trust /srv/data; cd /srv/data
		echo orders >users; echo 'host all @users 10.0.0.0/24 md5' >>pg_hba.conf
		printf '%s\n' "listen_addresses = 'localhost,10.0.0.11'" "unix_socket_directories = '/var/run/postgresql, /tmp'" >>postgresql.conf
		pg_ctl start -D . -l ~/log -o '-c work_mem=7MB'
		`+existingSQL+`psql -c "CREATE TABLESPACE space LOCATION '/srv/space'"
		pg_basebackup -NRCS reports -c fast -D ~/standby -T /srv/space=$HOME/space -d 'host=127.0.0.1 user=replicator'
		pg_ctl start -D ~/standby -l ~/log -o '-p 5433 -c cluster_name=db2'`)
	o.startOldClient()
	convert := "sudo pghad init --existing --cluster orders --nodes db1=10.0.0.11,db2=10.0.0.12 --witness w=10.0.0.13"
	o.contains(o.typeLine(db1, convert+"; test $? = 1"), "--data-dir")
	convert += " --data-dir /srv/data"
	o.contains(o.typeLine(db1, convert+"; test $? = 1"), "application_name")
	o.script(db1, "/usr/lib/postgresql/15/bin/pg_ctl restart -D ~/standby -l ~/log -o '-p 5433'")

	// An unfinished conversion can be abandoned.
	o.typeLine(db1, convert+" && sudo pghad reset && rm *.bundle")
	o.installBundles(db1, o.typeLine(db1, convert))
	o.must(db1, "timeout", "60", "sh", "-c", "until pghad store members; do sleep 1; done")
	o.typeLine(db1, convert)
	o.nodes = o.hosts
	o.awaitHealthy()
	o.verifyRows(db1)
	for _, n := range []*node{db1, db2} {
		o.equal("7MB", o.must(n, asAdmin("psql -h /tmp -U postgres -Atc 'SHOW work_mem'")...))
	}
	o.sql(db1, "CREATE TABLE later ()")
	o.must(db1, "timeout", "60", "sh", "-c", "until psql -p 5433 -U postgres orders -c 'TABLE later'; do sleep 1; done")

	o.typeLine(db1, "sudo pghad leave")
	o.verifyRows(db1)
	o.equal("reports|1", o.script(db1, "psql orders -Atc 'SELECT slot_name, id FROM pg_replication_slots, scratch'"))
}

// TestLeave checks the defaults of a new cluster, and ends it while one node is down. The other nodes
// run the last release, and neither may become a primary.
func TestLeave(t *testing.T) {
	prove.Only(t, "existing")
	if testbed.Delegate(t) {
		return
	}
	o := newOperator(t)
	db1, db2, db3 := o.installHost("db1", 11), o.installHost("db2", 12), o.installHost("db3", 13)
	o.must(db3, "systemctl", "set-property", "pghad", "MemoryMax=1G")
	o.in("install.md: Creating a cluster").run(db1, "pghad init --ssh --cluster")
	o.startLedger(db1, db2, db3)
	o.check(o.expect(db3, "SELECT current_setting('shared_buffers') || ('É' ILIKE 'é')", "256MBtrue"))
	o.pghad(db1, "edit-config --yes --wait --set postgres.parameters.max_wal_size=333MB")
	o.equal("-900", o.must(db1, "systemctl", "show", "--value", "--property=OOMScoreAdjust", "pghad"))

	release := buildRelease(t, t.TempDir(), testbed.LastRelease)
	for _, n := range []*node{db2, db3} {
		o.stop(n)
		m, _ := n.machine.(*container) // the operator's hosts are containers
		o.check(m.installPghad(t.Context(), release))
		o.start(n)
		o.awaitHealthy()
	}
	o.cutPower(db3)
	o.typeLine(db1, "sudo pghad leave")
	o.check(o.expect(db1, "SHOW max_wal_size", "333MB"))
	o.boot(db3)
	o.until("the leader's lock to expire", func() error {
		if view, err := o.list(db3); err != nil || view.Leader != "" {
			return fmt.Errorf("the leader is %q: %w", view.Leader, err)
		}
		return nil
	})
	for _, command := range []string{"maintenance disable", "rebuild-records --yes", "failover --yes --allow-data-loss --candidate db2"} {
		_, _ = o.try(db2, strings.Fields("timeout 20 pghad "+command)...) // Only the roles matter.
	}
	o.check(timectx.Pause(t.Context(), 20*time.Second))
	for _, n := range []*node{db2, db3} {
		_, err := os.Stat(n.path(dataDir + "/standby.signal"))
		require.NoError(t, err)
	}
	o.verifyRows(db1)
}
