package pgmodel

import "github.com/pghad/pghad/pg"

// checkpointer models the checkpointer process. Besides writing checkpoints, it is the only process
// that turns synchronous commit waits on or off for the whole server (rules X4 and X8 in the
// package documentation).
type checkpointer struct {
	alive     bool
	frozen    bool
	reload    bool
	requested uint64 // number of checkpoints requested
	began     uint64 // last request covered by the current or latest checkpoint
	done      uint64 // last request completed
	running   bool
}

func (p *process) checkpointerEvents(a *eventCollector) {
	k := &p.checkpointer
	if !k.alive || k.frozen {
		return
	}
	m := &p.postmaster
	a.may(!m.alive, processCheckpointer, "exit", func() { k.alive = false })
	a.may(k.reload && !k.running, processCheckpointer, "reload", p.adoptSync)
	asked := k.requested > k.began && p.phase != phaseStarting && m.stopping == ""
	a.may(asked && !k.running, processCheckpointer, "begin", p.beginCheckpoint)
	a.may(k.running, processCheckpointer, "end", p.endCheckpoint)
	a.may(!asked && !k.running && m.stopping == "" && p.checkpointDue(), processCheckpointer, actionCheckpoint, func() { k.requested++ })
	shut := m.stopping == pg.StopFast && m.shutting && p.phase == phasePrimary && !p.shutDown()
	a.may(shut && !k.running && !p.senderBlocksShutdown(), processCheckpointer, "shutdown checkpoint", func() {
		p.checkpoint(KindShutdown)
		p.s.disk.control.State = stateShutDown
	})
}

// checkpointDue reports whether WAL volume or elapsed time could trigger a checkpoint.
func (p *process) checkpointDue() bool {
	since := p.s.disk.control.Checkpoint
	switch p.phase {
	case phasePrimary:
		return p.s.disk.wal.end() > since+p.s.c.cfg.CheckpointEvery
	case phaseStandby:
		return p.checkpointSeen > since
	case phaseStarting, phasePromoting:
	}
	return false
}

// adoptSync reloads the configuration and publishes whether commits must wait for standbys.
func (p *process) adoptSync() {
	p.checkpointer.reload = false
	p.sync.define(p, !p.s.disk.files.Sync.Empty())
}

// beginCheckpoint starts a checkpoint that covers all requests so far. Like the real checkpointer,
// it handles a pending reload first.
func (p *process) beginCheckpoint() {
	k := &p.checkpointer
	if k.reload {
		p.adoptSync()
	}
	k.running, k.began = true, k.requested
}

func (p *process) endCheckpoint() {
	k := &p.checkpointer
	k.running, k.done = false, k.began
	if p.phase == phasePrimary {
		p.checkpoint(KindCheckpoint)
		return
	}
	p.restartpoint()
}

// checkpoint writes a checkpoint record, updates the control file, and removes unneeded WAL.
func (p *process) checkpoint(kind Kind) {
	r := p.insert(kind, nil)
	r.snapshot = p.snapshot()
	p.flush()
	if p.ended() {
		return
	}
	d := &p.s.disk
	d.control.Checkpoint, d.control.Timeline = r.Start, r.Timeline
	d.control.Minimum, d.control.MinimumTimeline = 0, 0
	p.removeWAL()
}

// restartpoint is the standby's equivalent of a checkpoint. It moves the start of recovery to the
// last replayed checkpoint record.
func (p *process) restartpoint() {
	d := &p.s.disk
	for i := d.wal.after(p.replayed) - 1; i >= 0; i-- {
		r := d.wal.records[i]
		if r.Kind != KindCheckpoint && r.Kind != KindShutdown {
			continue
		}
		if r.Start > d.control.Checkpoint {
			d.control.Checkpoint, d.control.Timeline = r.Start, r.Timeline
			d.control.Minimum = max(d.control.Minimum, p.replayed)
			d.control.MinimumTimeline = max(d.control.MinimumTimeline, d.wal.timelineAt(p.replayed))
		}
		break
	}
	p.removeWAL()
}

// removeWAL removes the segments that are not needed by recovery, a slot, or wal_keep_size.
func (p *process) removeWAL() {
	d := &p.s.disk
	if p.s.c.without(RuleRetention) {
		return
	}
	keep := d.control.Checkpoint
	if end := d.wal.end(); end > p.s.c.cfg.WALKeep {
		keep = min(keep, end-p.s.c.cfg.WALKeep)
	} else {
		keep = 0
	}
	for _, name := range d.slotNames() {
		slot := d.slots[name]
		if slot.lost = slot.lost || p.exceeds(slot); slot.lost {
			if slot.used != nil {
				slot.used.terminated = true
			}
			continue
		}
		keep = min(keep, slot.restart)
	}
	if !p.s.Witness {
		d.wal.from = max(d.wal.from, keep-keep%p.s.c.cfg.SegmentSize)
	}
}

// exceeds reports whether a slot retains more WAL than max_slot_wal_keep_size allows.
func (p *process) exceeds(s *slot) bool {
	limit := p.s.c.cfg.SlotWALKeep
	return limit > 0 && p.s.disk.wal.end() > s.restart+limit && !p.s.c.without(RuleSlotLimit)
}
