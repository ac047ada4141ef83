package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pghad/pghad/pg"
)

// Model returns a Factory for simulated servers. The seed determines the order of concurrent
// events. With seed 0, events fire in the order in which they are listed.
func Model(seed uint64) Factory {
	return func(t *testing.T, names []string) Servers {
		t.Helper()
		m, err := newModelServers(names, nil)
		if err != nil {
			t.Fatal(err)
		}
		m.seed = func(int) uint64 { return seed }
		t.Cleanup(m.close)
		return m
	}
}

// modelServers implements Servers on top of the model. Operations run as goroutines, one at a time,
// and yield control at every effect and wait.
type modelServers struct {
	cluster   *Cluster
	names     []string
	controls  map[string]*Controller
	cut       map[string]bool // keyed by "from>to"
	sessions  map[string]*Session
	asked     []statement        // sent but not yet executing, oldest first
	answers   map[string]Outcome // outcomes of rows that are not in the ledger
	limits    map[string]pg.LSN  // keyed by "from>to": the LSN at which to cut the link
	unflushed map[string]bool    // nodes on which WAL flushes are blocked
	frozen    map[string]bool    // keyed by "node/process"

	tasks   []*modelTask // unfinished tasks, oldest first
	current *modelTask   // the running task, or nil while the recipe itself runs

	seed func(step int) uint64 // returns the seed for each recipe step
	rand *rand.Rand            // nil means that events fire in listed order
	slow string                // node that is temporarily stalled, or slowClients
	kind stepKind              // of the current recipe step
}

// slowClients stalls the statements that clients have sent, instead of a node.
const slowClients = "all clients"

// The number of times that all timers fire in Pass and in Await, respectively.
const (
	keepRounds  = 4
	awaitRounds = 20
)

// retries is the maximum number of timeouts that one Await delivers to blocked operations.
const retries = 4

func newModelServers(names []string, without []Rule) (*modelServers, error) {
	m := &modelServers{
		names: names, controls: map[string]*Controller{}, cut: map[string]bool{}, sessions: map[string]*Session{},
		answers: map[string]Outcome{}, unflushed: map[string]bool{}, frozen: map[string]bool{}, limits: map[string]pg.LSN{}, seed: func(int) uint64 { return 0 },
	}
	// Match the configuration of the suite's real servers: small segments, no timed checkpoints,
	// and WAL retained only by slots.
	cfg := Config{
		SegmentSize: 1 << 20, WALKeep: 1, Without: without, Batch: 8,
		Reachable: func(from, to string) bool { return !m.cut[from+">"+to] },
	}
	for _, name := range names {
		cfg.Nodes = append(cfg.Nodes, Node{Name: name})
	}
	var err error
	if m.cluster, err = New(cfg); err != nil {
		return nil, err
	}
	for _, name := range names {
		if m.controls[name], err = m.cluster.Controller(name, modelRunner{m, name}); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// close cancels all unfinished tasks and waits for them.
func (m *modelServers) close() {
	for _, t := range slices.Clone(m.tasks) {
		for t.cancel(nil); !t.done; {
			t.interrupt = context.Canceled // the wait for a promotion ignores its context
			m.resume(t)
		}
	}
}

// beginStep implements stepper.
func (m *modelServers) beginStep(n int, kind stepKind) {
	m.rand, m.kind = nil, kind
	if seed := m.seed(n); seed != 0 {
		m.rand = rand.New(rand.NewPCG(seed, uint64(n))) //nolint:gosec // deterministic by design
		switch m.rand.IntN(8) {
		case 0:
			m.slow = m.names[m.rand.IntN(len(m.names))]
		case 1:
			m.slow = ""
		case 2:
			m.resetConnections()
		case 3:
			m.slow = slowClients
		case 4:
			m.escalateFences()
		}
	}
	if kind != stepAct && kind != stepBegin {
		return
	}
	// Let some of the pending work happen before the action and the rest after it.
	if m.rand == nil {
		m.runReady(func() bool { return true })
		return
	}
	for range m.randomCount() {
		if !m.tick() {
			return
		}
	}
}

// escalateFences times out the wait of each fence that a frozen process or paused replay blocks,
// including the fast shutdown with which a fence restarts the server. This can happen between any
// two steps of a recipe, because the host may be busy and a real controller resumes replay
// immediately.
func (m *modelServers) escalateFences() {
	for _, t := range m.tasks {
		if t.what != awaitFenced && !t.escalated || t.ready() {
			continue
		}
		p := m.cluster.server(t.node).proc
		if t.what != awaitFenced && (p == nil || p.postmaster.stopping != pg.StopFast) {
			continue
		}
		paused := p != nil && p.startup != nil && p.startup.paused
		if paused || m.frozen[t.node+"/"+processStartup] || m.frozen[t.node+"/"+processReceiver] {
			t.interrupt, t.escalated = ErrImpatient, true
		}
	}
}

// resetConnections discards the WAL that is still in transit from a walsender that has exited, if
// the walreceiver is frozen or cut off. It finds the connection reset before it reads that WAL.
func (m *modelServers) resetConnections() {
	for _, s := range m.cluster.servers {
		if s.proc == nil || s.proc.receiver == nil {
			continue
		}
		if r := s.proc.receiver; r.conn != nil && r.conn.sender == nil && (r.frozen || m.cut[r.conn.to+">"+s.Name]) {
			r.conn.data = nil
		}
	}
}

// randomCount returns the number of events that happen in an interval of unknown length. Zero is
// about as likely as dozens.
func (m *modelServers) randomCount() int { return m.rand.IntN(1 << m.rand.IntN(7)) }

// tick executes one statement, task step, or event that takes no time. It returns false if there is
// none.
func (m *modelServers) tick() bool {
	ready := slices.DeleteFunc(slices.Clone(m.tasks), func(t *modelTask) bool { return t.stalled() || !t.ready() })
	enabled := slices.DeleteFunc(m.cluster.Enabled(), func(e Event) bool {
		return !Quiet(e) && !m.firesEarly(e) || e.Action == actionFlush && m.unflushed[e.Node]
	})
	if m.slow != "" {
		ready, enabled = m.skipSlowNode(ready, enabled)
	}
	asked := len(m.asked)
	if m.slow == slowClients {
		asked = 0
	}
	n := asked + len(ready) + len(enabled)
	if n == 0 {
		return false
	}
	i := 0
	if m.rand != nil {
		i = m.rand.IntN(n)
	}
	switch j := i - asked; {
	case j < 0:
		m.execute(i)
	case j < len(ready):
		m.resume(ready[j])
	default:
		m.fire(enabled[j-len(ready)])
	}
	return true
}

// skipSlowNode filters out the tasks and events of the stalled node.
func (m *modelServers) skipSlowNode(ready []*modelTask, enabled []Event) (tasks []*modelTask, events []Event) {
	tasks = slices.DeleteFunc(ready, func(t *modelTask) bool { return t.node == m.slow })
	events = slices.DeleteFunc(enabled, func(e Event) bool { return e.Node == m.slow })
	return tasks, events
}

// fire fires an event, then cuts the walreceiver's link if it has reached its CutAfter limit.
func (m *modelServers) fire(e Event) {
	m.cluster.Fire(e)
	p := m.cluster.server(e.Node).proc
	if len(m.limits) == 0 || p == nil || p.receiver == nil || p.receiver.conn == nil {
		return
	}
	way := p.receiver.conn.to + ">" + e.Node
	if limit, ok := m.limits[way]; ok && p.receiver.written >= limit {
		m.cut[way] = true
		delete(m.limits, way)
	}
}

// reachLimits cuts all links to a node that have a CutAfter limit, on the assumption that a base
// backup exceeds any limit.
func (m *modelServers) reachLimits(node string) {
	for _, from := range m.names {
		way := from + ">" + node
		if _, limited := m.limits[way]; limited {
			m.cut[way] = true
			delete(m.limits, way)
		}
	}
}

// firesEarly randomly decides whether a rare or timer event fires now.
func (m *modelServers) firesEarly(e Event) bool {
	return m.rand != nil && !slow(e) && m.rand.IntN(20) == 0
}

// slow reports whether an event's timer is longer than any recipe runs. Timeouts take a minute, and
// timed checkpoints take an hour.
func slow(e Event) bool { return e.Action == actionTimeout || e.Action == actionCheckpoint }

// pass fires each short timer once, namely the retry and status intervals.
func (m *modelServers) pass() {
	for _, e := range m.cluster.Enabled() {
		if e.Timer() && !slow(e) && e.Node != m.slow {
			m.cluster.Fire(e)
		}
	}
}

// runReady executes everything that takes no time, for as long as cond returns true.
func (m *modelServers) runReady(cond func() bool) {
	for n := 0; cond() && m.tick(); n++ {
		if n == settleLimit {
			panic(fmt.Sprintf("pgtest: cluster did not settle after %d events; still enabled: %v", n, m.cluster.Enabled()))
		}
	}
}

// Await implements Time.
func (m *modelServers) Await(done func() bool) bool {
	for retry, round := 0, 0; ; {
		found := false
		m.runReady(func() bool { found = done(); return !found })
		switch {
		case found:
			return true
		case round < awaitRounds:
			m.pass()
			round++
		case m.endStalls():
			round = 0
		case retry < retries && m.timeOutOne():
			retry++
			round = 0
		default:
			return false
		}
	}
}

// endStalls lets all nodes, clients, and tasks continue. It reports whether any was stalled.
func (m *modelServers) endStalls() bool {
	ended := m.slow != "" || slices.ContainsFunc(m.tasks, (*modelTask).stalled)
	m.slow = ""
	for _, t := range m.tasks {
		t.stallAt = 0
	}
	return ended
}

// timeOutOne makes the wait of a blocked operation time out. Real timeouts differ in length, so any
// operation may be first; the default schedule takes the oldest. It returns false if there is no
// such operation.
func (m *modelServers) timeOutOne() bool {
	blocked := slices.DeleteFunc(slices.Clone(m.tasks), func(t *modelTask) bool {
		return t.waits == nil || t.interrupt != nil || t.what == awaitTurn || t.what == awaitStopped || t.what == awaitFastShutdown
	})
	if len(blocked) == 0 {
		return false
	}
	t := blocked[0]
	if m.rand != nil {
		t = blocked[m.rand.IntN(len(blocked))]
	}
	t.interrupt = ErrImpatient
	for _, server := range m.names {
		// The timeout of a client program such as pg_basebackup appears as an ordinary error.
		silent := m.cut[t.node+">"+server] || m.cut[server+">"+t.node] || m.frozen[server+"/"+processPostmaster]
		if silent && t.awaitsAnswer(server) && m.coin() {
			t.interrupt = errDisconnected
		}
	}
	return true
}

// errDisconnected ends a wait for another server.
var errDisconnected = errors.New("connection was lost")

// coin makes a random choice. It returns false in the default schedule.
func (m *modelServers) coin() bool { return m.rand != nil && m.rand.IntN(2) == 0 }

// shortWait is the duration below which Pass may leave some pending work undone.
const shortWait = 200 * time.Millisecond

// Pass implements Time.
func (m *modelServers) Pass(d time.Duration, cond func() bool) {
	if d < shortWait && m.rand != nil {
		for range m.randomCount() {
			if !cond() || !m.tick() {
				return
			}
		}
		return
	}
	if d >= shortWait {
		m.endStalls()
	}
	m.runReady(cond)
	for range keepRounds {
		if !cond() {
			return
		}
		m.pass()
		m.runReady(cond)
	}
}

// modelTask is a running controller operation.
type modelTask struct {
	m         *modelServers
	ctx       context.Context
	cancel    context.CancelCauseFunc
	turn      chan struct{} // passes control to the task
	back      chan struct{} // returns control to the scheduler
	waits     func() bool   // condition to wait for; nil if the task only yields
	node      string        // node whose controller the task is currently using
	what      string        // name of the most recent wait
	interrupt error         // ends the current wait unless its condition holds
	turns     int           // number of times that the task has run
	stallAt   int           // if not zero, the turn before which the task stalls
	escalated bool          // the task is a fence whose wait has timed out
	done      bool
	err       error
}

// Begin implements Time.
func (m *modelServers) Begin(work func(ctx context.Context) error) Operation {
	t := &modelTask{m: m, turn: make(chan struct{}), back: make(chan struct{})}
	t.ctx, t.cancel = context.WithCancelCause(context.Background())
	if m.kind == stepBegin && m.coin() {
		// A real operation can run for many steps of a recipe. Stalling its node would rarely
		// reproduce that, because each step may end a node's stall.
		t.stallAt = 1 + m.randomCount()
	}
	m.tasks = append(m.tasks, t)
	go func() { // resume schedules this goroutine until it finishes
		<-t.turn
		t.err = work(t.ctx)
		t.done = true
		t.back <- struct{}{}
	}()
	return t
}

// resume runs a task until it next pauses or finishes.
func (m *modelServers) resume(t *modelTask) {
	before := m.current
	m.current = t
	t.turns++
	t.turn <- struct{}{}
	<-t.back
	m.current = before
	if t.done {
		m.tasks = slices.DeleteFunc(m.tasks, func(o *modelTask) bool { return o == t })
	}
}

func (t *modelTask) stalled() bool { return t.turns+1 == t.stallAt }

func (t *modelTask) ready() bool {
	return t.waits == nil || t.interrupt != nil || t.ctx.Err() != nil || t.waits()
}

// awaitsAnswer reports whether the task is blocked on its connection to a server.
func (t *modelTask) awaitsAnswer(server string) bool {
	return t.what == awaitAnswer(t.m.Route(t.node, server)) && t.waits != nil && !t.waits()
}

// pause returns control to the scheduler until the given condition is true.
func (t *modelTask) pause(waits func() bool) {
	t.waits = waits
	t.back <- struct{}{}
	<-t.turn
	t.waits = nil
}

// Done implements Operation.
func (t *modelTask) Done() bool { return t.done }

// Err implements Operation.
func (t *modelTask) Err() error { return t.err }

// Abort implements Operation.
func (t *modelTask) Abort() { t.cancel(context.Canceled) }

// modelRunner is the Runner for one node's controller.
type modelRunner struct {
	m    *modelServers
	node string
}

// Effect implements Runner. It yields, so that other work may happen first.
func (r modelRunner) Effect(ctx context.Context, name string) error {
	if t := r.m.current; t != nil && !strings.HasPrefix(name, "look/") {
		t.node = r.node
		t.pause(nil)
	} else if k := r.m.controls[r.node]; t != nil && k.running() && r.m.coin() {
		// A query takes time too. If the server exits meanwhile, only the connection breaks.
		t.node = r.node
		t.pause(nil)
		if !k.running() {
			return errDisconnected
		}
	}
	if name == "clone/copy" {
		r.m.reachLimits(r.node)
	}
	return r.canceled(ctx, strings.HasPrefix(name, "stop/"))
}

// canceled returns the cause of the context's cancellation, if any. If Stop interrupts a query of a
// real controller, the operation's error also matches context.Canceled. Stop itself runs no query.
func (r modelRunner) canceled(ctx context.Context, inStop bool) error {
	if ctx.Err() != nil && !inStop && r.m.coin() {
		return errors.Join(context.Cause(ctx), ctx.Err())
	}
	return context.Cause(ctx)
}

// Await implements Runner. Only operations can block. A query made by the recipe itself times out
// immediately if its condition does not hold.
func (r modelRunner) Await(ctx context.Context, what string, done func() bool) error {
	for {
		if err := r.canceled(ctx, what == awaitStopped || what == awaitFastShutdown); err != nil {
			return err
		}
		if done() {
			return nil
		}
		t := r.m.current
		if t == nil {
			return ErrImpatient
		}
		t.node, t.what = r.node, what
		t.pause(done)
		if err := t.interrupt; err != nil {
			t.interrupt = nil
			if !done() {
				return err
			}
		}
	}
}

// Prepare implements Servers.
func (m *modelServers) Prepare(ctx context.Context) error {
	op := m.Begin(func(context.Context) error {
		first := m.names[0]
		a := m.controls[first]
		err := errors.Join(a.Init(ctx), a.StartPrimary(ctx, unlimitedLease{}, pg.SyncSetting{}), a.OpenGate(ctx))
		for _, name := range m.names[1:] {
			up := m.Route(name, first)
			_, cloned := m.controls[name].Clone(ctx, up)
			up.Name = name
			err = errors.Join(err, cloned, m.controls[name].StartStandby(ctx, up))
		}
		return err
	})
	if !m.Await(op.Done) {
		return ErrNoAnswer
	}
	m.runReady(func() bool { return true })
	m.cluster.backupsSwitch = true // The clones above represent plain copies of a data directory.
	return op.Err()
}

// Control implements Servers.
func (m *modelServers) Control(node string) pg.Controller { return m.controls[node] }

// Route implements Servers.
func (m *modelServers) Route(_, to string) pg.Upstream { return pg.Upstream{Host: to, Port: 5432} }
