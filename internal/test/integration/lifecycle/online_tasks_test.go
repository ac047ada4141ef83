package lifecycle_test

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/timectx"
)

// The approximate number of lines that the online commands print.
const onlineUpgradeLines, onlineRestoreLines = 26, 14

// withoutTablespace drops the tablespace while a function runs.
func (c *cluster) withoutTablespace(run func()) {
	if _, systemd := c.site.(*containers); !systemd { // There is none.
		run()
		return
	}
	c.sql(c.primary(), "ALTER TABLE copied_to_space SET TABLESPACE pg_default")
	c.sql(c.primary(), "DROP TABLESPACE space")
	c.backedUp = false
	run()
	c.createTablespace()
}

// createTablespace creates the tablespace again if the current data lacks it.
func (c *cluster) createTablespace() {
	if primary := c.primary(); c.expect(primary, "SELECT count(*) FROM pg_tablespace WHERE spcname = 'space'", "0") == nil {
		c.sql(primary, "CREATE TABLESPACE space LOCATION '"+tablespaceDir+"'")
		c.sql(primary, "ALTER TABLE copied_to_space SET TABLESPACE space")
	}
}

// replaceOnline runs an upgrade or restore on the running cluster, and reports whether it took effect.
// After an interruption, the cluster must settle on the old or the new data without an operator.
func (c *cluster) replaceOnline(on *node, lines int, interrupt bool, line string) (replaced bool) {
	succeeded := !interrupt
	if interrupt {
		run := c.interrupt(on, lines, allInterruptions, c.asAnyone(line))
		run.cleanedByAgent = true
		if succeeded = c.await(run); run.how == powerLoss {
			c.check(timectx.Pause(c.t.Context(), time.Duration(c.random.IntN(2))*15*time.Second)) // long enough for a failover, or not
			c.boot(on)
		}
	} else {
		c.must(on, c.asAnyone(line)...)
	}
	c.until("the command to take effect or to be rolled back", func() error {
		for _, n := range c.servers() {
			if staged, _ := filepath.Glob(n.path(dataDir + ".made*")); len(staged) > 0 || n.hasPendingReplacement() {
				return errors.New("it is still pending on " + n.name)
			}
		}
		view, err := c.list(on)
		if replaced = view.Data != nil && view.Data.Kept; err == nil && view.Verdict.Code != clusterstate.Accepting {
			return errors.New(view.Verdict.Text)
		}
		return err
	})
	if succeeded && !replaced {
		c.check(errors.New("the command succeeded, but the cluster has the old data"))
	}
	return replaced
}

// dismissVoid removes what a replacement that was rolled back has left for the operator.
func (c *cluster) dismissVoid(command string) {
	c.awaitHealthy()
	view, err := c.list(c.primary())
	c.check(err)
	if view.Data != nil && view.Data.Void != nil {
		for _, n := range c.servers() {
			c.must(n, "sh", "-c", "rm -rf "+dataDir+".void-*")
		}
		c.pghad(c.pick(), command+" --finish --yes")
	}
}

// restoreOnline performs a point-in-time recovery while the client writes.
func (c *cluster) restoreOnline(interrupt bool) {
	c.withoutTablespace(func() {
		options, saved := c.recoveryTarget()
		primary, marked := c.primary(), c.markOldData()
		if !c.replaceOnline(primary, onlineRestoreLines, interrupt, "pghad restore --yes "+options) {
			c.dismissVoid("restore")
			return
		}
		c.retained, c.backedUp = &retained{command: "restore", node: primary, major: c.major}, false
		c.retained.rows = c.client.discardOld(marked, saved)
		c.awaitHealthy()
	})
}

// markOldData makes a change that a restore to an earlier target discards. The client can thus tell
// which data each of its inserts has reached. The result selects the old data.
func (c *cluster) markOldData() (isOld func(dataMark) bool) {
	mark := fmt.Sprint(time.Now().UnixNano())
	c.client.paused(func() {
		c.sql(c.primary(), "COMMENT ON TABLE ledger IS '"+mark+"'")
		for id := range c.client.rows {
			c.client.marks[id] = dataMark{comment: mark}
		}
	})
	return func(m dataMark) bool { return m.comment == mark }
}

// upgradeOnline upgrades to the next major version from any host, while the client writes and a
// consumer reads the logical slot.
func (c *cluster) upgradeOnline(interrupt bool) {
	upgrade := func(options string) {
		primary, old := c.prepareUpgrade(), c.major
		on := []*node{primary, c.pick()}[c.random.IntN(2)]
		if c.replaceOnline(on, onlineUpgradeLines, interrupt, fmt.Sprintf("pghad upgrade --yes --max-pause 5m --to %d%s", old+1, options)) {
			c.noteUpgrade(c.client.oldRows(func(m dataMark) bool { return m.major <= old }))
		} else {
			c.dismissVoid("upgrade")
			c.stopConsumer(primary)
		}
		if !interrupt {
			c.check(c.expect(primary, "SELECT id FROM scratch", "7"))
		}
	}
	if _, systemd := c.site.(*containers); len(c.servers()) > 2 && (!systemd || c.random.IntN(3) > 0) {
		c.withoutTablespace(func() { upgrade("") })
	} else {
		upgrade(" --allow-single-copy")
	}
}

// oldRows returns the model of the data from before an online replacement.
func (c *client) oldRows(isOld func(dataMark) bool) (old rows) {
	c.paused(func() {
		old = maps.Clone(c.rows)
		maps.DeleteFunc(old, func(id int, acknowledged bool) bool { return acknowledged && !isOld(c.marks[id]) })
	})
	return old
}

// discardOld updates the model after an online restore to a snapshot, and returns the model of the old
// data.
func (c *client) discardOld(isOld func(dataMark) bool, saved rows) rows {
	old := c.oldRows(isOld)
	c.paused(func() {
		maps.DeleteFunc(c.rows, func(id int, _ bool) bool { return old[id] })
		maps.Copy(c.rows, saved)
	})
	return old
}
