package api

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// Event is a change in the cluster, as observed by one node. The JSON format is stable: fields may
// be added but are never renamed or removed.
type Event struct {
	// ID is the event's position in the stream. Clients use it to resume.
	ID   string    `json:"id"`
	Type EventType `json:"type"`
	At   time.Time `json:"at"` // on the reporting node's clock
	// Node is the subject of the event: the leader, the election winner, the switchover target, or
	// the node whose role changed. It is "" if there is none.
	Node     string      `json:"node,omitempty"`
	State    string      `json:"state,omitempty"`  // the new state; see EventType
	Before   string      `json:"before,omitempty"` // the previous state; for EventLeader, the previous leader
	Term     uint64      `json:"term,omitempty"`
	Timeline pg.Timeline `json:"timeline,omitempty"`
	Text     string      `json:"text"` // a description for display
}

// EventType identifies the kind of an Event.
type EventType string

const (
	// EventState is the first event for a client that gives no position or an unknown one. Node is
	// the current leader, and State has the same values as for EventOutage.
	EventState EventType = "state"
	// EventLeader reports that the leader changed or that there is none. State is "".
	EventLeader EventType = "leader"
	// EventRole reports a role change. State is "primary", "replica", "witness" or "uninitialized",
	// or "" if the node has stopped publishing its status.
	EventRole EventType = "role"
	// EventElection reports the phase of an election. State is "fencing" (collecting votes), "won",
	// or "taken" (the winner is the leader).
	EventElection EventType = "election"
	// EventSwitchover reports the phase of a switchover. State is scheduled, preparing, stopping,
	// committed, done or failed.
	EventSwitchover EventType = "switchover"
	// EventOutage reports write availability. State is "begun" when no primary is known to accept
	// connections, and "over" when a primary accepts them again.
	EventOutage EventType = "outage"
	// EventMaintenance reports maintenance mode. State is "on", "leaving" or "off".
	EventMaintenance EventType = "maintenance"
	// EventStore reports this node's access to the store. State is "away" when the node cannot read
	// the store, and "back" when access is restored. The node observes no other events in between.
	EventStore EventType = "store"
	// eventRestart reports that this node's server has started again. State is "".
	eventRestart EventType = "restart"
)

const (
	outageBegun = "begun"
	outageOver  = "over"
)

// maxEvents is the minimum number of events that a Feed retains. It retains at most twice as many.
const maxEvents = 1024

// Feed retains the most recent events of a cluster, as observed by one node. It starts no goroutine
// and is safe for concurrent use.
type Feed struct {
	run string // random prefix that distinguishes this Feed's positions from those of others

	mu       sync.Mutex // guards the fields below; never held while blocking
	snapshot *snapshot  // nil until the node has read the records
	events   []Event    // oldest first
	last     uint64     // sequence number of the last event
	begun    time.Time  // start of the current outage; zero if unknown
	changed  chan struct{}
	hooks    []func() // called for every status
}

// NewFeed returns an empty Feed. Pass its Note method as ha.Events.Status.
func NewFeed() *Feed {
	return &Feed{run: rand.Text()[:8], changed: make(chan struct{})}
}

// onStatus makes every later Note call hook, which must not block.
func (f *Feed) onStatus(hook func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hooks = append(f.hooks, hook)
}

// snapshot is the cluster state that a Feed compares to detect events.
type snapshot struct {
	leader      string
	term        stored.Term // the leader's term; zero if there is no leader
	open        bool        // the primary accepts connections
	why         string      // the reason if open is false
	election    stored.FailoverState
	switchover  stored.Switchover
	phase       record.SwitchoverPhase
	maintenance record.MaintenanceMode
	roles       map[string]string
	away        string // the error from reading the store, if any
	self        string
	started     time.Time // when this node's server was last known to have started
}

// snapshotOf extracts a snapshot from a node's status.
func snapshotOf(status ha.NodeStatus) *snapshot {
	r := status.Records
	s := &snapshot{
		leader: r.Leader.Holder, election: r.Failover.Value, switchover: r.Switchover.Value, phase: r.SwitchoverState.Value,
		maintenance: r.Maintenance.Mode.Value, roles: make(map[string]string, len(r.Members)), away: status.StoreErr,
		self: status.Name, started: status.Server.StartedAt,
	}
	for _, m := range r.Members {
		s.roles[m.Name] = m.Value.Role
		if m.Value.Witness {
			s.roles[m.Name] = roleWitness
		}
	}
	term, err := r.InOffice()
	info := r.Status.Value
	switch {
	case err != nil:
		s.why = err.Error()
	case info.Leader != s.leader || info.Term != term.ID:
		s.term = term
		s.why = s.leader + " has not reported that it accepts connections yet"
	default:
		s.term = term
		s.open = info.Gate == "open"
		s.why = info.Gate
	}
	return s
}

// Note records the events implied by a new node status. It does not block.
func (f *Feed) Note(status ha.NodeStatus) {
	f.mu.Lock()
	hooks := f.hooks
	f.mu.Unlock()
	for _, hook := range hooks {
		hook()
	}
	if status.Records == nil {
		return
	}
	now := snapshotOf(status)
	f.mu.Lock()
	defer f.mu.Unlock()
	before := f.snapshot
	f.snapshot = now
	if before == nil { // Without an earlier primary, as in a new cluster, no outage has begun.
		return
	}
	if now.started.IsZero() { // The server is not running.
		now.started = before.started
	}
	if events := f.changes(before, now, status.At); len(events) > 0 {
		names := clusterstate.ShortNames(*status.Records)
		for _, e := range events {
			f.last++
			e.ID = f.position(f.last)
			e.At = status.At
			e.Text = names.Replace(e.Text)
			f.events = append(f.events, e)
		}
		if len(f.events) >= 2*maxEvents { // copy, so that the old array can be freed
			f.events = slices.Clone(f.events[len(f.events)-maxEvents:])
		}
		close(f.changed)
		f.changed = make(chan struct{})
	}
}

func (f *Feed) position(number uint64) string { return f.run + "-" + strconv.FormatUint(number, 10) }

// changes returns the events between two snapshots.
func (f *Feed) changes(before, now *snapshot, at time.Time) []Event {
	var events []Event
	add := func(is bool, e Event) {
		if is {
			events = append(events, e)
		}
	}
	if (before.away == "") != (now.away == "") {
		add(now.away != "", Event{
			Type:   EventStore,
			State:  "away",
			Before: "back",
			Text:   "this node cannot reach the store: " + now.away,
		})
		add(now.away == "", Event{
			Type:   EventStore,
			State:  "back",
			Before: "away",
			Text:   "this node can reach the store again",
		})
	}
	add(!before.started.IsZero() && !now.started.Equal(before.started), Event{
		Type: eventRestart,
		Node: now.self,
		Text: "PostgreSQL on " + now.self + " has restarted",
	})
	add(before.maintenance != now.maintenance, Event{
		Type:   EventMaintenance,
		State:  maintenanceText(now.maintenance),
		Before: maintenanceText(before.maintenance),
		Text:   "maintenance mode: " + maintenanceText(now.maintenance),
	})
	add(before.phase != now.phase || before.switchover.ID != now.switchover.ID, Event{
		Type:   EventSwitchover,
		Node:   cmp.Or(now.switchover.Target.Node, now.switchover.Destination),
		State:  string(now.phase),
		Before: string(before.phase),
		Text:   switchoverText(now.phase, now.switchover.Reason),
	})
	add(before.election.ID != now.election.ID || before.election.Phase != now.election.Phase, Event{
		Type:   EventElection,
		Node:   now.election.Winner.Node,
		State:  string(now.election.Phase),
		Before: string(before.election.Phase),
		Term:   now.election.ID,
		Text:   sentenceOf(electionText(now.election), now.election.Reason),
	})
	add(before.open && !now.open, Event{
		Type:   EventOutage,
		State:  outageBegun,
		Before: outageOver,
		Node:   before.leader,
		Text:   "no primary is accepting connections: " + now.why,
	})
	add(before.leader != now.leader, Event{
		Type:     EventLeader,
		Node:     now.leader,
		Before:   before.leader,
		Term:     now.term.ID,
		Timeline: now.term.Timeline,
		Text:     leaderText(now.leader),
	})
	for _, name := range slices.Sorted(maps.Keys(merge(before.roles, now.roles))) {
		was := before.roles[name]
		is := now.roles[name]
		add(was != is, Event{Type: EventRole, Node: name, State: is, Before: was, Text: name + " is " + cmp.Or(is, "offline")})
	}
	if before.open && !now.open {
		f.begun = at
	}
	if now.open && !before.open {
		text := now.leader + " is accepting connections"
		if !f.begun.IsZero() && at.After(f.begun) {
			text += " after an outage of at least " + at.Sub(f.begun).Round(10*time.Millisecond).String()
		}
		add(true, Event{
			Type:     EventOutage,
			State:    outageOver,
			Before:   outageBegun,
			Node:     now.leader,
			Term:     now.term.ID,
			Timeline: now.term.Timeline,
			Text:     text,
		})
	}
	return events
}

func merge(a, b map[string]string) map[string]string {
	all := maps.Clone(a)
	maps.Copy(all, b)
	return all
}

func leaderText(leader string) string {
	if leader == "" {
		return "there is no leader"
	}
	return leader + " is the leader"
}

func switchoverText(phase record.SwitchoverPhase, reason string) string {
	if phase == record.SwitchoverFailed && strings.HasPrefix(reason, stored.SwitchoverCanceled) {
		return "switchover " + reason
	}
	return sentenceOf("switchover "+string(phase), reason)
}

func electionText(state stored.FailoverState) string {
	switch state.Phase {
	case stored.PhaseFencing:
		return "election started"
	case stored.PhaseWon:
		return "election won by " + state.Winner.Node
	default:
		return "election finished"
	}
}

func maintenanceText(mode record.MaintenanceMode) string {
	switch mode {
	case record.MaintenanceOn:
		return "on"
	case record.MaintenanceLeaving:
		return "leaving"
	default:
		return "off"
	}
}

func sentenceOf(text, reason string) string {
	if reason == "" {
		return text
	}
	return text + ": " + reason
}

// fromBegin is the position that requests all retained events.
const fromBegin = "begin"

// since returns the events after position, the position of the last event, and a channel that is
// closed when the next event arrives. If position is unknown or too old, it returns a single
// EventState event instead.
func (f *Feed) since(position string, now time.Time) (events []Event, next string, changed <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	next = f.position(f.last)
	first := f.last + 1 - uint64(len(f.events)) // sequence number of the oldest retained event
	if position == fromBegin && len(f.events) > 0 {
		return slices.Clone(f.events), next, f.changed
	}
	number, known := strings.CutPrefix(position, f.run+"-")
	after, err := strconv.ParseUint(number, 10, 64)
	isOwnPosition := known && err == nil
	isRetained := after <= f.last && after+1 >= first
	if isOwnPosition && isRetained {
		return slices.Clone(f.events[after+1-first:]), next, f.changed
	}
	return []Event{f.state(next, position, now)}, next, f.changed
}

// state returns the EventState event for a client that requested the events after the given
// position.
func (f *Feed) state(position, after string, now time.Time) Event {
	e := Event{ID: position, Type: EventState, At: now, State: outageBegun, Text: "the cluster records have not been read yet"}
	if s := f.snapshot; s != nil {
		e.Node = s.leader
		e.Term = s.term.ID
		e.Timeline = s.term.Timeline
		e.Text = leaderText(s.leader)
		if s.open {
			e.State = outageOver
		} else {
			e.Text += ", and no primary is accepting connections: " + s.why
		}
	}
	if after != "" && after != fromBegin {
		e.Text += fmt.Sprintf("; events after %.40q are not available on this node", after)
	}
	return e
}
