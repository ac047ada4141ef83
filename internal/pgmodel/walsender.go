package pgmodel

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

// senderState is pg_stat_replication.state, plus a state for the gap between timelines.
type senderState int

const (
	senderStartup senderState = iota
	senderCatchup
	senderStreaming
	senderEnded // both sides have finished the timeline; the walreceiver may request the next
)

func (s senderState) String() string {
	return [...]string{"startup", "catchup", "streaming", "startup"}[s]
}

// sender models a walsender.
type sender struct {
	p      *process
	conn   *conn
	label  string
	pid    int
	name   string // application_name
	slot   string
	frozen bool
	tool   bool   // the client is a tool that acknowledges everything, not a standby
	ahead  pg.LSN // amount by which the tool overstates its position

	reload     bool
	terminated bool
	sync       pg.SyncSetting // the walsender's own copy of the setting (rule P8)
	priority   int            // kept in shared memory, visible to other walsenders
	cascading  bool           // started on a standby, so it cannot be synchronous

	state    senderState
	timeline pg.Timeline
	historic bool   // the timeline has ended, at the LSN in until
	until    pg.LSN // valid if historic
	sent     pg.LSN
	needed   pg.LSN // start of the WAL that the walreceiver still needs

	flushKnown          bool
	write, flush, apply pg.LSN
}

// newSender starts a walsender, which inherits the postmaster's loaded configuration.
func newSender(p *process, c *conn, up pg.Upstream) *sender {
	w := &sender{p: p, conn: c, pid: p.s.nextPID(), name: up.Name, slot: up.Slot, sync: p.postmaster.read.Sync}
	w.label = p.s.name("sender " + up.Name)
	return w
}

// start models START_REPLICATION, which acquires the slot.
func (w *sender) start(at pg.LSN, t pg.Timeline) {
	if slot := w.p.s.disk.slots[w.slot]; slot != nil {
		slot.used = w
	}
	w.state, w.timeline, w.sent = senderCatchup, t, at
	w.cascading = w.p.phase != phasePrimary
	w.historic = t != w.p.current()
	if w.historic {
		w.until, _ = switchOf(w.p.s.disk.lineageOf(w.p.current()), t)
	}
	w.updatePriority()
}

// updatePriority models SyncRepInitConfig. It computes the priority from the walsender's own copy
// of the setting.
func (w *sender) updatePriority() { w.priority = w.priorityIn(w.sync) }

// visiblePriority returns the priority that other processes see.
func (w *sender) visiblePriority() int {
	if w.p.s.c.without(RuleOwnCopy) {
		return w.priorityIn(w.p.postmaster.read.Sync)
	}
	return w.priority
}

func (w *sender) priorityIn(setting pg.SyncSetting) int {
	world := w.p.s.c
	if w.cascading && !world.without(RuleCascadedNeverCounts) {
		return 0
	}
	if setting.Empty() {
		return 0
	}
	for i, name := range setting.Names {
		if name != "*" && name != w.name && (!strings.EqualFold(name, w.name) || world.without(RuleNamesHaveNoCase)) {
			continue
		}
		if setting.Method == pg.SyncFirst {
			return i + 1
		}
		return 1
	}
	return 0
}

// counts reports whether the standby has caught up.
func (w *sender) counts() bool {
	return w.state == senderStreaming || w.state == senderCatchup && w.p.s.c.without(RuleCatchupDoesNotCount)
}

func (w *sender) events(a *eventCollector) {
	p, world := w.p, w.p.s.c
	if w.frozen {
		return
	}
	blocked := world.without(RuleTermEndsSenders) && w.conn.receiver != nil && w.conn.receiver.frozen
	a.may(w.terminated && !blocked || !p.postmaster.alive, w.label, "exit", w.exit)
	a.may(w.reload, w.label, "reload", func() {
		w.reload, w.sync = false, p.s.disk.files.Sync
		w.updatePriority()
	})
	w.promotionEvents(a)
	passes := world.passes(w.conn.from, w.conn.to) && !w.conn.forgotten
	a.may(len(w.conn.reports) > 0 && passes, w.label, actionReply, w.reply)
	w.shipEvents(a)
	a.may(w.finished(), w.label, "finish", w.exit)
	closed := w.conn.receiver == nil && len(w.conn.reports) == 0 && !w.tool
	a.may(closed && passes, w.label, "closed", w.exit)
	silent := !passes || w.conn.receiver != nil && w.conn.receiver.frozen
	a.may(silent && !closed || closed && !passes, w.label, actionTimeout, w.exit)
}

// finished reports whether the walsender may exit during a fast shutdown, because the last record
// has been written, sent, and flushed by the standby (rule P20 in the package documentation).
// WalSndDone requires equal positions, so a standby that is ahead of this server blocks the exit.
func (w *sender) finished() bool {
	p := w.p
	switch {
	case !p.postmaster.shutting:
		return false
	case w.state == senderEnded:
		return true
	}
	return (p.phase != phasePrimary || p.shutDown()) && w.sent >= w.limit() && w.flushKnown && w.flush == w.sent
}

// senderBlocksShutdown reports whether a walsender prevents the shutdown checkpoint. The
// checkpointer first waits for every walsender to confirm that it will generate no more WAL. A
// walsender cannot confirm this while it is frozen or its socket buffer is full.
func (p *process) senderBlocksShutdown() bool {
	return slices.ContainsFunc(p.senders, func(w *sender) bool { return w.frozen || len(w.conn.data) >= fullConnection })
}

// fullConnection is the number of chunks that fill a connection's socket buffer.
const fullConnection = 8

// limit returns the position up to which the walsender may send.
func (w *sender) limit() pg.LSN {
	switch {
	case w.historic:
		return w.until
	case w.p.phase != phasePrimary && w.timeline != w.p.current():
		return w.sent // the walsender has yet to notice that its timeline has ended
	case w.timeline != w.p.current():
		// XLogSendPhysical checks for a promotion before it sends, so the stream of the old timeline
		// never carries WAL of the new one.
		until, _ := switchOf(w.p.s.disk.lineageOf(w.p.current()), w.timeline)
		return until
	}
	return w.p.available()
}

func (w *sender) shipEvents(a *eventCollector) {
	if w.state != senderCatchup && w.state != senderStreaming {
		return
	}
	limit := w.limit()
	if world := &w.p.s.disk.wal; w.needed < world.from && w.sent < min(world.from, limit) {
		a.may(true, w.label, "WAL is removed", w.refuse)
		return
	}
	room := w.sent < limit && len(w.conn.data) < fullConnection
	a.may(room, w.label, actionShip, func() { w.ship(limit, false) })
	partial := room && w.p.s.disk.wal.after(w.sent) < len(w.p.s.disk.wal.records)
	a.may(partial, w.label, actionShipPart, func() { w.ship(limit, true) })
	a.may(w.sent >= limit && w.state == senderCatchup, w.label, "caught up", func() { w.state = senderStreaming })
	// Replies keep counting until the walreceiver confirms the end of the timeline, even if the
	// standby is past the fork point (rule C13 in the package documentation).
	a.may(w.sent >= limit && w.historic && w.state == senderStreaming && !w.conn.ended, w.label, "end of timeline",
		func() { w.conn.ended = true })
	a.may(w.conn.answered && len(w.conn.reports) == 0, w.label, "timeline left", func() {
		w.state = senderEnded
		w.release()
	})
}

// promotionEvents lets a cascading walsender notice that its timeline has ended, after its server
// was promoted or has replayed its upstream's promotion (rule X9 in the package documentation).
func (w *sender) promotionEvents(a *eventCollector) {
	streams := w.state == senderCatchup || w.state == senderStreaming
	followed := streams && !w.historic && w.p.phase != phasePrimary && w.timeline != w.p.current()
	a.may(followed, w.label, "timeline has ended", func() {
		w.historic = true
		w.until, _ = switchOf(w.p.s.disk.lineageOf(w.p.current()), w.timeline)
	})
	left := !w.historic && w.p.phase == phasePrimary && w.timeline != w.p.timeline
	a.may(left && w.state != senderEnded, w.label, "promoted", func() {
		if w.p.s.c.without(RuleCascadeGoesOn) {
			w.exit()
			return
		}
		w.cascading, w.historic = false, true
		w.until, _ = switchOf(w.p.s.disk.lineageOf(w.p.timeline), w.timeline)
	})
}

// ship sends at most one batch of records. If part is set, the last record is incomplete.
func (w *sender) ship(limit pg.LSN, part bool) {
	held := &w.p.s.disk.wal
	i := held.after(w.sent)
	// Records that the standby has already replayed do not count toward the batch size. They are
	// resent because streaming starts at a segment boundary, but are never read.
	j := i
	for n := 0; j < len(held.records) && held.records[j].End <= limit; j++ {
		if r := w.conn.receiver; r == nil || held.records[j].End > r.p.replayed {
			n++
		}
		if n > w.p.s.c.cfg.Batch {
			break
		}
	}
	if w.tool {
		w.sent = limit
		lastReport := report{valid: true, write: limit, flush: limit + w.ahead}
		if w.ahead > 0 {
			lastReport.replied = lastReport.flush
		}
		w.conn.reports = append(w.conn.reports, lastReport)
		return
	}
	c := chunk{records: held.records[i:j:j]}
	switch {
	case j > i && !part:
		c.upto = held.records[j-1].End
	case j > i:
		last := held.records[j-1]
		c.records = held.records[i : j-1 : j-1]
		c.upto = max(w.sent+1, last.Start+(last.End-last.Start)/2)
	default:
		c.upto = limit // a partial record, or bytes that are not a record
	}
	w.sent = c.upto
	w.conn.data = append(w.conn.data, c)
}

// reply processes a standby status update and releases the commits that it confirms.
func (w *sender) reply() {
	next := w.conn.reports[0]
	w.conn.reports = w.conn.reports[1:]
	w.flushKnown = true
	w.write, w.flush, w.apply = next.write, next.flush, next.replied
	if s := w.p.s.disk.slots[w.slot]; w.slot != "" && s != nil {
		s.restart = max(s.restart, w.flush)
	}
	if !w.cascading {
		w.p.sync.release(w)
	}
}

// refuse terminates a walsender because the WAL that it needs has been removed. As in PostgreSQL,
// this happens after streaming has started.
func (w *sender) refuse() {
	if r := w.conn.receiver; r != nil {
		r.p.s.refusal = fmt.Sprintf("WAL starting at %s has been removed on %s", w.sent, w.p.s.Name)
	}
	w.exit()
}

// exit terminates the walsender.
func (w *sender) exit() {
	w.leave()
	w.p.removeSender(w)
}

// leave closes the connection. WAL in transit still reaches the walreceiver.
func (w *sender) leave() {
	w.conn.sender = nil
	w.release()
}

// release releases the slot. PostgreSQL does this whenever streaming ends, including at the end of
// a timeline.
func (w *sender) release() {
	if slot := w.p.s.disk.slots[w.slot]; slot != nil && slot.used == w {
		slot.used = nil
	}
}
