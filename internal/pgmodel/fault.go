package pgmodel

import (
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// Freeze suspends a process until Thaw is called, like SIGSTOP. The process is "postmaster",
// "startup", "receiver", "checkpointer", "sender NAME" (all walsenders with that application_name),
// or the result of Session.Name.
func (c *Cluster) Freeze(node, process string) error { return c.setFrozen(node, process, true) }

// Thaw resumes a frozen process.
func (c *Cluster) Thaw(node, process string) error { return c.setFrozen(node, process, false) }

func (c *Cluster) setFrozen(node, process string, frozen bool) error {
	what := "thaw "
	if frozen {
		what = "freeze "
	}
	return c.do(what+node+"/"+process, func() error {
		p, err := c.process(node)
		if err != nil {
			return err
		}
		if !p.setFrozen(process, frozen) {
			return fmt.Errorf("%s has no process %q", node, process)
		}
		return nil
	})
}

func (p *process) setFrozen(name string, frozen bool) bool {
	switch {
	case name == processPostmaster && p.postmaster.alive:
		p.postmaster.frozen = frozen
		return true
	case name == processCheckpointer && p.checkpointer.alive:
		p.checkpointer.frozen = frozen
		return true
	case name == processStartup && p.startup != nil:
		p.startup.frozen = frozen
		return true
	case name == processReceiver && p.receiver != nil:
		p.receiver.frozen = frozen
		return true
	}
	found := false
	for _, w := range p.senders {
		if "sender "+w.name == name {
			w.frozen, found = frozen, true
		}
	}
	for _, s := range p.sessions {
		if s.label == name {
			s.frozen, found = frozen, true
		}
	}
	return found
}

// process returns the running server of a node.
func (c *Cluster) process(node string) (*process, error) {
	s := c.server(node)
	if s == nil {
		return nil, fmt.Errorf("unknown node %q", node)
	}
	if s.proc == nil {
		return nil, fmt.Errorf("%s: %w", node, pg.ErrNotRunning)
	}
	return s.proc, nil
}

// PauseReplay models an operator calling pg_wal_replay_pause.
func (c *Cluster) PauseReplay(node string) error { return c.setPaused(node, true) }

// ResumeReplay models an operator calling pg_wal_replay_resume.
func (c *Cluster) ResumeReplay(node string) error { return c.setPaused(node, false) }

func (c *Cluster) setPaused(node string, paused bool) error {
	return c.do(fmt.Sprintf("%s: pause of replay %t", node, paused), func() error {
		p, err := c.process(node)
		if err != nil {
			return err
		}
		if p.startup == nil {
			return fmt.Errorf("%s is not in recovery", node)
		}
		p.startup.paused = paused
		return nil
	})
}

// KillPostmaster sends SIGKILL to the postmaster. Each child keeps running until it notices.
func (c *Cluster) KillPostmaster(node string) error {
	return c.do("kill -9 postmaster of "+node, func() error {
		p, err := c.process(node)
		if err != nil {
			return err
		}
		if c.without(RuleOrphans) {
			p.end(pg.ProcessCrashed)
			return nil
		}
		if p.postmaster.alive {
			p.postmaster.alive, p.postmaster.expected = false, p.postmaster.stopping != ""
			p.s.generation++
		}
		return nil
	})
}

// KillBackend sends SIGKILL to a child of the postmaster. Because restart_after_crash is off, the
// postmaster terminates all other children and exits.
func (c *Cluster) KillBackend(node string) error {
	return c.do("kill -9 of a backend of "+node, func() error {
		p, err := c.process(node)
		if err == nil {
			p.end(pg.ProcessCrashed)
		}
		return err
	})
}

// CrashNode crashes a host. All server processes die, and unflushed writes are lost. The caller is
// responsible for stopping the node's agent.
func (c *Cluster) CrashNode(node string) error {
	return c.do("crash of "+node, func() error {
		s := c.server(node)
		if s == nil {
			return fmt.Errorf("unknown node %q", node)
		}
		if s.proc != nil {
			s.proc.end(pg.ProcessCrashed)
		}
		if !c.without(RuleWrittenIsNotDurable) {
			s.disk.loseUnflushed()
		}
		s.ended = pg.ProcessStopped
		s.boots++
		return nil
	})
}

// LoseDisk crashes a host and erases its disk.
func (c *Cluster) LoseDisk(node string) error {
	if err := c.CrashNode(node); err != nil {
		return err
	}
	return c.do("disk of "+node+" is lost", func() error {
		c.server(node).disk, c.server(node).retained = disk{}, nil
		return nil
	})
}

// SnapshotDisk takes a snapshot of the durable contents of a node's disk. Calling restore crashes
// the host and reverts the disk to the snapshot, as a storage failover or a VM rollback would.
func (c *Cluster) SnapshotDisk(node string) (restore func() error, err error) {
	var image disk
	err = c.do("snapshot of "+node, func() error {
		s := c.server(node)
		if s == nil {
			return fmt.Errorf("unknown node %q", node)
		}
		image = s.disk.clone()
		image.loseUnflushed()
		return nil
	})
	return func() error {
		if err := c.CrashNode(node); err != nil {
			return err
		}
		return c.do("disk of "+node+" is set back", func() error {
			now := &c.server(node).disk
			room := now.room // the rollback does not change how full the disk is
			*now = image.clone()
			now.room = room
			return nil
		})
	}, err
}

// SnapshotWAL is like SnapshotDisk but covers only pg_wal, as if it were on a separate volume. The
// server cannot start if the restored WAL ends before the last checkpoint or the minimum recovery
// point.
func (c *Cluster) SnapshotWAL(node string) (restore func() error, err error) {
	var image wal
	err = c.do("snapshot of the WAL of "+node, func() error {
		s := c.server(node)
		if s == nil {
			return fmt.Errorf("unknown node %q", node)
		}
		image = s.disk.wal.clone()
		image.loseUnflushed()
		return nil
	})
	return func() error {
		if err := c.CrashNode(node); err != nil {
			return err
		}
		return c.do("WAL of "+node+" is set back", func() error {
			d := &c.server(node).disk
			d.wal = image.clone()
			d.damaged = d.damaged || d.wal.end() <= max(d.control.Checkpoint, d.control.Minimum)
			return nil
		})
	}, err
}

// DamageWAL crashes a node's server without rebooting the host and makes the last size bytes of
// its WAL unreadable, as a zeroed sector does. The next recovery stops at the first damaged record
// and reports no error. The last checkpoint record and the WAL up to the minimum recovery point
// stay intact, so the server still starts; DamageData models a server that does not.
func (c *Cluster) DamageWAL(node string, size pg.LSN) error {
	return c.do("WAL of "+node+" is damaged", func() error {
		s := c.server(node)
		if s == nil || !s.disk.present {
			return fmt.Errorf("%s: %w", node, pg.ErrNoData)
		}
		if s.proc != nil {
			s.proc.end(pg.ProcessCrashed)
		}
		d := &s.disk
		intact := max(d.wal.after(d.wal.end()-min(size, d.wal.end())), d.wal.after(d.control.Checkpoint)+1, d.wal.after(d.control.Minimum))
		if intact >= len(d.wal.records) {
			return nil
		}
		d.wal.cut(d.wal.records[intact].Start)
		for _, slot := range d.slots {
			slot.restart = min(slot.restart, d.wal.end())
		}
		return nil
	})
}

// DamageData corrupts a node's data. A running server is unaffected, but it cannot start again
// until the data is re-cloned.
func (c *Cluster) DamageData(node string) error {
	return c.do("data of "+node+" is damaged", func() error {
		s := c.server(node)
		if s == nil || !s.disk.present {
			return fmt.Errorf("%s: %w", node, pg.ErrNoData)
		}
		s.disk.damaged = true
		return nil
	})
}

// ForgetConnections models a firewall restart that drops the state of all replication connections
// to a node. Each standby sees its connection close, while the walsender simply stops receiving
// anything.
func (c *Cluster) ForgetConnections(node string) error {
	return c.do("connections to "+node+" are forgotten", func() error {
		p, err := c.process(node)
		if err != nil {
			return err
		}
		for _, w := range p.senders {
			w.conn.forgotten = !w.tool
		}
		return nil
	})
}

// FillDisk prevents a node from creating new WAL files. Existing files remain writable. A primary
// that needs a new file crashes (rule C21 in the package documentation).
func (c *Cluster) FillDisk(node string) error {
	return c.do("disk of "+node+" is full", func() error {
		s := c.server(node)
		if s == nil {
			return fmt.Errorf("unknown node %q", node)
		}
		size := c.cfg.SegmentSize
		s.disk.room = s.disk.wal.tail()/size*size + size
		return nil
	})
}

// FreeDisk reverses FillDisk.
func (c *Cluster) FreeDisk(node string) error {
	return c.do("disk of "+node+" has room again", func() error {
		s := c.server(node)
		if s == nil {
			return fmt.Errorf("unknown node %q", node)
		}
		s.disk.room = 0
		return nil
	})
}

// Image is a copy of a node's disk.
type Image struct{ disk disk }

// Image returns a copy of the durable contents of a node's disk.
func (c *Cluster) Image(node string) (Image, error) {
	var image Image
	err := c.do("image of "+node, func() error {
		s := c.server(node)
		if s == nil {
			return fmt.Errorf("unknown node %q", node)
		}
		image.disk = s.disk.clone()
		image.disk.wal.loseUnflushed()
		return nil
	})
	return image, err
}

// Restore crashes a host and reverts its disk to an image, which models an undetected rollback.
func (c *Cluster) Restore(node string, image Image) error {
	if err := c.CrashNode(node); err != nil {
		return err
	}
	return c.do("disk of "+node+" is rolled back", func() error {
		c.server(node).disk = image.disk.clone()
		return nil
	})
}

// AddReceiver connects a tool such as pg_receivewal --synchronous from a node or client, using name
// as its application_name. The tool acknowledges everything that it receives (rule P12 in the
// package documentation). The returned function disconnects it.
func (c *Cluster) AddReceiver(from, node, name string) (end func(), err error) {
	return c.AddReceiverAhead(from, node, name, 0)
}

// AddReceiverAhead is like AddReceiver, but the client reports flush and replay positions beyond
// what was sent. A logical subscriber does this if it was ahead of a newly promoted server.
func (c *Cluster) AddReceiverAhead(from, node, name string, ahead pg.LSN) (end func(), err error) {
	var made *sender
	err = c.do(from+" receives WAL of "+node+" as "+name, func() error {
		p, err := c.process(node)
		if err != nil {
			return err
		}
		if !p.admits() {
			return fmt.Errorf("%s: %w", node, ErrRefused)
		}
		made = newSender(p, &conn{from: from, to: node}, pg.Upstream{Name: name})
		made.tool, made.ahead = true, ahead
		at := p.available()
		made.start(at-at%c.cfg.SegmentSize, p.current())
		p.senders = append(p.senders, made)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return func() {
		_ = c.do(from+" ends its receiver of "+node, func() error {
			made.terminated = true
			return nil
		})
	}, nil
}

// WriteHistory writes a timeline history file into a node's pg_wal, like one left behind by a tool
// or an interrupted promotion (rules X13 and X14 in the package documentation).
func (c *Cluster) WriteHistory(node string, t pg.Timeline, h pg.History) error {
	return c.do(fmt.Sprintf("history file of timeline %d on %s", t, node), func() error {
		s := c.server(node)
		if s == nil || !s.disk.present {
			return fmt.Errorf("%s: %w", node, pg.ErrNoData)
		}
		s.disk.histories[t] = h
		return nil
	})
}

// RemoveHistory removes a timeline history file.
func (c *Cluster) RemoveHistory(node string, t pg.Timeline) error {
	return c.do(fmt.Sprintf("no history file of timeline %d on %s", t, node), func() error {
		s := c.server(node)
		if s == nil || !s.disk.present {
			return fmt.Errorf("%s: %w", node, pg.ErrNoData)
		}
		delete(s.disk.histories, t)
		return nil
	})
}

// History returns the contents of a node's timeline history file, or nil if the file does not exist.
func (c *Cluster) History(node string, t pg.Timeline) pg.History {
	return locked(c, func() pg.History {
		if s := c.server(node); s != nil {
			return slices.Clone(s.disk.histories[t])
		}
		return nil
	})
}
