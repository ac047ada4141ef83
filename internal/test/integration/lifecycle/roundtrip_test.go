package lifecycle_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

const (
	roundTripPort = "5433"
	// receiverSlot is the slot of pg_receivewal. Debian's unit chooses this name.
	receiverSlot = "pg_receivewal_service"

	includedSettings = `listen_addresses = '*'
wal_level = logical
work_mem = 16MB
max_stack_depth = 16MB
archive_mode = on
archive_command = 'cp %p /backup/%f'
`
)

// dependentUnits are applications with Requires= and with BindsTo= on the server's unit.
var dependentUnits = []string{"shop-requires.service", "shop-bindsto.service"}

// packaging describes where a distribution's packages put a server.
type packaging struct {
	unit      string
	receiver  string // the unit of pg_receivewal
	binDir    string
	configDir string // contains pg_hba.conf and the included directory conf.d
}

// roundTrip is an operator whose production server runs on db1.
type roundTrip struct {
	*operator
	packaging
	db1, db2, db3 *node
	consumer      slowConsumer
}

// TestRoundTripOnDebian converts a server with Debian's layout, leaves pghad, and converts the
// server again. The commands must name everything that they change.
func TestRoundTripOnDebian(t *testing.T) {
	prove.Only(t, "existing")
	if testbed.Delegate(t) {
		return
	}
	r := newRoundTrip(t, packaging{
		unit:      defaultUnit + ".service",
		receiver:  "pg_receivewal@15-main.service",
		binDir:    "/usr/lib/postgresql/15/bin",
		configDir: "/etc/postgresql/15/main",
	})
	r.must(r.db1, "sh", "-ec", `pg_dropcluster --stop 15 main; pg_createcluster --port "$0" 15 main`, roundTripPort)
	r.travel()
}

// TestRoundTripOnPGDG is like TestRoundTripOnDebian, but with the paths and the unit of PGDG's
// packages for Red Hat.
func TestRoundTripOnPGDG(t *testing.T) {
	prove.Only(t, "existing")
	if testbed.Delegate(t) {
		return
	}
	r := newRoundTrip(t, packaging{
		unit:      "postgresql-17.service",
		receiver:  "wal-receiver.service",
		binDir:    "/usr/pgsql-17/bin",
		configDir: "/var/lib/pgsql/17/data",
	})
	s, _ := r.site.(*containers) // the operator's hosts are containers
	for _, n := range r.hosts {
		r.must(n, "sh", "-ec", installPGDG, s.cache+"/postgres/17")
	}
	r.script(r.db1, `cd `+r.configDir+`; mkdir conf.d
		printf '%s\n' 'port = `+roundTripPort+`' "include_dir = 'conf.d'" >>postgresql.conf`)
	r.must(r.db1, "install", "-d", "-o", "postgres", "-g", "postgres", "/srv/wal")
	receive := r.binDir + "/pg_receivewal -h /run/postgresql -p " + roundTripPort + " --slot " + receiverSlot
	r.writeUnitFile(r.receiver,
		"[Unit]", "Wants="+r.unit, "After="+r.unit,
		"[Service]", "User=postgres", "KillSignal=SIGINT", "Restart=on-failure", "RestartSec=3",
		"ExecStartPre="+receive+" --create-slot --if-not-exists", "ExecStart="+receive+" -D /srv/wal",
		"[Install]", "WantedBy=multi-user.target")
	r.travel()
}

// installPGDG replaces Debian's PostgreSQL with the installation in $0. It then initializes, enables
// and starts an empty server, as PGDG's instructions do.
const installPGDG = `cd /
systemctl stop postgresql postgresql@15-main
systemctl disable --quiet postgresql
rm -r /etc/postgresql /usr/lib/postgresql /var/lib/postgresql /etc/init.d/postgresql /etc/logrotate.d/postgresql-common \
	/lib/systemd/system/postgresql*.service /lib/systemd/system/pg_*@.* /lib/systemd/system-generators/postgresql*
ln -s "$0" /usr/pgsql-17
ln -sf /usr/pgsql-17/bin/psql /usr/bin/psql
install -d -m 700 -o postgres -g postgres /var/lib/pgsql /var/lib/pgsql/17
usermod --home /var/lib/pgsql postgres
runuser -u postgres -- /usr/pgsql-17/bin/initdb -N --locale=C.UTF-8 --auth-local=peer --auth-host=scram-sha-256 /var/lib/pgsql/17/data
cat >>/var/lib/pgsql/17/data/postgresql.conf <<'END'
unix_socket_directories = '/run/postgresql, /tmp'
logging_collector = on
log_filename = 'postgresql-%a.log'
log_rotation_age = 1d
log_rotation_size = 0
log_truncate_on_rotation = on
END
printf '#!/bin/sh\ntest -f "$1/PG_VERSION" && test -d "$1/base"\n' >/usr/bin/postgresql-17-check-db-dir
chmod 755 /usr/bin/postgresql-17-check-db-dir
cat >/lib/systemd/system/postgresql-17.service <<'END'
[Unit]
Description=PostgreSQL 17 database server
After=syslog.target
After=network-online.target

[Service]
Type=notify
User=postgres
Group=postgres
Environment=PGDATA=/var/lib/pgsql/17/data/
OOMScoreAdjust=-1000
Environment=PG_OOM_ADJUST_FILE=/proc/self/oom_score_adj
Environment=PG_OOM_ADJUST_VALUE=0
ExecStartPre=/usr/bin/postgresql-17-check-db-dir ${PGDATA}
ExecStart=/usr/pgsql-17/bin/postgres -D ${PGDATA}
ExecReload=/bin/kill -HUP $MAINPID
KillMode=mixed
KillSignal=SIGINT
TimeoutStartSec=0
TimeoutStopSec=1h

[Install]
WantedBy=multi-user.target
END
/usr/pgsql-17/bin/pg_config --configure | grep -q with-systemd || sed -i /^Type=notify/d /lib/systemd/system/postgresql-17.service
systemctl daemon-reload
systemctl enable --quiet --now postgresql-17
timeout 60 sh -c 'until /usr/pgsql-17/bin/pg_isready -q -h /run/postgresql; do sleep 0.2; done'
`

func newRoundTrip(t *testing.T, p packaging) *roundTrip {
	t.Helper()
	r := &roundTrip{operator: newOperator(t), packaging: p}
	r.db1 = r.installHost("db1", 11)
	r.db2 = r.installHost("db2", 12)
	r.db3 = r.installHost("db3", 13)
	r.nodes = []*node{r.db1, r.db2, r.db3}
	return r
}

// travel runs the round trip. A failed check ends the test only if the later steps depend on it.
func (r *roundTrip) travel() {
	r.setUpProduction()
	r.startApplication()
	restart := r.longestWait(func() { r.must(r.db1, "systemctl", "restart", r.unit) })
	r.t.Logf("the client waited %.1f s for a plain restart without the consumer", restart.Seconds())
	r.startConsumer()
	r.verifySurroundings("before the conversion", "16MB")
	if r.t.Failed() {
		r.check(errors.New("the server does not work without pghad"))
	}
	original := r.takeInventory()

	plan := r.typeChange("the conversion", r.convertCommand())
	r.awaitCluster()
	r.verifySurroundings("after the conversion", "16MB")
	r.typeLine(r.db1, "sudo pghad check") // The shell's stack limit is too low for max_stack_depth.
	converted := r.takeInventory()
	r.reportUnnamed("the conversion", plan, unnamedByConversion(original, converted, plan))

	r.rebootPrimary()
	r.verifySurroundings("after a reboot under pghad", "16MB")

	farewell := r.typeChange("leave", "sudo pghad leave")
	r.verifySurroundings("after leave", "16MB")
	for _, n := range r.others(r.db1) {
		r.typeLine(n, "sudo pghad reset")
		r.verifyNoServer(n)
	}
	// Without pghad, the consumer would block the shutdown for as long as the unit allows.
	r.consumer.disconnected(func() { r.reboot(r.db1) })
	r.verifySurroundings("after leave and a reboot", "16MB")
	left := r.takeInventory()
	r.reportUnnamed("leave", farewell, unnamedByLeave(original, converted, left, plan, farewell))

	r.script(r.db1, "echo 'work_mem = 24MB' >>"+r.configDir+"/conf.d/shop.conf")
	r.mustQuery("SELECT pg_reload_conf()")
	r.eventually("an edit in the included directory to take effect", func() error {
		return r.compareQuery("SHOW work_mem", "24MB")
	})

	workMem := r.mustQuery("SHOW work_mem") // A lost edit has been reported already.
	r.typeChange("the second conversion", r.convertCommand())
	r.awaitCluster()
	r.verifySurroundings("after the second conversion", workMem)
}

// setUpProduction turns the empty server on db1 into one that has been in use for years.
func (r *roundTrip) setUpProduction() {
	r.script(r.db1, "cd "+r.configDir+`
		echo 'host orders orders,replicator 10.0.0.0/24 md5' >>pg_hba.conf
		cat >conf.d/shop.conf <<'END'
`+includedSettings+"END")
	r.writeUnitFile(r.unit+".d/limits.conf", "[Service]", "LimitSTACK=64M")
	for i, dependency := range []string{"Requires", "BindsTo"} {
		r.writeUnitFile(dependentUnits[i],
			"[Unit]", dependency+"="+r.unit, "After="+r.unit,
			"[Service]", "ExecStart=/bin/sleep infinity",
			"[Install]", "WantedBy=multi-user.target")
	}
	r.must(r.db1, append([]string{"systemctl", "enable", r.receiver}, dependentUnits...)...)
	// The last inventory follows a reboot, so the first must too. Otherwise they would differ in
	// the units that the setup has started or stopped.
	r.reboot(r.db1)
	r.until("the server to start", func() error { return r.compareQuery("SELECT 1", "1", "--dbname=postgres") })
	r.script(r.db1, "export PGPORT="+roundTripPort+"\n"+existingSQL)
}

// writeUnitFile writes a file below /etc/systemd/system on db1.
func (r *roundTrip) writeUnitFile(name string, lines ...string) {
	const write = `mkdir -p "${0%/*}"; printf '%s\n' "$@" >"$0"`
	r.must(r.db1, append([]string{"sh", "-ec", write, "/etc/systemd/system/" + name}, lines...)...)
}

// startApplication starts a client that knows only db1.
func (r *roundTrip) startApplication() {
	var err error
	r.client.config, err = pgconn.ParseConfig(r.conninfo("user=orders password=shop"))
	r.check(err)
	r.background(r.client.run)
	r.awaitWrite()
}

func (r *roundTrip) startConsumer() {
	r.createConsumerSlot()
	r.consumer.conninfo = r.conninfo("user=replicator password=backup replication=database application_name=cdc")
	r.background(r.consumer.run)
}

func (r *roundTrip) createConsumerSlot() {
	r.mustQuery("SELECT pg_create_logical_replication_slot('" + consumerSlot + "', 'test_decoding')")
}

func (r *roundTrip) conninfo(login string) string {
	return fmt.Sprintf("host=%s port=%s dbname=orders connect_timeout=2 %s", r.db1.address, roundTripPort, login)
}

// background runs a function until the test ends.
func (r *roundTrip) background(run func(context.Context)) {
	var running sync.WaitGroup
	running.Go(func() { run(r.t.Context()) })
	r.t.Cleanup(running.Wait)
}

// typeChange types a command that restarts the server on db1, and returns its output.
func (r *roundTrip) typeChange(name, line string) (output string) {
	r.t.Helper()
	// A crash or a failover empties an unlogged table, so each command gets a full one.
	r.mustQuery("TRUNCATE scratch; INSERT INTO scratch SELECT generate_series(1, 1000)")
	wait := r.longestWait(func() {
		output = r.typeLine(r.db1, line)
		if err := r.checkActive(dependentUnits...); err != nil {
			r.t.Errorf("right after %s: %v", name, err)
		}
	})
	r.t.Logf("the client waited %.1f s for %s", wait.Seconds(), name)
	if err := r.compareQuery("SELECT count(*) FROM scratch", "1000"); err != nil {
		r.t.Errorf("the unlogged table after %s: %v", name, err)
	}
	return output
}

// rebootPrimary reboots db1, and makes it the primary again if another node has taken over.
func (r *roundTrip) rebootPrimary() {
	const timeline = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)"
	before := r.mustQuery(timeline)
	r.reboot(r.db1)
	r.awaitCluster()
	if r.primary() != r.db1 {
		r.typeLine(r.db1, "sudo pghad switchover --abandon-slots --to db1")
		r.awaitCluster()
	}
	r.awaitWrite()
	// An ordinary logical slot need not survive a failover, and leave is not to blame for its loss.
	promoted := r.mustQuery(timeline) != before
	slotLost := r.mustQuery("SELECT count(*) FROM pg_replication_slots WHERE slot_name = '"+consumerSlot+"'") == "0"
	if promoted && slotLost {
		r.t.Log("the logical slot was lost in the failover; creating it again")
		r.createConsumerSlot()
	}
}

// awaitCluster is like awaitHealthy, which supports only the default port.
func (r *roundTrip) awaitCluster() {
	r.t.Helper()
	r.until("a healthy cluster", func() error {
		view, err := r.list(r.db1)
		if err != nil {
			return err
		}
		if !view.Health.Healthy || len(view.Quorum.Members) != len(r.nodes)-1 {
			return fmt.Errorf("the health is %v, and the quorum members are %v", view.Health, view.Quorum.Members)
		}
		for _, n := range r.nodes {
			if listed, _ := view.Node(n.name); !listed.Leader && listed.State != "streaming" {
				return fmt.Errorf("%s has the state %q: %s", n.name, listed.State, listed.Why)
			}
		}
		return nil
	})
}

// verifySurroundings verifies that the server on db1 has the acknowledged rows and its owner's
// settings, and that everything around it runs.
func (r *roundTrip) verifySurroundings(when, workMem string) {
	r.t.Helper()
	r.awaitWrite()
	if err := errors.Join(r.checkLedger(), r.checkSettings(workMem)); err != nil {
		r.t.Errorf("%s: %v", when, err)
	}
	received := r.consumer.received.Load()
	r.eventually("the units and the replication clients "+when, func() error {
		var stalled error
		if r.consumer.received.Load() == received {
			stalled = fmt.Errorf("the logical consumer receives nothing; its last error is: %v", r.consumer.lastError.Load())
		}
		return errors.Join(stalled, r.checkActive(dependentUnits...), r.checkActive(r.receiver),
			r.compareQuery("SELECT active FROM pg_replication_slots WHERE slot_name = '"+receiverSlot+"'", "t"))
	})
}

func (r *roundTrip) checkLedger() (err error) {
	r.client.paused(func() {
		var output string
		if output, err = r.queryDB1("SELECT id FROM ledger"); err != nil {
			return
		}
		var found []int
		for value := range strings.FieldsSeq(output) {
			id, _ := strconv.Atoi(value) // the column is an integer
			found = append(found, id)
		}
		err = r.client.rows.compare(found)
	})
	return err
}

// checkSettings checks the settings that the owner chose, which even a plan must not change.
func (r *roundTrip) checkSettings(workMem string) error {
	return errors.Join(
		r.compareQuery("SHOW work_mem", workMem),
		r.compareQuery("SHOW random_page_cost", "1.5"),
		r.compareQuery("SHOW max_stack_depth", "16MB"),
		r.compareQuery("SHOW wal_level", "logical"),
	)
}

func (r *roundTrip) checkActive(units ...string) error {
	var errs []error
	for _, unit := range units {
		if state, _, err := r.output(r.db1, "systemctl", "is-active", unit); err != nil {
			errs = append(errs, fmt.Errorf("%s is %s: %w", unit, state, err))
		}
	}
	return errors.Join(errs...)
}

// verifyNoServer verifies that neither the node's server nor the package's answers on a host.
func (r *roundTrip) verifyNoServer(n *node) {
	r.t.Helper()
	const noResponse = `"$0"/pg_isready --host "$1" --port "$2" >&2; test $? = 2`
	for _, host := range []string{n.address, "127.0.0.1", "/run/postgresql"} {
		for _, port := range []string{roundTripPort, "5432"} {
			if _, _, err := r.output(n, "sh", "-c", noResponse, r.binDir, host, port); err != nil {
				r.t.Errorf("a server answers on %s after reset: %v", n.name, err)
			}
		}
	}
}

func (r *roundTrip) reportUnnamed(command, output string, unnamed []string) {
	r.t.Helper()
	if len(unnamed) > 0 {
		r.t.Errorf("the output of %s does not name these differences:\n%s\n\nThe output was:\n%s", command, strings.Join(unnamed, "\n"), output)
	}
}

// eventually is like until, but the test continues after a timeout.
func (r *roundTrip) eventually(what string, try func() error) {
	r.t.Helper()
	const timeout = 100 * time.Second // Debian restarts a failed pg_receivewal after one minute.
	ctx, cancel := context.WithTimeout(r.t.Context(), timeout)
	defer cancel()
	if err := testbed.Until(ctx, pollInterval, what, func(context.Context) error { return try() }); err != nil {
		r.notef("FAILED: %v", err)
		r.t.Error(err)
	}
}

// queryDB1 runs statements on db1 as the superuser. The options are passed to psql.
func (r *roundTrip) queryDB1(statements string, options ...string) (string, error) {
	args := asPostgres(r.binDir + "/psql -XAtq --host=/run/postgresql --dbname=orders --port=" + roundTripPort)
	args = append(args, options...)
	args = append(args, "--command", statements)
	output, _, err := r.output(r.db1, args...)
	return output, err
}

func (r *roundTrip) mustQuery(statements string) string {
	r.t.Helper()
	output, err := r.queryDB1(statements)
	r.check(err)
	return output
}

// compareQuery returns an error unless a query on db1 has the given result.
func (r *roundTrip) compareQuery(query, want string, options ...string) error {
	got, err := r.queryDB1(query, options...)
	if err == nil && got != want {
		return fmt.Errorf("%s returns %q instead of %q", query, got, want)
	}
	return err
}
