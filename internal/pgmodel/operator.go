package pgmodel

import (
	"fmt"

	"github.com/pghad/pghad/pg"
)

// This file models SQL commands that an operator runs directly, bypassing the controller.

// SignalPromotion models an operator calling pg_promote(wait => false). It does not fence the
// standby, disable client access, or reserve a timeline ID.
func (c *Cluster) SignalPromotion(node string) error {
	return c.do(node+": pg_promote", func() error {
		p, err := c.process(node)
		if err != nil {
			return err
		}
		if p.startup == nil || p.phase == phaseStarting {
			return fmt.Errorf("could not promote %s: %w: server is not a standby", node, ErrRefused)
		}
		p.startup.signalPromotion(p)
		return nil
	})
}

// SwitchWAL models an operator calling pg_switch_wal, which leaves the rest of the segment empty.
func (c *Cluster) SwitchWAL(node string) error {
	return c.write(node, "pg_switch_wal", func(p *process) { p.insert(KindSwitch, nil) })
}

// Load writes about size bytes of WAL that no client waits for.
func (c *Cluster) Load(node string, size pg.LSN) error {
	return c.write(node, "load of "+size.String(), func(p *process) {
		for written := pg.LSN(0); written < size; written += bulk {
			p.insert(KindBulk, nil)
		}
	})
}

// RequestCheckpoint makes a primary start a checkpoint, which removes the WAL that it no longer needs.
func (c *Cluster) RequestCheckpoint(node string) error {
	return c.write(node, "CHECKPOINT", func(p *process) { p.checkpointer.requested++ })
}

// write makes a primary generate and flush WAL.
func (c *Cluster) write(node, what string, records func(*process)) error {
	return c.do(node+": "+what, func() error {
		p, err := c.process(node)
		if err != nil {
			return err
		}
		if !p.writable() {
			return fmt.Errorf("could not write on %s: %w: server is not a primary", node, ErrRefused)
		}
		records(p)
		if p.flush(); p.ended() {
			return fmt.Errorf("could not write on %s: %w: no space for a new WAL file", node, pg.ErrNotRunning)
		}
		return nil
	})
}

// HoldReplay starts a query on a standby and writes a conflicting record on the primary. Replay
// blocks at that record until ReleaseReplay is called or the standby is configured to cancel
// conflicting queries.
func (c *Cluster) HoldReplay(node, primary string) error {
	return c.do(node+": a query holds up replay", func() error {
		p, err := c.process(node)
		if err != nil {
			return err
		}
		by, err := c.process(primary)
		if err != nil {
			return err
		}
		if p.startup == nil || !by.writable() {
			return fmt.Errorf("could not block replay on %s: %w: a standby and a primary are required", node, ErrRefused)
		}
		if at := by.insert(KindFiller, nil).Start; !p.startup.prompt {
			p.startup.conflict = at
		}
		by.flush()
		return nil
	})
}

// ReleaseReplay ends the query started by HoldReplay.
func (c *Cluster) ReleaseReplay(node string) error {
	return c.do(node+": the query that holds up replay ends", func() error {
		p, err := c.process(node)
		if err != nil {
			return err
		}
		if p.startup != nil {
			p.startup.conflict = 0
		}
		return nil
	})
}

// DropSlot models an operator calling pg_drop_replication_slot.
func (c *Cluster) DropSlot(node, name string) error {
	return c.do(node+": slot "+name+" is dropped", func() error {
		s := c.server(node)
		if s == nil || s.disk.slots[name] == nil {
			return fmt.Errorf("could not drop slot %s on %s: slot does not exist", name, node)
		}
		if s.disk.slots[name].used != nil {
			return fmt.Errorf("could not drop slot %s on %s: %w: slot is in use", name, node, ErrRefused)
		}
		delete(s.disk.slots, name)
		return nil
	})
}
