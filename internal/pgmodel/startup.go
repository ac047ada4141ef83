package pgmodel

import (
	"github.com/pghad/pghad/pg"
)

// startupState is the current activity of the startup process. The states are listed in the order
// in which it tries its WAL sources.
type startupState int

const (
	// startupReading means that the process is replaying the WAL in pg_wal.
	startupReading startupState = iota
	// startupStreaming means that the process is waiting for WAL from the walreceiver
	// (RecoveryWalStream).
	startupStreaming
	// startupStopping means that the process is waiting for the walreceiver to exit after signaling
	// it.
	startupStopping
	// startupSleeping means that no source has more WAL (RecoveryRetrieveRetryInterval).
	startupSleeping
)

// startup models the startup process. It replays WAL and is the only process that starts, stops, or
// redirects the walreceiver (rule X1 in the package documentation).
type startup struct {
	state    startupState
	frozen   bool
	paused   bool   // pg_wal_replay_pause
	conflict pg.LSN // start of the record that a query blocks from replay, or zero
	prompt   bool   // queries that conflict with replay are canceled immediately
	reload   bool   // SIGHUP is pending
	conninfo pg.Upstream
	changed  bool // conninfo has changed, so the walreceiver must be restarted
	along    lineage
	promote  bool
	sleeps   uint64
	next     startupState // state to enter after startupStopping
	step     promotionStep
	number   pg.Timeline // timeline ID chosen by the promotion
}

// wait returns the wait event shown in pg_stat_activity.
func (u *startup) wait(p *process) string {
	switch {
	case u.paused:
		return "RecoveryPause"
	case u.held(p):
		return "relation"
	case u.state == startupSleeping:
		return "RecoveryRetrieveRetryInterval"
	case u.state == startupStreaming:
		return "RecoveryWalStream"
	}
	return ""
}

func (u *startup) events(a *eventCollector, p *process) {
	m := &p.postmaster
	if u.frozen {
		return
	}
	if !m.alive {
		a.may(true, processStartup, "exit", func() { p.startup = nil })
		return
	}
	if p.phase == phasePromoting {
		u.promotionEvents(a, p)
		return
	}
	a.may(u.reload, processStartup, "reload", func() { u.signalled(p) })
	if p.phase == phaseStarting && u.consistent(p) {
		a.may(true, processStartup, "consistent", func() { p.phase = phaseStandby })
	}
	if p.s.lowLimit {
		a.may(!u.paused, processStartup, "limit too low", p.exitForLimit)
		return
	}
	if u.paused && (!u.promote || p.s.c.without(RulePromotionEndsPause)) {
		return // rule X1: while paused, it neither reads WAL nor manages the walreceiver
	}
	if u.held(p) {
		return // rule C23: the same applies while a query blocks replay
	}
	switch u.state {
	case startupReading:
		more := u.readable(p, p.s.disk.wal.end()) > p.replayed && !u.skipsReplay(p)
		a.may(more, processStartup, actionReplay, func() { u.replay(p, p.s.disk.wal.end()) })
		a.may(!more, processStartup, "end of local WAL", func() { u.exhausted(p) })
	case startupStreaming:
		u.streamingEvents(a, p)
	case startupStopping:
		a.may(p.receiver == nil, processStartup, "receiver stopped", func() { u.stopped(p) })
	case startupSleeping:
		a.may(u.promote, processStartup, "promote", func() { u.state = startupReading })
		a.may(true, processStartup, actionWake, func() { u.signalled(p) })
	}
}

// consistent reports whether recovery has reached the point at which hot standby can start.
func (u *startup) consistent(p *process) bool {
	d := &p.s.disk
	// A controller recognizes a standby without sessions only when it waits for more WAL.
	return d.signal && p.replayed >= d.control.Minimum && (!p.snapshotPending || u.state != startupReading)
}

// signalled wakes the startup process. It handles a pending SIGHUP before doing anything else.
func (u *startup) signalled(p *process) {
	u.adopt(p)
	if u.state == startupSleeping {
		u.state = startupReading
	}
}

// adopt rereads the configuration. The walreceiver is not restarted until the startup process next
// needs WAL.
func (u *startup) adopt(p *process) {
	if !u.reload {
		return
	}
	u.reload = false
	if before := u.conninfo; u.read(p.s.disk.files.Upstream) != before {
		u.changed = p.receiver != nil
	}
}

// read applies the settings associated with an upstream and returns the new conninfo.
func (u *startup) read(up pg.Upstream) pg.Upstream {
	if u.prompt = up.IsZero() || up.NoDelay; u.prompt {
		u.conflict = 0
	}
	up.NoDelay = false
	u.conninfo = up
	return up
}

// held reports whether the next record is available but blocked by a conflicting query (rule C23 in
// the package documentation).
func (u *startup) held(p *process) bool {
	if !u.conflicts(p, p.replayed) {
		return false
	}
	w := &p.s.disk.wal
	present := w.end()
	if u.state == startupStreaming {
		present = min(present, p.received.lsn)
	}
	i := w.after(p.replayed)
	return i < len(w.records) && w.records[i].End <= present && readable(u.along, w.records[i])
}

// conflicts reports whether a query blocks replay of the record that starts at lsn.
func (u *startup) conflicts(p *process, lsn pg.LSN) bool {
	return u.conflict != 0 && lsn >= u.conflict && !p.s.c.without(RuleConflictHoldsReplay)
}

// skipsReplay reports whether a promotion skips the remaining WAL. This happens only with rule P13
// disabled.
func (u *startup) skipsReplay(p *process) bool {
	return u.promote && p.s.c.without(RuleReplayBeforePromotion)
}

// readable returns the position that one batch of replay would reach, up to a maximum of upto.
func (u *startup) readable(p *process, upto pg.LSN) pg.LSN {
	w := &p.s.disk.wal
	end := p.replayed
	for i, n := w.after(p.replayed), 0; i < len(w.records) && n < p.s.c.cfg.Batch; i, n = i+1, n+1 {
		r := w.records[i]
		if r.End > upto || !readable(u.along, r) || u.conflicts(p, end) {
			break
		}
		end = r.End
	}
	return end
}

func (u *startup) replay(p *process, upto pg.LSN) {
	w := &p.s.disk.wal
	end := u.readable(p, upto)
	for i := w.after(p.replayed); i < len(w.records) && w.records[i].End <= end; i++ {
		r := w.records[i]
		if r.Kind == KindLimit && !u.replayLimit(p, r) {
			return
		}
		if r.Kind == KindCheckpoint || r.Kind == KindShutdown {
			p.checkpointSeen = r.Start
		}
		p.snapshotPending = p.snapshotPending && r.snapshot != snapshotComplete
		if r.snapshot == snapshotOverflowed && r.Start > p.s.disk.control.Checkpoint {
			p.checkpointer.requested++ // an early restartpoint is the worst case
		}
	}
	p.replayed = end
}

// exhausted handles the end of the WAL in pg_wal by ending recovery, starting a walreceiver, or
// sleeping.
func (u *startup) exhausted(p *process) {
	switch {
	case !p.s.disk.signal:
		p.finishCrashRecovery(u)
	case u.promote && p.receiver != nil:
		u.stopReceiver(p, startupReading)
	case u.promote:
		p.phase, u.step = phasePromoting, promotionChoose
	case u.conninfo.IsZero():
		u.sleep(p)
	default:
		u.changed = false
		u.requestReceiver(p)
		u.state = startupStreaming
	}
}

// sleep checks for a new timeline and resumes reading if it finds one. Otherwise it goes to sleep.
func (u *startup) sleep(p *process) {
	if u.rescan(p) {
		u.state = startupReading
		return
	}
	u.state = startupSleeping
	u.sleeps++
}

// rescan switches to a newer timeline if a history file exists for one that contains all replayed
// WAL (rule C13 in the package documentation).
func (u *startup) rescan(p *process) bool {
	d := &p.s.disk
	if p.s.c.without(RuleHistoryIsRemembered) {
		u.along = p.s.recoveryLineage()
	}
	newest := d.newest(u.along.Timeline)
	if newest == u.along.Timeline {
		return false
	}
	along := d.lineageOf(newest)
	if !along.Contains(pg.Position{Timeline: u.along.Timeline, LSN: p.replayed}) {
		return false // not a child, or forked off before the current recovery point
	}
	u.along = along
	return true
}

func (u *startup) streamingEvents(a *eventCollector, p *process) {
	streams := p.receiver != nil && p.receiver.state != receiverWaiting
	upto := min(p.received.lsn, p.s.disk.wal.end())
	more := p.received.valid && u.readable(p, upto) > p.replayed && !u.skipsReplay(p)
	a.may(streams && more, processStartup, actionReplay, func() { u.replay(p, upto) })
	// The startup process notices a lost walreceiver before it reads the remaining WAL. This is why
	// a fence needs two sleeps.
	a.may(!streams, processStartup, "receiver gone", func() { u.sleep(p) })
	idle := streams && !more
	a.may(idle && u.changed, processStartup, "restart receiver", func() { u.restartReceiver(p) })
	a.may(idle && !u.changed && u.promote, processStartup, "promote", func() { u.stopReceiver(p, startupReading) })
	garbage := idle && p.receiver.foreignWAL && p.received.lsn > p.s.disk.wal.tail()
	a.may(garbage, processStartup, "invalid record", func() { u.stopReceiver(p, startupSleeping) })
}

func (u *startup) restartReceiver(p *process) {
	u.changed = false
	u.stopReceiver(p, startupStreaming)
}

// stopReceiver sends SIGTERM to the walreceiver and waits for it to exit.
func (u *startup) stopReceiver(p *process, next startupState) {
	if p.receiver != nil {
		p.receiver.terminated = true
	}
	u.state, u.next = startupStopping, next
}

// stopped continues after the walreceiver has exited.
func (u *startup) stopped(p *process) {
	switch u.next {
	case startupSleeping:
		u.sleep(p)
	case startupStreaming:
		u.rescan(p)
		if u.conninfo.IsZero() {
			u.sleep(p)
			return
		}
		u.requestReceiver(p)
		u.state = startupStreaming
	case startupReading, startupStopping:
		u.state = startupReading
	}
}

// requestReceiver starts a walreceiver at the beginning of the segment being replayed. A
// walreceiver that is waiting at the end of a timeline resumes on its existing connection instead,
// regardless of the current configuration.
func (u *startup) requestReceiver(p *process) {
	t := timelineOfPoint(u.along, p.replayed)
	start := p.replayed - p.replayed%p.s.c.cfg.SegmentSize
	if p.s.c.without(RuleReceiveFromSegment) {
		start = p.replayed
	}
	if !p.received.valid || p.received.timeline != t {
		p.received.lsn = start
	}
	p.received.timeline, p.received.valid = t, true
	if p.receiver != nil {
		p.receiver.resume(start, t, p.replayed)
		return
	}
	p.receiver = newReceiver(p, u.conninfo, start, t)
}

// finishCrashRecovery ends recovery without standby.signal. The server becomes a primary on its
// current timeline, and every flushed commit becomes visible (rule P3 in the package
// documentation).
func (p *process) finishCrashRecovery(u *startup) {
	d := &p.s.disk
	d.wal.cut(p.replayed)
	p.timeline = u.along.Timeline
	p.phase, p.startup = phasePrimary, nil
	p.checkpoint(KindCheckpoint)
	p.logLimit()
}
