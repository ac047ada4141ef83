package simworld

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
)

// Begin starts a generic incident, that is, one that affects an agent's process, host, connections
// or store, regardless of the program. It returns a function that ends the incident, or nil if the
// incident could not be started. It also reports whether the incident's verb is known.
func (w *World) Begin(i Incident, h *Host) (undo func(), known bool) {
	nothing := func() {}
	switch i.Verb {
	case "crash":
		return h.Crash(), true
	case "lose-disk":
		undo := h.Crash()
		if undo != nil {
			h.File = nil
		}
		return undo, true
	case "kill-agent":
		if !h.Alive() {
			return nil, true
		}
		h.Agent.Kill()
		return h.Start, true
	case "stop-agent":
		return h.StopAgent(context.Canceled), true
	case "pause-agent":
		return h.PauseAgent(), true
	case "pause-host", "suspend":
		return h.Pause(i.Verb == "suspend"), true
	case "expire":
		return h.Expire(), true
	case "wall":
		by, err := time.ParseDuration(i.Args[1])
		if err != nil {
			return nil, true
		}
		h.ChangeTime(func(t *HostTime) { t.Wall += by })
		return nothing, true
	case "rate":
		rate, err := strconv.ParseFloat(i.Args[1], 64)
		if err != nil || rate < 0.1 || rate > 10 {
			return nil, true
		}
		before := h.Time.Rate
		h.ChangeTime(func(t *HostTime) { t.Rate = rate })
		return func() { h.ChangeTime(func(t *HostTime) { t.Rate = before }) }, true
	}
	return w.beginOnNetwork(i, h)
}

// Crash crashes the host, which loses all data that was not flushed. It returns nil if the host is
// already down.
func (h *Host) Crash() (undo func()) {
	if h.Down {
		return nil
	}
	if h.Agent != nil {
		h.Agent.Kill()
	}
	h.Down, h.Halted, h.startPending = true, false, false
	if h.Attached != nil {
		h.Attached.Ends()
	}
	h.world.requeue(h.parked)
	h.parked = nil
	if h.Time.Suspended {
		h.ChangeTime(func(t *HostTime) { t.Suspended = false })
	}
	if h.Attached != nil {
		h.Attached.Ended()
	}
	return func() {
		h.Down = false
		h.Start()
	}
}

// PauseAgent pauses the host's agent, like SIGSTOP.
func (h *Host) PauseAgent() (undo func()) {
	if !h.Alive() || h.Agent.paused {
		return nil
	}
	a := h.Agent
	a.Pause()
	return a.Resume
}

// StopAgent asks the host's agent to exit. The returned function starts a new agent once the old
// agent has exited.
func (h *Host) StopAgent(cause error) (undo func()) {
	if !h.Alive() || h.Agent.paused {
		return nil
	}
	a := h.Agent
	a.Stop(cause)
	var next func()
	next = func() {
		switch {
		case h.Agent != a || h.Down:
		case a.ended || a.dead:
			h.Start()
		default:
			h.world.After(time.Second, NewID().Str("next agent").Str(a.Name), nil, next)
		}
	}
	return next
}

// Pause pauses all processes on the host. If suspend is set, the host's monotonic clock stops too.
func (h *Host) Pause(suspend bool) func() {
	if h.Halted || h.Down {
		return nil
	}
	h.Halted = true
	resume := h.PauseAgent()
	if suspend {
		h.ChangeTime(func(t *HostTime) { t.Suspended = true })
	}
	return func() {
		h.Halted, h.Thawed = false, h.world.Now()
		if suspend {
			h.ChangeTime(func(t *HostTime) { t.Suspended = false })
		}
		h.world.requeue(h.parked)
		h.parked = nil
		if h.Attached != nil {
			h.Attached.GoesOn()
		}
		if resume != nil {
			resume()
		}
		if h.startPending {
			h.startPending = false
			h.Start()
		}
	}
}

// ChangeTime changes the behavior of the host's clocks from now on.
func (h *Host) ChangeTime(change func(*HostTime)) {
	w := h.world
	w.Mu.Lock()
	h.Time.Rebase(w.Now())
	change(&h.Time)
	w.Mu.Unlock()
	w.queue.Reorder(func(it *Item) time.Duration {
		if !h.Time.Suspended && it.timer != nil && it.timer.host == h {
			it.Due = max(h.Time.When(it.timer.deadline), w.Now())
		}
		return it.Due
	})
	if !h.Time.Suspended {
		w.requeue(h.frozen)
		h.frozen = nil
	}
	if h.Attached != nil {
		h.Attached.TimeChanges()
	}
}

// requeue reschedules items that were waiting for a host. Overdue items are scheduled for the
// current time.
func (w *World) requeue(items []*Item) {
	for _, it := range items {
		it.Due = max(it.Due, w.Now())
		w.Schedule(it)
	}
}

// Expire expires the host's sessions early.
func (h *Host) Expire() func() {
	done := false
	for _, id := range h.sessions {
		done = h.world.DCS.Expire(id) || done
	}
	h.sessions = []dcs.SessionID{}
	if !done {
		return nil
	}
	return func() {}
}

// OnDisk returns the extra latency of an action that writes to the host's disk.
func (h *Host) OnDisk(action string, id ID) time.Duration {
	hangs := max(h.DiskHangsUntil-h.world.Now(), 0)
	if h.SlowDisk+hangs == 0 || !strings.Contains(action, "flush") {
		return 0
	}
	return hangs + h.world.Durations.Of("slow disk", id).Between(0, h.SlowDisk)
}
