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
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/simworld"
	"github.com/pghad/pghad/pg"
)

// Result is the outcome of running a plan.
type Result struct {
	Plan      Plan
	Violation *Violation   // the first violation, or nil
	Unmet     []*Violation // unmet expectations; the first one is also stored in Violation if no invariant failed
	Excuse    string       // the documented exception under which an acknowledged commit was lost, if any
	Trace     uint64
	Simulated time.Duration
	Events    uint64
	Failovers int // promotions after the first term
	// LongestOutage is the longest time between two acknowledged commits before the faults ended.
	LongestOutage time.Duration
	// Interventions lists the reason for each action that the simulated operator took after the
	// faults ended. It does not include the plan's own incidents.
	Interventions []string

	Operations int // inserts attempted by clients that may use any server
	Succeeded  int
	StoreCalls uint64
	StoreReads uint64         // the read-only subset of StoreCalls
	Points     map[string]int // how often each crash point was passed
	Reached    map[string]int // how often each situation occurred; see Marks
	Matrix     map[string]int // incident counts, keyed by "phase x verb"
}

// Violation describes a failed check of an invariant.
type Violation struct {
	Rule string
	Text string
	At   time.Duration
}

func (v *Violation) String() string { return fmt.Sprintf("%s at %s: %s", v.Rule, v.At, v.Text) }

// Simulate runs a plan on a cluster of ha.Node agents. The transcript may be nil.
func Simulate(t *testing.T, plan Plan, transcript io.Writer) Result {
	t.Helper()
	return simulateAgent(t, plan, NodeAgent(plan), transcript, true)
}

// NodeAgent returns an agent that runs an unmodified ha.Node with the plan's configuration.
func NodeAgent(plan Plan) Agent {
	var reader *stored.Reader // if nil, each node creates its own and reports the invalid keys
	if keys, err := record.NewKeys("service", cluster); err == nil {
		reader = stored.NewReader(keys)
	}
	return func(ctx context.Context, env Env) error {
		simworld.Share(env.Store)
		own := plan.settings(env.Name)
		var node *ha.Node // captured by the Config callback
		var err error
		node, err = ha.NewNode(ha.NodeConfig{
			Cluster: cluster, Name: env.Name, Store: env.Store, Postgres: env.Postgres, Disk: env.Disk,
			Host: env.Address, Port: env.Port, Place: env.Address, Timing: plan.timingOf(env.Name, env.Life), Mode: plan.Mode, Bootstrap: env.Name == "a", Version: "simulated",
			Relaxed: own.Relaxed, Zone: own.Zone, Priority: own.Priority, NoFailover: own.NoFailover, MinFailoverInterval: own.MinFailoverInterval,
			API: env.API, Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger, Effects: env.Effects, Reader: reader,
			StoreHosts: plan.storeHosts, SingleNode: plan.Nodes == 1,
			Events: ha.Events{Config: applyConfig(env.Clock, env.Name, own, func() *ha.Node { return node })},
		})
		if err == nil && own.ManualFailover {
			err = node.Reconfigure(own)
		}
		if err != nil {
			return fmt.Errorf("agent of %s: %w", env.Name, err)
		}
		return node.Run(ctx)
	}
}

// cluster is the name of the simulated cluster.
const cluster = "sim"

// SimulateAgent runs a plan with any agent that maintains the records of package ha.
func SimulateAgent(t *testing.T, plan Plan, agent Agent, transcript io.Writer) Result {
	t.Helper()
	return simulateAgent(t, plan, agent, transcript, false)
}

func simulateAgent(t *testing.T, plan Plan, agent Agent, transcript io.Writer, appliesTags bool) Result {
	t.Helper()
	if !appliesTags {
		plan.witness, plan.zones = "", nil
	}
	cfg := Config{
		witness: plan.witness,
		careful: transcript != nil,
		Seed:    plan.Seed, Hosts: plan.nodeNames(), Agent: agent, Network: plan.Network, SlowDown: plan.SlowDown,
		Postgres: &pgmodel.Config{Logical: plan.consumer, Features: plan.features, Module: !plan.withoutModule},
		guard:    plan.Guard, spare: plan.hasIncident("namesake"), retry: plan.Retry, Transcript: transcript,
		object: plan.object, streamTimeout: plan.Timing.ElectionTimeout * 4 / 5, // the same formula as in the daemon
	}
	var result Result
	run(t, cfg, func(w *world) error {
		s, err := newSimulation(w, plan)
		if err != nil {
			return err
		}
		s.appliesTags = appliesTags
		s.run()
		if s.result.Violation == nil && len(s.result.Unmet) > 0 {
			s.result.Violation = s.result.Unmet[0]
		}
		s.result.Plan, s.result.Trace, s.result.Events = plan, uint64(w.Trace), w.Events
		s.result.Simulated, s.result.StoreCalls = w.Now(), w.StoreCalls
		s.result.StoreReads, s.result.LongestOutage = w.StoreReads, s.oracle.longestOutage
		s.result.Points, s.result.Reached = w.Points, w.Reached
		result = s.result
		return nil
	})
	return result
}

// simulation is one run of a plan.
type simulation struct {
	*simworld.Injector

	world    *world
	plan     Plan
	timing   ha.Timing // the longest timing values of any agent
	servers  *servers
	keys     record.Keys
	reader   *stored.Reader
	records  stored.Cluster // the current contents of the store
	workload simworld.Noise
	clients  []*client
	hosts    []string // the hosts that clients connect to
	// destroyed holds the copies of the data that a fault has destroyed or made unreliable.
	destroyed map[quorum.Member]bool
	// lostHistories holds the timeline history files that a fault has deleted, for the operator.
	lostHistories map[pg.Timeline]pg.History
	corrupted     map[string]dcs.KV // original values of corrupted records, by key
	stateLost     map[string]bool   // nodes that have lost their local state but not their data
	dataSwapped   map[string]bool   // nodes whose data has changed in a way that their state cannot show
	faulty        []string          // the host (or the store) affected by each active incident
	// lastResume is when an operator last requested the end of maintenance mode.
	lastResume time.Duration
	// lastCancel is when an operator last canceled a scheduled switchover.
	lastCancel time.Duration
	// rebuilt is when an operator started to rebuild the records after the faults were healed.
	rebuilt time.Duration
	copied  []dcs.KV        // the records saved by dcs-copy, for dcs-restore
	backup  memory.Snapshot // like copied, but including sessions, for dcs-relapse
	// staleStore is true from the time the store was wiped or restored until its records are
	// rebuilt.
	staleStore       bool
	progress         progress
	longestOperation time.Duration // of all "large" incidents so far
	tenure           tenure
	// appliesTags is true if the agents are known to apply the node tags of the plan.
	appliesTags bool
	// forked is true if the history has forked under a documented exception, such as a restored
	// store. This ends the run, because the oracles no longer have a single history to check.
	forked bool
	// trustedHistory is the history that the store had when it was last known not to be stale.
	trustedHistory  stored.History
	gone            string // the node that was removed after recovery; see Plan.Leaves
	oracle          oracle
	storeLastsUntil time.Duration // when an embedded store fails, unless a majority of the agents runs
	endStoreOutage  func()        // not nil while an embedded store lacks its majority
	spans           []*watched    // expectations whose interval is in progress
	result          Result
}

func newSimulation(w *world, plan Plan) (*simulation, error) {
	if err := plan.checkNames(); err != nil {
		return nil, err
	}
	if plan.witness != "" { // the oracles treat it like any node that may not win
		plan.NoFailover = append(slices.Clone(plan.NoFailover), plan.witness)
	}
	s := &simulation{world: w, plan: plan, timing: plan.slowest(), destroyed: map[quorum.Member]bool{}, corrupted: map[string]dcs.KV{}, workload: newNoise(plan.Seed, streamWorkload)}
	s.Injector = simworld.NewInjector(w.World, scene{s})
	var err error
	if s.keys, err = record.NewKeys("service", cluster); err != nil {
		return nil, fmt.Errorf("simulation: %w", err)
	}
	s.result.Matrix, s.lostHistories = map[string]int{}, map[pg.Timeline]pg.History{}
	s.stateLost, s.dataSwapped = map[string]bool{}, map[string]bool{}
	s.servers, s.reader = w.servers, stored.NewReader(s.keys)
	for n, rate := range plan.Rates {
		if n < len(w.machines()) {
			w.machines()[n].Time.Rate = rate
		}
	}
	s.oracle.init(s)
	w.OnChange = append(w.OnChange, s.readRecords)
	w.OnChange = append(w.OnChange, s.oracle.trackMaintenance)
	if plan.hasIncident("namesake") {
		w.OnChange = append(w.OnChange, s.oracle.trackMemberRecords)
	}
	w.OnCommit = append(w.OnCommit, s.oracle.committed, s.checkResignation)
	w.OnMark = append(w.OnMark, skipDuplicate(s.oracle.marked), skipDuplicate(s.Hook))
	w.onPromise = append(w.onPromise, s.oracle.promised)
	w.onSave = append(w.onSave, s.oracle.saved)
	w.onEffect = append(w.onEffect, s.oracle.checkEffect)
	w.onGuard = append(w.onGuard, s.oracle.stopped)
	s.servers.fired = append(s.servers.fired, s.oracle.fired)
	s.servers.touched = func() { s.oracle.dirty = true }
	w.Background = append(w.Background, s.oracle.check, s.watchAll, s.checkProgress, s.pollTenure)
	if plan.witness != "" {
		w.Background = append(w.Background, s.stopOrphanedWitness)
	}
	if plan.embedded {
		w.Background = append(w.Background, s.trackEmbeddedStore)
	}
	s.watchLastCopies()
	s.Await(incidentsOf(plan.Incidents))
	s.expectAt()
	return s, nil
}

// readRecords decodes the records again if one that the oracles use has changed. It ignores member
// records, which change constantly.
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
	if !s.staleStore {
		s.trustedHistory = s.records.History.Value
	}
	s.markRecordChanges(before, s.records)
	s.oracle.recordsChanged()
}

// run starts the cluster, injects the plan's incidents, heals all faults, and then requires the
// cluster to recover within a time limit.
func (s *simulation) run() {
	w := s.world
	s.startClients()
	w.Start()
	stop := func() bool { return s.result.Violation != nil || s.forked }
	if w.RunUntil(s.plan.Length, stop) {
		return
	}
	s.oracle.trackOutage()
	s.Heal()
	s.crashNonCore()
	w.Printf("=== healed, core %v", s.core())
	healthy := func() bool { return stop() || s.healthyFor() >= s.timing.TTL }
	if !s.recovers(healthy) {
		return
	}
	if s.plan.Leaves != "" && !stop() {
		s.gone = s.plan.Leaves
		s.crashNonCore()
		s.oracle.healthySince, s.oracle.clean = -1, ""
		w.Printf("=== %s is lost, core %v", s.gone, s.core())
		if !s.recovers(healthy) {
			return
		}
	}
	s.awaitFastFailover(stop)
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

// core returns the nodes that must be healthy at the end of the run.
func (s *simulation) core() []string {
	names := s.plan.Core
	if len(names) == 0 {
		names = s.plan.nodeNames()
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == s.gone })
}

// crashNonCore crashes the hosts that are permanently lost, and restarts dead agents on the others.
func (s *simulation) crashNonCore() {
	for _, h := range s.world.machines() {
		if !slices.Contains(s.core(), h.name) {
			h.Crash()
		} else if !h.Alive() {
			h.Start()
		}
	}
	s.world.Settle()
}

// recoveryTimeout returns the time limit for the cluster to become healthy.
func (s *simulation) recoveryTimeout() time.Duration {
	t := s.timing
	wait := 6*t.TTL + 6*t.ElectionTimeout + 4*t.RemovalDelay + 6*s.plan.Retry + 60*time.Second
	return time.Duration(float64(wait)*(1+s.plan.SlowDown/10)) + s.longestOperation // which may have just begun
}

// healthCheckInterval is the interval between checks of the cluster's health.
const healthCheckInterval = 200 * time.Millisecond

// healthyFor returns how long the cluster has been continuously healthy.
func (s *simulation) healthyFor() time.Duration {
	o := &s.oracle
	if now := s.world.Now(); o.lastPoll < 0 || now-o.lastPoll > healthCheckInterval {
		o.lastPoll = now
		if s.cleanUp(); s.world.AgentsChanged {
			s.world.Settle() // cleanUp started an operator outside of an event
		}
		if s.healthProblem() != "" {
			o.healthySince = -1
		} else if o.healthySince < 0 {
			o.healthySince = now
		}
	}
	if o.healthySince < 0 {
		return 0
	}
	return s.world.Now() - o.healthySince
}

// healthProblem returns the reason why the cluster is not healthy, or "" if it is.
func (s *simulation) healthProblem() string {
	leader := s.records.Leader.Holder
	if !s.records.Leader.Held() {
		return "no node holds the leader lock"
	}
	if !slices.Contains(s.core(), leader) {
		return leader + " holds the leader lock but is permanently down"
	}
	primary := s.servers.cluster.Server(leader)
	if !primary.Writable || !primary.GateOpen {
		return fmt.Sprintf("server of leader %s does not accept writes: process %s, role %s, client access %t", leader, primary.Process, primary.Role, primary.GateOpen)
	}
	recorded := s.records.Quorum.Value
	if recorded.Primary.Node != leader {
		return fmt.Sprintf("recorded primary is %s, but the leader is %s", recorded.Primary, leader)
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
			return fmt.Sprintf("%s (%s, %s) streams from %q instead of %s: %s", name, server.Process, server.Startup, server.Receiver, cmp.Or(source, leader), server.Refusal)
		}
		if !server.GateOpen && name != s.plan.witness {
			return name + " is streaming but does not accept connections"
		}
		if s.goal().sources[name] != "" {
			continue
		}
		member := s.world.host(name).disk.Member(name)
		if !slices.Contains(recorded.Members, member) && s.goal().mode != quorum.ModeSync && len(s.plan.zones) == 0 {
			return fmt.Sprintf("%s is not a quorum member: %v", member, recorded.Config)
		}
	}
	if why := cmp.Or(s.quorumProblem(), s.limitProblem()); why != "" {
		return why
	}
	if phase := s.records.SwitchoverState.Value; phase.Open() {
		return fmt.Sprintf("switchover is still in phase %s: %s", phase, s.records.Switchover.Value.Reason)
	}
	if s.records.Maintenance.On() {
		return fmt.Sprintf("maintenance mode is %q since %s with primary %s", s.records.Maintenance.Mode.Value, s.records.Maintenance.Since.Value, s.records.Maintenance.Master.Value)
	}
	return ""
}

// blockedByDamage detects that a node in the quorum record cannot vote because its data is corrupt,
// while too few of the other voters are certain to have all their WAL. The corrupt node may have
// the only copy of some commits, so an operator must decide.
func (s *simulation) blockedByDamage() string {
	if s.records.Leader.Held() {
		return ""
	}
	recorded, sure, damaged := s.records.Quorum.Value, 0, ""
	for _, m := range recorded.D() {
		switch own := s.member(m.Node) == m; {
		case own && s.isCorrupt(m):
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
	return "too few reliable votes: the data of " + damaged + " is corrupt"
}

// blockedByRestoredStore detects a restored store that only some nodes recognize as stale. The
// other nodes cannot elect a leader, and they do not publish the state that a rebuild of the
// records needs. An operator must declare them powered off.
func (s *simulation) blockedByRestoredStore() string {
	if !s.staleStore {
		return ""
	}
	trusting := slices.DeleteFunc(s.core(), func(name string) bool { return !s.trustsStore(name) })
	if len(trusting) == 0 {
		return ""
	}
	return fmt.Sprintf("nodes disagree about the restored store: %v never saw newer records", trusting)
}

// trustsStore reports whether a node has never seen records that are newer than, or conflict with,
// those in the store.
func (s *simulation) trustsStore(node string) bool {
	known, state, recorded := s.world.host(node).disk, s.records.Failover.Value, s.records.Quorum.Value
	kept, err := stored.Decode[stored.Remembered]("remembered", []byte(known.Remembered))
	if err == nil && kept.History.Forked(s.records.History.Value) != 0 {
		return false
	}
	return (known.SeenTerm < state.ID || known.SeenTerm == state.ID && known.SeenTermNonce == state.Nonce) &&
		(known.SeenQuorum < recorded.Version || known.SeenQuorum == recorded.Version && known.SeenQuorumNonce == recorded.Nonce)
}

// blockedInMaintenance detects that the primary lost its disk in maintenance mode while commits
// waited for no standby. Only an operator can confirm that no other host runs a server under that
// name.
func (s *simulation) blockedInMaintenance() string {
	m := s.records.Maintenance
	if m.Mode.Value != record.MaintenanceLeaving || s.records.Quorum.Value.K > 0 || s.servers.cluster.Server(m.Master.Value).Data {
		return ""
	}
	return "an operator must end maintenance mode because " + m.Master.Value + " has lost its data"
}

// blockedByNoFailover detects that the most advanced remaining voter is tagged nofailover and no
// eligible node can catch up from it.
func (s *simulation) blockedByNoFailover() string {
	if s.records.Leader.Held() || len(s.plan.NoFailover) == 0 {
		return ""
	}
	voters := slices.DeleteFunc(s.records.Quorum.Value.D(), func(m quorum.Member) bool {
		return !slices.Contains(s.core(), m.Node) || s.member(m.Node) != m || s.isCorrupt(m)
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
	log := s.servers.cluster.Log(best)
	for _, m := range voters {
		own := s.servers.cluster.Log(m.Node)
		mayWin := !slices.Contains(s.plan.NoFailover, m.Node) && !s.world.host(m.Node).disk.BelowFloor()
		if mayWin && !s.lacksWALFor(best, m.Node) && !s.withholdsWAL(best) && len(own) <= len(log) && slices.Equal(own, log[:len(own)]) {
			return "" // this node can stream the missing WAL
		}
	}
	return fmt.Sprintf("no eligible candidate: %s is the most advanced remaining node but is tagged nofailover", best)
}

// blockedByLostCopies detects that too few of the recorded incarnations remain for an election.
func (s *simulation) blockedByLostCopies() string {
	recorded := s.records.Quorum.Value
	left := 0
	for _, m := range recorded.D() {
		h := s.world.host(m.Node)
		if h == nil || !slices.Contains(s.core(), m.Node) || h.disk.Member(m.Node) != m || s.isCorrupt(m) {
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
		return fmt.Sprintf("too few copies of the data: of %v, %d remain and an election needs %d", recorded.D(), left, need)
	}
	return ""
}

// blockedByMaxLag detects, in async mode, that a failover would lose more than is permitted. The
// lost primary published either a timeline that no remaining voter has, or a position that is too
// far ahead of them.
func (s *simulation) blockedByMaxLag() string {
	primary := s.records.Quorum.Value.Primary
	if s.records.Quorum.Value.Mode != quorum.ModeAsync || s.records.Leader.Held() || slices.Contains(s.core(), primary.Node) && s.member(primary.Node) == primary {
		return ""
	}
	kvs, err := s.world.Store().List(context.Background(), s.keys.Prefix())
	if err != nil {
		return ""
	}
	published := stored.Parse(s.keys, kvs).PublishedBy(primary)
	if published.Timeline == 0 {
		return ""
	}
	var best pg.Position
	recloning := 0 // voters that were being re-cloned when the primary was lost
	for _, name := range s.core() {
		held := s.servers.cluster.Server(name).Held
		switch h := s.world.host(name); {
		case !s.records.Quorum.Value.InD(s.member(name)):
		case h.disk.BelowFloor():
			recloning++
		case held.Compare(best) > 0:
			best = held
		}
	}
	if recloning > 1 {
		return "" // only one node may be re-cloned at a time, so report a violation
	}
	if best.Timeline < published.Timeline {
		return fmt.Sprintf("size of the loss is unknown: %s published timeline %d, which no remaining voter has", primary, published.Timeline)
	}
	if best.Timeline == published.Timeline && best.LSN+ha.DefaultMaxLag < published.LSN {
		return fmt.Sprintf("loss is too large: %s published %s, but the remaining voters have at most %s", primary, published, best)
	}
	return ""
}

// protected returns the keys that may only be written conditionally on their previous value, and
// the subset that only the leader may write.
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

// positionOf returns the WAL position of a commit.
func positionOf(row pgmodel.Commit) pg.Position {
	return pg.Position{Timeline: row.Timeline, LSN: row.End}
}
