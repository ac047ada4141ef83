package lifecycle_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/test/integration/entries"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestConvertedServerIsSafe is the case of TestEntryPoints for pghad init --existing.
func TestConvertedServerIsSafe(t *testing.T) {
	prove.Only(t, "existing")
	if testbed.Delegate(t) {
		return
	}
	o := newOperator(t)
	db1, db2, db3 := o.installHost("db1", 11), o.installHost("db2", 12), o.installHost("db3", 13)
	o.script(db1, existingSQL+`cd /etc/postgresql/15/main
		echo "listen_addresses = '*'" >conf.d/own.conf
		echo 'host all all 10.0.0.0/24 md5' >>pg_hba.conf`)
	o.must(db1, "systemctl", "restart", defaultUnit)
	o.typeLine(db1, o.convertCommand())
	o.nodes = []*node{db1, db2, db3}

	hosts := map[string]*node{}
	c := entries.Cluster{Servers: map[string]*pgconn.Config{}}
	for _, n := range o.nodes {
		config, err := pgconn.ParseConfig("user=orders password=shop host=" + n.address)
		o.check(err)
		hosts[n.name], c.Servers[n.name] = n, config
	}
	c.Isolate = func(name string) func() {
		m, _ := hosts[name].machine.(*container) // the operator's hosts are containers
		o.check(shell(t.Context(), `ip netns exec "$1" nft 'table ip cut {
			chain in { type filter hook input priority 0; iif eth0 ip saddr != 10.0.0.1 drop; }
			chain out { type filter hook output priority 0; oif eth0 ip daddr != 10.0.0.1 drop; }; }'`, m.name))
		return func() { o.check(shell(t.Context(), `ip netns exec "$1" nft delete table ip cut`, m.name)) }
	}
	c.KillAgent = func(name string) func() {
		o.must(hosts[name], "sh", "-ec", `mkdir -p /run/systemd/system/pghad.service.d
			printf '[Service]\nRestart=no\n' >/run/systemd/system/pghad.service.d/test.conf; systemctl daemon-reload
			kill -KILL "$(systemctl show --value --property MainPID pghad)"`)
		return func() { o.start(hosts[name]) }
	}
	entries.Judge(t, c)
}
