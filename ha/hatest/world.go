package hatest

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/test/simworld"
)

// storeHost is the name of the host that runs the store.
const storeHost = simworld.StoreHost

// Config configures a [World]. Hosts and Agent are required.
type Config struct {
	Seed  uint64
	Hosts []string // host names
	Agent Agent    // the program that runs on each host

	// Postgres, if not nil, puts an uninitialized PostgreSQL server on each host, which the agent
	// controls through Env.Postgres. Set it to &pgtest.Config{}. The simulator sets the fields Nodes,
	// Reachable and Now.
	Postgres *pgmodel.Config
	// guard adds a guard that enforces each server's deadline. Env.Postgres then supports
	// pg.FeatureGuard.
	guard bool
	// retry is the servers' wal_retrieve_retry_interval. The default is 1 s.
	retry time.Duration

	Network Network
	// SlowDown multiplies the duration of server and disk operations. The default is 1.
	SlowDown float64

	// Transcript, if not nil, receives one line for each event.
	Transcript io.Writer

	// streamTimeout is the replication timeout; zero selects defaultStreamTimeout.
	streamTimeout time.Duration
	witness       string // see Plan.Witness
	// spare adds an idle host that is not listed in Hosts.
	spare bool
	// object selects a store that keeps all keys in a single object.
	object bool
	// careful selects a slower mode that also checks the simulator itself. See simworld.Config.
	careful bool
}

// World is a simulated cluster: hosts with clocks and disks, a network, a store and PostgreSQL
// servers. A single driver goroutine executes one event at a time.
//
// Its methods may only be called on that goroutine, that is, from the function passed to [Run] and
// from callbacks that the World invokes.
type World struct{ world *world }

// Run creates a World in a new synctest bubble and calls drive, which controls the simulation. When
// drive returns, Run stops all agents.
func Run(t *testing.T, cfg Config, drive func(w *World)) {
	t.Helper()
	cfg.careful = true
	run(t, cfg, func(w *world) error {
		drive(&World{world: w})
		if w.RealTimerUse != "" {
			t.Logf("hatest: an agent uses timers from package time, so runs may not be reproducible; use Env.Clock instead (first action after such a timer: %s)", w.RealTimerUse)
		}
		return nil
	})
}

// Start starts an agent on each of the given hosts, or on all hosts if none is given.
func (w *World) Start(hosts ...string) { w.world.Start(hosts...) }

// RunFor advances the simulation by d.
func (w *World) RunFor(d time.Duration) { w.RunUntil(d, func() bool { return false }) }

// RunUntil advances the simulation until done returns true or d has elapsed, and reports whether
// done returned true.
func (w *World) RunUntil(d time.Duration, done func() bool) bool { return w.world.RunUntil(d, done) }

// Now returns the true time since the start of the simulation. Host clocks may differ from it.
func (w *World) Now() time.Duration { return w.world.Now() }

// Hosts returns the sorted host names.
func (w *World) Hosts() []string { return w.world.Names() }

// Store returns a store client that is not subject to faults or latency. It is meant for oracles
// and test setup.
func (w *World) Store() dcs.Store { return w.world.Store() }

// Cluster returns the model of the PostgreSQL servers, or nil if Config.Postgres is not set. Its
// type is pgtest.Cluster.
func (w *World) Cluster() *pgmodel.Cluster {
	if w.world.servers == nil {
		return nil
	}
	return w.world.servers.cluster
}

// Trace returns a hash of all events so far. The same seed and code always produce the same hash.
func (w *World) Trace() uint64 { return uint64(w.world.Trace) }

// KillAgent kills a host's agent as SIGKILL would. Its server keeps running.
func (w *World) KillAgent(name string) {
	if h := w.world.host(name); h != nil && h.Agent != nil {
		h.Agent.Kill()
		w.world.Settle()
	}
}

// PauseAgent freezes a host's agent as SIGSTOP would, so that no reply, timer or watch update
// reaches it. The host's server and clocks keep running.
func (w *World) PauseAgent(name string) {
	if h := w.world.host(name); h != nil && h.Alive() {
		h.Agent.Pause()
	}
}

// ResumeAgent resumes a paused agent. Events that became due during the pause are delivered
// immediately.
func (w *World) ResumeAgent(name string) {
	if h := w.world.host(name); h != nil && h.Agent != nil {
		h.Agent.Resume()
	}
}

// StepWall steps a host's wall clock forward or backward. Timers are not affected.
func (w *World) StepWall(name string, by time.Duration) {
	if h := w.world.host(name); h != nil {
		h.ChangeTime(func(t *simworld.HostTime) { t.Wall += by })
	}
}

// SetRate sets the speed of a host's monotonic and wall clocks relative to true time. A rate above
// 1 makes them run fast.
func (w *World) SetRate(name string, rate float64) {
	if h := w.world.host(name); h != nil && rate > 0 {
		h.ChangeTime(func(t *simworld.HostTime) { t.Rate = rate })
	}
}

// Cut blocks traffic from one host to another, in that direction only. Cuts are counted, so each
// needs its own call to [World.Heal]. The store's host is named "dcs".
func (w *World) Cut(from, to string) { w.world.Cut(from, to) }

// Heal reverts one call to [World.Cut].
func (w *World) Heal(from, to string) { w.world.Heal(from, to) }

// CutPeers blocks all requests between a host's agent and the other agents. It does not affect the
// host's server or its connection to the store. Each call needs its own call to [World.HealPeers].
func (w *World) CutPeers(name string) { w.world.CutPeers(name) }

// HealPeers reverts one call to [World.CutPeers].
func (w *World) HealPeers(name string) { w.world.HealPeers(name) }

// world extends simworld.World with PostgreSQL servers, guards and local state.
type world struct {
	*simworld.World

	cfg     Config
	hosts   []*host  // in order: nodes, spare (if any), operator, store
	servers *servers // nil without Config.Postgres

	onPromise []func(promiseGiven)
	onSave    []func(h *host, before localstate.LocalState)
	onEffect  []func(a *agent, h *host, effect string) // called before an operation on a server
	onGuard   []func(h *host)                          // called after a guard has stopped a server
}

func run(t *testing.T, cfg Config, drive func(w *world) error) {
	t.Helper()
	if len(cfg.Hosts) == 0 || cfg.Agent == nil {
		t.Fatal(errors.New("hatest: Hosts and Agent are required"))
	}
	more := []string{operatorHost}
	if cfg.spare {
		more = []string{spareHost, operatorHost}
	}
	w := &world{cfg: cfg}
	simworld.Run(t, simworld.Config{
		Seed: cfg.Seed, Hosts: cfg.Hosts, More: more, Program: w.program, Network: simworld.Network(cfg.Network), SlowDown: cfg.SlowDown,
		Transcript: cfg.Transcript, Object: cfg.object, Careful: cfg.careful,
	}, func(sim *simworld.World) error {
		w.World = sim
		for _, name := range slices.Concat(cfg.Hosts, more, []string{storeHost}) {
			h := &host{Host: sim.Host(name), world: w, name: name}
			if cfg.guard {
				h.guard = &guard{host: h}
			}
			h.Attached = h
			w.hosts = append(w.hosts, h)
		}
		if cfg.Postgres != nil {
			var err error
			if w.servers, err = newServers(w, *cfg.Postgres, cfg.retry); err != nil {
				return fmt.Errorf("hatest: %w", err)
			}
		}
		return drive(w)
	})
}

func (w *world) host(name string) *host {
	for _, h := range w.hosts {
		if h.name == name {
			return h
		}
	}
	return nil
}

// machines returns the hosts of the cluster's nodes.
func (w *world) machines() []*host { return w.hosts[:len(w.cfg.Hosts)] }

// withServers returns the hosts that have a PostgreSQL server: the nodes and the spare host.
func (w *world) withServers() []*host { return w.hosts[:len(w.hosts)-2] }

// host extends simworld.Host with the state of a cluster node.
type host struct {
	*simworld.Host

	world *world
	name  string
	alias string // the node name that the agent uses, if it is a duplicate
	agent *agent // the most recently started agent
	disk  localstate.LocalState
	// faults counts the active incidents that may keep the agent or its server from acting in time,
	// or that break the assumptions about the store or the clock. After the incidents end, the host
	// still counts as impaired until reliableAt.
	faults     int
	reliableAt time.Duration
	// rates counts the active incidents that make the clock drift beyond the permitted bound. After
	// the incidents end, the clock still counts as faulty until clockOKAt.
	rates        int
	clockOKAt    time.Duration
	revokedUntil time.Duration // until then, the host may not know that the store revoked its locks
	failing      []string      // name prefixes of server operations that fail; see host.failure
	// The numbers of "readonly-disk" incidents that affect the data and the agent's state.
	readOnlyData, readOnlyState int
	// diskHangs counts the active "hang-disk" incidents. The agent's goroutines read it.
	diskHangs atomic.Int32
	// losesPackets counts the active "lose-packets" incidents in the same way.
	losesPackets atomic.Int32
	hanging      []hang // server operations that hang
	large        largeServer
	// maintenanceLost is true if the host was in maintenance mode when the store was replaced, and
	// its guard has had no ordinary deadline since.
	maintenanceLost bool
	// orderedToDiscard is the WAL that the host had when an operator last ordered a re-clone.
	orderedToDiscard []pgmodel.RecordID
	guard            *guard // nil without Config.Guard
	starting         int    // the number of calls of StartPrimary in progress

	trimmed walRange // only on a witness
}

// Ends implements simworld.Attached.
func (h *host) Ends() {
	if h.guard != nil {
		h.guard.forget()
	}
}

// Ended implements simworld.Attached.
func (h *host) Ended() {
	if h.world.servers != nil {
		_ = h.world.servers.cluster.CrashNode(h.name) // fails only for an unknown node
	}
}

// TimeChanges implements simworld.Attached.
func (h *host) TimeChanges() {
	if h.guard != nil {
		h.guard.check()
	}
}

// GoesOn implements simworld.Attached.
func (h *host) GoesOn() {
	if h.guard != nil {
		h.guard.resume()
	}
}

// beforeEffect is called immediately before an agent changes a server. It is a crash point: if the
// agent is killed here, the change does not happen.
func (w *world) beforeEffect(a *agent, h *host, effect string) {
	if a.host == h {
		a.Mark(effect, "does")
	}
	if a.Dead() {
		return
	}
	for _, f := range w.onEffect {
		f(a, h, effect)
	}
}
