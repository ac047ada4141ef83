package pgmodel

import (
	"fmt"
	"slices"
)

// Event is something that a server process or the network can do next. Events are comparable
// values: a pending action is represented by the same Event until it fires or becomes impossible.
type Event struct {
	Node    string // node on which the event happens
	Process string // "postmaster", "startup", "sender b.1#2", ...
	Action  string // "reload", "ship", ...
}

// String returns the event's name as used in plans and traces.
func (e Event) String() string { return e.Node + "/" + e.Process + "/" + e.Action }

// Actions that are triggered by a timer, followed by two that involve WAL I/O. A simulator gives
// timers longer delays than other events.
const (
	actionWake       = "wake"             // wal_retrieve_retry_interval has elapsed
	actionTimeout    = "timeout"          // a connection or connection attempt times out
	actionCheckpoint = "timed checkpoint" // triggered by time or WAL volume
	actionStatus     = "status"           // wal_receiver_status_interval has elapsed
	actionShipPart   = "ship part"        // ship WAL that ends in the middle of a record
	actionFlush      = "flush"            // flush WAL to disk
)

// Other frequent actions, which Cluster.invalidateViews handles specially.
const (
	actionShip        = "ship"
	actionReceive     = "receive"
	actionReply       = "reply"
	actionReplay      = "replay"
	actionAcknowledge = "acknowledge"
)

// Timer reports whether the event is triggered by the passage of time.
func (e Event) Timer() bool {
	switch e.Action {
	case actionWake, actionTimeout, actionCheckpoint, actionStatus:
		return true
	}
	return false
}

// Rare reports whether the event is an unusual alternative to another enabled event, such as
// shipping a partial record.
func (e Event) Rare() bool { return e.Action == actionShipPart }

// eventCollector either lists the enabled events or fires a specific one.
type eventCollector struct {
	node  string
	found []Event
	wanted,
	fired bool // wanted: fire event instead of listing; fired: it was found
	event Event
}

// concerns reports whether the events of a process need to be evaluated.
func (a *eventCollector) concerns(process string) bool {
	return !a.wanted || !a.fired && a.event.Process == process
}

// may declares an event of a process. If the event is enabled, the collector either lists it or, if
// it is the event to fire, runs the act function.
func (a *eventCollector) may(enabled bool, process, action string, act func()) {
	if !enabled || a.fired {
		return
	}
	e := Event{Node: a.node, Process: process, Action: action}
	if !a.wanted {
		a.found = append(a.found, e)
		return
	}
	if e == a.event {
		a.fired = true
		act()
	}
}

// Enabled returns all events that can happen next. Their order depends only on the cluster's state.
func (c *Cluster) Enabled() []Event {
	return locked(c, func() []Event {
		var found []Event
		for _, s := range c.servers {
			a := eventCollector{node: s.Name, found: found}
			s.events(&a)
			found = a.found
		}
		return found
	})
}

// Fire executes an event if it is enabled, and reports whether it was.
func (c *Cluster) Fire(e Event) bool {
	a := eventCollector{node: e.Node, wanted: true, event: e}
	c.mu.Lock()
	if s := c.server(e.Node); s != nil {
		generation := s.generation
		if s.events(&a); a.fired {
			c.steps++
			c.invalidateViews(s, e, generation)
		}
	}
	step := c.steps
	c.mu.Unlock()
	if a.fired && c.cfg.OnStep != nil {
		c.cfg.OnStep(step, e.String())
	}
	return a.fired
}

// Quiet reports whether an event is neither a timer nor rare. Such events are the work that a
// cluster does on its own without any time passing.
func Quiet(e Event) bool { return !e.Timer() && !e.Rare() }

// settleLimit is the number of events after which Settle assumes an infinite loop.
const settleLimit = 100_000

// Settle fires enabled events that match accept until none remain, and returns how many it fired. A
// nil accept means Quiet. Settle panics if the cluster does not settle.
func (c *Cluster) Settle(accept func(Event) bool) int {
	if accept == nil {
		accept = Quiet
	}
	for fired := 0; ; fired++ {
		enabled := c.Enabled()
		i := slices.IndexFunc(enabled, accept)
		if i < 0 {
			return fired
		}
		if fired == settleLimit {
			panic(fmt.Sprintf("pgtest: cluster did not settle after %d events; still enabled: %v", fired, enabled[i]))
		}
		c.Fire(enabled[i])
	}
}
