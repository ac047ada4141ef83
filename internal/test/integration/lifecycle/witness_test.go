package lifecycle_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// These are the layouts with which a cluster can be created.
const (
	layoutServers = "servers" // three database servers
	layoutWitness = "witness" // two database servers and a witness
	layoutZones   = "zones"   // like layoutWitness, and every node ever added has a zone of its own
)

// retiredWAL matches the directories in which a witness retains the WAL of earlier data
// generations.
const retiredWAL = dataDir + ".pghad/witness/former-*"

// servers returns the nodes that are not witnesses, except the given ones.
func (c *cluster) servers(except ...*node) []*node {
	return slices.DeleteFunc(c.others(except...), func(n *node) bool { return n.witness })
}

// pickServer is like pick, but never returns a witness.
func (c *cluster) pickServer(except ...*node) *node {
	nodes := c.servers(except...)
	return nodes[c.random.IntN(len(nodes))]
}

// witness returns the witness, or nil if the cluster has none.
func (c *cluster) witness() *node {
	if i := slices.IndexFunc(c.nodes, func(n *node) bool { return n.witness }); i >= 0 {
		return c.nodes[i]
	}
	return nil
}

func (c *cluster) hasWitness() bool       { return c.witness() != nil }
func (c *cluster) canAddWitness() bool    { return !c.hasWitness() && len(c.nodes) < maxNodes }
func (c *cluster) canRemoveWitness() bool { return c.hasWitness() && len(c.nodes) > 3 }

// zoneOf returns the zone of a node, or "" if the cluster has no zones.
func (c *cluster) zoneOf(name string) string {
	if c.layout != layoutZones {
		return ""
	}
	return "site-" + name
}

// newWitnessHost starts an empty host that has no PostgreSQL server binaries.
func (c *cluster) newWitnessHost(name, address string) *node {
	c.t.Helper()
	n := c.newHost(name, address)
	n.witness = true
	if _, ok := n.machine.(*container); ok {
		c.must(n, "sh", "-ec", fmt.Sprintf("pg_dropcluster --stop %d main; rm /usr/lib/postgresql/*", firstMajor))
	}
	return n
}

// newHostLike starts an empty host for an existing node.
func (c *cluster) newHostLike(old *node, address string) *node {
	c.t.Helper()
	if old.witness {
		return c.newWitnessHost(old.name, address)
	}
	return c.newHost(old.name, address)
}

func (c *cluster) addWitness() { c.enrollNew(c.newWitnessHost(c.newName(), ""), "--witness") }

// reinitialize re-clones a replica or the witness. The command must not return before the new data
// is in place.
func (c *cluster) reinitialize(n *node) {
	identify := func() string {
		if n.witness {
			view, err := c.list(n)
			c.check(err)
			listed, _ := view.Node(n.name)
			return listed.Incarnation
		}
		return c.sql(n, "SELECT pg_postmaster_start_time()")
	}
	before := identify()
	c.pghad(c.pick(), "reinit --yes "+n.name)
	if identify() == before {
		c.check(fmt.Errorf("pghad reinit has returned, but %s still has its old data", n.name))
	}
}

// connectForWAL opens a replication connection to a witness with the credentials on its host.
func (n *node) connectForWAL(ctx context.Context) (*pgconn.PgConn, error) {
	password, err := os.ReadFile(n.path("/etc/pghad/replication-password"))
	if os.IsNotExist(err) {
		return pgconn.Connect(ctx, n.conninfo()+" user=pghad_witness replication=true")
	}
	if err != nil {
		return nil, err
	}
	return pgconn.Connect(ctx, n.conninfo()+" user=replicator replication=true password="+strings.TrimSpace(string(password)))
}

// verifyWitness verifies that `pghad check` passes on the witness, that the connection strings do
// not list it, and that the commands that need a database server refuse it.
func (c *cluster) verifyWitness() {
	c.t.Helper()
	w := c.witness()
	if w == nil {
		return
	}
	c.pghad(w, "check")
	if dsn := c.pghad(c.pick(), "dsn --role any"); slices.Contains(strings.FieldsFunc(dsn, func(r rune) bool { return strings.ContainsRune("=, ", r) }), w.address) {
		c.check(fmt.Errorf("pghad dsn lists the witness: %s", dsn))
	}
	for _, command := range []string{"switchover --yes --to " + w.name, "failover --yes --to " + w.name, "restart --yes " + w.name, "restore --yes --latest", "upgrade --check"} {
		cmd := w.command(c.t.Context(), strings.Fields("pghad "+command)...)
		output, _ := cmd.CombinedOutput() // see the exit code
		if c.notef("%s# pghad %s\n%s", w.name, command, output); cmd.ProcessState.ExitCode() != 1 {
			c.check(fmt.Errorf("pghad %s was not refused: %s: %s", command, cmd.ProcessState, output))
		}
	}
}
