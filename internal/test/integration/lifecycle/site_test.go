package lifecycle_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/integration/traffic"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/warn"
)

const archiveToMount = `postgres:
  archive:
    command: d=/backup/$(cat PG_VERSION); mkdir -p $d && test ! -f $d/%f && cp %p $d/%f.tmp && mv $d/%f.tmp $d/%f
backup:
  restore_command: cp /backup/$(cat PG_VERSION)/%f %p
`

// twoSites is an operator with a standby site. The embedded nodes are those of the primary site.
type twoSites struct {
	*operator
	standby []*node

	direct, pooled string // the connection strings for pgxha and PgBouncer, from before the second site
}

// TestSecondSite follows docs/standby.md while a client writes through the proxy. The proxy knows only
// one agent and the CA of the first site.
func TestSecondSite(t *testing.T) {
	prove.Only(t, "sites")
	if testbed.Delegate(t) {
		return
	}
	s := &twoSites{operator: newOperator(t)}
	s.prepareImage(`ln -s "$1/postgres/17" usr/lib/postgresql`)
	s.major = 17
	s.createFirstSite()
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"create", s.createSecondSite},
		{"switch", s.switchSites},
		{"switch back", s.switchSites},
		{"rotate", s.rotateCredentials},
		{"upgrade and re-clone", s.upgradeAndReclone},
		{"lose a site", s.loseSite},
	} {
		s.notef("STEP %s", step.name)
		began := time.Now()
		step.run()
		t.Logf("%s: %.0f s", step.name, time.Since(began).Seconds())
		s.verifySites()
	}
	history := s.pghad(s.standby[0], "history --output json")
	s.contains(history, `"cause": "created"`)
	s.contains(history, `"replacement": "upgraded"`)

	s.typeLine(s.nodes[0], "sudo pghad site remove --ssh")
	require.Error(t, s.logIn(s.standby[0].path("/etc/pghad"), s.primary()), "a removed site must lose its access")
	for _, n := range s.nodes { // A slot cannot be dropped while the removed site streams from it.
		s.until(n.name+" to drop the slot", func() error {
			return s.expect(n, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = '"+stored.SiteSlot+"'", "0")
		})
	}
	s.verifyThroughProxy()
	s.contains(s.pghad(s.nodes[0], "site remove --yes --output json"), `"changed": false`)
}

func (s *twoSites) createFirstSite() {
	db1, db2, db3 := s.installHost("db1", 11), s.installHost("db2", 12), s.installHost("db3", 13)
	s.check(os.WriteFile(db1.path("/home/admin/archive.yaml"), []byte(archiveToMount), 0o644))
	s.typeLine(db1, "sudo pghad init --ssh --cluster orders --settings archive.yaml --nodes db1=10.0.0.11,db2=10.0.0.12,db3=10.0.0.13")
	s.startLedger(db1, db2, db3)
	s.pghad(db1, "edit-config --yes --wait --pg work_mem=7MB")
	s.direct, s.pooled = s.startPgBouncer(db1)

	app := s.installHost("app", 30)
	s.typeLine(app, "ssh 10.0.0.11 cat /etc/pghad/ca.crt | sudo install -D -m 644 /dev/stdin /etc/pghad/ca.crt")
	s.must(app, "sh", "-ec", `echo OPTIONS=--agents https://10.0.0.11:8008 --ca-file /etc/pghad/ca.crt --listen 10.0.0.30:6433 >/etc/default/pghad-proxy
		systemctl enable --now pghad-proxy`)
	proxied := s.dsn("--proxy", "--driver", "pgx") // It expects the name localhost in the certificate.
	proxied.Host = app.address
	s.client.paused(func() {
		s.client.config = proxied
		s.client.disconnect(s.t.Context())
	})
	s.awaitWrite()
}

// documented types a command of docs/standby.md.
func (s *twoSites) documented(n *node, heading, fragment string) string {
	s.t.Helper()
	text, err := os.ReadFile(repository + "/docs/standby.md")
	s.check(err)
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	for line := range strings.Lines(section) {
		if strings.HasPrefix(line, "sudo pghad "+fragment) {
			return s.typeLine(n, strings.ReplaceAll(strings.TrimSpace(line), "10.2.0.1", "10.0.0.2"))
		}
	}
	s.check(fmt.Errorf("%q has no command %q", heading, fragment))
	return ""
}

// processes identifies the agents and servers of the primary site.
func (s *twoSites) processes() (ids []string) {
	for _, n := range s.nodes {
		ids = append(ids, s.must(n, "systemctl", "show", "--property=MainPID", "pghad"), s.sql(n, "SELECT pg_postmaster_start_time()"))
	}
	return ids
}

func (s *twoSites) createSecondSite() {
	const heading = "Creating a second site"
	for i := 1; i <= 3; i++ {
		n := s.installHost(fmt.Sprint("w", i), 20+i)
		s.check(n.installPostgres(18)) // The nodes must choose the version of the first site.
		s.standby = append(s.standby, n)
	}
	before, began := s.processes(), time.Now()
	s.documented(s.authority, heading, "site add")
	s.typeLine(s.authority, "scp orders-west.site 10.0.0.21: && rm orders-west.site")
	s.documented(s.standby[0], heading, "init")
	s.documented(s.standby[0], heading, "wait")
	s.t.Logf("the commands took %.0f s", time.Since(began).Seconds())
	require.Equal(s.t, before, s.processes())
	s.contains(s.pghad(s.authority, "site add orders-west --hosts 10.0.0.21 --output json"), `"changed": false`)
	s.typeLine(s.standby[0], "sudo pghad promote-cluster --yes; test $? = 1")
}

func (s *twoSites) swap() {
	s.nodes, s.standby = s.standby, s.nodes
	s.authority = s.nodes[0]
}

func (s *twoSites) switchSites() {
	clients := traffic.Start(s.t, s.direct, s.pooled)
	s.pghad(s.nodes[1], "demote-cluster --yes") // A script leaves no pause between the commands.
	s.pghad(s.standby[1], "promote-cluster --yes")
	require.NotContains(s.t, s.pghad(s.standby[1], "history --output json"), "of_source")
	s.swap()
	pause, failures := clients.Stop()
	s.t.Logf("longest pause with pgxha and PgBouncer: %.1f s", pause.Seconds())
	s.check(failures)
	clients.RequireDurable()
}

// rotateCredentials replaces the passwords of the primary site, and the certificates of the standby site.
func (s *twoSites) rotateCredentials() {
	const heading = "Changing credentials or hosts"
	s.typeLine(s.authority, "sudo pghad rotate passwords --ssh")
	s.until("the standby site to notice its outdated password", func() error {
		if view, err := s.list(s.standby[0]); err != nil || view.Health.Healthy {
			return errors.Join(err, errors.New("it is healthy"))
		}
		return nil
	})
	s.check(timectx.Pause(s.t.Context(), 2*time.Second)) // The other agents read the records once a second.
	s.typeLine(s.authority, "sudo pghad demote-cluster --yes; test $? = 1")
	s.documented(s.nodes[1], heading, "site export")
	s.typeLine(s.nodes[1], "scp orders.site 10.0.0.22: && rm orders.site")
	s.documented(s.standby[1], heading, "site import")
	s.equal(s.secret(s.authority, "replication-password"), s.secret(s.standby[2], "replication-password"))

	old, primary := s.t.TempDir(), s.primary()
	s.check(os.CopyFS(old, os.DirFS(s.standby[2].path("/etc/pghad"))))
	s.check(s.logIn(old, primary))
	s.typeLine(s.standby[0], "sudo pghad rotate certificates --ssh")
	s.until("the primary site to reject the other site's old certificate", func() error {
		if s.logIn(old, primary) == nil {
			return errors.New("it is still accepted")
		}
		return nil
	})
	s.check(s.logIn(s.standby[2].path("/etc/pghad"), primary))
}

// logIn connects to a node with the certificate in a directory.
func (s *twoSites) logIn(dir string, to *node) error {
	config, err := pgconn.ParseConfig(fmt.Sprintf("%s user=postgres sslcert=%s/node.crt sslkey=%[2]s/node.key", to.conninfo(), dir))
	s.check(err)
	return s.connectWith(config)
}

func (s *twoSites) connectWith(config *pgconn.Config) error {
	conn, err := pgconn.ConnectConfig(s.t.Context(), config)
	if err != nil {
		return err
	}
	return conn.Close(s.t.Context())
}

func (s *twoSites) upgradeAndReclone() {
	s.installPostgres(18)
	s.typeLine(s.primary(), "sudo pghad upgrade --to 18")
	s.major = 18
	s.must(s.standby[2], "rm", "/usr/lib/postgresql/18")
	s.typeLine(s.standby[0], "sudo pghad reinit --all --yes; test $? = 1")
	s.check(s.standby[2].installPostgres(18))
	began := time.Now()
	s.documented(s.standby[0], "Re-cloning a standby cluster", "reinit")
	s.t.Logf("the re-clone took %.0f s", time.Since(began).Seconds())
	for _, n := range []*node{s.authority, s.standby[0]} {
		s.typeLine(n, "sudo pghad upgrade --finish")
	}
	for _, n := range s.standby {
		s.until(n.name+" to delete its old data", func() error {
			_, err := s.try(n, "sh", "-c", "! grep -qx 17 /var/lib/postgresql/orders-west*/PG_VERSION")
			return err
		})
	}
}

// loseSite cuts the power of the primary site, promotes the other, and lets the first one return.
func (s *twoSites) loseSite() {
	replicated := s.client.snapshot()
	s.verifyRowsOn(s.standby, replicated)
	for _, n := range s.nodes {
		s.cutPower(n)
	}
	s.client.mayLoseSince(replicated)
	s.typeLine(s.standby[0], "sudo pghad promote-cluster")
	s.contains(s.pghad(s.standby[0], "history --output json"), "of_source")
	s.swap()
	s.awaitWrite()

	s.boot(s.standby...)
	s.until("both sites to report each other", func() error {
		for _, n := range []*node{s.nodes[0], s.standby[0]} {
			view, err := s.list(n)
			if codes, _ := warn.Split(view.Health.Warnings); err != nil || view.Health.Healthy || !slices.Contains(codes, string(warn.BothSitesWrite)) {
				return errors.Join(err, fmt.Errorf("%s has the warnings %v", n.name, view.Health.Warnings))
			}
		}
		return nil
	})
	s.verifyThroughProxy() // The proxy must not return to the former primary site.
	s.contains(s.pghad(s.standby[0], "demote-cluster --yes --output json"), `"lossy": true`)
}

// verifyRowsOn waits until the nodes have the current version and the acknowledged rows of a model.
func (s *twoSites) verifyRowsOn(nodes []*node, model rows) {
	s.t.Helper()
	var ids []string
	for id, acknowledged := range model {
		if acknowledged {
			ids = append(ids, fmt.Sprint(id))
		}
	}
	query := "SELECT concat_ws(' ', current_setting('server_version_num')::int / 10000, count(*), current_setting('work_mem')) FROM ledger WHERE id IN (" +
		strings.Join(ids, ",") + ")"
	for _, n := range nodes {
		s.until(n.name+" to have all rows", func() error { return s.expect(n, query, fmt.Sprint(s.major, len(ids), " 7MB")) })
	}
}

func (s *twoSites) verifyThroughProxy() {
	s.t.Helper()
	s.awaitWrite()
	s.verifyRowsOn(s.nodes, s.client.snapshot())
}

// verifySites verifies that both sites are healthy and have all rows, and that the primary site is complete.
func (s *twoSites) verifySites() {
	s.t.Helper()
	s.awaitHealthy()
	s.verifyThroughProxy()
	s.verifyRowsOn(s.standby, s.client.snapshot())
	s.verifyArchiving()
	s.check(s.connectWith(s.dsn()))
	for _, n := range []*node{s.nodes[0], s.standby[0]} {
		s.until("the site of "+n.name+" to have no warning", func() error {
			view, err := s.list(n)
			if err == nil && (!view.Health.Healthy || len(view.Health.Warnings) > 0) {
				return fmt.Errorf("%v", view.Health.Warnings)
			}
			return err
		})
	}
	const slot = " FROM pg_replication_slots WHERE slot_name = '" + stored.SiteSlot + "'"
	primary := s.primary()
	s.until("the standby site to use its slot", func() error { return s.expect(primary, "SELECT active"+slot, "t") })
	position := s.sql(primary, "SELECT pg_current_wal_flush_lsn()")
	for _, n := range slices.Concat(s.nodes, s.standby) {
		s.until(n.name+" to release its WAL", func() error { return s.expect(n, "SELECT restart_lsn >= '"+position+"'"+slot, "t") })
	}
}
