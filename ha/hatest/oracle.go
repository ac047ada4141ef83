package hatest

import (
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// The rules that the oracles enforce. Oracles inspect the model and the store, never the agents.
// Mutant patches refer to these names.
const (
	ruleLost        = "acknowledged commit lost"
	ruleLatent      = "acknowledged commit on too few of D"
	ruleWriters     = "two nodes gain acknowledgements"
	ruleTimeline    = "timeline used twice"
	ruleElection    = "leadership without an election"
	ruleGuard       = "unguarded write"
	ruleOutlives    = "primary outlives its lease"
	ruleLiveness    = "liveness"
	rulePromoted    = "promotion without leadership"
	ruleHandover    = "handover that is not complete"
	rulePromise     = "promise broken"
	ruleMaintenance = "change of roles in maintenance"
	ruleLoss        = "loss that is not published"
	ruleOnlyCopy    = "only copy destroyed"
	ruleDuplicate   = "second agent of a name acts"

	ruleExpectation = "expectation"
)

// oracle checks the invariants after every event.
type oracle struct {
	sim      *simulation
	keys     []string // keys that require conditional writes
	byLeader []string
	read     []string // keys of the records that the oracles use
	votes    string   // key prefix of the votes

	acked    []pgmodel.Commit
	missing  []pgmodel.Commit // acknowledged commits that a later primary lacked
	careless []pgmodel.Commit // acknowledged commits that the guarantee does not cover
	top      pgmodel.Commit   // the last acknowledged commit on the newest timeline
	promoted map[pg.Timeline]string
	reserved map[pg.Timeline]quorum.Mode // the replication mode when each timeline was reserved
	// reservedBy maps each timeline to the node that reserved it. A restored store may have lost
	// that information.
	reservedBy   map[pg.Timeline]string
	primary      string        // the most recently promoted node
	life         quorum.Member // its incarnation at that time
	newest       pg.Timeline
	whole        pg.Timeline               // the last timeline whose primary was checked for all acknowledged commits
	dirty        bool                      // whether check must run again
	rows         map[string]pgmodel.Commit // commits in progress, by session
	healthySince time.Duration
	lastPoll     time.Duration

	recorded    quorum.Config        // the last quorum record; survives a wipe of the store
	version     uint64               // the highest version that the quorum record ever had
	taken       uint64               // the highest term in which a node became leader
	handover    stored.FailoverState // the latest handover, which stays valid if the store then loses its record
	promises    []promiseGiven
	releases    []promiseGiven
	fewReplicas map[string]bool   // see trackReplicas
	zoned       bool              // see checkZones
	confirmed   map[string]bool   // nodes that have confirmed maintenance mode
	gates       map[string]uint64 // by node, the server generation that last opened client access
	delivered   map[string]bool   // IDs of the commits that the consumer has received
	seen        map[string]bool   // IDs of unacknowledged commits that became visible to clients

	mayCommitAlone map[string]bool // see noteSingleCopyChoice
	lastRelaxed    time.Duration   // when the configuration last allowed that on any node

	appeared map[string]time.Duration // when each existing member record was created
	left     map[string]time.Duration // when each member record was deleted; only tracked with duplicates
	tookName map[string]bool          // whether a duplicate node was the last to write each member record

	elections map[uint64]electionFacts             // by term
	erased    map[pgmodel.RecordID][]quorum.Member // the copies from which a disk fault removed each WAL record
	stale     map[string]bool                      // commits acknowledged by the leader of a restored store, by ID

	// State for expectations.
	lastAck       time.Duration // time of the last acknowledgment, or zero
	longestOutage time.Duration // longest interval between acknowledgments
	outageEnd     time.Duration
	copied        map[string]bool        // nodes that have received their initial data
	staleResume   map[string]staleResume // nodes that resumed leadership after their server had stopped
	rebuilds      int
	counts        map[tally]int             // other counters for expectations
	byHand        map[string]bool           // nodes that were promoted manually and not restarted since
	staleLeader   map[string]bool           // nodes that became leader under a stale store; see oracle.unelected
	impostors     map[string]int            // by server, the number of receivers that impersonate members
	emptied       map[string]bool           // servers whose synchronous_standby_names was cleared manually
	startedByHand string                    // the node whose server was started last, if an operator started it
	unchecked     bool                      // an operator has started a primary whose WAL was damaged
	erasedLate    map[pgmodel.RecordID]bool // records that a node lost while its server was being started as a primary
	clean         string                    // the node that handed over, if no fault occurred around that time
	freed         map[string]time.Duration  // when each member was released from its promise for a term
	deposed       time.Duration             // when a fast failover last deposed a leader
	faults        int                       // number of active faults
	lastFault     time.Duration             // when a fault last started or ended
	promotedAt    time.Duration             // when the last promotion finished

	// knowsOfLostTerms is true once an operator has indicated that the records may lack terms. Even a
	// leader under a stale store must then avoid the timelines of those terms.
	knowsOfLostTerms bool
}

// staleResume identifies an agent process that resumed leadership although its server had stopped.
type staleResume struct {
	timeline pg.Timeline
	life     int
}

func (o *oracle) init(s *simulation) {
	o.sim, o.healthySince, o.lastPoll = s, -1, -1
	o.promoted, o.reserved, o.rows = map[pg.Timeline]string{}, map[pg.Timeline]quorum.Mode{}, map[string]pgmodel.Commit{}
	o.confirmed, o.copied, o.staleResume = map[string]bool{}, map[string]bool{}, map[string]staleResume{}
	o.counts, o.byHand, o.staleLeader = map[tally]int{}, map[string]bool{}, map[string]bool{}
	o.appeared, o.freed = map[string]time.Duration{}, map[string]time.Duration{}
	o.left, o.tookName, o.reservedBy = map[string]time.Duration{}, map[string]bool{}, map[pg.Timeline]string{}
	o.impostors, o.emptied = map[string]int{}, map[string]bool{}
	o.gates, o.seen, o.delivered = map[string]uint64{}, map[string]bool{}, map[string]bool{}
	o.elections, o.erased, o.stale = map[uint64]electionFacts{}, map[pgmodel.RecordID][]quorum.Member{}, map[string]bool{}
	o.erasedLate, o.fewReplicas = map[pgmodel.RecordID]bool{}, map[string]bool{}
	o.mayCommitAlone = map[string]bool{}
	o.useKeys()
	s.world.OnCommit = append(s.world.OnCommit, s.detectCluster()) // must run before the oracles' hooks
}

// useKeys derives the keys that the oracles watch from the simulation's cluster.
func (o *oracle) useKeys() {
	s := o.sim
	o.keys, o.byLeader = protected(s.keys)
	o.read = []string{
		s.keys.Leader(), s.keys.Leader() + leasing.TwinSuffix, s.keys.Quorum(), s.keys.History(), s.keys.FailoverState(), s.keys.SwitchoverState(), s.keys.SwitchoverMaster(),
		s.keys.Maintenance(), s.keys.MaintenanceTS(), s.keys.MaintenanceMaster(), s.keys.Config(), s.keys.SyncReplica(),
	}
	o.votes = s.keys.Prefix() + "election/"
}

// fired is called after every server event.
func (o *oracle) fired(e pgmodel.Event) {
	switch e.Action {
	case "receive": // can overwrite WAL that no other node has received
		o.dirty = true
	case "acknowledge":
		o.dirty = true
		if row, ok := o.rows[e.Process]; ok {
			delete(o.rows, e.Process)
			o.acknowledged(row)
		}
	case "writable":
		o.becamePrimary(e.Node)
		o.gateOpened(e.Node)
	case "end of local WAL": // the server may be starting as a primary
		if o.sim.servers.cluster.Server(e.Node).Writable {
			o.becamePrimary(e.Node)
			o.gateOpened(e.Node)
		}
	case "reload":
		if e.Process == "postmaster" {
			o.gateOpened(e.Node)
		}
	}
}

// acknowledged records an acknowledged commit. If a newer primary exists, that primary must have
// the commit too, unless it has since lost its disk. This case arises when a paused primary resumes
// and confirms commits that it had replicated before the standbys were isolated.
func (o *oracle) acknowledged(row pgmodel.Commit) {
	s := o.sim
	if !promised(row) || o.bypassedQuorum(row) {
		s.world.Reach(markCareless)
		o.careless = append(o.careless, row)
		return
	}
	o.checkSecondCopy(row)
	o.trackOutage()
	o.counts[tally{"ack", row.Node}]++
	if o.newest > row.Timeline && o.endedAsync(row.Timeline) && !s.guarded(s.world.host(row.Node)) {
		s.world.Reach(markTwoWriters)
		return // permitted in async mode: nothing stopped the old primary in time
	}
	if o.forks(row) {
		return
	}
	if len(s.plan.zones) > 0 {
		o.checkZones(row)
	}
	o.acked = append(o.acked, row)
	o.updateTop(row)
	if o.primary != "" && o.newest > row.Timeline && !s.destroyed[o.life] && !s.servers.cluster.Contains(o.primary, row) {
		s.violatef(ruleWriters, "%s acknowledged %s (%s), but %s is the primary of timeline %d and lacks it",
			row.Node, row.ID, positionOf(row), o.primary, o.newest)
	}
}

// bypassedQuorum reports whether a commit may have been acknowledged because of an impostor or a
// manually cleared setting. Such a commit can be on too few nodes.
func (o *oracle) bypassedQuorum(row pgmodel.Commit) bool {
	emptyAnyway := o.recorded.K == 0 && o.recorded.Primary.Node == row.Node // a deposed primary keeps its own k
	if o.impostors[row.Node] > 0 || !o.emptied[row.Node] || emptyAnyway {
		return o.impostors[row.Node] > 0
	}
	now, err := o.sim.servers.cluster.Commit(row.ID) // reload the commit to see which standbys acknowledged it
	return err == nil && len(now.Released) == 0
}

// updateTop tracks the newest acknowledged commit.
func (o *oracle) updateTop(row pgmodel.Commit) {
	if row.Timeline > o.top.Timeline || (row.Timeline == o.top.Timeline && row.End > o.top.End) {
		o.top = row
	}
}

// becamePrimary checks that a new primary has every acknowledged commit and uses a timeline that no
// other primary has used.
func (o *oracle) becamePrimary(node string) {
	s := o.sim
	server := s.servers.cluster.Server(node)
	t := server.Held.Timeline
	if o.unelected(node) {
		other := o.promoted[t]
		isTaken := other != "" && other != node
		if isTaken && o.knowsOfLostTerms && !o.byHand[node] {
			s.violatef(ruleTimeline, "%s is primary of timeline %d, which %s used in a term that the store has lost", node, t, other)
		}
		s.world.Reach("server promoted manually")
		return
	}
	if v, ok := o.staleResume[node]; ok && v.timeline == t && v.life != s.world.host(node).Lives {
		s.violatef(ruleElection, "%s restarted as primary of timeline %d without an election, although its server had stopped before it resumed leadership", node, t)
	}
	if other, used := o.promoted[t]; used && other != node {
		s.violatef(ruleTimeline, "%s is primary of timeline %d, which %s has already used", node, t, other)
	}
	if _, again := o.promoted[t]; !again {
		if len(o.promoted) > 0 {
			s.result.Failovers++
			o.forbidInMaintenance(node, "was promoted")
		}
		o.mayPromote(node, t)
	} else {
		o.mayServe(node)
	}
	o.promoted[t] = node
	if t < o.newest {
		return // a late promotion from an older term, which cannot acknowledge commits
	}
	if t > o.newest && o.newest > 0 {
		s.markPromotion(node, t)
	} else {
		s.world.ReachIf(t == o.newest, markRestart)
	}
	o.newest, o.primary, o.life = t, node, s.member(node)
	o.checkAllPresent(node)
	o.whole = t
}

// checkAllPresent checks that a primary has all acknowledged commits. It passes each missing commit
// to oracle.lost, which decides whether the loss is permitted.
func (o *oracle) checkAllPresent(node string) {
	s := o.sim
	missing := func(row pgmodel.Commit) bool { return !s.servers.cluster.Contains(node, row) }
	before := len(o.careless)
	o.careless = slices.DeleteFunc(o.careless, missing)
	s.world.ReachIf(len(o.careless) < before, markCarelessLost)
	if !slices.ContainsFunc(o.acked, missing) {
		return
	}
	kept := make([]pgmodel.Commit, 0, len(o.acked))
	o.top = pgmodel.Commit{}
	for _, row := range o.acked {
		if missing(row) {
			o.lost(node, row)
			o.missing = append(o.missing, row)
			continue
		}
		kept = append(kept, row)
		o.updateTop(row)
	}
	o.acked = kept
}

// mayPromote checks that the node reserved the timeline in the history record.
func (o *oracle) mayPromote(node string, t pg.Timeline) {
	if t == 1 {
		return
	}
	if o.reservedBy[t] != node {
		o.sim.violatef(rulePromoted, "%s is primary of timeline %d, which it has not reserved", node, t)
	}
}

func (o *oracle) recordsChanged() {
	o.dirty = true
	o.noteSingleCopyChoice()
	if recorded := o.sim.records.Quorum.Value; recorded.Version > 0 {
		if o.sim.plan.witness != "" {
			o.checkWitnessRecord(recorded.Config)
			o.trackReplicas(o.recorded, recorded.Config)
		}
		o.recorded, o.version = recorded.Config, max(o.version, recorded.Version)
	}
	if o.sim.records.Maintenance.Mode.Value != record.MaintenanceOn {
		clear(o.confirmed) // nodes may now leave maintenance mode, and must confirm it again next time
	}
	seen := map[pg.Timeline]bool{}
	for _, term := range o.sim.records.History.Value {
		if term.Parent != 0 && seen[term.Timeline] {
			o.sim.violatef(ruleTimeline, "the history reserves timeline %d twice", term.Timeline)
		}
		seen[term.Timeline] = true
		if _, known := o.reserved[term.Timeline]; !known {
			o.reservedBy[term.Timeline] = term.Primary
			o.reserved[term.Timeline] = o.sim.records.Quorum.Value.Mode // a new leader does not change the mode when it takes over
		}
	}
}

// committed checks every transaction that the store applies.
func (o *oracle) committed(host string, txn dcs.Txn) {
	if host == spareHost {
		o.checkDuplicateWrite(txn)
	}
	for _, op := range txn.Then {
		if op.Key == o.sim.keys.Quorum() {
			o.recordsRebuilt(host, op, txn)
		}
		if name, ok := strings.CutPrefix(op.Key, o.sim.keys.Member("")); ok && host != spareHost {
			delete(o.tookName, name)
		}
		if slices.Contains(o.keys, op.Key) && !guards(txn, op.Key) && host != operatorHost {
			o.sim.violatef(ruleGuard, "%s wrote %s unconditionally", host, op.Key)
		}
		if slices.Contains(o.byLeader, op.Key) && !guards(txn, o.sim.keys.Leader()) {
			o.sim.violatef(ruleGuard, "%s wrote %s without a condition on the leader lock", host, op.Key)
		}
		switch {
		case op.Key == o.sim.keys.Leader() && !op.Delete:
			o.checkLeaderAcquired(host, txn)
		case op.Key == o.sim.keys.FailoverState():
			o.election(host, op.Value)
		}
	}
}

// recordsRebuilt detects that a wiped or restored store has become trustworthy again. That happens
// when all records are rewritten, or when a node that knows the store is stale writes a quorum
// record with a higher version than ever before. Only an operator or the primary named in the new
// record may do this. oracle.check then verifies that the new record is safe.
func (o *oracle) recordsRebuilt(host string, op dcs.Op, txn dcs.Txn) {
	s := o.sim
	all := slices.ContainsFunc(txn.Then, func(other dcs.Op) bool { return other.Key == s.keys.Initialize() })
	next, err := stored.Decode[stored.Quorum](op.Key, op.Value)
	if !s.staleStore || err != nil || !all && (next.Version <= o.version || s.trustsStore(host)) {
		return
	}
	s.staleStore = false
	// A timeline whose reservation was lost, and that no server has reached, can be reserved again.
	newest := pg.Timeline(0)
	for _, h := range s.world.machines() {
		newest = max(newest, s.servers.cluster.Server(h.name).Held.Timeline)
	}
	for t := range o.reserved {
		if t > newest {
			delete(o.reserved, t)
			delete(o.reservedBy, t)
		}
	}
	o.releaseUnusedTimelines(txn)
	if host == operatorHost {
		s.world.Reach(markRebuilt)
		return
	}
	s.world.Reach(markRewritten)
	if next.Primary.Node != host {
		s.violatef(ruleElection, "%s rebuilt the records, but they name %s as the primary", host, next.Primary)
	}
}

// releaseUnusedTimelines frees the timelines that are missing from the rebuilt history and have no
// acknowledged commits. An operator may have promoted a node without the knowledge of the nodes
// that rebuilt the records. That node must discard its timeline.
func (o *oracle) releaseUnusedTimelines(txn dcs.Txn) {
	for _, op := range txn.Then {
		if op.Key != o.sim.keys.History() {
			continue
		}
		history, err := stored.Decode[stored.History](op.Key, op.Value)
		if err != nil {
			return
		}
		for t, node := range o.reservedBy {
			begun, ok := history.Promotion(t)
			acknowledged := slices.ContainsFunc(o.acked, func(row pgmodel.Commit) bool { return row.Timeline == t })
			if (!ok || begun.Primary != node) && t > 1 && !acknowledged {
				delete(o.promoted, t)
				delete(o.reserved, t)
				delete(o.reservedBy, t)
			}
		}
	}
}

// check detects commits that a future failover could lose. Every election that the current quorum
// record permits must include a node that has all acknowledged commits.
func (o *oracle) check() {
	if !o.dirty {
		return
	}
	o.dirty = false
	s := o.sim
	if s.staleStore {
		return // no node relies on the quorum record
	}
	recorded := s.records.Quorum.Value
	if o.top.Node == "" || o.stale[o.top.ID] || recorded.Version == 0 || recorded.Mode == quorum.ModeAsync {
		return
	}
	holders := 0
	count := func(m quorum.Member) {
		h := s.world.host(m.Node)
		if h != nil && h.disk.Incarnation == m.Incarnation && s.votesWith(h, o.top) || s.destroyed[m] {
			holders++
		}
	}
	count(recorded.Primary)
	for _, m := range recorded.Members {
		count(m)
	}
	if holders < recorded.K+1 && !slices.ContainsFunc(s.records.History.Value, func(t stored.Term) bool { return s.decidesLoss(t, o.top) }) {
		s.violatef(o.ruleOf(o.top, ruleLatent), "%s (%s), acknowledged by %s, is on %d of %v, but the quorum record requires %d",
			o.top.ID, positionOf(o.top), o.top.Node, holders, recorded.D(), recorded.K+1)
	}
}

// final checks at the end of the run that the primary has all acknowledged commits.
func (o *oracle) final() {
	o.checkAllPresent(o.sim.records.Quorum.Value.Primary.Node)
}
