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
	"github.com/pghad/pghad/ha/localstate"
	"github.com/pghad/pghad/internal/simworld"
)

// incidentsOf are those of a plan, as a world knows them.
func incidentsOf(plan []Incident) []simworld.Incident {
	all := make([]simworld.Incident, len(plan))
	for n, i := range plan {
		all[n] = simworld.Incident(i)
	}
	return all
}

// scene lets incidents befall a cluster.
type scene struct{ *simulation }

var _ simworld.Scene = scene{}

// Aim implements simworld.Scene: it finds out whom an incident befalls now.
func (s scene) Aim(i simworld.Incident) (simworld.Incident, bool) {
	aimed := i
	aimed.Args = make([]string, len(i.Args))
	for n, arg := range i.Args {
		aimed.Args[n] = s.resolve(arg)
	}
	return aimed, s.affordable(Incident(aimed))
}

// Begin implements simworld.Scene.
func (s scene) Begin(i simworld.Incident) (undo func()) { return s.begin(Incident(i)) }

// Disturb implements simworld.Scene.
func (s scene) Disturb(i simworld.Incident, undo func()) func() { return s.disturb(Incident(i), undo) }

// Note implements simworld.Scene: it remembers an incident for the oracles.
func (s scene) Note(i, aimed simworld.Incident, undo func()) func() {
	undo = s.trackIncident(Incident(aimed), s.trouble(Incident(aimed), undo))
	s.visitsTrouble(Incident(i))
	return undo
}

// Touch implements simworld.Scene.
func (s scene) Touch() { s.servers.touch() }

// affordable reports whether a plan with a budget can bear one more incident: then
// so few hosts are in trouble that the others can elect a primary and commit.
func (s *simulation) affordable(i Incident) bool {
	if !s.plan.Budget || i.atDesk() {
		return true
	}
	troubled := map[string]bool{}
	for _, other := range s.troubled {
		troubled[other] = true
	}
	if h := s.hostOf(i); h != nil {
		troubled[h.name] = true
	} else {
		troubled[storeHost] = true
	}
	return len(troubled) <= max((s.plan.Nodes-1)/2, 1)
}

// trouble remembers whether there is any, and when it last began or ended.
func (s *simulation) trouble(i Incident, undo func()) func() {
	if i.atDesk() && i.Verb != "manual-stop" {
		return undo
	}
	o := &s.oracle
	o.lastTrouble, o.clean = s.world.Now(), ""
	lasts := kinds[i.Verb].lasts
	if lasts == noTime {
		return undo
	}
	o.troubles++
	whose := storeHost
	if h := s.hostOf(i); h != nil {
		whose = h.name
	}
	if lasts != atOnce {
		s.troubled = append(s.troubled, whose)
	}
	return func() {
		if n := slices.Index(s.troubled, whose); n >= 0 && lasts != atOnce {
			s.troubled = slices.Delete(s.troubled, n, n+1)
		}
		o.troubles, o.lastTrouble, o.clean = o.troubles-1, s.world.Now(), ""
		undo()
	}
}

// disturb remembers for how long a host cannot be expected to act in time.
func (s *simulation) disturb(i Incident, undo func()) func() {
	burden := kinds[i.Verb].burden
	if burden == copes || i.Verb == "fail" && !strings.HasPrefix(i.Args[1], "stop") {
		return undo
	}
	h := s.hostOf(i)
	if h == nil {
		return undo
	}
	h.troubles++
	if i.Verb == "rate" {
		h.rates++
	}
	calmDown := func() {
		h.troubles--
		h.calm = s.world.Now() + 2*s.timing.TTL
		if i.Verb == "rate" {
			h.rates--
			h.steady = h.calm
		}
	}
	if i.Verb == "expire" {
		h.robbed = s.world.Now() + 2*s.timing.TTL
	}
	if burden == shaken {
		calmDown()
		return undo
	}
	return func() {
		undo()
		calmDown()
	}
}

// hostOf is the host that an incident is about, nil if there is none.
func (s *simulation) hostOf(i Incident) *host {
	if !kinds[i.Verb].aims() {
		return nil
	}
	return s.world.host(i.Args[0])
}

// begin does it. It returns how to take it back, or nil if it could not be done.
func (s *simulation) begin(i Incident) (undo func()) {
	k, h := kinds[i.Verb], s.hostOf(i)
	if h == nil && k.aims() {
		return nil
	}
	s.servers.touch()
	return k.begin(s, i, h)
}

// isolate cuts a host off from clients, too.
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

// hang lets effects on a server that begin so not end for a while.
func (s *simulation) hang(i Incident, h *host) (undo func()) {
	until := s.world.Now() + i.For
	if i.For == 0 {
		until = s.plan.Length
	}
	h.hanging = append(h.hanging, hang{effect: i.Args[1], until: until})
	return func() {}
}

// fail lets effects on a server that begin so fail.
func (s *simulation) fail(i Incident, h *host) (undo func()) {
	h.failing = append(h.failing, i.Args[1])
	return func() {
		n := slices.Index(h.failing, i.Args[1])
		h.failing = slices.Delete(h.failing, n, n+1)
	}
}

// hang is that effects on a server which begin so do not end before a time.
type hang struct {
	effect string
	until  time.Duration
}

// hangs is how long an effect on the host's server takes at least.
func (h *host) hangs(effect string) time.Duration {
	var longest time.Duration
	for _, hang := range h.hanging {
		if strings.HasPrefix(effect, hang.effect) {
			longest = max(longest, hang.until-h.world.Now())
		}
	}
	if longest > 0 {
		h.world.visitsStep(markStepHangs, effect)
	}
	return longest
}

// failure is what comes of an effect on the host's server: it fails if it begins
// with what an incident "fail" names.
func (h *host) failure(effect string) error {
	for _, prefix := range h.failing {
		if strings.HasPrefix(effect, prefix) {
			h.world.visitsStep(markStepFails, effect)
			return fmt.Errorf("%s on %s: it does not work today", effect, h.name)
		}
	}
	return nil
}

// resolve finds out whom a word of a plan means now: "leader" is the holder of
// the leader lock, or the last one; "replica1" the first of the others; "target"
// the one to whom the last switchover goes.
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

// loseDisk is the end of the machine with what its agent remembers, and with its data
// or not. The promise holds for as many copies destroyed at a time as commits wait
// for: more are not destroyed.
func (s *simulation) loseDisk(h *host, data bool) func() {
	if h.Down || !s.mayDestroy() {
		return nil
	}
	undo := h.Crash()
	s.destroyed[h.disk.Member(h.name)] = true
	h.disk = localstate.LocalState{}
	if data {
		_ = s.servers.cluster.LoseDisk(h.name) // it exists
	}
	return undo
}

// mayDestroy reports whether the promise still holds if one more life is destroyed.
func (s *simulation) mayDestroy() bool {
	recorded, lost := s.records.Quorum.Value, 0
	for _, m := range recorded.D() {
		if s.destroyed[m] {
			lost++
		}
	}
	return lost < recorded.K
}

// loseState takes what the agent remembers, and leaves the data: the life that the
// node had is not known any more.
func (s *simulation) loseState(h *host) func() {
	undo := s.loseDisk(h, false)
	if undo != nil {
		s.world.Reach(markForgot)
	}
	return undo
}

// hangAgent has the agent's next look at its server never return, like a call of the
// operating system about a dead disk. Everything else of its program goes on.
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

// kept are the records of the store, without what belongs to a session.
func (s *simulation) kept() []dcs.KV {
	kvs, err := s.world.Store().List(context.Background(), s.keys.Prefix())
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(kvs, func(kv dcs.KV) bool { return kv.Session != "" })
}

// replaceStore ends every session and puts a copy in the place of everything that the
// store holds. From then on no node may go by it until its records have been written
// anew, unless it shows the same.
func (s *simulation) replaceStore(copied []dcs.KV) func() {
	for _, h := range s.world.machines() {
		h.Expire()
		// It serves on until it hears of that, and others may lead by the copy at once.
		h.robbed = s.world.Now() + 2*s.timing.TTL
		h.calm = max(h.calm, h.robbed)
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
			s.disbelieved = true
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
	s.world.Reach(markForgetful)
	return func() {}
}

// relapse puts the copy in the place of what the store holds so quickly that no
// session ends: a client that renews one that is in the copy keeps the locks in the
// copy alive.
func (s *simulation) relapse() func() {
	before := s.kept()
	s.world.DCS.Restore(s.backup)
	for _, kv := range s.kept() {
		if kv.Key != s.keys.Quorum() && kv.Key != s.keys.FailoverState() {
			continue
		}
		if !slices.ContainsFunc(before, func(was dcs.KV) bool { return was.Key == kv.Key && bytes.Equal(was.Value, kv.Value) }) {
			s.disbelieved = true
		}
	}
	s.world.Reach("the store was emptied or restored")
	return func() {}
}

// spoils are values that no program should write under a key: garbage, a record
// of a later version, and a well-formed record of another program.
var spoils = map[string]string{"garbage": "]}\x00 not what it was {[", "newer": `{"format": 99, "k": {}}`, "foreign": `{"format": "1"}`}

// spoil overwrites the value of a key without any guard. In the end an operator
// writes back what it was, unless it has been written since.
func (s *simulation) spoil(name, value string) func() {
	ctx, key := context.Background(), s.keys.Prefix()+name
	before, err := s.world.Store().Get(ctx, key)
	if err != nil && !errors.Is(err, dcs.ErrNotFound) {
		return nil
	}
	if _, err := s.world.Store().Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: key, Value: []byte(value), Session: before.Session}}}); err != nil {
		return nil
	}
	s.world.Reach("a record was overwritten")
	if was, spoilt := s.spoilt[key]; spoilt && slices.Contains(slices.Collect(maps.Values(spoils)), string(before.Value)) {
		before = was // by another incident, which has not ended
	}
	s.spoilt[key] = before
	return func() {
		now, err := s.world.Store().Get(ctx, key)
		if err != nil || string(now.Value) != value {
			return
		}
		back := dcs.Op{Key: key, Value: before.Value, Session: now.Session, Delete: before.Revision == 0}
		if back.Delete {
			back.Value, back.Session = nil, ""
		}
		// A session that has ended in between has taken the key with it.
		_, _ = s.world.Store().Commit(ctx, dcs.Txn{If: []dcs.Guard{{Key: key, Revision: now.Revision}}, Then: []dcs.Op{back}})
	}
}

// cutClients keeps the clients from a host.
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
