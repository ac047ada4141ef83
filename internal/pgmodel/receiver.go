package pgmodel

import (
	"fmt"
	"slices"
	"sort"

	"github.com/pghad/pghad/pg"
)

type receiverState int

const (
	receiverConnecting receiverState = iota
	receiverStreaming
	receiverWaiting    // at the end of a timeline, waiting for the startup process
	receiverRestarting // about to resume on its existing connection
)

// receiver models a walreceiver.
type receiver struct {
	p          *process
	label      string
	pid        int
	state      receiverState
	frozen     bool
	terminated bool
	failed     bool // could not create a WAL file; all it can do now is exit
	up         pg.Upstream
	start      pg.LSN
	timeline   pg.Timeline
	conn       *conn

	written    pg.LSN // not yet flushed or published in shared memory
	flushed    pg.LSN
	foreignWAL bool // received bytes that do not continue this server's WAL
	gotData    bool // has received data since streaming started
	lastReport report
	refusal    string // why the last attempt to connect failed
}

// report is a standby status update. Its positions release waiting commits.
type report struct {
	valid                 bool
	write, flush, replied pg.LSN
}

// chunk is WAL in transit.
type chunk struct {
	records []*Record
	upto    pg.LSN
}

// conn is a replication connection. Data in transit is still delivered after its sender exits.
type conn struct {
	from, to string // nodes of the walreceiver and the walsender, respectively
	receiver *receiver
	sender   *sender
	data     []chunk
	reports  []report
	ended    bool // the walsender has announced the end of the timeline
	answered bool // the walreceiver has confirmed the end of the timeline
	// The connection was dropped. The walreceiver notices, but the walsender does not.
	forgotten bool
}

func newReceiver(p *process, up pg.Upstream, start pg.LSN, t pg.Timeline) *receiver {
	// As in PostgreSQL, all replayed WAL is reported as flushed from the first reply on, regardless
	// of where it came from (rule X7 in the package documentation).
	p.s.receivers++
	return &receiver{p: p, label: p.s.name(processReceiver), pid: p.s.receivers, up: up, start: start, timeline: t, written: p.replayed, flushed: p.replayed}
}

func (r *receiver) events(a *eventCollector) {
	p := r.p
	if r.frozen {
		return
	}
	ends := r.terminated || r.failed || !p.postmaster.alive ||
		p.postmaster.read.Upstream != r.up && p.s.c.without(RuleReceiverOutlivesReload)
	a.may(ends, r.label, "exit", func() { r.exit() })
	if r.failed {
		return
	}
	switch r.state {
	case receiverConnecting:
		upstream := p.s.c.at(r.up)
		answers := upstream != nil && p.s.c.reachable(p.s.Name, upstream.Name) &&
			(upstream.proc == nil || !upstream.proc.unresponsive())
		a.may(answers, r.label, "connect", func() { r.connect(upstream) })
		a.may(!answers, r.label, actionTimeout, r.exit)
	case receiverStreaming:
		r.streamingEvents(a)
	case receiverWaiting:
		r.lossEvents(a)
	case receiverRestarting:
		c, world := r.conn, r.p.s.c
		ready := c.sender != nil && !c.forgotten && c.sender.state == senderEnded && world.reachable(c.from, c.to)
		a.may(ready, r.label, "restart", r.restart)
		r.lossEvents(a)
	}
}

func (r *receiver) streamingEvents(a *eventCollector) {
	c, world := r.conn, r.p.s.c
	if c.forgotten {
		a.may(r.written > r.flushed, r.label, actionFlush, r.flush)
		r.lossEvents(a)
		return
	}
	a.may(len(c.data) > 0 && world.carries(c.to, c.from), r.label, actionReceive, r.receive)
	a.may(r.written > r.flushed, r.label, actionFlush, r.flush)
	now := report{valid: true, write: r.written, flush: r.flushed, replied: r.p.replayed}
	if world.without(RuleReplayedCountsAsFlushed) && c.sender != nil {
		shared := r.p.s.disk.wal.shared(&c.sender.p.s.disk.wal)
		now = report{valid: true, write: min(now.write, shared), flush: min(now.flush, shared), replied: min(now.replied, shared)}
	}
	if r.p.s.Witness {
		now.replied = 0
	}
	say := func() {
		r.lastReport = now
		c.reports = append(c.reports, now)
	}
	news := now != r.lastReport && r.gotData
	a.may(news && c.sender != nil, r.label, actionReply, say)
	a.may(!news && c.sender != nil && len(c.reports) == 0, r.label, actionStatus, say)
	a.may(c.ended && len(c.data) == 0 && world.passes(c.to, c.from), r.label, "end of timeline", func() {
		r.flush()
		r.state, c.answered = receiverWaiting, true
		if c.sender != nil {
			// The startup process needs the history files to find the next timeline.
			if err := r.fetchHistories(c.sender.p.s); err != nil {
				r.p.s.refusal = err.Error()
				r.terminated = true
			}
		}
	})
	r.lossEvents(a)
}

// lossEvents declares the ways in which a walreceiver can notice that its walsender is gone.
func (r *receiver) lossEvents(a *eventCollector) {
	c, world := r.conn, r.p.s.c
	closed := c.sender == nil && len(c.data) == 0 || c.forgotten
	a.may(closed && world.passes(c.to, c.from), r.label, "closed", r.exit)
	silent := !world.passes(c.to, c.from) || len(c.data) > 0 && !world.carries(c.to, c.from) || !closed && c.sender != nil && c.sender.frozen
	a.may(silent, r.label, actionTimeout, r.exit)
}

// receive writes the next chunk of WAL.
func (r *receiver) receive() {
	r.gotData = true
	next := r.conn.data[0]
	r.conn.data = r.conn.data[1:]
	if room := r.p.s.room(); room > 0 && next.upto > room {
		r.failed = true
		next.upto = room
		fit := sort.Search(len(next.records), func(i int) bool { return next.records[i].End > room })
		next.records = next.records[:fit]
	}
	w := &r.p.s.disk.wal
	if !w.extend(next.records, next.upto, r.p.replayed) {
		r.foreignWAL = true
	}
	if r.p.s.c.without(RulePartialIsReceived) {
		w.partial = 0
		next.upto = min(next.upto, w.end())
	}
	r.written = max(r.written, next.upto)
}

// flush makes the written WAL durable and visible to the startup process.
func (r *receiver) flush() {
	w := &r.p.s.disk.wal
	w.durable = max(w.durable, min(w.tail(), r.written))
	r.flushed = r.written
	r.p.received.lsn = max(r.p.received.lsn, r.flushed)
}

// exit terminates the walreceiver. It flushes the WAL that it has written but does not report it.
func (r *receiver) exit() {
	if r.written > r.flushed {
		r.flush()
	}
	r.leave()
	r.p.receiver = nil
}

// leave closes the connection. Reports in transit still reach the walsender.
func (r *receiver) leave() {
	if r.conn != nil {
		r.conn.receiver = nil
	}
}

// connect performs the handshake. The walreceiver exits if the handshake fails.
func (r *receiver) connect(upstream *server) {
	if err := r.handshake(upstream); err != nil {
		r.refusal = err.Error()
		r.p.s.refusal = r.refusal
		r.exit()
		return
	}
	up := upstream.proc
	c := &conn{from: r.p.s.Name, to: upstream.Name, receiver: r}
	c.sender = newSender(up, c, r.up)
	r.conn = c
	up.senders = append(up.senders, c.sender)
	slices.SortStableFunc(up.senders, func(a, b *sender) int { return a.pid - b.pid })
	r.begin()
}

// begin starts streaming on the existing connection. The first chunk of WAL always triggers a
// reply, even if it contains nothing new.
func (r *receiver) begin() {
	r.state, r.gotData, r.lastReport = receiverStreaming, false, report{}
	r.conn.ended, r.conn.answered = false, false
	r.conn.sender.start(r.start, r.timeline)
	r.conn.sender.needed = r.p.replayed // the standby already has everything before this point
}

// resume continues streaming after the end of a timeline.
func (r *receiver) resume(start pg.LSN, t pg.Timeline, replayed pg.LSN) {
	r.start, r.timeline = start, t
	r.written, r.flushed = replayed, replayed
	r.state = receiverRestarting
}

// restart requests the next timeline once the walsender has finished the previous one.
func (r *receiver) restart() {
	if err := r.handshake(r.conn.sender.p.s); err != nil {
		r.p.s.refusal = err.Error()
		r.exit()
		return
	}
	r.begin()
}

// handshake models the ways in which IDENTIFY_SYSTEM, fetching missing history files, and
// START_REPLICATION can fail.
func (r *receiver) handshake(upstream *server) error {
	up := upstream.proc
	again := r.conn != nil
	switch {
	case up == nil || !up.postmaster.alive:
		return fmt.Errorf("connection to %s refused", upstream.Name)
	case !again && !up.admits():
		return fmt.Errorf("%s is starting up or shutting down", upstream.Name)
	case !again && up.rejectsPeers():
		return fmt.Errorf("%s: %w", upstream.Name, errPeerRejected)
	case upstream.disk.systemID != r.p.s.disk.systemID:
		return fmt.Errorf("system identifiers of %s and %s differ", upstream.Name, r.p.s.Name)
	case up.current() < r.timeline:
		return fmt.Errorf("timeline %d of %s is behind recovery timeline %d", up.current(), upstream.Name, r.timeline)
	}
	if err := r.fetchHistories(upstream); err != nil {
		return err
	}
	name := r.up.Slot
	if again {
		name = r.conn.sender.slot
	}
	if name != "" && !upstream.Witness { // a witness ignores slots
		slot := upstream.disk.slots[name]
		if slot == nil {
			return fmt.Errorf("slot %s does not exist on %s", name, upstream.Name)
		}
		if slot.lost {
			return fmt.Errorf("slot %s on %s has been invalidated", name, upstream.Name)
		}
		if slot.used != nil {
			return fmt.Errorf("slot %s on %s is in use", name, upstream.Name)
		}
	}
	return r.startable(upstream)
}

// fetchHistories copies the history files for all timelines from the walreceiver's up to the
// upstream's.
func (r *receiver) fetchHistories(upstream *server) error {
	return r.p.s.disk.fetchHistories(&upstream.disk, upstream.Name, r.timeline, upstream.proc.current())
}

// fetchHistories copies the missing history files for a range of timelines from a node's disk. It
// fails if that disk lacks one (rule X5 in the package documentation).
func (d *disk) fetchHistories(source *disk, node string, oldest, newest pg.Timeline) error {
	for t := max(2, oldest); t <= newest; t++ {
		if d.hasHistory(t) {
			continue
		}
		if !source.hasHistory(t) {
			return fmt.Errorf("%s has no history file for timeline %d", node, t)
		}
		d.histories[t] = source.histories[t]
	}
	return nil
}

// startable performs the checks of START_REPLICATION. Because the requested position is the start
// of a segment, a standby that is past the fork point may pass them (rule C13 in the package
// documentation).
func (r *receiver) startable(upstream *server) error {
	up := upstream.proc
	if r.timeline != up.current() {
		fork, found := switchOf(upstream.disk.lineageOf(up.current()), r.timeline)
		past := r.p.replayed > fork && r.p.s.c.without(RuleForkIsNotChecked)
		if !found || r.start > fork || past {
			return fmt.Errorf("starting point %s on timeline %d is not in the history of %s", r.start, r.timeline, upstream.Name)
		}
	} else if r.start > up.available() {
		return fmt.Errorf("starting point %s is ahead of the flush position %s of %s", r.start, up.available(), upstream.Name)
	}
	return nil
}

// switchOf returns the LSN at which l switched away from timeline t.
func switchOf(l lineage, t pg.Timeline) (pg.LSN, bool) {
	for _, s := range l.History {
		if s.Timeline == t {
			return s.At, true
		}
	}
	return 0, false
}
