package simworld

import (
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
)

// slowness returns the extra latency of one leg (a request or a reply) between a host and the store
// or another agent.
func (w *World) slowness(leg string, id ID, hosts ...string) time.Duration {
	var longer time.Duration
	for _, name := range hosts {
		if h := w.Host(name); h != nil && h.slow > 0 {
			longer += w.Network.Of("slow "+leg+" "+name, id).Between(0, h.slow)
		}
	}
	return longer
}

// delayWatches withholds all updates and errors from the watches of the host's agent. The watches
// deliver the missed changes when the incident ends.
func (h *Host) delayWatches() (undo func()) {
	h.watchesDelayed++
	return func() {
		if h.watchesDelayed--; h.watchesDelayed > 0 {
			return
		}
		delayedWatches := h.delayedWatches
		h.delayedWatches = nil
		for _, wa := range delayedWatches {
			wa.pending = false
			wa.schedule()
		}
	}
}

// DropLists keeps the host's agent from listing and watching keys, whose replies are large. Its
// other calls still succeed.
func (h *Host) DropLists() (undo func()) {
	h.unlistable++
	deliver := h.delayWatches()
	return func() {
		h.unlistable--
		deliver()
	}
}

// reset resets the connection between the host's agent and the store. Calls in progress fail
// immediately and receive no reply.
func (h *Host) reset() (undo func()) {
	if !h.Alive() {
		return nil
	}
	w := h.world
	w.Mu.Lock()
	var broken []*Task
	for _, t := range h.Agent.tasks { // order does not matter: all resume together
		if t.call != nil {
			broken = append(broken, t)
		}
	}
	w.Mu.Unlock()
	for _, t := range broken {
		t.End(t.call.broken())
	}
	w.ReachIf(len(broken) > 0, MarkReset)
	w.AgentsChanged = true
	return func() {}
}

// broken returns the error of a store call whose connection was reset.
func (c *storeCall) broken() error {
	if c.write {
		return fmt.Errorf("%s of %s: %w: connection reset", c.kind, c.key, dcs.ErrAmbiguous)
	}
	return fmt.Errorf("%s of %s: %w: connection reset", c.kind, c.key, dcs.ErrUnavailable)
}

// beginOnNetwork is the part of World.Begin that handles network and store incidents.
func (w *World) beginOnNetwork(i Incident, h *Host) (undo func(), known bool) {
	nothing := func() {}
	switch i.Verb {
	case "isolate":
		return w.Isolate(h), true
	case "cut", "part":
		return w.Part(h.Name, i.Args[1], i.Verb == "part"), true
	case "dcs-cut":
		return w.Part(h.Name, StoreHost, true), true
	case "ring": // cuts the one-way link from each host to the next
		return w.ring(), true
	case "peers-cut":
		w.CutPeers(h.Name)
		return func() { w.HealPeers(h.Name) }, true
	case "dcs-down":
		return w.loseStore(), true
	case "dcs-stall":
		w.StoreStalledUntil = max(w.StoreStalledUntil, w.Now()+i.For)
		return nothing, true
	case "dcs-reset":
		return h.reset(), true
	case "dcs-untrue":
		return h.failNextWrite(), true
	case "dcs-readonly":
		h.unwritable++
		return func() { h.unwritable-- }, true
	case "mute-watch":
		h.muted++
		return func() { h.muted-- }, true
	case "watch-lag":
		return h.delayWatches(), true
	}
	return w.beginSlow(i, h)
}

// beginSlow is the part of World.Begin that handles incidents that add latency.
func (w *World) beginSlow(i Incident, h *Host) (undo func(), known bool) {
	if !slices.Contains([]string{"slow", "dcs-slow", "slow-disk", "starve"}, i.Verb) {
		return nil, false
	}
	by, err := time.ParseDuration(i.Args[len(i.Args)-1])
	if err != nil {
		return nil, true
	}
	var how *time.Duration
	switch i.Verb {
	case "slow":
		how = &h.slow
	case "dcs-slow":
		how = &w.Host(StoreHost).slow
	case "slow-disk":
		how = &h.SlowDisk
	case "starve":
		how = &h.starved
	}
	*how += by
	return func() { *how -= by }, true
}

// Part cuts the link between two hosts, in one or both directions.
func (w *World) Part(from, to string, both bool) func() {
	if from == to || w.Host(to) == nil {
		return nil
	}
	w.Cut(from, to)
	if both {
		w.Cut(to, from)
	}
	return func() {
		w.Heal(from, to)
		if both {
			w.Heal(to, from)
		}
	}
}

// Isolate cuts a host off from all others.
func (w *World) Isolate(h *Host) func() {
	var undo []func()
	for _, other := range w.hosts {
		if other != h {
			undo = append(undo, w.Part(h.Name, other.Name, true))
		}
	}
	return all(undo)
}

// ring arranges the agents' hosts in a ring and cuts the link from each host to the next, in that
// direction only. With three hosts, each host can then reach only one of its neighbors.
func (w *World) ring() func() {
	var undo []func()
	agentHosts := w.Machines()
	for n, from := range agentHosts {
		if heal := w.Part(from.Name, agentHosts[(n+1)%len(agentHosts)].Name, false); heal != nil {
			undo = append(undo, heal)
		}
	}
	return all(undo)
}

// all combines several undo functions into one.
func all(undo []func()) func() {
	return func() {
		for _, f := range undo {
			f()
		}
	}
}

// loseStore simulates the store losing its quorum. It answers no requests, and no session expires
// in the meantime.
func (w *World) loseStore() func() {
	h := w.Host(StoreHost)
	w.StoreDown++
	h.ChangeTime(func(t *HostTime) { t.Suspended = true })
	return func() {
		if w.StoreDown--; w.StoreDown == 0 {
			h.ChangeTime(func(t *HostTime) { t.Suspended = false })
		}
	}
}

// Slowness returns the maximum latency that ongoing incidents add to a request or reply of the
// host.
func (h *Host) Slowness() time.Duration { return h.slow }
