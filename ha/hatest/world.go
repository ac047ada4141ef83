package hatest

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/localstate"
	"github.com/pghad/pghad/internal/simworld"
	"github.com/pghad/pghad/internal/simworld/hosttime"
	"github.com/pghad/pghad/pg/pgtest"
)

// storeHost is the name of the machine that the store runs on.
const storeHost = simworld.StoreHost

// Config describes a world. Hosts and Agent are required.
type Config struct {
	Seed  uint64
	Hosts []string // names of the machines
	Agent Agent    // the program that runs on each of them

	// Postgres, where not nil, puts a PostgreSQL server without data on each host:
	// Env.Postgres controls it. Nodes, Reachable and Now are filled in.
	Postgres *pgtest.Config
	// Guard lets a guard hold each server's deadline: Env.Postgres is an
	// ha.DeadlineSetter then.
	Guard bool
	// Retry is wal_retrieve_retry_interval of the servers; default 1 s.
	Retry time.Duration

	Network Network
	// SlowDown multiplies the durations of what servers and disks do; default 1.
	SlowDown float64

	// Transcript is told everything that happens, a line each; nil: nothing.
	Transcript io.Writer

	// streamTimeout is the replication timeout; zero selects defaultStreamTimeout.
	streamTimeout time.Duration
	// spare adds a machine on which nothing runs, and which is none of Hosts.
	spare bool
	// object makes the store of one object.
	object bool
	// careful makes a run that takes longer, and is never ambiguous: see simworld.Config.
	careful bool
}

// World is a simulated cluster: machines with clocks and disks, a network, a
// store, and PostgreSQL servers. It is driven by one goroutine, which lets one
// thing happen at a time.
//
// The methods may only be called by that goroutine: from the function given to
// Run, and from what the World itself calls.
type World struct{ world *world }

// Run makes a world inside a bubble of its own and calls drive, which decides
// what happens when, and for how long. When drive returns everything is ended.
func Run(t *testing.T, cfg Config, drive func(w *World)) {
	t.Helper()
	cfg.careful = true
	run(t, cfg, func(w *world) error {
		drive(&World{world: w})
		if w.RealTimerUse != "" {
			t.Logf("hatest: an agent waits by package time, so that a seed may have several runs: take Env.Clock. What it did when it was woken so: %s", w.RealTimerUse)
		}
		return nil
	})
}

// Start starts an agent on each host, or on those named.
func (w *World) Start(hosts ...string) { w.world.Start(hosts...) }

// RunFor lets everything happen that happens within d.
func (w *World) RunFor(d time.Duration) { w.RunUntil(d, func() bool { return false }) }

// RunUntil lets things happen until done, for at most d, and reports whether
// it was done.
func (w *World) RunUntil(d time.Duration, done func() bool) bool { return w.world.RunUntil(d, done) }

// Now is the time since the beginning, by a clock that no host has.
func (w *World) Now() time.Duration { return w.world.Now() }

// Hosts are the names of the machines, sorted.
func (w *World) Hosts() []string { return w.world.Names() }

// Store is a connection to the store that is always there and takes no time:
// for oracles, and for what operators do.
func (w *World) Store() dcs.Store { return w.world.Store() }

// Cluster is the model of the PostgreSQL servers, for oracles; nil if the world
// has none.
func (w *World) Cluster() *pgtest.Cluster {
	if w.world.servers == nil {
		return nil
	}
	return w.world.servers.cluster
}

// Trace is a hash of everything that has happened. The same seed and the same
// code give the same one.
func (w *World) Trace() uint64 { return uint64(w.world.Trace) }

// Events is how many things have happened.
func (w *World) Events() uint64 { return w.world.Events }

// KillAgent ends the agent of a host as kill -9 does. Its server lives on.
func (w *World) KillAgent(name string) {
	if h := w.world.host(name); h != nil && h.Agent != nil {
		h.Agent.Kill()
		w.world.Settle()
	}
}

// PauseAgent stops the program of a host as SIGSTOP does: no reply, timer or
// news reaches it. Its server and its clocks go on.
func (w *World) PauseAgent(name string) {
	if h := w.world.host(name); h != nil && h.Alive() {
		h.Agent.Pause()
	}
}

// ResumeAgent ends a pause: what has come due meanwhile is there at once.
func (w *World) ResumeAgent(name string) {
	if h := w.world.host(name); h != nil && h.Agent != nil {
		h.Agent.Resume()
	}
}

// StepWall sets the time of day of a host forward or back. Its timers do not
// notice.
func (w *World) StepWall(name string, by time.Duration) {
	if h := w.world.host(name); h != nil {
		h.ChangeTime(func(t *hosttime.Time) { t.Wall += by })
	}
}

// SetRate makes both clocks of a host run faster (more than 1) or slower than
// time does.
func (w *World) SetRate(name string, rate float64) {
	if h := w.world.host(name); h != nil && rate > 0 {
		h.ChangeTime(func(t *hosttime.Time) { t.Rate = rate })
	}
}

// Cut cuts the link from one machine to another, one way. It must be called as
// often to Heal. The store's machine is called "dcs".
func (w *World) Cut(from, to string) { w.world.Cut(from, to) }

// Heal takes back one Cut.
func (w *World) Heal(from, to string) { w.world.Heal(from, to) }

// Reachable reports whether what one machine sends arrives at another one.
func (w *World) Reachable(from, to string) bool { return w.world.Reachable(from, to) }

// CutPeers keeps the agent of a host from being asked by others, and from
// asking them: its server and its connection to the store are not concerned. It
// must be called as often to HealPeers.
func (w *World) CutPeers(name string) { w.world.CutPeers(name) }

// HealPeers takes back one CutPeers.
func (w *World) HealPeers(name string) { w.world.HealPeers(name) }

// world is a simulated world with what belongs to clusters.
type world struct {
	*simworld.World

	cfg     Config
	hosts   []*host  // machines, the spare one, the operators', the store's
	servers *servers // nil without Config.Postgres

	onPromise []func(promiseGiven)
	onSave    []func(h *host, before localstate.LocalState)
	onEffect  []func(a *agent, h *host, effect string) // on a server
	onGuard   []func(h *host)                          // has stopped the server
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
			if cfg.Guard {
				h.guard = &guard{host: h}
			}
			h.Attached = h
			w.hosts = append(w.hosts, h)
		}
		if cfg.Postgres != nil {
			var err error
			if w.servers, err = newServers(w, *cfg.Postgres, cfg.Retry); err != nil {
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

// machines are the hosts that agents run on.
func (w *world) machines() []*host { return w.hosts[:len(w.cfg.Hosts)] }

// withServers are the machines, and the spare one.
func (w *world) withServers() []*host { return w.hosts[:len(w.hosts)-2] }

// host is a machine, with what belongs to a node of a cluster.
type host struct {
	*simworld.Host

	world *world
	name  string
	plays string // the name that its agent was given, where that is another one's
	agent *agent // that was started last
	disk  localstate.LocalState
	// Something keeps the agent or its server from acting in time, or the store
	// or its clock from keeping to what was agreed: now, or until calm.
	troubles int
	calm     time.Duration
	// Its clock goes at another rate than it may: now, or until steady.
	rates   int
	steady  time.Duration
	robbed  time.Duration // until when the store may have given away what the host holds
	failing []string      // effects on its server that fail; see host.failure
	hanging []hang        // effects on its server that take long
	guard   *guard        // of its server; nil without Config.Guard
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
		_ = h.world.servers.cluster.CrashNode(h.name) // it exists
	}
}

// TimeChanges implements simworld.Attached.
func (h *host) TimeChanges() {
	if h.guard != nil {
		h.guard.look()
	}
}

// GoesOn implements simworld.Attached.
func (h *host) GoesOn() {
	if h.guard != nil {
		h.guard.resume()
	}
}

// does is a crash point within what an agent does to a server: right before the
// effect, which does not happen if the agent is killed.
func (w *world) does(a *agent, h *host, effect string) {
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
