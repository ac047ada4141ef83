package pgmodel

import (
	"errors"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"time"

	"github.com/pghad/pghad/pg"
)

// server models PostgreSQL on one host, including its disk and its processes.
type server struct {
	Node
	c    *Cluster
	disk disk

	proc       *process   // nil if no server process is running
	ended      pg.Process // how the last postmaster exited
	generation uint64     // incremented on every start and exit of the postmaster
	version    uint64     // incremented when the server's enabled events may have changed; see View
	pids       int
	receivers  int            // number of walreceivers started
	counts     map[string]int // number of processes started per name; never iterated
	refusal    string         // why the last walreceiver could not stream
	origin     string         // node that the data was cloned from
	keptOrigin string         // origin of the retained data
	retained   []wal          // the WAL of the data directories that Retain has kept

	symptoms []Symptom

	limit    int  // the configured limit; see Cluster.SetLimit
	lowLimit bool // the current or last run has reached WAL that requires a higher limit
	// limitPaused is valid while lowLimit is true. It means that replay has paused at that WAL.
	limitPaused bool

	boots  int    // number of host reboots
	needed pg.LSN // the last position that was given to KeepWAL

	unseen   []*Record // hidden commits from the previous run; used only if RuleFlushedIsCommitted is disabled
	received received  // receive position from the previous run; used only if RuleReceivedIsForgotten is disabled
}

// received is the position that walreceivers have flushed since the server started, and the
// timeline on which it was requested.
type received struct {
	lsn      pg.LSN
	timeline pg.Timeline
	valid    bool
}

// phase is the stage of a running server's life cycle.
type phase int

const (
	phaseStarting  phase = iota // recovery is not yet consistent, so connections are rejected
	phaseStandby                // hot standby
	phasePromoting              // recovery has ended, but the server is not writable yet
	phasePrimary
)

// process models a running server: the postmaster and all its children.
type process struct {
	s       *server
	phase   phase
	started time.Time
	pid     int
	limit   int    // see Cluster.SetLimit
	sigstop bool   // see suspended
	commits uint64 // the number of commit records that clients have inserted

	postmaster   postmaster
	checkpointer checkpointer
	startup      *startup  // nil on a primary
	receiver     *receiver // nil if no walreceiver is running
	senders      []*sender
	sessions     []*Session
	consumers    *pg.Consumers // nil until KeepConsumers is called
	backups      int           // number of base backups in progress

	received       received // kept in shared memory and lost on restart (rule X6)
	replayed       pg.LSN
	checkpointSeen pg.LSN // last replayed checkpoint record
	// snapshotPending is true until a standby knows all running transactions; see Cluster.Overflow.
	snapshotPending bool
	overflows       int // the number of open transactions with too many subtransactions

	// A primary's current timeline and its unflushed WAL.
	timeline pg.Timeline
	buffer   []*Record
	hidden   []*Record // commits that are still waiting and therefore invisible

	sync syncRep
}

// postmaster accepts connections and starts the other processes.
type postmaster struct {
	alive    bool
	frozen   bool
	reload   bool     // SIGHUP is pending
	read     settings // loaded configuration, which new sessions inherit
	stopping pg.StopMode
	shutting bool // sessions have been terminated, and the shutdown checkpoint is next
	expected bool // it died after a stop was requested, which the controller does not report as a crash
}

// outcome returns the state that the controller reports after the postmaster was killed.
func (m postmaster) outcome() pg.Process {
	if m.expected {
		return pg.ProcessStopped
	}
	return pg.ProcessCrashed
}

const (
	processPostmaster   = "postmaster"
	processCheckpointer = "checkpointer"
	processStartup      = "startup"
	processReceiver     = "receiver"
	processWAL          = "wal"
)

// name returns a unique label for a process that can be started more than once.
func (s *server) name(kind string) string {
	s.counts[kind]++
	return kind + "#" + strconv.Itoa(s.counts[kind])
}

func (s *server) nextPID() int {
	s.pids++
	return s.pids
}

// launch starts a postmaster on the current data.
func (s *server) launch() {
	s.generation++
	d := &s.disk
	p := &process{s: s, pid: s.nextPID(), timeline: d.control.Timeline, replayed: d.control.Checkpoint}
	if s.c.cfg.Now != nil {
		p.started = s.c.cfg.Now()
	}
	p.limit = s.startingLimit()
	s.lowLimit = false
	p.postmaster = postmaster{alive: true, read: d.files}
	p.checkpointer = checkpointer{alive: true}
	p.sync.defined = !d.files.Sync.Empty() && !s.c.without(RuleSettingFromTheStart)
	p.startup = &startup{along: s.recoveryLineage()}
	p.startup.read(d.files.Upstream)
	p.snapshotPending = s.startsOverflowed()
	s.proc = p
	d.wal.durable = d.wal.tail() // startup syncs the data directory
	if s.c.without(RuleFlushedIsCommitted) {
		p.hidden = s.unseen
	}
	if s.c.without(RuleReceivedIsForgotten) {
		p.received = s.received
	}
	if s.startError() != nil || s.has(NoStart) {
		p.end(s.exitState())
		return
	}
	if d.signal {
		d.control.State = stateRecovery
	} else {
		d.control.State = stateProduction
	}
}

// exitState classifies a server that exited on its own. It counts as stopped if the control file
// shows a clean shutdown, and as crashed otherwise.
func (s *server) exitState() pg.Process {
	if s.disk.clean() {
		return pg.ProcessStopped
	}
	return pg.ProcessCrashed
}

// startError returns an error if recovery cannot start, because the data is corrupt or the target
// timeline's history does not contain this server's WAL (rule X13 in the package documentation).
func (s *server) startError() error {
	d := &s.disk
	if d.damaged {
		return &pg.FaultError{Kind: pg.ErrCorrupt, Err: errors.New("could not locate a valid checkpoint record")}
	}
	if s.c.without(RulePastHistoryRefuses) {
		return nil
	}
	along := s.recoveryLineage()
	if t := timelineOfPoint(along, d.control.Checkpoint); d.control.Checkpoint > firstLSN && t != d.control.Timeline {
		return &pg.FaultError{Kind: pg.ErrDiverged, Err: fmt.Errorf("requested timeline %d is not a child of this server's history", along.Timeline)}
	}
	if m := d.control; m.Minimum > firstLSN && timelineOfPoint(along, m.Minimum-1) != m.MinimumTimeline {
		return &pg.FaultError{Kind: pg.ErrDiverged, Err: fmt.Errorf("requested timeline %d does not contain minimum recovery point %s on timeline %d",
			along.Timeline, m.Minimum, m.MinimumTimeline)}
	}
	return nil
}

// end terminates the postmaster and all remaining processes.
func (p *process) end(how pg.Process) {
	s := p.s
	s.unseen, s.received = p.hidden, p.received
	for _, session := range p.sessions {
		session.lose()
	}
	for _, w := range p.senders {
		w.leave()
	}
	if p.receiver != nil {
		p.receiver.leave()
	}
	for _, name := range s.disk.slotNames() {
		s.disk.slots[name].used = nil
	}
	if p.postmaster.alive {
		s.generation++
	}
	p.postmaster.alive = false
	p.sessions, p.senders, p.receiver, p.startup = nil, nil, nil, nil
	p.checkpointer.alive = false
	s.proc, s.ended = nil, how
}

// writable reports whether sessions can commit.
func (p *process) writable() bool { return p.phase == phasePrimary && !p.postmaster.shutting }

// admits reports whether the postmaster accepts a new connection. A frozen postmaster neither
// accepts nor rejects it.
func (p *process) admits() bool { return p.ready() && !p.awaitsSnapshot() && !p.s.has(SessionsFail) }

// ready is like admits, but is also true for a standby that accepts no session.
func (p *process) ready() bool {
	return p.postmaster.alive && !p.unresponsive() && p.postmaster.stopping == "" && !p.starting()
}

// starting reports whether connections are rejected because recovery is in progress.
func (p *process) starting() bool {
	return p.phase == phaseStarting && !p.s.c.without(RuleRecoveryTakesTime)
}

// flushed returns a primary's flush position.
func (p *process) flushed() pg.LSN { return p.s.disk.wal.durable }

// inserted returns the most recently inserted record.
func (p *process) inserted() *Record {
	if n := len(p.buffer); n > 0 {
		return p.buffer[n-1]
	}
	return p.s.disk.wal.last()
}

// insert appends a record to the WAL buffer.
func (p *process) insert(kind Kind, commits []string) *Record {
	r := p.s.c.newRecord(p.inserted(), p.timeline, kind, commits)
	p.buffer = append(p.buffer, r)
	if kind == KindCommit {
		p.commits++
	}
	return r
}

// flush makes the primary's buffered WAL durable. The server crashes if it cannot create a WAL file
// (rule C21 in the package documentation).
func (p *process) flush() {
	d := &p.s.disk
	w := &d.wal
	fit := len(p.buffer)
	if room := p.s.room(); room > 0 {
		fit = sort.Search(fit, func(i int) bool { return p.buffer[i].End > room })
	}
	failed := fit < len(p.buffer)
	w.records = append(w.records, p.buffer[:fit]...)
	w.partial, w.durable = 0, w.end()
	p.buffer = nil
	if failed {
		p.end(pg.ProcessCrashed)
	}
}

// room returns the end of the existing WAL files while the disk is full, and zero otherwise.
func (s *server) room() pg.LSN {
	if s.c.without(RuleFullDisk) {
		return 0
	}
	return s.disk.room
}

// ended reports whether this run of the server has ended.
func (p *process) ended() bool { return p.s.proc != p }

// current returns the timeline that IDENTIFY_SYSTEM would report.
func (p *process) current() pg.Timeline {
	if p.phase == phasePrimary {
		return p.timeline
	}
	return p.s.disk.wal.timelineAt(p.replayed)
}

// available returns the position up to which the server can send WAL, which IDENTIFY_SYSTEM also
// reports. On a primary, this is the flush position. On a standby, it is the replay position, or
// the receive position if that is later and on the same timeline.
func (p *process) available() pg.LSN {
	if p.phase == phasePrimary {
		return p.flushed()
	}
	lsn := p.replayed
	if p.received.valid && p.received.timeline == p.current() && !p.s.c.without(RuleCascadePassesOn) {
		lsn = max(lsn, min(p.received.lsn, p.s.disk.wal.durable))
	}
	return lsn
}

// events declares the events of all of the server's processes.
func (s *server) events(a *eventCollector) {
	p := s.proc
	if p == nil || p.postmaster.frozen && s.c.without(RuleFrozenPostmaster) {
		return
	}
	if p.suspended() { // only the SIGKILL that follows an immediate stop has an effect
		if a.concerns(processPostmaster) {
			a.may(p.postmaster.stopping == pg.StopImmediate, processPostmaster, "quit", func() { p.end(pg.ProcessStopped) })
		}
		return
	}
	if a.concerns(processPostmaster) {
		p.postmasterEvents(a)
	}
	if a.concerns(processCheckpointer) {
		p.checkpointerEvents(a)
	}
	if p.startup != nil && a.concerns(processStartup) {
		p.startup.events(a, p)
	}
	if p.receiver != nil && a.concerns(p.receiver.label) {
		p.receiver.events(a)
	}
	a.may(len(p.buffer) > 0, processWAL, actionFlush, p.flush)
	for _, w := range p.senders {
		if a.concerns(w.label) {
			w.events(a)
		}
	}
	for _, session := range p.sessions {
		if a.concerns(session.label) {
			session.events(a)
		}
	}
}

func (p *process) postmasterEvents(a *eventCollector) {
	m := &p.postmaster
	if !m.alive {
		last := p.startup == nil && p.receiver == nil && len(p.senders)+len(p.sessions) == 0 && !p.checkpointer.alive
		a.may(last, processPostmaster, "gone", func() { p.end(m.outcome()) })
		return
	}
	if m.frozen {
		return
	}
	a.may(m.stopping == pg.StopImmediate, processPostmaster, "quit", func() { p.end(pg.ProcessStopped) })
	a.may(m.reload, processPostmaster, "reload", p.reload)
	a.may(m.stopping == pg.StopFast && !m.shutting && !p.childBlocksShutdown(), processPostmaster, "end sessions", p.endSessions)
	if r := p.receiver; m.stopping == pg.StopFast && r != nil && p.childBlocksShutdown() {
		// The postmaster signals all children at once, so a frozen one does not keep the others alive.
		a.may(!r.frozen && !r.terminated, processPostmaster, "end receiver", func() { r.terminated = true })
	}
	a.may(m.stopping == pg.StopFast && m.shutting && (len(p.senders) == 0 || p.s.c.without(RuleStopShips)) && p.shutDown(), processPostmaster, "exit",
		func() { p.end(pg.ProcessStopped) })
}

// reload rereads the configuration and signals the children. Each child rereads it independently at
// some later point.
func (p *process) reload() {
	p.postmaster.reload = false
	p.postmaster.read = p.s.disk.files
	p.checkpointer.reload = true
	if p.startup != nil {
		p.startup.reload = true
	}
	for _, w := range p.senders {
		w.reload = true
	}
}

// loseSessions terminates all client sessions.
func (p *process) loseSessions() {
	for _, session := range p.sessions {
		session.lose()
	}
	p.sessions = nil
}

// endSessions performs the first half of a fast shutdown. It terminates sessions and, on a standby,
// stops recovery. Walsenders keep running until all WAL is shipped.
func (p *process) endSessions() {
	p.postmaster.shutting = true
	p.loseSessions()
	switch {
	case p.phase == phasePrimary:
		p.flush()
		return
	case p.phase == phasePromoting || !p.s.disk.signal:
		p.end(pg.ProcessStopped) // interrupting crash recovery or a promotion is not a clean shutdown
		return
	}
	if p.receiver != nil {
		p.receiver.leave()
		p.receiver = nil
	}
	d := &p.s.disk
	d.control.State = stateShutDownRec
	p.restartpoint()
	d.control.Minimum = max(d.control.Minimum, p.replayed)
	d.control.MinimumTimeline = max(d.control.MinimumTimeline, d.wal.timelineAt(p.replayed))
	p.startup = nil
}

// childBlocksShutdown reports whether a process that a fast shutdown must terminate is frozen. Such
// a process does not react to SIGTERM, so the postmaster keeps waiting.
func (p *process) childBlocksShutdown() bool {
	blocked := p.startup != nil && p.startup.frozen || p.receiver != nil && p.receiver.frozen
	if p.phase != phasePrimary {
		blocked = blocked || p.checkpointer.frozen // it must write the shutdown restartpoint
	}
	return blocked || slices.ContainsFunc(p.sessions, func(s *Session) bool { return s.frozen })
}

// shutDown reports whether the server has written everything that it needs to before exiting.
func (p *process) shutDown() bool {
	state := p.s.disk.control.State
	return state == stateShutDown || state == stateShutDownRec
}

// removeSender removes a walsender that has exited.
func (p *process) removeSender(w *sender) {
	p.senders = slices.DeleteFunc(slices.Clone(p.senders), func(o *sender) bool { return o == w })
}

// removeSession removes a session that has ended.
func (p *process) removeSession(session *Session) {
	p.sessions = slices.DeleteFunc(slices.Clone(p.sessions), func(o *Session) bool { return o == session })
}
