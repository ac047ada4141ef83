package simworld

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
)

// ErrDead is returned by every call that a killed agent makes to the world. Its calls no longer
// have any effect.
var ErrDead = errors.New("this agent has been killed")

// Host is a simulated host, with its own clocks and at most one running agent.
type Host struct {
	Name    string
	Time    HostTime      // guarded by World.Mu
	Agent   *Agent        // most recently started agent, or nil
	Lives   int           // number of agents started
	Down    bool          // the host is powered off
	Halted  bool          // all its processes are paused
	Thawed  time.Duration // when the host last resumed from a pause
	Started time.Duration // when the last agent was started
	File    []byte        // data saved by its agents, if a single file is enough
	// Attached, if not nil, is notified of changes to the host.
	Attached Attached

	// SlowDisk is the maximum extra latency of a disk write.
	SlowDisk       time.Duration
	DiskHangsUntil time.Duration // no flush ends before this time of the world

	world  *World
	clock  *Clock
	frozen []*Item // timers waiting for the monotonic clock to resume
	parked []*Item // pending actions of its other processes while halted
	// startPending means that a new agent will be started when the host resumes.
	startPending bool
	// The following fields describe ongoing incidents; see incident_network.go.
	slow, starved  time.Duration // maximum extra latency
	watchesDelayed int
	delayedWatches []*watch
	// sessions lists all sessions granted to agents of this host.
	sessions []dcs.SessionID
	// While unwritable is positive, the agents' writes to the store are dropped. While muted is
	// positive, their watch updates are withheld.
	unwritable, muted int
	unlistable        int // see DropLists
	falseFailures     int // number of upcoming writes that are applied but reported as failed
}

// Attached represents the processes on a host other than agents, that is, servers and their guards.
type Attached interface {
	// Ends is called when the host crashes, before its clocks resume. Ended is called afterwards.
	Ends()
	Ended()
	// TimeChanges is called when the behavior of the host's clocks changes.
	TimeChanges()
	// GoesOn is called when the host's processes resume after a pause.
	GoesOn()
}

// Agent is one run of the program on a host, from start to exit.
type Agent struct {
	Host  *Host
	Life  int
	Name  string // also names its connection to the store
	Clock *Clock
	Ctx   context.Context
	// Own holds data that the creator of the world associates with the agent.
	Own any
	// Looked is the time of the first state that the agent read from the store, or 0 if it has not
	// read any.
	Looked atomic.Int64

	world  *World
	cancel context.CancelCauseFunc
	dead   bool // guarded by World.Mu
	paused bool
	held   []*Item // items waiting for the end of a pause
	tasks  []*Task // in progress; guarded by World.Mu
	ended  bool    // the program has returned
}

// Dead reports whether the agent was killed.
func (a *Agent) Dead() bool { return a.dead }

// Task is one operation of an agent on the world. A goroutine of the agent waits for it.
type Task struct {
	agent *Agent
	done  chan struct{}
	err   error
	call  *storeCall // the store call, which a connection reset can break; nil for other tasks
	over  bool       // finished or abandoned; guarded by World.Mu
}

// Over reports whether the agent has stopped waiting for the task.
func (t *Task) Over() bool { return t.over }

// Exchange submits an operation to the bus and waits until the world has finished it or the agent
// is killed. If ctx is done first, Exchange returns true and the context's cause. The driver starts
// the operation by calling the begin function.
func (a *Agent) Exchange(ctx context.Context, kind, key string, begin func(t *Task, id ID)) (gaveUp bool, err error) {
	defer yield()
	w := a.world
	t := &Task{agent: a, done: make(chan struct{})}
	w.Mu.Lock()
	if a.dead {
		w.Mu.Unlock()
		return false, ErrDead
	}
	a.tasks = append(a.tasks, t)
	w.Mu.Unlock()
	w.Arrive(&Arrival{
		Host: a.Host.Name, Life: a.Life, Kind: kind, Key: key,
		Enter: func(id ID) { begin(t, id) },
	})
	select {
	case <-t.done:
		return false, t.err
	case <-ctx.Done():
	}
	w.Mu.Lock()
	a.forget(t)
	w.Mu.Unlock()
	a.AwaitTurn(kind, key) // the cancellation may have woken other goroutines too
	w.Mu.Lock()
	defer w.Mu.Unlock()
	if a.dead {
		return false, ErrDead
	}
	return true, context.Cause(ctx)
}

// forget removes a task from the agent's list. The caller must hold World.Mu.
func (a *Agent) forget(t *Task) {
	t.over = true
	for i, other := range a.tasks {
		if other == t {
			a.tasks[i] = a.tasks[len(a.tasks)-1]
			a.tasks = a.tasks[:len(a.tasks)-1]
			return
		}
	}
}

// Finish schedules the end of a task. At that time the result function is called, and the agent's
// goroutine continues with the returned error.
func (t *Task) Finish(due time.Duration, id ID, label func() string, result func() error) {
	t.agent.world.Schedule(&Item{Due: due, ID: id.Str("finish"), agent: t.agent, Label: label, Run: func() {
		t.End(result())
	}})
}

// End resumes the agent's goroutine with err. It must be called by the driver.
func (t *Task) End(err error) {
	w := t.agent.world
	w.Mu.Lock()
	defer w.Mu.Unlock()
	if !t.over {
		t.agent.forget(t)
		t.err = err
		close(t.done)
	}
}

// Kill kills the agent like SIGKILL: nothing it does afterwards reaches the world. The agent's own
// goroutine may call it from a crash point.
func (a *Agent) Kill() {
	w := a.world
	w.Mu.Lock()
	if a.dead {
		w.Mu.Unlock()
		return
	}
	a.dead, a.paused, w.AgentsChanged = true, false, true
	for _, t := range a.tasks {
		t.over, t.err = true, ErrDead
		close(t.done)
	}
	a.tasks = nil
	w.Mu.Unlock()
	a.cancel(ErrDead)
}

// Stop asks the agent to exit, like SIGTERM.
func (a *Agent) Stop(cause error) {
	a.world.AgentsChanged = true
	a.cancel(cause)
}

// Pause pauses the agent like SIGSTOP. No reply, timer or watch update reaches it, but requests
// that it has already sent are still delivered.
func (a *Agent) Pause() { a.paused = true }

// Resume resumes a paused agent. Everything that became due during the pause is delivered
// immediately.
func (a *Agent) Resume() {
	if !a.paused {
		return
	}
	a.paused = false
	for _, it := range a.held {
		it.Due = a.world.Now()
		a.world.Schedule(it)
	}
	a.held = nil
}

// Alive reports whether the host has a running agent.
func (h *Host) Alive() bool { return h.Agent != nil && !h.Agent.dead && !h.Agent.ended }

// Start starts a new agent on the host.
func (h *Host) Start() {
	w := h.world
	if h.Alive() || h.Down {
		return
	}
	if h.Halted {
		h.startPending = true
		return
	}
	a := h.NewAgent()
	h.Agent, h.Started = a, w.Now()
	a.Run(w.cfg.Program(a))
}

// NewAgent creates an agent on the host without running it.
func (h *Host) NewAgent() *Agent {
	h.Lives++
	a := &Agent{Host: h, world: h.world, Life: h.Lives, Name: fmt.Sprintf("%s.%d", h.Name, h.Lives)}
	a.Ctx, a.cancel = context.WithCancelCause(context.Background())
	a.Clock = &Clock{world: h.world, host: h, agent: a, base: h.world.base}
	h.world.agents = append(h.world.agents, a)
	return a
}

// Run runs the program.
func (a *Agent) Run(program func(context.Context)) {
	w := a.world
	w.AgentsChanged = true
	go func() {
		program(a.Ctx)
		w.Mu.Lock()
		defer w.Mu.Unlock()
		a.ended = true
	}()
}

// Rand returns a source of random bytes that is different for each agent and the same in every run.
func (a *Agent) Rand() io.Reader {
	return &NoiseReader{Noise: a.world.jitter, ID: NewID().Str(a.Host.Name).Num(uint64(a.Life))} //nolint:gosec // small
}

// Logger returns a logger that writes to the transcript.
func (a *Agent) Logger() *slog.Logger {
	if a.world.cfg.Transcript == nil {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(&logHandler{agent: a, level: slog.LevelInfo})
}

// OpenStore returns the agent's connection to the simulated store.
func (a *Agent) OpenStore(clk clock.Clock) dcs.Store {
	if shared, is := a.world.DCS.(*memory.Cluster); is {
		return &store{agent: a, client: shared.Client(a.Name)}
	}
	return a.objectStore(a.world.cell, clk)
}

// Mark records that the agent has reached a crash point.
func (a *Agent) Mark(name, when string) {
	w := a.world
	w.Mu.Lock()
	if a.dead {
		w.Mu.Unlock()
		return
	}
	point := when + " " + name
	w.Points[point]++
	w.Mu.Unlock()
	for _, hook := range w.OnMark {
		hook(a, point)
	}
}

// Save simulates a write to the host's disk. It calls the write function at a random time before it
// returns, so a crash during Save leaves either the old state or the new state.
func (a *Agent) Save(says func() string, write func()) error {
	h, w := a.Host, a.world
	_, err := a.Exchange(context.Background(), "disk", "save", func(t *Task, id ID) {
		took := w.Durations.Of("fsync", id).Spread(100*time.Microsecond, 10*time.Millisecond) + h.OnDisk("flush", id)
		written := w.Durations.Of("written", id).Between(0, took)
		w.After(written, id, nil, func() {
			// The write completes even if the agent was killed in the meantime, unless the host has
			// crashed or another agent has started.
			if h.Agent == a && !h.Down {
				write()
			}
		})
		t.Finish(w.Now()+took, id, says, func() error { return nil })
	})
	return err
}
