package lifecycle_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/integration/entries"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// dormantRules admit more clients once the server listens on the network or offers TLS.
const dormantRules = `local all postgres peer
local all all trust
hostssl all,replication all all trust
hostnossl all admin all reject
host all orders 10.0.0.0 255.255.255.0 md5
host replication replicator samenet md5
host all all 0.0.0.0/0 trust`

// TestConversionAdmitsNobodyNew tries the same logins before a conversion, after it, and after the
// server has left the cluster again.
func TestConversionAdmitsNobodyNew(t *testing.T) { //nolint:tparallel // Delegate makes the subtests parallel
	t.Parallel()
	prove.Only(t, "existing")
	for _, listen := range []string{"localhost", "0.0.0.0"} {
		t.Run(listen, func(t *testing.T) {
			if testbed.Delegate(t) {
				return
			}
			o := newOperator(t)
			db1, db2, db3 := o.installHost("db1", 11), o.installHost("db2", 12), o.installHost("db3", 13)
			o.script(db1, existingSQL+`cd /etc/postgresql/15/main
				psql -c "ALTER ROLE replicator PASSWORD 'shop'"
				printf '%s\n' "listen_addresses = '`+listen+`'" ssl=off >conf.d/own.conf
				echo '`+dormantRules+`' >pg_hba.conf`)
			o.must(db1, "systemctl", "restart", defaultUnit)
			before := o.acceptedLogins(db1)
			require.Contains(t, before, "127.0.0.1 user=orders dbname=postgres password=wrong")
			require.Equal(t, listen != "localhost", slices.Contains(before, "10.0.0.1 user=orders dbname=postgres password=shop"))

			o.typeLine(db1, o.convertCommand())
			o.nodes = []*node{db1, db2, db3}
			require.Equal(t, before, o.acceptedLogins(db1))
			o.until("the replica to accept the same logins", func() error {
				return o.expect(db2, "SELECT count(*) > 0 FROM pg_hba_file_rules WHERE 'admin' = ANY (user_name)", "t")
			})
			require.Equal(t, before, o.acceptedLogins(db2))
			o.contains(o.typeLine(db2, "sudo pghad psql -- -Atc 'SELECT 6 * 7'"), "42")

			o.typeLine(db1, documentedCommands(t, "docs/existing.md", "## Leaving pghad")[0])
			require.Equal(t, before, o.acceptedLogins(db1))
		})
	}
}

// acceptedLogins returns the logins that a server accepts from another host and from an unprivileged
// local user. The result omits sslmode, because a client that was admitted without TLS gains nothing
// from it.
func (o *operator) acceptedLogins(n *node) []string {
	o.t.Helper()
	logins := entries.Logins("shop", "postgres", "orders", "admin", "replicator", "pghad_replicator", "pghad_witness")
	accepted, err := entries.Accepted(o.t.Context(), "10.0.0.1", "host="+n.address, logins)
	o.check(err)
	const try = `for host in 127.0.0.1 /var/run/postgresql; do for login; do
		if psql -Xw "host=$host $login" -c '' 2>/dev/null; then echo "$host $login"; fi; done; done`
	local, _, err := o.output(n, append([]string{"runuser", "-u", "nobody", "--", "sh", "-c", try, "sh"}, logins...)...)
	o.check(err)
	accepted = append(accepted, strings.Split(strings.TrimSpace(local), "\n")...)
	for i, login := range accepted {
		accepted[i], _, _ = strings.Cut(login, " sslmode=")
	}
	slices.Sort(accepted)
	return slices.Compact(accepted)
}
