package lifecycle_test

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// retained describes the old data that the nodes retain until --finish.
type retained struct {
	command string // restore or upgrade
	node    *node  // the node on which --undo runs; nil after --undo
	rows    rows
	major   int
}

func retains(command string) func(*cluster) bool {
	return func(c *cluster) bool { return c.retained != nil && c.retained.command == command }
}

func canUndo(command string) func(*cluster) bool {
	return func(c *cluster) bool { return retains(command)(c) && slices.Contains(c.nodes, c.retained.node) }
}

func (c *cluster) retainsNothing() bool { return c.retained == nil }
func (c *cluster) canUpgrade() bool     { return c.retained == nil && c.major < lastMajor }

func (c *cluster) pgBackRest(arguments string) {
	c.t.Helper()
	c.must(c.primary(), asPostgres("pgbackrest --stanza=orders "+arguments)...)
}

// recoveryTarget marks the current state. It returns the options of `pghad restore` that select
// this state, and its rows.
func (c *cluster) recoveryTarget() (options string, saved rows) {
	if !c.backedUp {
		c.backUp()
	}
	c.awaitWrite()
	primary := c.primary()
	choice := c.random.IntN(3)
	c.client.paused(func() {
		name := fmt.Sprint("point", c.client.last)
		lsn := c.sql(primary, "SELECT pg_create_restore_point('"+name+"')")
		options = []string{"--name " + name, "--exclusive --lsn " + lsn, "--time " + time.Now().UTC().Format("2006-01-02T15:04:05.000000Z")}[choice]
		saved = maps.Clone(c.client.rows)
	})
	c.awaitWrite()
	return options, saved
}

// restore performs a point-in-time recovery. If interrupt is true, the first attempt is interrupted.
func (c *cluster) restore(interrupt bool) {
	options, saved := c.recoveryTarget()
	nodes := c.primaryLast()
	primary := nodes[len(nodes)-1]
	c.stop(nodes...)
	c.retained = &retained{command: "restore", node: primary, rows: c.client.snapshot(), major: c.major}
	command := c.asAnyone("pghad restore --yes " + options)
	if !interrupt {
		c.must(primary, command...)
		c.resume(primary, saved)
		return
	}
	run := c.interrupt(primary, restoreLines, allInterruptions, command)
	impatient := c.random.IntN(2) == 0
	switch {
	case !impatient || !primary.hasPendingReplacement() || run.how == ctrlC:
		c.repeat(run)
		c.resume(primary, saved)
	case run.how == powerLoss && c.random.IntN(2) == 0:
		c.continueWithout(primary)
	default:
		// The agents resume the restore, or wait for the command if it is still running.
		if run.how == powerLoss {
			c.boot(primary)
		}
		c.resume(primary, saved)
		c.await(run)
	}
}

// continueWithout starts the other nodes while the host of a pending restore is down, and boots that
// host after the cluster has accepted writes. The restore must become void.
func (c *cluster) continueWithout(restored *node) {
	c.start(c.others(restored)...)
	c.awaitWrite()
	c.boot(restored)
	c.awaitHealthy()
	view, err := c.list(restored)
	c.check(err)
	if view.Data == nil || view.Data.Void == nil || view.Data.Kept {
		c.check(fmt.Errorf("pghad list does not report a void restore: %+v", view.Data))
	}
	if view.Data.Void.Dir != "" {
		c.must(restored, "sh", "-ec", `rm -r "$0"; find "$1" -depth -path '*void-*' -delete`, view.Data.Void.Dir, filepath.Dir(tablespaceDir))
	}
	c.finish()
}

// resume starts the cluster after a command has replaced the data of the first node.
func (c *cluster) resume(first *node, saved rows) {
	c.client.rewind(saved)
	c.backedUp = false
	c.start(append([]*node{first}, c.others(first)...)...)
	c.awaitHealthy()
}

// undo returns to the retained data. Half of the time, the first attempt is interrupted.
func (c *cluster) undo() {
	r := c.retained
	c.stop(c.primaryLast()...)
	c.installPostgres(r.major)
	c.complete(r.node, undoLines, c.asAnyone("pghad "+r.command+" --undo --yes"))
	c.major = r.major
	c.resume(r.node, r.rows)
	c.createTablespace()
	r.node = nil
	if r.command == "upgrade" {
		c.site.upgradeArchive(c)
	}
	c.takeFullBackup() // The backups of this data may have expired.
}

// finish deletes the retained data, and verifies that none is left, also in the tablespace.
func (c *cluster) finish() {
	c.must(c.pick(), c.asAnyone("pghad "+c.retained.command+" --finish --yes")...)
	c.retained = nil
	for _, n := range c.nodes {
		c.until(n.name+" to delete its old data", func() error {
			left, errData := filepath.Glob(n.path(dataDir + "?*"))
			spaces, errSpace := filepath.Glob(n.path(tablespaceDir + "*/*"))
			wal, errWAL := filepath.Glob(n.path(retiredWAL))
			left = slices.DeleteFunc(slices.Concat(left, spaces, wal), func(path string) bool {
				return path == n.path(dataDir+".pghad") || path == n.path(dataDir+".etcd") ||
					strings.HasPrefix(path, n.path(fmt.Sprintf("%s/PG_%d_", tablespaceDir, c.major))) && !strings.Contains(path, "former")
			})
			if len(left) > 0 {
				return fmt.Errorf("found %v", left)
			}
			return errors.Join(errData, errSpace, errWAL)
		})
	}
}

// installPostgres installs a major version on every database server that lacks it.
func (c *cluster) installPostgres(major int) {
	for _, n := range c.servers() {
		c.check(n.installPostgres(major))
	}
}

// prepareUpgrade installs the next major version, fills the unlogged table, and starts a consumer of
// the logical slot. It returns the primary.
func (c *cluster) prepareUpgrade() *node {
	c.newest = max(c.newest, c.major+1)
	c.installPostgres(c.major + 1)
	primary := c.primary()
	c.sql(primary, "TRUNCATE scratch; INSERT INTO scratch VALUES (7)")
	c.addMilestone("upgrade")
	c.startConsumer(primary)
	c.until("the consumer to connect", func() error {
		return c.expect(primary, "SELECT active FROM pg_replication_slots WHERE slot_name = 'cdc'", "t")
	})
	return primary
}

// startConsumer starts a consumer of the logical slot, which exits when PostgreSQL stops.
func (c *cluster) startConsumer(primary *node) {
	consumer := c.site.binDir(c.major) + "/pg_recvlogical -S cdc --start --no-loop -F 1 -s 1 -f - -d"
	d, ok := c.site.(*directories)
	if !ok {
		c.must(primary, append(strings.Fields("systemd-run --collect --uid=postgres "+consumer), "host=/var/run/postgresql dbname=orders")...)
		return
	}
	_, err := d.run(c, consumer+` "$0" >/dev/null 2>&1 &`, primary.conninfo()+" user=postgres dbname=orders")
	c.check(err)
}

// stopConsumer stops the consumer of prepareUpgrade, which still runs if PostgreSQL has not stopped.
func (c *cluster) stopConsumer(n *node) { c.must(n, "sh", "-c", "systemctl stop 'run-*.service'") }

// upgrade performs an offline upgrade to the next major version. If interrupt is true, the first
// attempt is interrupted, and the cluster may stay on the old version.
func (c *cluster) upgrade(interrupt bool) {
	primary := c.prepareUpgrade()
	binDir := " --bin-dir " + c.site.binDir(c.major+1)
	check := c.asAnyone("pghad upgrade --check" + binDir)
	if interrupt {
		c.await(c.interrupt(primary, checkLines, []interruption{ctrlC, hangup, kill}, check))
	} else {
		c.must(primary, check...)
	}
	c.pghad(primary, "maintenance enable --wait")
	c.stop(primary)
	command := c.asAnyone("pghad upgrade --yes" + binDir)
	var saved rows
	upgraded := true
	if interrupt {
		saved, upgraded = c.interruptUpgrade(primary, command)
	} else {
		c.must(primary, command...)
		saved = c.client.snapshot()
		c.start(primary)
	}
	if !upgraded {
		c.pghad(primary, "maintenance disable --wait")
		c.stopConsumer(primary)
		return
	}
	c.noteUpgrade(saved)
	c.check(c.expect(primary, "SELECT id FROM scratch", "7"))
}

// noteUpgrade updates the model and the backup tool after an upgrade, given the rows of the old data.
func (c *cluster) noteUpgrade(saved rows) {
	c.retained = &retained{command: "upgrade", rows: saved, major: c.major}
	c.major++
	c.backedUp = false
	c.awaitHealthy()
	c.site.upgradeArchive(c)
	c.takeFullBackup()
	c.retained.node = c.keeper()
}

// keeper returns the replica that retains the data from before an upgrade.
func (c *cluster) keeper() *node {
	view, err := c.list(c.primary())
	c.check(err)
	i := slices.IndexFunc(c.nodes, func(n *node) bool { return view.Data != nil && n.name == view.Data.Keeper && !n.witness })
	if i < 0 {
		c.check(fmt.Errorf("pghad list names no replica that retains the old data: %+v", view.Data))
	}
	return c.nodes[i]
}

// interruptUpgrade interrupts an upgrade and starts the agent, which continues the upgrade or rolls it
// back. It returns the rows of the old data.
func (c *cluster) interruptUpgrade(primary *node, command []string) (saved rows, upgraded bool) {
	run := c.interrupt(primary, upgradeLines, allInterruptions, command)
	mustComplete := run.how == hangup && primary.hasPendingReplacement()
	var completed bool
	c.client.paused(func() { // so that no row of the new data is taken for an old one
		if run.how == hangup && c.random.IntN(2) == 0 {
			c.start(primary) // The agent waits for the command.
		}
		completed = c.await(run)
		saved = maps.Clone(c.client.rows)
	})
	if run.how == powerLoss {
		c.boot(primary)
	}
	c.start(primary)
	c.until("the upgrade to take effect or to be rolled back", func() error {
		pending := primary.hasPendingReplacement()
		view, err := c.list(primary)
		if err == nil && (pending || view.Data != nil && view.Data.Pending != "") {
			return errors.New("it is still pending")
		}
		upgraded = view.Data != nil && view.Data.Kept
		return err
	})
	if mustComplete && !completed || completed && !upgraded {
		c.check(fmt.Errorf("after %s, the command succeeded: %t, and the cluster is upgraded: %t", run.how, completed, upgraded))
	}
	return saved, upgraded
}

// loseAllData restores the latest backup after all PostgreSQL data and state are lost. The store survives.
func (c *cluster) loseAllData() {
	if !c.backedUp {
		c.backUp()
	}
	archived := c.client.snapshot()
	c.verifyArchiving()
	c.stop(c.primaryLast()...)
	for _, n := range c.servers() { // A witness keeps its WAL, which is of no use now.
		c.must(n, "sh", "-ec", `rm -rf "$0" "$0".pghad "$1"/*`, dataDir, tablespaceDir)
	}
	c.client.mayLoseSince(archived)
	first := c.pickServer()
	c.complete(first, restoreLines, c.asAnyone("pghad restore --yes --latest"))
	c.backedUp = false
	for _, n := range append([]*node{first}, c.others(first)...) {
		c.must(n, "systemctl", "start", "--no-block", "pghad")
	}
	c.awaitHealthy()
	c.retained = &retained{command: "restore"}
	c.finish()
}
