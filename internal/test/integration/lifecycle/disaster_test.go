package lifecycle_test

import (
	"os"
	"regexp"
	"strings"
)

// loseAllHosts destroys every host, and recovers on new ones with new addresses, from pgBackRest's
// repository alone.
func (c *cluster) loseAllHosts() {
	c.backUp()
	archived := c.client.snapshot()
	c.verifyArchiving()
	before := c.restorableSettings(c.primary())
	password := c.secret(c.primary(), "database-password")  // The application knows it.
	old := append(c.servers(), c.others(c.servers()...)...) // A witness cannot be the first.
	c.destroy(old...)
	c.client.mayLoseSince(archived)

	var hosts []*node
	for _, lost := range old {
		hosts = append(hosts, c.newHostLike(lost, ""))
	}
	c.check(os.WriteFile(hosts[0].path("/root/backup.yaml"), []byte(pgBackRestSettings), 0o600))
	c.check(os.WriteFile(hosts[0].path("/root/password"), []byte(password), 0o600))
	c.initCluster(hosts, " --from-backup --settings backup.yaml --old-cluster-gone --yes --database-password password")
	c.backedUp = false
	c.equal(before, c.restorableSettings(c.primary()))
}

// restorableSettings returns a primary's parameters, access rules and cluster-wide configuration, except
// for the parameters that describe its host or its current role.
func (c *cluster) restorableSettings(primary *node) string {
	return strings.Join([]string{
		c.sql(primary, `SELECT name || '=' || setting FROM pg_settings WHERE name NOT IN ('listen_addresses', 'pghad.revision',
			'cluster_name', 'synchronous_standby_names', 'synchronized_standby_slots', 'ssl_ca_file', 'ssl_cert_file', 'wal_init_zero', 'wal_recycle') ORDER BY name`),
		c.sql(primary, "SELECT (type, database, user_name, address, netmask, auth_method, options)::text FROM pg_hba_file_rules ORDER BY line_number"),
		regexp.MustCompile(`(?m)^#.*\n?`).ReplaceAllString(c.pghad(primary, "show-config --record"), ""),
	}, "\n")
}
