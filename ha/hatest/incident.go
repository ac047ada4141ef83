package hatest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/test/simworld"
)

// incidentsOf converts a plan's incidents to the simworld type.
func incidentsOf(plan []Incident) []simworld.Incident {
	all := make([]simworld.Incident, len(plan))
	for n, i := range plan {
		all[n] = simworld.Incident(i)
	}
	return all
}

// scene applies incidents to a simulated cluster.
type scene struct{ *simulation }

var _ simworld.Scene = scene{}

// Aim implements simworld.Scene. It resolves placeholders such as "leader" and checks the limit on
// simultaneous faults; see Plan.Budget.
func (s scene) Aim(i simworld.Incident) (simworld.Incident, bool) {
	aimed := i
	aimed.Args = make([]string, len(i.Args))
	for n, arg := range i.Args {
		aimed.Args[n] = s.resolve(arg)
	}
	return aimed, s.withinBudget(Incident(aimed))
}

// Begin implements simworld.Scene.
func (s scene) Begin(i simworld.Incident) (undo func()) { return s.begin(Incident(i)) }

// Disturb implements simworld.Scene.
func (s scene) Disturb(i simworld.Incident, undo func()) func() { return s.impair(Incident(i), undo) }

// Note implements simworld.Scene. It records an incident for the oracles.
func (s scene) Note(i, aimed simworld.Incident, undo func()) func() {
	undo = s.trackIncident(Incident(aimed), s.trackFault(Incident(aimed), undo))
	s.markIncident(Incident(i))
	return undo
}

// Touch implements simworld.Scene.
func (s scene) Touch() { s.servers.touch() }

// withinBudget reports whether an incident may start. If Plan.Budget is set, enough hosts must
// remain unaffected to elect a primary and commit.
func (s *simulation) withinBudget(i Incident) bool {
	if !s.plan.Budget || i.isManual() {
		return true
	}
	faulty := map[string]bool{}
	for _, other := range s.faulty {
		faulty[other] = true
	}
	if h := s.hostOf(i); h != nil {
		faulty[h.name] = true
	} else {
		faulty[storeHost] = true
	}
	return len(faulty) <= max((s.plan.Nodes-1)/2, 1)
}

// trackFault counts the incident as an active fault and records when it starts and ends.
func (s *simulation) trackFault(i Incident, undo func()) func() {
	if i.isManual() && i.Verb != "manual-stop" {
		return undo
	}
	o := &s.oracle
	o.lastFault, o.clean = s.world.Now(), ""
	lasts := kinds[i.Verb].lasts
	if lasts == untracked {
		return undo
	}
	o.faults++
	whose := storeHost
	if h := s.hostOf(i); h != nil {
		whose = h.name
	}
	if lasts != momentary {
		s.faulty = append(s.faulty, whose)
	}
	return func() {
		if n := slices.Index(s.faulty, whose); n >= 0 && lasts != momentary {
			s.faulty = slices.Delete(s.faulty, n, n+1)
		}
		o.faults, o.lastFault, o.clean = o.faults-1, s.world.Now(), ""
		undo()
	}
}

// impair records the period during which the affected host cannot be expected to act in time.
func (s *simulation) impair(i Incident, undo func()) func() {
	impact := kinds[i.Verb].impact
	if impact == unimpaired || i.Verb == "fail" && !strings.HasPrefix(i.Args[1], "stop") {
		return undo
	}
	h := s.hostOf(i)
	if h == nil {
		return undo
	}
	h.faults++
	if i.Verb == "rate" {
		h.rates++
	}
	endImpairment := func() {
		h.faults--
		h.reliableAt = s.world.Now() + 2*s.timing.TTL
		if i.Verb == "rate" {
			h.rates--
			h.clockOKAt = h.reliableAt
		}
	}
	if i.Verb == "expire" {
		h.revokedUntil = s.world.Now() + 2*s.timing.TTL
	}
	if impact == brieflyImpaired {
		endImpairment()
		return undo
	}
	return func() {
		undo()
		endImpairment()
	}
}

// hostOf returns the host that an incident targets, or nil.
func (s *simulation) hostOf(i Incident) *host {
	if !kinds[i.Verb].targetsHost() {
		return nil
	}
	return s.world.host(i.Args[0])
}

// begin starts an incident. It returns a function that ends it, or nil if the incident is not
// applicable now.
func (s *simulation) begin(i Incident) (undo func()) {
	k, h := kinds[i.Verb], s.hostOf(i)
	if h == nil && k.targetsHost() || h != nil && h.name == s.plan.witness && slices.Contains(needsData, i.Verb) {
		return nil
	}
	s.servers.touch()
	return k.begin(s, i, h)
}

// isolate disconnects a host from all other hosts and from the clients.
func (s *simulation) isolate(h *host) (undo func()) {
	isolated, cut := s.world.Isolate(h.Host), s.cutClients(h)
	return func() {
		isolated()
		cut()
	}
}

func (s *simulation) pauseGuard(h *host) (undo func()) {
	if h.guard == nil {
		return nil
	}
	return h.guard.pause()
}

func (s *simulation) killGuard(h *host) (undo func()) {
	if h.guard == nil {
		return nil
	}
	h.guard.die()
	return func() {}
}

func (s *simulation) freeze(i Incident, h *host) (undo func()) {
	process := i.Args[1]
	if s.servers.cluster.Freeze(h.name, process) != nil {
		return nil
	}
	return func() { _ = s.servers.cluster.Thaw(h.name, process) }
}

func (s *simulation) cancel(h *host) (undo func()) {
	s.cancelOn(h.name)
	return func() {}
}

// hang blocks the server operations whose name starts with the incident's second argument.
func (s *simulation) hang(i Incident, h *host) (undo func()) {
	until := s.world.Now() + i.For
	if i.For == 0 {
		until = s.plan.Length
	}
	h.hanging = append(h.hanging, hang{effect: i.Args[1], until: until})
	return func() {}
}

// fail injects errors into the server operations whose name starts with the incident's second
// argument.
func (s *simulation) fail(i Incident, h *host) (undo func()) {
	h.failing = append(h.failing, i.Args[1])
	return func() {
		n := slices.Index(h.failing, i.Args[1])
		h.failing = slices.Delete(h.failing, n, n+1)
	}
}

// hang describes an injected hang. Server operations whose name starts with the effect field block
// until a given time.
type hang struct {
	effect string
	until  time.Duration
}

// hangs returns how much longer an operation on the host's server is blocked.
func (h *host) hangs(effect string) time.Duration {
	var longest time.Duration
	for _, hang := range h.hanging {
		if strings.HasPrefix(effect, hang.effect) {
			longest = max(longest, hang.until-h.world.Now())
		}
	}
	if longest > 0 {
		h.world.markStepFault(markStepHangs, effect)
	}
	return longest
}

// failure returns an error if a "fail" incident matches the operation. Agents publish such errors
// in the store, so changing the text changes trace hashes.
func (h *host) failure(effect string) error {
	for _, prefix := range h.failing {
		if strings.HasPrefix(effect, prefix) {
			h.world.markStepFault(markStepFails, effect)
			return fmt.Errorf("%s on %s: it does not work today", effect, h.name)
		}
	}
	return nil
}

// resolve maps a placeholder to a node name. "leader" is the current or most recent leader,
// "replicaN" is the Nth of the other nodes, and "target" is the target of the latest switchover.
// Other words are returned unchanged.
func (s *simulation) resolve(word string) string {
	switch word {
	case "leader":
		return s.leader()
	case "target":
		return s.records.Switchover.Value.Target.Node
	}
	number, isReplica := "", false
	if len(word) > len("replica") && word[:len("replica")] == "replica" {
		number, isReplica = word[len("replica"):], true
	}
	if !isReplica {
		return word
	}
	n, _ := strconv.Atoi(number)
	for _, h := range s.world.machines() {
		if h.name == s.leader() {
			continue
		}
		if n--; n == 0 {
			return h.name
		}
	}
	return ""
}

func (s *simulation) leader() string {
	if s.records.Leader.Held() {
		return s.records.Leader.Holder
	}
	if name := s.records.Quorum.Value.Primary.Node; name != "" {
		return name
	}
	return "a"
}

// loseDisk crashes a host and erases its local state. If the data argument is true, it also erases
// the data directory. It does nothing if mayDestroy forbids the loss.
func (s *simulation) loseDisk(h *host, data bool) func() {
	if h.Down || !s.mayDestroy() {
		return nil
	}
	undo := h.Crash()
	s.destroyed[h.disk.Member(h.name)] = true
	h.disk = localstate.LocalState{}
	if data {
		_ = s.servers.cluster.LoseDisk(h.name) // fails only for an unknown node
	}
	return undo
}

// mayDestroy reports whether the durability guarantee still applies if one more copy of the data is
// destroyed. The guarantee covers the loss of at most k copies in the quorum record, where k is the
// number of acknowledgments that a commit requires.
func (s *simulation) mayDestroy() bool {
	recorded, lost := s.records.Quorum.Value, 0
	for _, m := range recorded.D() {
		if s.destroyed[m] {
			lost++
		}
	}
	return lost < recorded.K
}

// loseState erases a node's local state, including its incarnation, but keeps its data directory.
func (s *simulation) loseState(h *host) func() {
	undo := s.loseDisk(h, false)
	if undo != nil {
		s.world.Reach(markStateLost)
		s.stateLost[h.name] = true
	}
	return undo
}

// hangAgent makes the agent's next status check of its server block, like a system call on a dead
// disk. The agent's other goroutines keep running.
func (s *simulation) hangAgent(h *host) func() {
	if !h.Alive() || h.agent.hangs {
		return nil
	}
	a := h.agent
	a.hangs = true
	return func() {
		a.hangs = false
		hung := a.hung
		a.hung = nil
		for _, t := range hung {
			t.End(nil)
		}
	}
}

// kept returns the records that are not attached to a session.
func (s *simulation) kept() []dcs.KV {
	kvs, err := s.world.Store().List(context.Background(), s.keys.Prefix())
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(kvs, func(kv dcs.KV) bool { return kv.Session != "" })
}

// replaceStore expires all sessions and replaces the contents of the store with the given records.
// If that changes the quorum or election record, nodes must not trust the store until its records
// are rebuilt.
func (s *simulation) replaceStore(copied []dcs.KV) func() {
	for _, h := range s.world.machines() {
		h.Expire()
		// The host keeps serving until it notices that its locks are gone, while another node can
		// become leader immediately.
		h.revokedUntil = s.world.Now() + 2*s.timing.TTL
		h.reliableAt = max(h.reliableAt, h.revokedUntil)
		h.maintenanceLost = h.maintenanceLost || h.disk.Maintenance
	}
	ctx := context.Background()
	kvs, err := s.world.Store().List(ctx, s.keys.Prefix())
	if err != nil {
		return nil
	}
	same := func(key string, value []byte) bool {
		return slices.ContainsFunc(copied, func(kv dcs.KV) bool { return kv.Key == key && bytes.Equal(kv.Value, value) })
	}
	for _, kv := range kvs {
		if (kv.Key == s.keys.Quorum() || kv.Key == s.keys.FailoverState()) && !same(kv.Key, kv.Value) {
			s.staleStore = true
		}
		if _, err := s.world.Store().Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: kv.Key, Delete: true}}}); err != nil {
			return nil
		}
	}
	for _, kv := range copied {
		if _, err := s.world.Store().Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: kv.Key, Value: kv.Value}}}); err != nil {
			return nil
		}
	}
	s.world.Reach(markStoreReplaced)
	return func() {}
}

// relapse restores the store from the snapshot, including its sessions, so quickly that none of
// them expires. A client that renews such a session keeps the snapshot's locks alive.
func (s *simulation) relapse() func() {
	before := s.kept()
	s.world.DCS.Restore(s.backup)
	for _, kv := range s.kept() {
		if kv.Key != s.keys.Quorum() && kv.Key != s.keys.FailoverState() {
			continue
		}
		if !slices.ContainsFunc(before, func(was dcs.KV) bool { return was.Key == kv.Key && bytes.Equal(was.Value, kv.Value) }) {
			s.staleStore = true
		}
	}
	s.world.Reach("the store was emptied or restored")
	return func() {}
}

// corruptValues are the values that the "spoil" incident can write: garbage, a record in a future
// format, and a well-formed record of another program.
var corruptValues = map[string]string{"garbage": "]}\x00 not what it was {[", "newer": `{"format": 99, "k": {}}`, "foreign": `{"format": "1"}`}

// corruptRecord overwrites a key unconditionally. When the incident ends, an operator restores the
// original value, unless the key has been written in the meantime.
func (s *simulation) corruptRecord(name, value string) func() {
	ctx, key := context.Background(), s.keys.Prefix()+name
	before, err := s.world.Store().Get(ctx, key)
	if err != nil && !errors.Is(err, dcs.ErrNotFound) {
		return nil
	}
	if _, err := s.world.Store().Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: key, Value: []byte(value), Session: before.Session}}}); err != nil {
		return nil
	}
	s.world.Reach("a record was overwritten")
	if was, corrupted := s.corrupted[key]; corrupted && slices.Contains(slices.Collect(maps.Values(corruptValues)), string(before.Value)) {
		before = was // another active incident already corrupted the key
	}
	s.corrupted[key] = before
	return func() {
		now, err := s.world.Store().Get(ctx, key)
		if err != nil || string(now.Value) != value {
			return
		}
		back := dcs.Op{Key: key, Value: before.Value, Session: now.Session, Delete: before.Revision == 0}
		if back.Delete {
			back.Value, back.Session = nil, ""
		}
		// This fails if the key's session has expired, which also deleted the key.
		_, _ = s.world.Store().Commit(ctx, dcs.Txn{If: []dcs.Guard{{Key: key, Revision: now.Revision}}, Then: []dcs.Op{back}})
	}
}

// cutClients disconnects all clients from a host.
func (s *simulation) cutClients(h *host) (undo func()) {
	w := s.world
	for _, c := range s.clients {
		w.Cut(c.name, h.name)
		w.Cut(h.name, c.name)
	}
	return func() {
		for _, c := range s.clients {
			w.Heal(c.name, h.name)
			w.Heal(h.name, c.name)
		}
	}
}
