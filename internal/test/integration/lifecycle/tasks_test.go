package lifecycle_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
)

// task is a procedure from the manual, with the failure that calls for it.
type task struct {
	run func(*cluster)
	// possible is an optional precondition.
	possible func(*cluster) bool
	// weight raises the probability of a task that is seldom possible. The default is 1.
	weight int
}

const maxNodes = 5

var tasks = map[string]task{
	"add-node":                 {run: (*cluster).addNode, possible: func(c *cluster) bool { return len(c.nodes) < maxNodes }},
	"remove-node":              {run: func(c *cluster) { c.remove(c.pickServer(c.authority)) }, possible: func(c *cluster) bool { return len(c.nodes) > 3 }, weight: 3},
	"replace-node":             {run: func(c *cluster) { c.replaceHost(c.pickServer(c.authority)) }},
	"add-witness":              {run: (*cluster).addWitness, possible: (*cluster).canAddWitness},
	"remove-witness":           {run: func(c *cluster) { c.remove(c.witness()) }, possible: (*cluster).canRemoveWitness},
	"replace-witness":          {run: func(c *cluster) { c.replaceHost(c.witness()) }, possible: (*cluster).hasWitness},
	"reinit":                   {run: func(c *cluster) { c.reinitialize(c.pickServer(c.primary())) }},
	"reinit-witness":           {run: func(c *cluster) { c.reinitialize(c.witness()) }, possible: (*cluster).hasWitness},
	"maintenance":              {run: (*cluster).maintain},
	"move-node":                {run: (*cluster).moveNode},
	"switch-over":              {run: (*cluster).switchOver},
	"configure":                {run: (*cluster).configure},
	"rotate-certificates":      {run: func(c *cluster) { c.rotate(c.authority, "certificates") }},
	"rotate-passwords":         {run: func(c *cluster) { c.rotate(c.pickServer(), "passwords") }},
	"back-up":                  {run: (*cluster).backUp},
	"restore":                  {run: func(c *cluster) { c.restore(false) }, possible: (*cluster).retainsNothing, weight: 3},
	"restore-undo":             {run: (*cluster).undo, possible: canUndo("restore"), weight: 10},
	"restore-finish":           {run: (*cluster).finish, possible: retains("restore"), weight: 10},
	"upgrade":                  {run: func(c *cluster) { c.upgrade(false) }, possible: (*cluster).canUpgrade, weight: 3},
	"upgrade-undo":             {run: (*cluster).undo, possible: canUndo("upgrade"), weight: 10},
	"upgrade-finish":           {run: (*cluster).finish, possible: retains("upgrade"), weight: 10},
	"lose-host":                {run: func(c *cluster) { c.loseHosts(c.pick(c.authority)) }},
	"lose-two-hosts":           {run: (*cluster).loseTwoHosts},
	"lose-first-host":          {run: (*cluster).loseFirstHost},
	"lose-all-hosts":           {run: (*cluster).loseAllHosts, possible: (*cluster).retainsNothing, weight: 3},
	"lose-all-data":            {run: (*cluster).loseAllData, possible: (*cluster).retainsNothing, weight: 3},
	"reboot":                   {run: (*cluster).rebootAll},
	"interrupt":                {run: (*cluster).interruptCommand},
	"interrupt-batch":          {run: (*cluster).interruptBatch, weight: 2},
	"restore-online":           {run: func(c *cluster) { c.restoreOnline(false) }, possible: (*cluster).retainsNothing, weight: 3},
	"upgrade-online":           {run: func(c *cluster) { c.upgradeOnline(false) }, possible: (*cluster).canUpgrade, weight: 3},
	"interrupt-restore-online": {run: func(c *cluster) { c.restoreOnline(true) }, possible: (*cluster).retainsNothing, weight: 20},
	"interrupt-upgrade-online": {run: func(c *cluster) { c.upgradeOnline(true) }, possible: (*cluster).canUpgrade, weight: 20},
	"interrupt-restore":        {run: func(c *cluster) { c.restore(true) }, possible: (*cluster).retainsNothing, weight: 2},
	"interrupt-upgrade":        {run: func(c *cluster) { c.upgrade(true) }, possible: (*cluster).canUpgrade, weight: 2},
}

// enroll creates a bundle for a node at its current address, and joins the node.
func (c *cluster) enroll(n *node, options ...string) {
	c.pghad(c.authority, "bundle "+strings.Join(options, " ")+" "+n.name+"="+n.address)
	c.join(c.authority, n)
}

// enrollNew is like enroll, for a node whose zone the cluster does not know yet.
func (c *cluster) enrollNew(n *node, options ...string) {
	if zone := c.zoneOf(n.name); zone != "" {
		options = append(options, "--zone", zone)
	}
	c.enroll(n, options...)
}

func (c *cluster) addNode() { c.enrollNew(c.newHost(c.newName(), "")) }

// remove removes a node, either on its own host or, after stopping it, on another one.
func (c *cluster) remove(n *node) {
	on := n
	if _, systemd := n.machine.(*container); !systemd || c.random.IntN(2) == 0 {
		on = c.pick(n)
		c.stop(n)
	}
	c.pghad(on, "remove --yes "+n.name)
	c.destroy(n)
}

// replaceHost replaces a working host as planned maintenance.
func (c *cluster) replaceHost(old *node) {
	c.stop(old)
	c.destroy(old)
	c.replace(old)
}

// replace sets up an empty host for a node, with the old address or a new one.
func (c *cluster) replace(old *node) {
	c.enroll(c.newHostLike(old, []string{old.address, ""}[c.random.IntN(2)]))
}

// moveNode changes the address of a host, which keeps its data.
func (c *cluster) moveNode() {
	n := c.pick()
	m, _ := n.machine.(*container) // only containers are moved
	c.stop(n)
	c.check(m.move(c.t.Context()))
	n.address = m.address
	c.enroll(n)
}

func (c *cluster) switchOver() {
	target := c.pickServer(c.primary())
	c.pghad(c.pick(), c.switchoverCommand(target))
	c.check(c.expect(target, "SELECT pg_is_in_recovery()", "f"))
	if c.major < firstFailoverSlots {
		c.verifyLostSlot("cdc")
	}
}

// switchoverCommand gives up the logical slot if this version of PostgreSQL cannot keep it.
func (c *cluster) switchoverCommand(target *node) string {
	return fmt.Sprintf("switchover --yes --abandon-slots=%t --to %s", c.major < firstFailoverSlots, target.name)
}

// maintain restarts the agent of every node except the primary in maintenance mode. Commits must
// continue.
func (c *cluster) maintain() {
	primary := c.primary()
	c.pghad(c.pick(), "maintenance enable --wait")
	for _, n := range c.others(primary) {
		c.stop(n)
		c.awaitWrite()
		c.start(n)
		c.until("every standby to stream", func() error {
			return c.expect(primary, "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'", strconv.Itoa(len(c.nodes)-1))
		})
	}
	c.pghad(c.pick(), "maintenance disable --wait")
}

// configure changes a parameter that needs a reload and, sometimes, one that needs a restart.
func (c *cluster) configure() {
	c.parameters["work_mem"] = strconv.Itoa(1024 + c.random.IntN(4096))
	const limit = "pg_stat_statements.max"
	before := c.parameters[limit]
	if c.random.IntN(2) == 0 {
		c.parameters[limit] = strconv.Itoa(1000 + c.random.IntN(1000))
	}
	c.editConfig(c.parameters[limit] != before)
	for _, n := range c.servers() {
		for name, value := range c.parameters {
			c.check(c.expect(n, "SELECT setting FROM pg_settings WHERE name = '"+name+"'", value))
		}
	}
}

// editConfig applies the cluster-wide configuration of the model.
func (c *cluster) editConfig(restart bool) {
	args := []string{"pghad", "edit-config", "--yes", "--wait", "--set", "postgres.slots={cdc: logical orders test_decoding}"}
	for _, name := range slices.Sorted(maps.Keys(c.parameters)) {
		args = append(args, "--set", "postgres.parameters."+name+"="+c.parameters[name])
	}
	c.must(c.pick(), args...)
	if restart {
		c.pghad(c.pick(), "restart --pending --yes")
	}
}

// rotate runs `pghad rotate` on a host and installs the bundles on the running nodes. It verifies
// that each node has new credentials.
func (c *cluster) rotate(on *node, what string) {
	file := "/etc/pghad/" + map[string]string{"certificates": "node.crt", "passwords": "replication-password", "ca": "ca.crt"}[strings.Fields(what)[0]]
	c.pghad(on, "rotate "+what)
	for _, n := range c.primaryLast() {
		file := file
		if n.witness && what == "passwords" {
			file = "/etc/pghad/api-password"
		}
		before, errBefore := os.ReadFile(n.path(file))
		c.join(on, n)
		after, errAfter := os.ReadFile(n.path(file))
		c.check(errors.Join(errBefore, errAfter))
		if slices.Equal(before, after) {
			c.check(fmt.Errorf("%s on %s is unchanged", file, n.name))
		}
	}
	c.updateClient()
}

// survive destroys hosts and verifies that the cluster accepts writes again without an operator.
func (c *cluster) survive(lost ...*node) {
	c.destroy(lost...)
	c.awaitWrite()
	c.verifyHealth(len(lost))
}

// loseHosts destroys hosts that the cluster can do without, and replaces them.
func (c *cluster) loseHosts(lost ...*node) {
	c.survive(lost...)
	for _, old := range lost {
		c.replace(old)
	}
}

// loseTwoHosts destroys two hosts, which are a majority or half of a cluster of fewer than five.
func (c *cluster) loseTwoHosts() {
	lost := []*node{c.pick(c.authority)}
	lost = append(lost, c.pick(c.authority, lost[0]))
	if len(c.nodes) == maxNodes {
		c.loseHosts(lost...)
		return
	}
	replicated := c.client.snapshot()
	c.verifyRows() // every node has these rows
	primary := c.primary()
	c.destroy(lost...)
	survivor := c.pickServer()
	c.pghad(survivor, "store repair --yes")
	c.check(timectx.Pause(c.t.Context(), timing.DefaultTTL))
	if slices.Contains(lost, primary) {
		c.client.mayLoseSince(replicated)
	} else {
		survivor = primary
	}
	c.until("a surviving node to be the primary", func() error {
		view, err := c.list(survivor)
		if err == nil && slices.ContainsFunc(c.nodes, func(n *node) bool { return n.name == view.Leader }) {
			return nil // it may accept no connections until it has a replica
		}
		if err == nil && view.Verdict.Code == clusterstate.Electing {
			_, err = c.try(survivor, "pghad", "failover", "--allow-data-loss", "--yes", "--to", survivor.name) // refused if the election succeeds
		}
		return errors.Join(err, errors.New(view.Verdict.Text))
	})
	for _, old := range lost {
		c.replace(old)
	}
}

// loseFirstHost destroys the host that has the CA key, and replaces the CA.
func (c *cluster) loseFirstHost() {
	old := c.authority
	c.survive(old)
	c.authority = c.pickServer()
	c.rotate(c.authority, "ca")
	c.check(os.RemoveAll(c.authority.path("/root/" + old.name + ".bundle")))
	c.replace(old)
	c.awaitHealthy()
	c.rotate(c.authority, "certificates")
	c.rotate(c.authority, "ca --finish")
}
