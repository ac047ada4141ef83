package hatest

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"syscall"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/test/simworld"
)

// ErrDead is returned by every call that an agent makes to its environment after it was killed.
// Such calls have no effect.
var ErrDead = simworld.ErrDead

// Agent is the program that runs on a simulated host, for example an ha.Node. It must access its
// environment only through env. When ctx is canceled, it must wait for its goroutines and return
// promptly. After a crash it is called again, and only the contents of its Disk are preserved.
type Agent func(ctx context.Context, env Env) error

// Env is an agent's interface to its simulated host. Each start of an agent gets a new Env.
type Env struct {
	Name     string // the node name
	Address  string // the address of this host's server
	Port     int
	Life     int // number of earlier agent starts on this host
	Store    dcs.Store
	Clock    clock.Clock
	Wall     func() time.Time
	Rand     io.Reader
	Disk     ha.Disk
	Postgres ha.PostgresController // nil without Config.Postgres
	// API connects the agent to the other agents and to operators. Pass it to ha.NewNode or
	// ha.NewInstance.
	API ha.API
	// Serve and Obey replace what API has attached, until the agent exits. Serve registers the handler
	// for the requests of other agents, and Obey the receiver of restart and re-clone requests.
	Serve   func(handler PromiseHandler)
	Obey    func(node Obedient)
	Logger  *slog.Logger
	Effects ha.Effects // hooks for crash points
}

// Obedient is an agent that accepts operator requests for its own server. *ha.Node implements it.
type Obedient interface {
	Restart(ctx context.Context, req ha.RestartRequest) error
	Reinitialize(ctx context.Context, req ha.ReinitializeRequest) error
}

// agent is one process of the program on a host, from its start to its exit.
type agent struct {
	*simworld.Agent

	host  *host
	world *world
	hangs bool             // whether status checks of its server block
	hung  []*simworld.Task // the blocked status checks
	serve PromiseHandler   // guarded by World.Mu
	obeys Obedient
	// foreign is the key prefix of another cluster's records. It is set if the agent is
	// misconfigured to use that cluster's store.
	foreign string
}

// adopt wraps a simworld.Agent.
func (w *world) adopt(life *simworld.Agent) *agent {
	a := &agent{Agent: life, host: w.host(life.Host.Name), world: w}
	life.Own = a
	return a
}

// program returns the main function for a new agent process on a node.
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
	env.Disk = &disk{agent: a}
	env.API = &peers{agent: a, serve: env.Serve, obey: env.Obey}
	if w.servers != nil {
		c := w.servers.controller(a, a.host.name)
		if env.Postgres = c; a.host.name == w.cfg.witness {
			env.Postgres = witnessController{c}
		}
	}
	return a.runs(w.cfg.Agent, env)
}

// runs returns a function that runs program and then closes its store client.
func (a *agent) runs(program Agent, env Env) func(context.Context) {
	return func(ctx context.Context) {
		_ = program(ctx, env)
		_ = env.Store.Close() // never fails
	}
}

func (a *agent) env() Env {
	h, w := a.host, a.world
	return Env{
		Name: cmp.Or(h.alias, h.name), Address: h.name, Port: 5432, Life: a.Life - 1,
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

// disk stores the agent's local state on its host.
type disk struct{ agent *agent }

var _ ha.Disk = (*disk)(nil)

func (d *disk) Load() (localstate.LocalState, error) {
	if d.agent.Dead() {
		return localstate.LocalState{}, ErrDead
	}
	return d.agent.host.disk, nil
}

// Save is atomic, and durable once it returns. An earlier crash leaves either the old or the new
// state.
func (d *disk) Save(state localstate.LocalState) error {
	h, w := d.agent.host, d.agent.world
	if h.readOnlyState > 0 {
		return syscall.EROFS
	}
	says := func() string {
		return fmt.Sprintf("%s saved promised term %d, seen %d/%d, published %s, minimum recovery point %s", h.name,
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
