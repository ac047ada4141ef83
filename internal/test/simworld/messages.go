package simworld

import (
	"context"
	"errors"
	"time"
)

// ErrRefused indicates that no agent accepted a message, so it definitely had no effect.
var ErrRefused = errors.New("connection refused")

// Message represents a request to the agent on another host, and the reply. The request crosses the
// network, the agent that is running when it arrives handles it, and the reply crosses the network
// again. If the link is cut or the agent is dead at any step, no reply arrives. A paused agent
// replies after it resumes.
type Message struct {
	To   string // destination host
	Key  string // content of the request; orders messages sent at the same instant
	Asks string // description for the transcript, printed after the sender's name

	// Serves reports whether an agent handles messages of this kind.
	Serves func(to *Agent) bool
	// Answer is called on a goroutine of the receiving agent.
	Answer func(to *Agent)
	// Answered, if not nil, is called by the driver after the agent has answered.
	Answered func(m *Message)
	// Says formats the reply for the transcript. Its argument is ErrRefused if no agent accepted
	// the message.
	Says func(refused error) string
	// Heard is called by the driver immediately before the sender continues, and returns the
	// sender's error.
	Heard func(m *Message, refused error) error

	Sent  time.Duration // when the request was sent
	Given time.Duration // when the request was answered
	By    *Agent        // the agent that answered

	sender *Agent
	task   *Task
	id     ID
	late   bool
}

// Over reports whether the sender has stopped waiting.
func (m *Message) Over() bool { return m.task.over }

// Ask sends a message and waits for the reply. If ctx is done first, Ask returns true and the
// context's cause, and it is unknown whether the message arrived.
func (a *Agent) Ask(ctx context.Context, m *Message) (gaveUp bool, err error) {
	m.sender = a
	return a.Exchange(ctx, "peer", m.Key, m.send)
}

func (m *Message) label(what string) func() string {
	return func() string { return m.sender.Name + " " + what }
}

// send puts the request on the network.
func (m *Message) send(t *Task, id ID) {
	w := m.sender.world
	m.task, m.id, m.Sent = t, id, w.Now()
	w.After(w.peerLatency("request", id)+w.slowness("request", id, m.sender.Host.Name, m.To), id, m.label(m.Asks), m.arrive)
}

// arrive runs at the time when the request is due at the destination host.
func (m *Message) arrive() {
	w, from := m.sender.world, m.sender.Host.Name
	if !w.peersReach(from, m.To) || (!m.late && w.Network.Of("lost request", m.id).Chance(w.cfg.Network.Loss)) {
		if again := w.Network.Of("late", m.id); !m.late && again.Chance(0.5) {
			m.late = true
			w.After(w.Network.Of("how late", m.id).Spread(100*time.Millisecond, 20*time.Second), m.id.Str("late"), nil, m.arrive)
		}
		return
	}
	h := w.Host(m.To)
	if h == nil || h.Down {
		return
	}
	if !h.Alive() || !m.Serves(h.Agent) {
		if !h.Halted && w.Network.Of("refused", m.id).Chance(0.5) {
			m.reply(ErrRefused)
		}
		return
	}
	life := h.Agent
	w.Schedule(&Item{Due: w.Now(), ID: m.id.Str("asked"), agent: life, Run: func() { m.deliver(life) }})
}

// deliver lets the receiving agent answer, which may take time.
func (m *Message) deliver(to *Agent) {
	w := m.sender.world
	m.By, m.Given = to, w.Now()
	if m.late {
		w.Reach(MarkLatePeerRequest)
	}
	go func() {
		m.Answer(to)
		w.Arrive(&Arrival{
			Host: to.Host.Name, Life: to.Life, Kind: "peer answer", Key: m.sender.Name,
			Enter: func(ID) {
				if to.dead {
					return
				}
				if m.Answered != nil {
					m.Answered(m)
				}
				m.reply(nil)
			},
		})
	}()
}

// reply puts the reply on the network.
func (m *Message) reply(refused error) {
	w := m.sender.world
	replyText := m.Says(refused)
	w.Trace = w.Trace.Str(replyText)
	w.After(w.peerLatency("reply", m.id)+w.slowness("reply", m.id, m.sender.Host.Name, m.To), m.id.Str("reply"), nil, func() {
		lost := w.Network.Of("lost reply", m.id).Chance(w.cfg.Network.Loss)
		if lost || !w.peersReach(m.To, m.sender.Host.Name) {
			return
		}
		m.task.Finish(w.Now(), m.id, m.label("receives from "+m.To+": "+replyText), func() error { return m.Heard(m, refused) })
	})
}

// CutPeers blocks messages between the host's agent and other agents, in both directions. Its
// server and its store connection are not affected. Each call must be undone by one call to
// HealPeers.
func (w *World) CutPeers(name string) { w.peerCuts[name]++ }

// HealPeers undoes one call to CutPeers.
func (w *World) HealPeers(name string) {
	if w.peerCuts[name]--; w.peerCuts[name] <= 0 {
		delete(w.peerCuts, name)
	}
}

func (w *World) peersReach(from, to string) bool {
	return w.peerCuts[from] == 0 && w.peerCuts[to] == 0 && w.Reachable(from, to)
}
