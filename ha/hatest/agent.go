package hatest

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/localstate"
	"github.com/pghad/pghad/internal/simworld"
)

// ErrDead is what every call of an agent to the world returns after the agent
// has been killed. Nothing that it does has an effect any more.
var ErrDead = simworld.ErrDead

// Agent is the program that runs on a host: ha.Node in our own simulations, or
// anything else. It must touch the world through env only, return soon after
// ctx ends, and wait for its goroutines. It is started anew after a crash, and
// finds what is on its Disk.
type Agent func(ctx context.Context, env Env) error

// Env is everything that an agent has of its host. A new one is made for each
// start.
type Env struct {
	Name     string // of the host
	Address  string // under which other hosts reach its server
	Port     int
	Life     int // how many agents were started on this host before
	Store    dcs.Store
	Clock    clock.Clock
	Wall     func() time.Time
	Rand     io.Reader
	Disk     ha.Disk
	Postgres ha.PostgresController // nil without Config.Postgres
	// Peers asks the agents of other hosts, at the APIURL that they have; Serve
	// lets handler answer what they ask of this one, for the rest of its life.
	Peers ha.Peers
	Serve func(handler PromiseHandler)
	// Obey lets operators ask of this agent what is done to its own server, for the rest of its life.
	Obey    func(node Obedient)
	APIURL  string
	Logger  *slog.Logger
	Effects ha.Effects // crash points
}

// Obedient is an agent that does to its own server what operators ask. *ha.Node is one.
type Obedient interface {
	Restart(ctx context.Context, req ha.RestartRequest) error
	Reinitialize(ctx context.Context, req ha.ReinitializeRequest) error
}

// agent is one life of the program on a host.
type agent struct {
	*simworld.Agent

	host  *host
	world *world
	hangs bool             // its looks at its server do not return
	hung  []*simworld.Task // those looks
	serve PromiseHandler   // guarded by World.Mu
	obeys Obedient
	// foreign is the key prefix of another cluster's store, if the agent is configured to use that.
	foreign string
}

// adopt makes an agent of one of the world's.
func (w *world) adopt(life *simworld.Agent) *agent {
	a := &agent{Agent: life, host: w.host(life.Host.Name), world: w}
	life.Own = a
	return a
}

// program makes what runs on a machine, for each start.
func (w *world) program(life *simworld.Agent) func(context.Context) {
	a := w.adopt(life)
	if last := a.host.agent; last != nil && last.foreign != "" && knowsItsCluster(a.host.disk) {
		a.foreign = last.foreign
	}
	a.host.agent = a
	env := a.env()
	if a.foreign != "" {
		env.Store = prefixedStore{env.Store, a.foreign}
	}
	env.Disk, env.Peers, env.APIURL = &disk{agent: a}, &peers{agent: a}, apiURL(a.host.name)
	if w.servers != nil {
		env.Postgres = w.servers.controller(a, a.host.name)
	}
	return a.runs(w.cfg.Agent, env)
}

// runs is the program with its connection to the store, which ends with it.
func (a *agent) runs(program Agent, env Env) func(context.Context) {
	return func(ctx context.Context) {
		_ = program(ctx, env)
		_ = env.Store.Close() // it has none to report
	}
}

func (a *agent) env() Env {
	h, w := a.host, a.world
	return Env{
		Name: cmp.Or(h.plays, h.name), Address: h.name, Port: 5432, Life: a.Life - 1,
		Store: a.OpenStore(a.Clock), Clock: a.Clock, Wall: a.Clock.Wall, Rand: a.Rand(),
		Serve: func(handler PromiseHandler) {
			w.Mu.Lock()
			defer w.Mu.Unlock()
			a.serve = handler
		},
		Obey: func(node Obedient) {
			w.Mu.Lock()
			defer w.Mu.Unlock()
			a.obeys = node
		},
		Logger: a.Logger(),
		Effects: ha.Effects{
			Before: func(name string) { a.Mark(name, "before") },
			After:  func(name string) { a.Mark(name, "after") },
		},
	}
}

// disk keeps the agent's local state on its host.
type disk struct{ agent *agent }

var _ ha.Disk = (*disk)(nil)

func (d *disk) Load() (localstate.LocalState, error) {
	if d.agent.Dead() {
		return localstate.LocalState{}, ErrDead
	}
	return d.agent.host.disk, nil
}

// Save is durable when it returns. A crash before that leaves the old state or
// the new one.
func (d *disk) Save(state localstate.LocalState) error {
	h, w := d.agent.host, d.agent.world
	says := func() string {
		return fmt.Sprintf("%s saved pledge %d, seen %d/%d, published %s, floor %s", h.name,
			state.Pledge, state.SeenTerm, state.SeenQuorum, state.Published, state.Floor)
	}
	return d.agent.Save(says, func() {
		before := h.disk
		h.disk = state
		for _, f := range w.onSave {
			f(h, before)
		}
	})
}
