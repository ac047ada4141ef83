package lifecycle_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
)

// manualParts lists the parts of TestManual. Each part has its own cluster, and must run every
// command in its sections.
var manualParts = []struct {
	name     string
	run      func(*operator)
	sections []string
}{
	{"install", (*operator).followInstallation, []string{
		"install.md: Installing the package", "install.md: Creating a cluster", "install.md: Connecting",
		"witnesses.md: Creating a cluster with a witness", "operations.md: Adding a node or renewing a certificate",
		"install.md: Fedora and RHEL", "install.md: Without a package", "manual-setup.md: Preparing a host",
		"install.md: Installing the module", "install.md: Starting over",
	}},
	{"package", (*operator).followPackageUpgrade, []string{
		"install.md: Upgrading pghad", "CHANGELOG.md: Corrupt replicas after a major upgrade",
		"install.md: Customizing the systemd unit", "install.md: Removing the package",
	}},
	{"routine", (*operator).followRoutine, []string{
		"operations.md: Routine operations", "operations.md: Troubleshooting", "runbooks.md: `unreadable_record`",
		"operations.md: Maintenance mode",
	}},
	{"stop", (*operator).followClusterStop, []string{"operations.md: Stopping and starting a cluster"}},
	{"nodes", (*operator).followNodeChanges, []string{"operations.md: Managing nodes"}},
	{"majority", (*operator).followMajorityLoss, []string{
		"runbooks.md: Lost majority", "runbooks.md: If a lost host returns",
	}},
	{"preserved", (*operator).followPreserved, []string{"runbooks.md: `preserved`"}},
	{"pgbackrest", (*operator).followPgBackRest, []string{"backup.md: Backups with pgBackRest", "restore.md: Point-in-time recovery", "restore.md: Offline restores and undo"}},
	{"salvage", (*operator).followSalvage, nil},
	{"basebackup", (*operator).followBaseBackup, []string{
		"backup.md: Backups with pg_basebackup", "backup.md: Testing a backup", "install.md: Deleting a cluster from the store",
		"CHANGELOG.md: Gaps in the archive",
	}},
	{"disaster", (*operator).followDisaster, []string{"backup.md: Turning on archiving", "restore.md: Disaster recovery"}},
	{"upgrade", (*operator).followUpgrades, []string{
		"upgrade.md: Minor version upgrades", "upgrade.md: Offline upgrades",
		"upgrade.md: Operating system upgrades",
	}},
	{"rollback", (*operator).followRollback, []string{"upgrade.md: Major version upgrades", "upgrade.md: Rolling back a major upgrade"}},
}

// TestManual runs the commands of manualPages and manualSections as they are written, as a user with
// sudo at a terminal, while a client writes. Each part has its own process, because they all use the
// addresses in those pages.
func TestManual(t *testing.T) { //nolint:tparallel // Delegate makes the subtests parallel
	t.Parallel()
	prove.Only(t, "manual")
	for _, part := range manualParts {
		t.Run(part.name, func(t *testing.T) {
			if testbed.Delegate(t) {
				return
			}
			o := newOperator(t)
			part.run(o)
			count := 0
			for _, title := range part.sections {
				count += len(o.ran[title])
				for _, line := range o.sections[title].commands {
					if reason, listed := notRun[line]; listed {
						t.Logf("did not run %q: %s", line, reason)
					} else if !slices.Contains(o.ran[title], line) {
						t.Errorf("%s: the test does not run %q; run it, or add it to notRun", title, line)
					}
				}
			}
			t.Logf("ran %d commands", count)
		})
	}
}

func (o *operator) followInstallation() {
	db1, db2, db3 := o.createCluster()
	o = o.in("install.md: Installing the package")
	o.contains(o.run(db1, "sha256sum"), ".deb: OK")
	o.must(db1, "test", "-s", "/usr/share/doc/pghad/docs/runbooks.md")
	for _, page := range []string{"man pghad", "man pghad-switchover", "man pghad.yaml"} {
		o.contains(o.run(db1, page), strings.ToUpper(strings.TrimPrefix(page, "man "))+"(")
	}

	o = o.in("install.md: Connecting")
	for fragment, want := range map[string]string{"--driver libpq": "f", "--role replica": "t"} {
		o.equal(want, o.typeLine(db3, "psql '"+o.run(db2, fragment)+"' -Atc 'SELECT pg_is_in_recovery()'"))
	}
	o.contains(o.run(db2, "pghad psql"), "in recovery: false")
	o.verifyWebLogin(db2, o.run(db2, "api-password"))
	for _, n := range o.nodes {
		o.editFile(n, "  hba:\n", "  hba:\n    - hostssl all all 10.1.0.0/16 scram-sha-256\n")
	}
	o.run(db2, "pghad reload")
	for _, n := range o.nodes {
		o.until(n.name+" to have the new rule", func() error {
			return o.expect(n, "SELECT count(*) FROM pg_hba_file_rules WHERE address = '10.1.0.0'", "1")
		})
	}

	db4, w := o.installHost("db4", 14), o.installHost("w", 15)
	w.witness = true
	o.in("manual-setup.md: Preparing a host").run(db4, "systemctl disable")
	o.equal("inactive", o.must(db4, "systemctl", "show", "--value", "--property=ActiveState", defaultUnit))
	o = o.in("operations.md: Adding a node or renewing a certificate")
	for _, n := range []*node{db4, w} {
		o.run(db1, n.name+"=")
		o.nodes = append(o.nodes, n)
		o.run(db1, "pghad wait")
		o.awaitHealthy()
	}
	before := o.must(db2, "cat", "/etc/pghad/node.crt")
	o.run(db1, "--ssh db2", " --ssh", "")
	o.in("install.md: Creating a cluster").run(db1, "pghad join")
	if o.must(db2, "cat", "/etc/pghad/node.crt") == before {
		o.check(errors.New("db2 has its old certificate"))
	}
	o.verifyCertificates()
	o.verifyLedger()
	o.run(db1, "--zone west")
	o.until("db2 to be in its zone", func() error {
		view, err := o.list(db1)
		if listed, _ := view.Node("db2"); listed.Zone != "west" {
			return errors.Join(err, fmt.Errorf("its zone is %q", listed.Zone))
		}
		return nil
	})

	o.destroy(db4, w)
	o.in("install.md: Starting over").runOn(o.nodes, "pghad reset")
	db3.name, db3.witness = "w", true
	o.in("witnesses.md: Creating a cluster with a witness").run(db1, "pghad init")
	o.awaitHealthy()
}

func (o *operator) followPackageUpgrade() {
	db1, db2, db3 := o.createCluster()
	mainPID := func(n *node) string { return o.must(n, "systemctl", "show", "--value", "--property=MainPID", "pghad") }
	before := mainPID(db1)

	// This editor adds a setting whose effect is easy to observe.
	o.check(os.WriteFile(db1.path("/usr/local/bin/editor"), []byte("#!/bin/sh\nprintf '[Service]\\nOOMScoreAdjust=100\\n' >\"$1\"\n"), 0o755))
	o.in("install.md: Customizing the systemd unit").run(db1, "systemctl edit")

	o = o.in("install.md: Upgrading pghad")
	for _, n := range o.nodes {
		o.must(n, "sh", "-c", "dpkg --install /home/admin/pghad_*.deb")
	}
	o.equal(before, mainPID(db1))
	o.restartAgents()
	o.contains(o.run(db2, "pghad list"), "db3")
	o.equal("100", o.must(db1, "cat", "/proc/"+mainPID(db1)+"/oom_score_adj"))

	o = o.in("CHANGELOG.md: Corrupt replicas after a major upgrade")
	version := "/" + o.must(db1, "cat", dataDir+"/PG_VERSION") + "/"
	o.run(o.primary(), "pg_amcheck", "/18/", version)
	replica := o.nodes[slices.IndexFunc(o.nodes, func(n *node) bool { return n != o.primary() })]
	o.run(db1, "pghad reinit", "NODE", replica.name)
	o.awaitHealthy()
	o.run(replica, "pg_amcheck", "/18/", version, " --install-missing", "")

	o = o.in("install.md: Removing the package")
	if o.primary() != db3 {
		o.pghad(db1, "switchover --yes --to db3")
		o.awaitHealthy()
	}
	o.run(db3, "apt remove")
	o.must(db3, "sh", "-c", "test -e "+configFile+" -a -e "+dataDir+"/PG_VERSION -a ! -e /usr/bin/pghad")
	o.run(db1, "pghad remove", "NODE", db3.name)
	o.destroy(db3)
	o.verifyLedger()
}

// followClusterStop stops and starts the whole cluster while the client keeps writing.
func (o *operator) followClusterStop() {
	db1, _, db3 := o.createCluster()
	o.must(db1, "pghad", "switchover", "--yes", "--to", db3.name) // The first name would win a tie anyway.
	o.awaitHealthy()
	o = o.in("operations.md: Stopping and starting a cluster")
	nodes := o.primaryLast()
	primary := nodes[len(nodes)-1]
	directory, err := o.query(primary, "SHOW data_directory")
	o.check(err)
	o.runOn(nodes, "systemctl stop")
	controlData := "/usr/lib/postgresql/" + strconv.Itoa(o.major) + "/bin/pg_controldata"
	o.contains(o.must(primary, controlData, directory[0]), "shut down")

	o.runOn([]*node{primary, nodes[1]}, "systemctl start")
	o.until("a leader", func() error { return o.expect(primary, "SELECT pg_is_in_recovery()", "f") })
	o.run(nodes[0], "systemctl start")
	o.verifyLedger()
	o.equal(primary.name, o.primary().name)
}

func (o *operator) followRoutine() {
	db1, db2, db3 := o.createCluster()
	o = o.in("operations.md: Routine operations")
	for _, command := range []string{"pghad list", "pghad topology", "pghad why"} {
		o.contains(o.run(db2, command), "db3")
	}
	o.contains(o.run(db1, "pghad psql"), "in recovery: false")
	o.run(db3, "--to NODE", "NODE", db2.name)
	o.equal(db2.name, o.primary().name)
	o.contains(o.run(db3, "pghad history"), "db2")
	o.awaitHealthy()
	o.run(db3, "--at", "NODE", db3.name)
	o.contains(o.pghad(db1, "list"), "03:00")
	o.pghad(db1, "switchover --cancel --yes")

	o.run(db1, "edit-config")
	for _, n := range o.nodes {
		o.check(o.expect(n, "SHOW work_mem", "64MB"))
	}
	o.run(db1, "edit-config", "work_mem", "shared_buffers")
	o.run(db1, "--pending")
	for _, n := range o.nodes {
		o.check(o.expect(n, "SHOW shared_buffers", "64MB"))
	}
	o.verifyRestart(func() { o.run(db1, "pghad restart") }, o.nodes...)

	o.run(db2, "pghad switchover")
	o.check(o.expect(o.primary(), "SELECT inet_server_addr() <> '"+db2.address+"'", "t"))
	o.awaitHealthy()
	o.run(db2, "systemctl stop")
	o.awaitWrite()
	o.run(db2, "systemctl start")
	o.awaitHealthy()

	o.in("operations.md: Maintenance mode").run(db1, "maintenance enable")
	o.contains(strings.ToLower(o.pghad(db3, "list")), "maintenance")
	o.in("operations.md: Maintenance mode").run(db1, "maintenance disable")
	o.verifyHealth(0)
	o.verifyRestart(func() { o.run(db1, "pghad reinit", "NODE", db2.name) }, db2)
	o.verifyLedger()

	o = o.in("operations.md: Troubleshooting")
	o.contains(o.run(db1, "pghad why"), "db2")
	o.contains(o.run(db1, "journalctl"), "pghad[")
	o.runOn(o.nodes, "pghad check")
	require.NotContains(o.t, o.run(db1, "pghad report"), "warning")
	report := o.must(db1, asAdmin("tar -xzOf pghad-report-*.tar.gz")...)
	for _, text := range []string{"/service/orders/quorum", "pghad[", "(PostgreSQL) 15", "database system is ready"} {
		o.contains(report, text)
	}
	for _, file := range []string{"api-password", "replication-password", "database-password"} {
		require.NotContains(o.t, report, o.secret(db1, file))
	}

	o = o.in("runbooks.md: `unreadable_record`")
	for _, value := range []string{"corrupt", ""} {
		o.run(db1, "etcdctl", "KEY", "/service/orders/maintenance", "VALUE", value)
		o.until("the problems to match the record", func() error {
			view, err := o.list(db2)
			if warned := slices.ContainsFunc(view.CodedProblems, func(w pg.Warning) bool { return w.Code == "unreadable_record" }); warned != (value != "") {
				return errors.Join(err, fmt.Errorf("the problems are %v", view.CodedProblems))
			}
			return err
		})
	}
	o.verifyLedger()
}

func (o *operator) followNodeChanges() {
	db1, db2, db3 := o.createCluster()
	o = o.in("operations.md: Managing nodes")
	adding := o.in("operations.md: Adding a node or renewing a certificate")
	join := func(n *node) {
		if n != db1 {
			o.typeLine(db1, fmt.Sprintf("scp %s.bundle %s: && rm %[1]s.bundle", n.name, n.address))
		}
		o.run(n, "pghad join", "NODE", n.name)
		o.typeLine(n, "rm "+n.name+".bundle")
	}
	move := func(n *node, address string) {
		host, _ := n.machine.(*container) // the manual needs systemd
		host.address, n.address = address, address
		o.check(host.assign(o.t.Context()))
	}
	enroll := func(reader *operator, n *node, bundleCommand string) {
		reader.run(db1, bundleCommand, " --ssh", "") // followInstallation covers --ssh
		join(n)
		o.started(n)
		o.verifyLedger()
	}
	db4, w := o.installHost("db4", 14), o.installHost("w", 15)
	w.witness = true
	enroll(adding, db4, "db4=")
	enroll(adding, w, "--witness")
	o.run(db4, "remove db4")
	o.equal("disabled\ninactive", o.must(db4, "sh", "-c", "systemctl is-enabled pghad; systemctl is-active pghad; true"))
	o.destroy(db4)
	o.verifyLedger()

	o.destroy(db3)
	db3 = o.installHost("db3", 13)
	enroll(o, db3, "bundle db3")
	o.destroy(db3)
	db3 = o.installHost("db3", 23)
	enroll(o, db3, "bundle db3=")

	move(db2, "10.0.0.22")
	enroll(o, db2, "bundle db2")

	o.survive(db3)
	o.until("db3 to be absent", func() error {
		view, err := o.list(db1)
		if listed, _ := view.Node("db3"); listed.State != "absent" {
			return errors.Join(err, fmt.Errorf("its state is %q", listed.State))
		}
		return nil
	})
	o.run(db1, "remove db3")
	o.verifyLedger()

	moved := []*node{db1, db2, w}
	for _, n := range moved {
		o.cutPower(n)
	}
	for i, n := range moved {
		move(n, fmt.Sprintf("10.0.0.%d", 111+i))
	}
	o.boot(moved...)
	o.run(db1, "readdress", "10.8.0.", "10.0.0.1", "db3", w.name) // The test has one network.
	for _, n := range moved {
		join(n)
	}
	o.verifyLedger()
}

// followMajorityLoss cuts off the primary and a replica, which continue as a second cluster.
func (o *operator) followMajorityLoss() {
	db1, db2, db3 := o.createCluster()
	o.pghad(db1, "switchover --yes --to db2")
	o.awaitHealthy()
	replicated := o.client.snapshot()
	o.verifyLedger()
	lost := []*node{db2, db3}
	connectLost := func(bridge string) {
		for _, n := range lost {
			host, _ := n.machine.(*container) // the manual needs systemd
			o.check(shell(o.t.Context(), `ip link set "$1" master "$2"`, host.name, bridge))
		}
	}
	o.check(shell(o.t.Context(), "ip link add lost type bridge; ip link set lost up"))
	defer func() { o.check(shell(o.t.Context(), "ip link delete lost")) }()
	connectLost("lost")
	o.nodes = []*node{db1}
	o.client.mayLoseSince(replicated)
	o.until("the lost hosts to commit a row", func() error {
		_, err := o.try(db2, append(asPostgres("pghad psql -- -d orders -c"), "INSERT INTO ledger VALUES (-7) ON CONFLICT DO NOTHING")...)
		return err
	})

	o = o.in("runbooks.md: Lost majority")
	o.run(db1, "store repair")
	o.until("an election", func() error {
		view, err := o.list(db1)
		if view.Verdict.Code != clusterstate.Electing {
			return errors.Join(err, errors.New(view.Verdict.Text))
		}
		return nil
	})
	o.contains(o.run(db1, "pghad why"), "pghad failover")
	o.run(db1, "pghad failover")
	o.run(db1, "strict=false")
	o.updateClient()
	o.awaitWrite()
	o.run(db1, "strict=true")

	o = o.in("runbooks.md: If a lost host returns")
	site, _ := o.site.(*containers) // the manual needs systemd
	connectLost(site.bridge)
	o.until("db2 to be a stray node", func() error {
		view, err := o.list(db2)
		if !slices.ContainsFunc(view.Health.Warnings, func(w pg.Warning) bool { return w.Code == "stray" }) {
			return errors.Join(err, fmt.Errorf("the warnings are %v", view.Health.Warnings))
		}
		return nil
	})
	o.run(db2, "pghad list")
	o.run(db2, "systemctl stop")
	o.run(db2, "pghad open", "TABLE", "ledger")
	o.contains(o.must(db2, "cat", "/home/admin/rows.sql"), "\n-7\n")
	o.runOn(lost, "pghad reset")
	for _, n := range lost { // An earlier removal would have kept them from registering as strays.
		o.pghad(db1, "remove --yes "+n.name)
	}
	for _, n := range lost {
		o.enroll(n)
	}
	o.verifyLedger()
}

func (o *operator) followPgBackRest() {
	repo := o.createClusterWithPgBackRest(o.createCluster)
	o.in("backup.md: Backups with pgBackRest").backUpOn(repo, "orders backup")
	o.restoreToTime()
}

// createClusterWithPgBackRest creates a cluster that archives to a repository host, and returns that
// host.
func (o *operator) createClusterWithPgBackRest(create func() (_, _, _ *node)) *node {
	o.prepareImage(`ln -s "$1/pgbackrest/usr/bin/pgbackrest" usr/bin; chroot . install -d -o postgres -g postgres /var/log/pgbackrest`)
	create()
	repo := o.newHost("repository", "10.0.0.20")
	o = o.in("backup.md: Backups with pgBackRest")
	files := o.sections[o.title].files
	o.run(repo, "ssh-keygen")
	o.connectRepository(repo)
	o.run(repo, "install -d")
	servers, _, _ := strings.Cut(files[0], fmt.Sprintf("pg%d-host", len(o.servers())+1))
	o.check(os.WriteFile(repo.path("/etc/pgbackrest.conf"), []byte(servers), 0o644))
	o.run(repo, "stanza-create")
	o.enableArchiving(files[2])
	return repo
}

// connectRepository sets up pgBackRest on the database servers.
func (o *operator) connectRepository(repo *node) {
	o = o.in("backup.md: Backups with pgBackRest")
	authorize := func(from, to *node) {
		o.must(to, append(asPostgres("sh -c"), `echo "$0" >>~/.ssh/authorized_keys`, o.run(from, ".pub"))...)
		o.run(from, "ssh 10.0.0.20", repo.address, to.address)
	}
	for _, n := range o.servers() {
		o.run(n, "ssh-keygen")
		authorize(n, repo)
		authorize(repo, n)
		o.check(os.WriteFile(n.path("/etc/pgbackrest.conf"), []byte(o.sections[o.title].files[1]), 0o644))
	}
}

// followDisaster backs up two database servers and a witness while the replica is down, loses all
// hosts, and recovers on new ones with new addresses, from the repository alone.
func (o *operator) followDisaster() {
	var db1, db2, w *node
	repo := o.createClusterWithPgBackRest(func() (_, _, _ *node) {
		db1, db2, w = o.installHost("db1", 11), o.installHost("db2", 12), o.installHost("w", 13)
		w.witness, o.nodes, o.authority = true, []*node{db1, db2, w}, db1
		o.installBundles(db1, o.in("witnesses.md: Creating a cluster with a witness").run(db1, "pghad init", " --ssh", ""))
		o.awaitHealthy()
		o.verifyPrivileges()
		o.sql(db1, "CREATE TABLE ledger (id int PRIMARY KEY); ALTER TABLE ledger OWNER TO orders")
		o.startClient()
		return db1, db2, w
	})
	o.must(db1, "pghad", "edit-config", "--yes", "--wait", "--set", "postgres.parameters.work_mem=16MB",
		"--set", "postgres.hba=hostssl all postgres all cert\nhostssl orders orders 10.0.0.0/24 scram-sha-256")
	o.survive(db2)
	o.in("backup.md: Backups with pgBackRest").backUpOn(repo, "orders backup")
	o.awaitWrite()
	archived := o.client.snapshot()
	o.pghad(db1, "check --archive")
	before := o.restorableSettings(db1)
	password := o.secret(db1, "database-password") // The application knows it.
	o.destroy(db1, w)
	o.client.mayLoseSince(archived)

	db1 = o.installHost("db1", 21)
	o.nodes, o.authority = []*node{db1, o.installHost("db2", 22), o.installHost("db3", 23)}, db1
	o.connectRepository(repo)
	settings := o.sections["backup.md: Backups with pgBackRest"].files[2]
	o.must(db1, "sh", "-ec", `printf %s "$0" >/home/admin/backup.yaml; printf %s "$1" >/home/admin/password`, settings, password)
	began := time.Now()
	o.in("restore.md: Disaster recovery").run(db1, "db3=10.0.0.23", "--ssh", "--database-password password --ssh")
	o.t.Logf("recovered in %.0f s", time.Since(began).Seconds())
	o.verifyLedger()
	o.equal(before, o.restorableSettings(o.primary()))
	o.pghad(o.primary(), "check --archive")
}

// backUpOn runs a backup command on the repository host.
func (o *operator) backUpOn(repo *node, fragment string) {
	o.sql(o.primary(), "CHECKPOINT") // so that the backup's own checkpoint, which is throttled, has little to do
	o.run(repo, fragment)
}

// addArchiving adds the manual's archive settings to every database server.
func (o *operator) addArchiving(settings string) {
	archive, backup, _ := strings.Cut(settings, "\nbackup:")
	for _, n := range o.servers() {
		o.editFile(n, "\npostgres:\n", "\nbackup:"+backup+archive+"\n")
	}
}

// enableArchiving adds those settings and puts them into effect.
func (o *operator) enableArchiving(settings string) {
	o.addArchiving(settings)
	primary := o.primary()
	for _, command := range []string{"reload", "restart", "--archive"} {
		o.in("backup.md: Turning on archiving").run(primary, command)
	}
	o.awaitHealthy()
	for _, n := range o.servers() {
		o.until("the default of archive_timeout", func() error {
			return o.expect(n, "SELECT current_setting('archive_mode') || ' ' || current_setting('archive_timeout')", "on 5min")
		})
	}
}

// restoreToTime restores the cluster online to a time that is too early, then offline to a later
// one, and undoes both.
func (o *operator) restoreToTime() {
	o = o.in("restore.md: Point-in-time recovery")
	// pgBackRest records the end of a backup in seconds, and the target must be later.
	o.sql(o.primary(), "SELECT pg_sleep(2)")
	point := func() (target string, atTarget rows) {
		o.client.paused(func() {
			target, atTarget = time.Now().UTC().Format("2006-01-02 15:04:05.000000+00"), maps.Clone(o.client.rows)
		})
		o.awaitWrite()
		return target, atTarget
	}
	early, atEarly := point()
	target, atTarget := point()
	marked := o.markOldData()
	o.run(o.primary(), "--time", "2026-05-04 13:59:00+02", early)
	latest := o.client.discardOld(marked, atEarly)
	o.verifyLedger()
	o = o.in("restore.md: Offline restores and undo")
	for _, command := range []string{"--time", "--undo"} {
		nodes := o.primaryLast()
		primary := nodes[len(nodes)-1]
		o.runOn(nodes, "systemctl stop")
		o.run(primary, command, "2026-05-04 13:59:00+02", target)
		o.client.rewind(map[string]rows{"--time": atTarget, "--undo": latest}[command])
		o.runOn(append([]*node{primary}, o.others(primary)...), "systemctl start")
		o.verifyLedger()
	}
	o.in("restore.md: Point-in-time recovery").run(o.pick(), "--finish")
	o.awaitNoOldData()
}

func (o *operator) followBaseBackup() {
	db1, db2, _ := o.createCluster()
	o = o.in("backup.md: Backups with pg_basebackup")
	o.run(db1, "install -d")
	o.enableArchiving(o.sections[o.title].files[0])
	if o.primary() == db2 {
		o.pghad(db1, "switchover --yes --to db1")
	}
	o.awaitHealthy()
	o.run(db1, "pg_basebackup")
	o.in("CHANGELOG.md: Gaps in the archive").run(o.primary(), "check --archive")
	o.testBackup()

	o.stop(o.primaryLast()...)
	o.in("install.md: Deleting a cluster from the store").runOn(o.nodes, "pghad forget")
	o.must(db1, "sh", "-c", "test -e "+dataDir+"/PG_VERSION -a ! -e "+dataDir+".etcd/member")
}

// useCachedPostgres replaces Debian's PostgreSQL, whose minor release can be too new for the
// pg_upgrade in the cache.
func (o *operator) useCachedPostgres() {
	o.prepareImage(`rm -r usr/lib/postgresql/15; ln -s "$1/postgres/15" usr/lib/postgresql`)
}

// upgradeData follows an offline upgrade until pghad has to be started again, and returns the primary.
func (o *operator) upgradeData(major int) *node {
	o.installPostgres(major)
	primary := o.primary()
	for _, command := range []string{"--check", "maintenance enable", "systemctl stop", "upgrade --yes"} {
		o.run(primary, command)
	}
	return primary
}

// followUpgrades cancels an upgrade to PostgreSQL 17 before it takes effect, and then completes one.
func (o *operator) followUpgrades() {
	o.useCachedPostgres()
	o.createCluster()
	o.verifyRestart(func() { o.in("upgrade.md: Minor version upgrades").run(o.pick(), "pghad restart") }, o.nodes...)

	o = o.in("upgrade.md: Offline upgrades")
	primary := o.upgradeData(17)
	for _, command := range []string{"--undo", "systemctl start", "pghad list", "maintenance disable"} {
		o.run(primary, command)
	}
	o.verifyLedger()

	primary = o.upgradeData(17)
	o.start(primary)
	o.major = 17
	o.verifyLedger()
	o.in("upgrade.md: Major version upgrades").run(o.pick(), "--finish")
	o.awaitNoOldData()

	o.sql(primary, "CREATE COLLATION outdated (provider = icu, locale = 'de', version = '1'); CREATE TABLE names (name text COLLATE outdated UNIQUE)")
	o.linkSocket(primary)
	o.contains(o.in("upgrade.md: Operating system upgrades").run(primary, "collations.sql"), "REINDEX INDEX CONCURRENTLY public.names_name_key;")
}

// linkSocket lets the client programs in the cache find the server. Unlike Debian's, they look for
// the socket in /tmp.
func (o *operator) linkSocket(n *node) {
	o.must(n, asPostgres("ln -s /run/postgresql/.s.PGSQL.5432 /tmp")...)
}

// followRollback upgrades a cluster with pgBackRest to PostgreSQL 18, and rolls the upgrade back.
func (o *operator) followRollback() {
	o.useCachedPostgres()
	repo := o.createClusterWithPgBackRest(o.createCluster)
	o = o.in("upgrade.md: Major version upgrades")
	o.installPostgres(18)
	primary := o.primary()
	o.run(o.pick(primary), "--to 18")
	beforeUpgrade := o.client.oldRows(func(m dataMark) bool { return m.major < 18 })
	o.major = 18
	o.contains(o.pghad(primary, "list"), "PostgreSQL 15 becomes 18")
	o.verifyLedger()
	o.until("the statistics", func() error {
		return o.expect(primary, "SELECT analyze_count > 0 FROM pg_stat_user_tables WHERE relname = 'ledger'", "t")
	})
	o.run(repo, "stanza-upgrade")
	o.backUpOn(repo, "--type=full")

	keeper := o.keeper()
	back := o.in("upgrade.md: Rolling back a major upgrade")
	back.runOn(o.primaryLast(), "systemctl stop")
	back.run(keeper, "--undo")
	o.client.rewind(beforeUpgrade)
	back.runOn(append([]*node{keeper}, o.others(keeper)...), "systemctl start")
	o.major = firstMajor
	o.verifyLedger()
	o.run(repo, "stanza-upgrade")
	o.backUpOn(repo, "--type=full")
	o.run(o.pick(), "--finish")
	o.awaitNoOldData()
}
