package hatest

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/simworld"
	"github.com/pghad/pghad/internal/simworld/noise"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgtest"
)

// Result is what came of a plan.
type Result struct {
	Plan      Plan
	Violation *Violation   // the first one; nil if there was none
	Unmet     []*Violation // expectations of the plan; the first is the Violation if there is no other
	Excuse    string       // the documented exception under which an acknowledged commit was lost, if any
	Trace     uint64
	Simulated time.Duration
	Events    uint64
	Failovers int // promotions after the first term
	// LongestOutage is the longest time between two acknowledged commits before the faults ended.
	LongestOutage time.Duration

	Operations int // of clients that may go to any server
	Succeeded  int
	StoreCalls uint64
	StoreReads uint64         // of StoreCalls, those that only read
	Points     map[string]int // crash points passed
	Reached    map[string]int // situations visited: see Marks
	Matrix     map[string]int // "phase x kind" of the incidents that struck in it
}

// Violation is an invariant that did not hold.
type Violation struct {
	Rule string
	Text string
	At   time.Duration
}

func (v *Violation) String() string { return fmt.Sprintf("%s at %s: %s", v.Rule, v.At, v.Text) }

// Simulate runs a plan on clusters of ha.Node. Transcript may be nil.
func Simulate(t *testing.T, plan Plan, transcript io.Writer) Result {
	t.Helper()
	return SimulateAgent(t, plan, NodeAgent(plan), transcript)
}

// NodeAgent is ha.Node as it ships, configured as the plan says.
func NodeAgent(plan Plan) Agent {
	var reader *record.Reader // each node has its own if there are no such keys, and says so
	if keys, err := record.NewKeys("service", cluster); err == nil {
		reader = record.NewReader(keys)
	}
	return func(ctx context.Context, env Env) error {
		simworld.Share(env.Store)
		own := plan.settings(env.Name)
		var node *ha.Node // for what it calls itself
		var err error
		node, err = ha.NewNode(ha.NodeConfig{
			Cluster: cluster, Name: env.Name, Store: env.Store, Postgres: env.Postgres, Disk: env.Disk,
			Host: env.Address, Port: env.Port, Place: env.Address, Timing: plan.timingOf(env.Name, env.Life), Mode: plan.Mode, Bootstrap: env.Name == "a", Version: "simulated",
			Relaxed: own.Relaxed, Priority: own.Priority, NoFailover: own.NoFailover, MinFailoverInterval: own.MinFailoverInterval,
			Peers: env.Peers, APIURL: env.APIURL, Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger, Effects: env.Effects, Reader: reader,
			Events: ha.Events{Config: goBy(env.Clock, env.Name, own, func() *ha.Node { return node })},
		})
		if err != nil {
			return fmt.Errorf("agent of %s: %w", env.Name, err)
		}
		env.Serve(node.Promise)
		env.Obey(node)
		return node.Run(ctx)
	}
}

// cluster is the name of the simulated cluster.
const cluster = "sim"

// SimulateAgent runs a plan with any agent that keeps the records of ha.
func SimulateAgent(t *testing.T, plan Plan, agent Agent, transcript io.Writer) Result {
	t.Helper()
	if transcript == nil {
		if result, ok := simulate(t, plan, agent, nil, false); ok {
			return result
		}
	}
	result, _ := simulate(t, plan, agent, transcript, true)
	return result
}

// simulate runs a plan. It gives up, and reports false, where it would have had to be
// careful.
func simulate(t *testing.T, plan Plan, agent Agent, transcript io.Writer, careful bool) (result Result, ok bool) {
	t.Helper()
	cfg := Config{
		careful: careful,
		Seed:    plan.Seed, Hosts: plan.nodeNames(), Agent: agent, Network: plan.Network, SlowDown: plan.SlowDown,
		Postgres: &pgtest.Config{}, Guard: plan.Guard, spare: plan.strikes("namesake"), Retry: plan.Retry, Transcript: transcript,
		object: plan.Object, streamTimeout: plan.Timing.ElectionTimeout * 4 / 5, // as the daemon derives it
	}
	run(t, cfg, func(w *world) error {
		s, err := newSimulation(w, plan)
		if err != nil {
			return err
		}
		s.run()
		if s.result.Violation == nil && len(s.result.Unmet) > 0 {
			s.result.Violation = s.result.Unmet[0]
		}
		s.result.Plan, s.result.Trace, s.result.Events = plan, uint64(w.Trace), w.Events
		s.result.Simulated, s.result.StoreCalls = w.Now(), w.StoreCalls
		s.result.StoreReads, s.result.LongestOutage = w.StoreReads, s.oracle.silence
		s.result.Points, s.result.Reached = w.Points, w.Reached
		result, ok = s.result, !w.Ambiguous
		return nil
	})
	return result, ok
}

// simulation is one run of a plan.
type simulation struct {
	*simworld.Injector

	world    *world
	plan     Plan
	timing   ha.Timing // the slowest of any agent
	servers  *servers
	keys     record.Keys
	reader   *record.Reader
	records  record.Cluster // as the store holds them now
	workload noise.Noise
	clients  []*client
	hosts    []string // that clients know
	// destroyed are copies of the data whose disk was lost from outside.
	destroyed map[quorum.Member]bool
	spoilt    map[string]dcs.KV      // by key: what it was before another program has overwritten it
	damaged   map[quorum.Member]bool // of these, whose data is there and does not start
	troubled  []string               // hosts, and the store, once for each incident that goes on
	// maintained is when an operator has last asked for the end of maintenance.
	maintained time.Duration
	// calledOff is when an operator has last called off a switchover that is due later.
	calledOff time.Duration
	decided   time.Duration // when an operator has last decided for the only vote, see onlyDoubt
	// rebuilt is when one has last begun to have the records rebuilt after all trouble.
	rebuilt time.Duration
	copied  []dcs.KV        // of the store, for an older one to be restored
	backup  memory.Snapshot // the same with its sessions
	// disbelieved: the store shows less than it did, and its records have not been written
	// anew.
	disbelieved bool
	progress    progress
	// forked ends the run: because of a restored store, two primaries have acknowledged commits
	// that the other one lacks, so the oracles no longer have a single history to check.
	forked bool
	gone   string // the node that was lost when all was well
	oracle oracle
	spans  []*watched // expectations that are looked at now
	result Result
}

func newSimulation(w *world, plan Plan) (*simulation, error) {
	if err := plan.checkNames(); err != nil {
		return nil, err
	}
	s := &simulation{world: w, plan: plan, timing: plan.slowest(), destroyed: map[quorum.Member]bool{}, spoilt: map[string]dcs.KV{}, damaged: map[quorum.Member]bool{}, workload: newNoise(plan.Seed, streamWorkload)}
	s.Injector = simworld.NewInjector(w.World, scene{s})
	var err error
	if s.keys, err = record.NewKeys("service", cluster); err != nil {
		return nil, fmt.Errorf("simulation: %w", err)
	}
	s.result.Matrix = map[string]int{}
	s.servers, s.reader = w.servers, record.NewReader(s.keys)
	for n, rate := range plan.Rates {
		if n < len(w.machines()) {
			w.machines()[n].Time.Rate = rate
		}
	}
	s.oracle.init(s)
	w.OnChange = append(w.OnChange, s.readRecords)
	w.OnChange = append(w.OnChange, s.oracle.keptTo)
	if plan.strikes("namesake") {
		w.OnChange = append(w.OnChange, s.oracle.namesChanged)
	}
	w.OnCommit = append(w.OnCommit, s.oracle.committed)
	w.OnMark = append(w.OnMark, ofNodes(s.oracle.marked), ofNodes(s.Hook))
	w.onPromise = append(w.onPromise, s.oracle.promised)
	w.onSave = append(w.onSave, s.oracle.saved)
	w.onEffect = append(w.onEffect, s.oracle.acted)
	w.onGuard = append(w.onGuard, s.oracle.stopped)
	s.servers.fired = append(s.servers.fired, s.oracle.fired)
	s.servers.touched = func() { s.oracle.dirty = true }
	w.Background = append(w.Background, s.oracle.check, s.watchAll, s.checkProgress)
	s.Await(incidentsOf(plan.Incidents))
	s.expectAt()
	return s, nil
}

// readRecords keeps the decoded records up to date, as far as oracles look at
// them: what nodes publish of themselves changes all the time.
func (s *simulation) readRecords(changed []string) {
	watched := func(key string) bool {
		return slices.Contains(s.oracle.read, key) || strings.HasPrefix(key, s.oracle.votes)
	}
	if !slices.ContainsFunc(changed, watched) {
		return
	}
	kvs, err := s.world.Store().List(context.Background(), s.keys.Prefix())
	if err != nil {
		return
	}
	before := s.records
	s.records = s.reader.Parse(slices.DeleteFunc(kvs, func(kv dcs.KV) bool { return !watched(kv.Key) }))
	s.visits(before, s.records)
	s.oracle.recordsChanged()
}

// run is the life of the cluster: it comes into being, has trouble, and must be
// well again in a while after the trouble has ended.
func (s *simulation) run() {
	w := s.world
	s.startClients()
	w.Start()
	stop := func() bool { return s.result.Violation != nil || s.forked || w.Ambiguous }
	if w.RunUntil(s.plan.Length, stop) {
		return
	}
	s.oracle.heard()
	s.Heal()
	s.loseTheRest()
	w.Printf("=== healed, core %v", s.core())
	well := func() bool { return stop() || s.wellSince() >= s.timing.TTL }
	if !s.recovers(well) {
		return
	}
	if s.plan.Leaves != "" && !stop() {
		s.gone = s.plan.Leaves
		s.loseTheRest()
		s.oracle.well = -1
		w.Printf("=== %s is lost, core %v", s.gone, s.core())
		if !s.recovers(well) {
			return
		}
	}
	if !stop() {
		s.oracle.final()
		s.expectInTheEnd()
	}
}

func (s *simulation) violatef(rule, format string, args ...any) {
	if s.result.Violation == nil {
		s.result.Violation = &Violation{Rule: rule, Text: fmt.Sprintf(format, args...), At: s.world.Now()}
		s.world.Printf("!!! %s", s.result.Violation)
	}
}

// core are the nodes that are well in the end.
func (s *simulation) core() []string {
	names := s.plan.Core
	if len(names) == 0 {
		names = s.plan.nodeNames()
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == s.gone })
}

// loseTheRest ends the machines that do not come back.
func (s *simulation) loseTheRest() {
	for _, h := range s.world.machines() {
		if !slices.Contains(s.core(), h.name) {
			h.Crash()
		} else if !h.Alive() {
			h.Start()
		}
	}
	s.world.Settle()
}

// recovery is how long the cluster has to become well.
func (s *simulation) recovery() time.Duration {
	t := s.timing
	wait := 6*t.TTL + 6*t.ElectionTimeout + 4*t.RemovalDelay + 6*s.plan.Retry + 60*time.Second
	return time.Duration(float64(wait) * (1 + s.plan.SlowDown/10))
}

// lookEvery is how often it is looked whether the cluster is well.
const lookEvery = 200 * time.Millisecond

// wellSince is for how long the cluster has been well.
func (s *simulation) wellSince() time.Duration {
	o := &s.oracle
	if now := s.world.Now(); o.looked < 0 || now-o.looked > lookEvery {
		o.looked = now
		if s.tidy(); s.world.AgentsChanged {
			s.world.Settle() // an operator has begun outside of any event
		}
		if s.unwell() != "" {
			o.well = -1
		} else if o.well < 0 {
			o.well = now
		}
	}
	if o.well < 0 {
		return 0
	}
	return s.world.Now() - o.well
}

// unwell says what keeps the cluster from being well, or nothing.
func (s *simulation) unwell() string {
	leader := s.records.Leader.Holder
	if !s.records.Leader.Held() {
		return "no node holds the leader lock"
	}
	if !slices.Contains(s.core(), leader) {
		return leader + " holds the leader lock and is gone"
	}
	primary := s.servers.cluster.Server(leader)
	if !primary.Writable || !primary.GateOpen {
		return fmt.Sprintf("the server of %s is %s, role %s, gate open: %t", leader, primary.Process, primary.Role, primary.GateOpen)
	}
	recorded := s.records.Quorum.Value
	if recorded.Primary.Node != leader {
		return fmt.Sprintf("the recorded primary is %s, the leader is %s", recorded.Primary, leader)
	}
	for _, name := range s.core() {
		if name == leader {
			continue
		}
		source := s.goal().sources[name]
		if !slices.Contains(s.core(), source) {
			source = ""
		}
		server := s.servers.cluster.Server(name)
		if server.Receiver != cmp.Or(source, leader) {
			return fmt.Sprintf("%s (%s, %s) streams from %q, not from %s: %s", name, server.Process, server.Startup, server.Receiver, cmp.Or(source, leader), server.Refusal)
		}
		if !server.GateOpen {
			return name + " streams and admits no clients"
		}
		if s.goal().sources[name] != "" {
			continue
		}
		member := s.world.host(name).disk.Member(name)
		if !slices.Contains(recorded.Members, member) && s.goal().mode != quorum.ModeSync {
			return fmt.Sprintf("%s is not a recorded member: %v", member, recorded.Config)
		}
	}
	if why := s.unsettled(); why != "" {
		return why
	}
	if phase := s.records.SwitchoverState.Value; phase.Open() {
		return fmt.Sprintf("a switchover is %s: %s", phase, s.records.Switchover.Value.Reason)
	}
	if s.records.Maintenance.On() {
		return fmt.Sprintf("maintenance is %q since %s under %s", s.records.Maintenance.Mode.Value, s.records.Maintenance.Since.Value, s.records.Maintenance.Master.Value)
	}
	return ""
}

// onlyInDoubt: the data of a member is damaged, so that it cannot vote, and too few votes of the others are beyond doubt: the commits
// that they may lack may be in the damaged data alone. An operator has to decide.
func (s *simulation) onlyInDoubt() string {
	if s.records.Leader.Held() {
		return ""
	}
	recorded, sure, damaged := s.records.Quorum.Value, 0, ""
	for _, m := range recorded.D() {
		switch own := s.member(m.Node) == m; {
		case own && s.damaged[m]:
			damaged = m.Node
		case own && slices.Contains(s.core(), m.Node) && s.world.host(m.Node).disk.Doubt == "":
			if sure++; m == recorded.Primary {
				return ""
			}
		}
	}
	if damaged == "" || sure >= recorded.R() {
		return ""
	}
	return "only votes in doubt: the data of " + damaged + " is damaged"
}

// dividedByCopy: the store was restored to a copy that some nodes know to be old and others
// do not. Those who believe it cannot lead by it, and are not among those that say what they
// remember, of which there are too few: an operator has to say that the others are off.
func (s *simulation) dividedByCopy() string {
	if !s.disbelieved {
		return ""
	}
	believing := slices.DeleteFunc(s.core(), func(name string) bool { return !s.believes(name) })
	if len(believing) == 0 {
		return ""
	}
	return fmt.Sprintf("divided by an older copy of the store: %v have never seen anything newer", believing)
}

// believes reports whether a node has never read newer or other records than the store shows.
func (s *simulation) believes(node string) bool {
	known, state, recorded := s.world.host(node).disk, s.records.Failover.Value, s.records.Quorum.Value
	kept, err := record.Decode[record.Remembered]("remembered", []byte(known.Remembered))
	if err == nil && kept.History.Forked(s.records.History.Value) != 0 {
		return false
	}
	return (known.SeenTerm < state.ID || known.SeenTerm == state.ID && known.SeenTermNonce == state.Nonce) &&
		(known.SeenQuorum < recorded.Version || known.SeenQuorum == recorded.Version && known.SeenQuorumNonce == recorded.Nonce)
}

// endUnconfirmed: commits wait for no standby, and the machine of the primary has lost its
// disk in maintenance. Whether another machine of that name runs, only an operator knows.
func (s *simulation) endUnconfirmed() string {
	m := s.records.Maintenance
	if m.Mode.Value != record.MaintenanceLeaving || s.records.Quorum.Value.K > 0 || s.servers.cluster.Server(m.Master.Value).Data {
		return ""
	}
	return "maintenance ends when an operator has said that no server of " + m.Master.Value + " runs: its data is gone"
}

// nobodyMayWin: the most advanced node that is left and has a vote is set to nofailover, and
// no other has been able to stream what it lacks: or none that is known to hold a part of
// that, because the primary of the newest timeline has not recorded where that begins.
func (s *simulation) nobodyMayWin() string {
	if s.records.Leader.Held() || len(s.plan.NoFailover) == 0 {
		return ""
	}
	voters := slices.DeleteFunc(s.records.Quorum.Value.D(), func(m quorum.Member) bool {
		return !slices.Contains(s.core(), m.Node) || s.member(m.Node) != m || s.damaged[m]
	})
	best, held := "", pg.Position{}
	for _, m := range voters {
		if has := s.servers.cluster.Server(m.Node).Held; best == "" || has.Compare(held) > 0 {
			best, held = m.Node, has
		}
	}
	if !slices.Contains(s.plan.NoFailover, best) {
		return ""
	}
	log, lineage := s.servers.cluster.Log(best), s.records.History.Value.Lineage(held.Timeline)
	for _, m := range voters {
		own, node := s.servers.cluster.Log(m.Node), s.servers.cluster.Server(m.Node)
		mayWin := !slices.Contains(s.plan.NoFailover, m.Node) && !s.world.host(m.Node).disk.BelowFloor()
		if mayWin && lineage.Contains(node.Held) && len(own) <= len(log) && slices.Equal(own, log[:len(own)]) {
			return "" // it can stream the rest
		}
	}
	return fmt.Sprintf("no node may win: %s holds the most of those that are left, and is set to nofailover", best)
}

// historyLost: the history file of the primary's timeline, or of one before, was
// removed. A standby that does not follow it already cannot do so any more.
func (s *simulation) historyLost() string {
	if s.world.Reached[markHistoryLost] == 0 {
		return ""
	}
	for _, name := range s.core() {
		if refusal := s.servers.cluster.Server(name).Refusal; strings.Contains(refusal, "no history file") {
			return "history lost: " + refusal
		}
	}
	return ""
}

// tooFewLives: no node may take over, because too few of the incarnations that
// the record counts on are left.
func (s *simulation) tooFewLives() string {
	recorded := s.records.Quorum.Value
	left := 0
	for _, m := range recorded.D() {
		h := s.world.host(m.Node)
		if h == nil || !slices.Contains(s.core(), m.Node) || h.disk.Member(m.Node) != m || s.damaged[m] {
			continue
		}
		if m == recorded.Primary {
			return ""
		}
		left++
	}
	need := len(recorded.Members) - recorded.K + 1
	if recorded.Mode == quorum.ModeAsync {
		need = 1
	}
	if left < need {
		return fmt.Sprintf("too few copies of the data: of %v only %d are left, an election needs %d", recorded.D(), left, need)
	}
	return ""
}

// lossTooLarge: in mode async, the primary that is gone had published more than may be lost:
// a timeline that none of the remaining voters holds, or too much of the one that they hold.
func (s *simulation) lossTooLarge() string {
	primary := s.records.Quorum.Value.Primary
	if s.records.Quorum.Value.Mode != quorum.ModeAsync || s.records.Leader.Held() || slices.Contains(s.core(), primary.Node) && s.member(primary.Node) == primary {
		return ""
	}
	kvs, err := s.world.Store().List(context.Background(), s.keys.Prefix())
	if err != nil {
		return ""
	}
	said := record.Parse(s.keys, kvs).PublishedBy(primary)
	if said.Timeline == 0 {
		return ""
	}
	var best pg.Position
	anew := 0 // copies that were being made anew when the primary went
	for _, name := range s.core() {
		held := s.servers.cluster.Server(name).Held
		switch h := s.world.host(name); {
		case !s.records.Quorum.Value.InD(s.member(name)):
		case h.disk.BelowFloor():
			anew++
		case held.Compare(best) > 0:
			best = held
		}
	}
	if anew > 1 {
		return "" // never more than one at a time: an operator could name no node any more
	}
	if best.Timeline < said.Timeline {
		return fmt.Sprintf("loss unknown: %s has published timeline %d, and none of the remaining voters holds it", primary, said.Timeline)
	}
	if best.Timeline == said.Timeline && best.LSN+leadership.DefaultMaxLag < said.LSN {
		return fmt.Sprintf("loss too large: %s has published %s, and those who are left and have a vote hold no more than %s", primary, said, best)
	}
	return ""
}

// protected are the keys that are never written without naming the value that
// is replaced.
func protected(keys record.Keys) (all, byLeader []string) {
	byLeader = []string{keys.Quorum(), keys.Timeline(), keys.History(), keys.Status(), keys.ReplicsInfo()}
	all = []string{
		keys.Leader(), keys.FailoverState(), keys.CurrentPromotingHost(), keys.Initialize(), keys.SwitchoverState(), keys.SwitchoverMaster(),
		keys.Maintenance(), keys.MaintenanceTS(), keys.MaintenanceMaster(),
	}
	return append(all, byLeader...), byLeader
}

func guards(txn dcs.Txn, key string) bool {
	return slices.ContainsFunc(txn.If, func(g dcs.Guard) bool { return g.Key == key })
}

// lsnOf is for messages.
func lsnOf(row pgtest.Commit) pg.Position { return pg.Position{Timeline: row.Timeline, LSN: row.End} }
