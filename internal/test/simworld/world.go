// Package simworld runs unmodified production code, including its goroutines, on simulated hosts,
// clocks, disks, network and store. Packages dcs/sim and ha/hatest are built on it.
//
// A World runs in a testing/synctest bubble. Every interaction of an agent with the outside goes
// through a bus (bus.go): each leg of a store call, watch updates, messages to other agents, disk
// writes and timers. The calling goroutine blocks. A single driver waits until all goroutines are
// blocked, runs the one item that is due next, and repeats.
//
// The due time of an item is derived from a hash of the seed and the item's identity, not from the
// order in which operations were submitted. That order therefore does not affect a run, and
// removing one event leaves the rest unchanged.
//
// Goroutines that one event wakes can still race on the program's own state. The world resumes them
// one at a time if they were waiting in one of its calls, but it cannot see goroutines that wake
// each other through channels or contexts. Those must behave the same in any order, or call
// [Agent.AwaitTurn]. [Perturb] helps to test this.
package simworld

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
)

// StoreHost is the name of the store's host, for use with links and clocks.
const StoreHost = "dcs"

// ID identifies an operation or an event.
type ID = Digest

// NewID returns an empty ID to build on.
func NewID() ID { return NewDigest() }

// Config describes a world. Hosts and Program are required.
type Config struct {
	Seed  uint64
	Hosts []string // names of the hosts
	More  []string // additional hosts on which nothing is started automatically
	// Program returns the program to run on a host. The driver calls it for every start on each of
	// Hosts.
	Program func(a *Agent) func(ctx context.Context)

	Network Network
	// SlowDown multiplies the durations of server and disk operations. Default: 1.
	SlowDown float64
	// Transcript, if not nil, receives a line for every event.
	Transcript io.Writer
	// Detailed includes reads and renewals in the transcript.
	Detailed bool
	// Object selects a single-object store; see the cell type.
	Object bool
	// Writes adds the crash point "after write", which is reached after a write to the store has
	// been applied and before the agent receives the reply.
	Writes bool
	// Careful makes the world wait for all goroutines after every event, even if the event cannot
	// have woken any, so that it can detect RealTimerUse. This slows a run down without changing it.
	Careful bool
}

// World consists of hosts with clocks and disks, a network, and a store. A single goroutine, the
// driver, runs one event at a time.
//
// The exported fields and methods are for the driver and for callbacks that the World invokes.
type World struct {
	DCS       authority
	Durations Noise
	Network   Noise

	Mu sync.Mutex // held only briefly, never during a blocking operation

	Background []func()                         // called after every event
	OnMark     []func(a *Agent, point string)   // called at each crash point
	OnCommit   []func(host string, txn dcs.Txn) // called after each applied transaction
	OnChange   []func(keys []string)            // called when keys in the store change
	OnLinks    func()                           // if not nil, called when links are cut or healed

	StoreDown         int
	StoreStalledUntil time.Duration

	Effects    []Effect // external effects reported by agents
	Trace      ID
	Events     uint64
	StoreCalls uint64         // calls sent and watch updates delivered
	StoreReads uint64         // read-only calls
	Points     map[string]int // crash points passed; guarded by Mu
	Reached    map[string]int // coverage marks reached
	// RealTimerUse describes where an agent was first woken by a timer of package time, which
	// ignores simulated pauses and host clocks. It is empty if that never happened, and is set only
	// with Config.Careful.
	RealTimerUse  string
	AgentsChanged bool // an agent was started or stopped since the last Settle

	cfg   Config
	base  clock.Clock // the bubble's clock
	began time.Time
	time  time.Duration // elapsed world time; changed by the driver while all goroutines are blocked
	cell  *cell         // set with Config.Object; otherwise the store has its own clock and sessions
	store dcs.Store     // used by the oracles
	hosts []*Host

	jitter Noise

	reports []report // guarded by Mu
	inbox   []*Arrival
	turns   []*turn // guarded by Mu

	spare   []*Arrival
	queue   eventQueue[Item]
	counts  map[ID]uint64
	agents  []*Agent // all agents ever started
	awaits  []*await
	watches []*watch
	changed []string // store keys changed since the last Settle
	// listed caches the result of a shared list until the next change, or is nil.
	listed      []dcs.KV
	listedUnder string
	cuts        map[link]int
	peerCuts    map[string]int

	stacks   map[[stackDepth]uintptr]string // cached descriptions of compared stacks
	draining bool
	drained  time.Duration // time up to which the timers of dead agents have fired
}

// Run creates a world in its own synctest bubble and calls the drive function, which controls the
// simulation. When that function returns, Run shuts everything down.
func Run(t *testing.T, cfg Config, drive func(w *World) error) {
	t.Helper()
	defer useSingleProc()()
	defer reportLeaks(t)
	synctest.Test(t, func(t *testing.T) {
		w, err := newWorld(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer w.end()
		if err := drive(w); err != nil {
			t.Fatal(err)
		}
	})
}

// reportLeaks converts the panic of a bubble with leaked goroutines into a test failure.
func reportLeaks(t *testing.T) {
	t.Helper()
	reason := recover()
	if reason == nil {
		return
	}
	if !strings.HasPrefix(fmt.Sprint(reason), "deadlock") {
		panic(reason)
	}
	stacks := make([]byte, 1<<20)
	var left []string
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		if head, _, _ := strings.Cut(stack, "\n"); strings.Contains(head, "synctest bubble") && len(left) < 3 {
			left = append(left, stack)
		}
	}
	t.Fatalf("goroutines are still blocked after their program was killed. They must exit when the program's context is done or its calls fail. The first ones are:\n\n%s",
		strings.Join(left, "\n\n"))
}

func newWorld(cfg Config) (*World, error) {
	if len(cfg.Hosts) == 0 || cfg.Program == nil {
		return nil, errors.New("hosts and a program are required")
	}
	cfg.Network = cfg.Network.defaults()
	if cfg.SlowDown == 0 {
		cfg.SlowDown = 1
	}
	w := &World{
		cfg: cfg, base: clock.New(), counts: map[ID]uint64{}, stacks: map[[stackDepth]uintptr]string{}, cuts: map[link]int{}, peerCuts: map[string]int{}, Trace: NewID(),
		Points: map[string]int{}, Reached: map[string]int{},
		jitter: NoiseStream(cfg.Seed, "jitter"), Network: NoiseStream(cfg.Seed, "network"),
		Durations: NoiseStream(cfg.Seed, "durations"),
	}
	w.began = w.base.Now()
	for _, name := range slices.Concat(cfg.Hosts, cfg.More, []string{StoreHost}) {
		if w.Host(name) != nil {
			return nil, fmt.Errorf("duplicate host name %q (%q is reserved for the store)", name, StoreHost)
		}
		h := &Host{world: w, Name: name, Time: HostTime{Rate: 1}}
		h.clock = &Clock{world: w, host: h, base: w.base}
		w.hosts = append(w.hosts, h)
	}
	if cfg.Object {
		var err error
		if w.cell, err = newCell(w); err != nil {
			return nil, err
		}
		w.DCS, w.store = w.cell, w.cell.reader
	} else {
		shared := memory.New(memory.Config{
			Clock:   w.Host(StoreHost).clock,
			Linger:  w.linger,
			Changed: func(keys []string) { w.changed, w.listed = append(w.changed, keys...), nil },
		})
		w.DCS, w.store = shared, shared.Client("oracle")
	}
	return w, nil
}

// linger lets some sessions outlive their TTL.
func (w *World) linger(id dcs.SessionID) time.Duration {
	roll := w.Network.Of("linger", w.Count(NewID().Str("linger").Str(string(id))))
	if !roll.Chance(0.3) {
		return 0
	}
	return w.Network.Of("how long", ID(roll)).Spread(50*time.Millisecond, 3*time.Second)
}

// Host returns the host with the given name, or nil.
func (w *World) Host(name string) *Host {
	for _, h := range w.hosts {
		if h.Name == name {
			return h
		}
	}
	return nil
}

// Machines returns the hosts that run agents.
func (w *World) Machines() []*Host { return w.hosts[:len(w.cfg.Hosts)] }

// Names returns the sorted names of the hosts that run agents.
func (w *World) Names() []string {
	names := slices.Clone(w.cfg.Hosts)
	slices.SortFunc(names, cmp.Compare[string])
	return names
}

// Now returns the world time, which no host can read.
func (w *World) Now() time.Duration { return w.time }

// Start starts an agent on each named host, or on all hosts if none is named.
func (w *World) Start(hosts ...string) {
	for _, h := range w.Machines() {
		if len(hosts) == 0 || slices.Contains(hosts, h.Name) {
			h.Start()
		}
	}
	w.Settle()
}

// RunUntil runs the world until the done function returns true or d has elapsed. It reports whether
// the done function returned true.
func (w *World) RunUntil(d time.Duration, done func() bool) bool {
	until := w.Now() + d
	for !done() {
		if !w.step(until) {
			return done()
		}
	}
	return true
}

// Store returns a connection to the store that is always available and has no latency, for oracles
// and operator actions.
func (w *World) Store() dcs.Store { return w.store }

// committed is called for every applied transaction.
func (w *World) committed(a *Agent, txn dcs.Txn) {
	for _, f := range w.OnCommit {
		f(a.Host.Name, txn)
	}
}

// deliverChanges schedules watch updates for the changed keys.
func (w *World) deliverChanges() {
	if len(w.changed) == 0 {
		return
	}
	keys := slices.Clone(w.changed)
	w.changed = w.changed[:0]
	slices.Sort(keys)
	keys = slices.Compact(keys)
	w.watches = slices.DeleteFunc(w.watches, func(wa *watch) bool { return wa.closed })
	for _, wa := range w.watches {
		if slices.ContainsFunc(keys, func(k string) bool { return len(k) >= len(wa.prefix) && k[:len(wa.prefix)] == wa.prefix }) {
			wa.schedule()
		}
	}
	for _, f := range w.OnChange {
		f(keys)
	}
}

// Reach records a coverage mark.
func (w *World) Reach(what string) { w.Reached[what]++ }

// ReachIf records a coverage mark if the condition is true.
func (w *World) ReachIf(is bool, what string) {
	if is {
		w.Reach(what)
	}
}

// Printf writes a line to the transcript.
func (w *World) Printf(format string, args ...any) {
	if w.cfg.Transcript == nil {
		return
	}
	w.Mu.Lock()
	defer w.Mu.Unlock()
	w.writeLine(fmt.Sprintf(format, args...))
}

// writeLine writes a line to the transcript. The caller must hold Mu.
func (w *World) writeLine(line string) {
	if !w.draining {
		_, _ = fmt.Fprintf(w.cfg.Transcript, "%12.6f %s\n", w.Now().Seconds(), line)
	}
}

// end kills all agents and waits until their goroutines have exited.
func (w *World) end() {
	w.Mu.Lock()
	w.draining, w.drained = true, w.time // timers created from now on fire after the earlier ones
	w.Mu.Unlock()
	for _, a := range w.agents {
		a.Kill()
	}
	w.DCS.Close()
	w.Background = nil
	w.Settle()
	for _, a := range w.agents {
		w.requeue(a.held)
		a.held = nil
	}
	for _, h := range w.hosts {
		h.Time.Rebase(w.time)
		h.Time.Suspended = false // otherwise its timers would never be due
		w.requeue(h.frozen)
		h.frozen = nil
	}
	// The due times of timers that an agent created after it was killed include deadClockJump.
	// Remove that offset, or those timers would be queued behind every timer that the agent's other
	// goroutines create in the meantime.
	w.queue.Reorder(func(it *Item) time.Duration {
		if it.timer != nil && it.timer.deadline >= deadClockJump {
			it.Due = max(it.timer.host.Time.When(it.timer.deadline-deadClockJump), w.time)
		}
		return it.Due
	})
	for n := 0; w.queue.Len() > 0 && n < drainLimit; n++ {
		it := w.queue.Pop()
		w.drained = max(w.drained, it.Due)
		if it.timer != nil && it.timer.take() {
			it.Run()
			w.Settle()
		}
	}
	time.Sleep(time.Minute) // for goroutines that incorrectly wait on package time
}

// drainLimit is the maximum number of dead agents' timers to fire. After that, the remaining
// blocked goroutines fail the test.
const drainLimit = 100_000
