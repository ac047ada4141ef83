package lifecycle_test

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/pg"
)

// verify compares the cluster with the model.
func (c *cluster) verify() {
	c.t.Helper()
	c.awaitHealthy()
	c.updateClient()
	c.verifyRows()
	c.verifyConfiguration()
	c.verifyCertificates()
	c.verifyArchiving()
	c.verifyUnits()
	c.verifyHealth(0)
	c.verifyWitness()
}

// list returns the output of `pghad list` on a node.
func (c *cluster) list(n *node) (view clusterview.View, err error) {
	text, _, err := c.output(n, "pghad", "list", "--output", "json")
	if text == "" {
		return view, err
	}
	err = json.Unmarshal([]byte(text), &view)
	return view, err
}

// primary waits until a node accepts writes, and returns that node.
func (c *cluster) primary() (primary *node) {
	c.t.Helper()
	c.until("a primary", func() error {
		view, err := c.list(c.nodes[0])
		i := slices.IndexFunc(c.nodes, func(n *node) bool { return n.name == view.Leader })
		if err != nil || i < 0 || view.Verdict.Code != clusterstate.Accepting {
			return errors.Join(err, fmt.Errorf("the leader is %q: %s", view.Leader, view.Verdict.Text))
		}
		primary = c.nodes[i]
		return nil
	})
	return primary
}

// awaitHealthy waits until `pghad list` shows exactly the nodes of the model, and PostgreSQL
// confirms that every replica is a quorum member.
func (c *cluster) awaitHealthy() {
	c.t.Helper()
	c.until("a healthy cluster", func() error {
		view, err := c.list(c.nodes[0])
		if err != nil || view.Verdict.Code != clusterstate.Accepting {
			return errors.Join(err, errors.New(view.Verdict.Text))
		}
		if len(view.Nodes) != len(c.nodes) || len(view.Quorum.Members) != len(c.nodes)-1 {
			return fmt.Errorf("expected %d nodes, but found %d, and the quorum members are %v", len(c.nodes), len(view.Nodes), view.Quorum.Members)
		}
		for _, listed := range view.Nodes {
			i := slices.IndexFunc(c.nodes, func(n *node) bool { return n.name == listed.Name && n.address+":5432" == listed.Host })
			switch {
			case i < 0 || !listed.Leader && listed.State != "streaming":
				return fmt.Errorf("%s at %s is %s: %s", listed.Name, listed.Host, listed.State, listed.Why)
			case c.nodes[i].witness != (listed.Role == inspect.Witness) || listed.Zone != c.zoneOf(listed.Name):
				return fmt.Errorf("%s has role %s and zone %q", listed.Name, listed.Role, listed.Zone)
			case listed.Leader:
				err = c.expect(c.nodes[i], "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", strconv.Itoa(len(c.nodes)-1))
			}
		}
		return err
	})
}

// awaitWrite waits until the application has written another row.
func (c *cluster) awaitWrite() {
	c.t.Helper()
	var sent int
	c.client.paused(func() { sent = c.client.last })
	c.until("the application to write", func() (err error) {
		c.client.paused(func() {
			if c.client.acknowledged <= sent {
				err = errors.Join(errors.New("no insert was acknowledged"), c.client.err)
			}
		})
		return err
	})
}

// verifyRows verifies that the application can write and that every node has the right rows.
func (c *cluster) verifyRows() {
	c.t.Helper()
	c.awaitWrite()
	primary := c.primary()
	var found []int
	c.client.paused(func() {
		values, err := c.query(primary, "SELECT id FROM ledger ORDER BY id")
		c.check(err)
		for _, value := range values {
			id, err := strconv.Atoi(value)
			c.check(err)
			found = append(found, id)
		}
		c.check(c.client.rows.compare(found))
		for _, id := range found {
			c.client.rows[id] = true // a row that has been read must not disappear
		}
	})
	summary := fmt.Sprintf(`SELECT concat_ws(' ', current_setting('server_version_num')::int / 10000, (SELECT count(*) FROM ledger WHERE id <= %d),
		(SELECT count(*) FROM copied), (SELECT count(*) FROM copied_to_space))`, found[len(found)-1])
	for _, n := range c.servers() {
		c.until(n.name+" to have the right version and rows", func() error {
			return c.expect(n, summary, fmt.Sprint(c.major, len(found), c.copied, c.copied))
		})
	}
	c.sql(primary, "SELECT count(*) FROM scratch; SELECT count(*) FROM pg_stat_statements")
	c.until("the logical slot to be readable and synchronized", func() error {
		_, err := c.query(primary, "SELECT count(*) FROM pg_logical_slot_get_changes('cdc', NULL, NULL)")
		if err != nil {
			c.replaceLostSlot(primary)
		}
		if err == nil && c.major >= firstFailoverSlots {
			err = c.slotsSurvive() // which requires the slot to advance
		}
		return err
	})
}

// effectiveConfiguration lists the settings and access rules, except for those that depend on a
// node's identity or role, or that pghad changes during a promotion.
const effectiveConfiguration = `SELECT name || '=' || setting || CASE WHEN pending_restart THEN ' (pending restart)' ELSE '' END FROM pg_settings
	WHERE name !~ '^(pghad\.|primary_|max_standby_|recovery_target|transaction_|ssl_.*_file$|unix_socket_directories$)|(_file|_directory)$'
	AND name NOT IN ('archive_command', 'restore_command', 'cluster_name', 'listen_addresses', 'in_hot_standby', 
		'wal_init_zero', 'wal_recycle', 'wal_retrieve_retry_interval', 'synchronous_standby_names', 'hot_standby_feedback', 'sync_replication_slots')
	UNION ALL SELECT concat_ws(' ', type, database, user_name, address, netmask, auth_method, error) FROM pg_hba_file_rules`

// verifyConfiguration verifies that all nodes have the same effective configuration, with the
// parameters of the model.
func (c *cluster) verifyConfiguration() {
	c.t.Helper()
	c.until("all nodes to have the same configuration", func() error {
		count := map[string]int{}
		for _, n := range c.servers() {
			lines, err := c.query(n, effectiveConfiguration)
			if err != nil {
				return err
			}
			for _, line := range slices.Compact(slices.Sorted(slices.Values(lines))) {
				count[line]++
			}
		}
		var errs []error
		for name, value := range c.parameters {
			count[name+"="+value] += 0
		}
		for line, nodes := range count {
			if nodes != len(c.servers()) {
				errs = append(errs, fmt.Errorf("%d of %d servers have %s", nodes, len(c.servers()), line))
			}
		}
		return errors.Join(errs...)
	})
}

// verifyCertificates verifies that every server presents the certificate that is installed on its host.
func (c *cluster) verifyCertificates() {
	c.t.Helper()
	for _, n := range c.nodes {
		installed, err := tls.LoadX509KeyPair(n.path("/etc/pghad/node.crt"), n.path("/etc/pghad/node.key"))
		c.check(err)
		c.until(n.name+" to present its certificate", func() error {
			connect := n.connect
			if n.witness {
				connect = n.connectForWAL
			}
			conn, err := connect(c.t.Context())
			if err != nil {
				return err
			}
			defer func() { _ = conn.Close(c.t.Context()) }()
			if encrypted, ok := conn.Conn().(*tls.Conn); !ok || !encrypted.ConnectionState().PeerCertificates[0].Equal(installed.Leaf) {
				return errors.New("the server presents a different certificate")
			}
			return nil
		})
	}
}

// verifyAccess verifies that `pghad psql` reaches the primary from every server, and that the
// application can read from a replica.
func (c *cluster) verifyAccess() {
	c.t.Helper()
	for _, n := range c.servers() {
		if got := c.must(n, "pghad", "psql", "--", "-U", "postgres", "-XAtc", "SELECT current_user, pg_is_in_recovery()"); got != "postgres|f" {
			c.check(fmt.Errorf("pghad psql on %s returns %q", n.name, got))
		}
	}
	conn, err := pgconn.ConnectConfig(c.t.Context(), c.dsn("--role", "replica"))
	c.check(err)
	defer func() { _ = conn.Close(c.t.Context()) }()
	_, err = conn.Exec(c.t.Context(), "SELECT pg_is_wal_replay_paused() FROM ledger LIMIT 1").ReadAll() // fails on a primary
	c.check(err)
}

// verifyArchiving verifies that everything written so far reaches the WAL archive, and that the
// replicas then stop retaining it for the archive.
func (c *cluster) verifyArchiving() {
	c.t.Helper()
	primary := c.primary()
	segment, end, _ := strings.Cut(c.sql(primary, "SELECT pg_create_restore_point('archived'); SELECT pg_walfile_name(s) || ' ' || s FROM pg_switch_wal() s"), " ")
	c.until("segment "+segment+" to be archived", func() error {
		if err := c.expect(primary, "SELECT last_archived_wal >= '"+segment+"' FROM pg_stat_archiver", "t"); err != nil {
			return err
		}
		missing := errors.New("the archive does not contain it")
		err := filepath.WalkDir(c.site.archive(), func(_ string, entry fs.DirEntry, err error) error {
			if err == nil && strings.HasPrefix(entry.Name(), segment) {
				missing = nil
			}
			return nil
		})
		return errors.Join(err, missing)
	})
	for _, n := range c.servers(primary) {
		c.until(n.name+" to release the archived WAL", func() error {
			return c.expect(n, "SELECT restart_lsn >= '"+end+"' FROM pg_replication_slots WHERE slot_name = '"+pg.ArchiveSlot+"'", "t")
		})
	}
}

// verifyUnits verifies that systemd has never had to restart an agent, and that no command has left
// a process, a temporary data directory, or a file that the agent cannot use.
func (c *cluster) verifyUnits() {
	c.t.Helper()
	for _, n := range c.nodes {
		if _, ok := n.machine.(*container); !ok {
			continue
		}
		c.until("the unit on "+n.name+" to be active", func() error {
			state, _, err := c.output(n, "sh", "-c", `systemctl is-enabled pghad; systemctl is-active pghad; systemctl show -P NRestarts pghad
				find /var/lib/postgresql `+tablespaceDir+` -ignore_readdir_race ! -user postgres -o -name '*.made*'`)
			if err == nil && state != "enabled\nactive\n0" {
				err = fmt.Errorf("unexpected state, restart count or files: %q", state)
			}
			return errors.Join(err, c.findOrphans(n))
		})
	}
}

// verifyHealth verifies that `pghad list` reports a healthy cluster exactly if the cluster can
// survive the loss of one more host, and that it has no warnings unless hosts are down.
func (c *cluster) verifyHealth(down int) {
	c.t.Helper()
	tolerated := (len(c.nodes)+down-1)/2 - down
	c.until(fmt.Sprintf("pghad list to report that %d failures are tolerated", tolerated), func() error {
		view, err := c.list(c.nodes[0])
		// The warnings about the logical slot are the documented result of an old version or new data.
		view.Health.Warnings = slices.DeleteFunc(view.Health.Warnings, func(w pg.Warning) bool {
			return w.Code == "logical_slot" && c.major < firstFailoverSlots || w.Code == "logical_slots_lost" && c.oldest < firstFailoverSlots
		})
		warns := len(view.Health.Warnings)+len(view.Problems) > 0
		if err == nil && (view.Health.Healthy != (tolerated > 0) || view.Health.Tolerated != tolerated || warns != (down > 0)) {
			err = fmt.Errorf("the health is %+v, and the problems are %q", view.Health, view.Problems)
		}
		return err
	})
}

// replaceLostSlot creates the logical slot if pghad reports that it will not create it again.
func (c *cluster) replaceLostSlot(primary *node) {
	view, err := c.list(primary)
	if err != nil || !slices.ContainsFunc(view.Health.Warnings, func(w pg.Warning) bool { return w.Code == "logical_slots_lost" }) {
		return
	}
	arguments := "'cdc', 'test_decoding'"
	if c.major >= firstFailoverSlots {
		arguments += ", failover => true"
	}
	_, _ = c.query(primary, "SELECT pg_create_logical_replication_slot("+arguments+")") // The caller retries.
}
