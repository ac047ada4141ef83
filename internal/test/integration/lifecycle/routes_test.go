package lifecycle_test

import (
	"flag"
	"net/url"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/integration/traffic"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

var upgradesFlag = flag.Int("upgrades", 1, "number of upgrades in TestProceduresFailNoQuery")

// TestProceduresFailNoQuery rotates all credentials and upgrades PostgreSQL, with one command each,
// while clients write through pgxha and PgBouncer.
func TestProceduresFailNoQuery(t *testing.T) {
	prove.Only(t, "manual")
	if testbed.Delegate(t) {
		return
	}
	o := newOperator(t)
	o.prepareImage(`ln -s "$1/postgres/17" usr/lib/postgresql`)
	o.major = 17
	db1, _, _ := o.createCluster()
	o.installPostgres(18)
	direct, pooled := o.startPgBouncer(db1)
	measure := func(name string, on *node, line string) {
		require.True(t, t.Run(name, func(t *testing.T) {
			clients := traffic.Start(t, direct, pooled)
			o.typeLine(on, line)
			pause, failures := clients.Stop()
			t.Logf("longest pause: %.1f s", pause.Seconds())
			require.NoError(t, failures)
			clients.RequireDurable()
		}))
	}
	measure("rotation", db1, "sudo pghad rotate all --ssh")
	for i := range *upgradesFlag {
		if i > 0 {
			keeper := o.keeper()
			o.stop(o.primaryLast()...)
			o.pghad(keeper, "upgrade --undo --yes")
			o.major = 17
			o.resume(keeper, rows{})
			o.pghad(keeper, "upgrade --finish --yes")
			o.awaitNoOldData()
		}
		measure("upgrade "+strconv.Itoa(i), o.pickServer(o.primary()), "sudo pghad upgrade --to 18")
		o.major = 18
		o.awaitHealthy()
	}
}

// startPgBouncer starts a PgBouncer outside the hosts. It returns the connection strings of the
// cluster and of PgBouncer.
func (o *operator) startPgBouncer(n *node) (direct, pooled string) {
	dir, login := testbed.Dir(o.t), o.dsn()
	cfg := testbed.PgBouncerConfig{
		Dir: filepath.Join(dir, "pgbouncer"), User: login.User, Password: login.Password, Database: login.Database,
		CAFile: filepath.Join(dir, "ca.crt"), Binary: filepath.Join(dir, "pghad"),
	}
	o.check(shell(o.t.Context(), `install "$1" "$2" "$3"`, n.path("/etc/pghad/ca.crt"), n.path("/usr/bin/pghad"), dir))
	for _, n := range o.nodes {
		cfg.Agents = append(cfg.Agents, "https://"+n.address+":8008")
	}
	p, err := testbed.NewPgBouncer(cfg)
	o.check(err)
	o.t.Cleanup(func() { o.check(p.Close()) })
	o.check(p.StartDriven(o.t.Context()))
	direct, _, err = o.output(n, "pghad", "dsn", "--url", "--driver", "pgx")
	o.check(err)
	return regexp.MustCompile(`sslrootcert=[^&]*`).ReplaceAllString(direct, "sslrootcert="+url.QueryEscape(cfg.CAFile)), p.Conn
}

// TestApplicationHost sets up the proxy and PgBouncer under systemd, as in docs/applications.md. Both
// must come back after a crash, and reach the primary that has taken over meanwhile.
func TestApplicationHost(t *testing.T) {
	prove.Only(t, "manual")
	if testbed.Delegate(t) {
		return
	}
	o := newOperator(t)
	db1, db2, _ := o.createCluster()
	app := o.installHost("app", 20)
	commands := documentedCommands(t, "docs/applications.md", "## The proxy")
	require.LessOrEqual(t, len(commands), 3)
	for _, line := range commands {
		o.typeLine(app, line)
	}
	o.check(shell(t.Context(), `mkdir "$1"; cd "$1"; cp /usr/sbin/pgbouncer /lib/systemd/system/pgbouncer.service .
		ldd pgbouncer | grep -oE '/\S*(event|cares)\S*' | xargs -I% cp % .`, app.path("/root/pgbouncer")))
	o.must(app, "sh", "-ec", `cd /root/pgbouncer; mv pgbouncer /usr/sbin; mv *.service /lib/systemd/system; mv * /usr/lib
		mkdir /etc/pgbouncer; cd /etc/pgbouncer; cp /etc/pghad/ca.crt /usr/share/doc/pghad/examples/pgbouncer/pgbouncer.ini .
		echo "\"orders\" \"$0\"" >userlist.txt; sed 's/$/ --database orders/' /etc/default/pghad-proxy >/etc/default/pghad-pgbouncer
		systemctl enable --now pghad-pgbouncer; systemctl restart pgbouncer`, o.dsn().Password)
	reach := func(primary *node) {
		for _, route := range []string{"--proxy", "--pgbouncer"} {
			url, _, err := o.output(db1, "pghad", "dsn", "--url", "--driver", "psql", route)
			o.check(err)
			o.until("the route "+route, func() error {
				_, err := o.try(app, asAdmin("psql '"+url+"' -Atc 'SHOW cluster_name' | grep -x "+primary.name)...)
				return err
			})
		}
	}
	reach(db1)
	o.must(app, "systemctl", "kill", "--signal=STOP", "pgbouncer", "pghad-proxy")
	o.pghad(db1, "switchover --yes --to db2")
	o.must(app, "systemctl", "kill", "--signal=KILL", "pgbouncer", "pghad-proxy")
	reach(db2)
}
