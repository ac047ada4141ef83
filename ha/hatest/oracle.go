package hatest

import (
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgtest"
)

// The rules that an oracle can find broken. They read the model and the store,
// never the agents.
const (
	ruleLost     = "acknowledged commit lost"
	ruleLatent   = "acknowledged commit on too few of D"
	ruleWriters  = "two nodes gain acknowledgements"
	ruleTimeline = "timeline used twice"
	ruleElection = "leadership without an election"
	ruleGuard    = "unguarded write"
	ruleOutlives = "primary outlives its lease"
	ruleLiveness = "liveness"
	rulePromoted = "promotion without leadership"
	ruleHandover = "handover that is not complete"
	rulePromise  = "promise broken"
	ruleQuiet    = "change of roles in maintenance"
	ruleLoss     = "loss that is not published"
	ruleOnlyCopy = "only copy destroyed"
	ruleNamesake = "second agent of a name acts"

	ruleExpectation = "expectation"
)

// oracle looks after every event whether the invariants hold.
type oracle struct {
	sim      *simulation
	keys     []string // protected
	byLeader []string
	read     []string // keys of the records that are looked at
	votes    string   // what the keys of votes begin with

	acked    []pgtest.Commit
	careless []pgtest.Commit // were acknowledged to who has lowered synchronous_commit
	top      pgtest.Commit   // the newest acknowledged commit of the newest timeline
	promoted map[pg.Timeline]string
	reserved map[pg.Timeline]quorum.Mode // the mode in which each timeline was reserved
	// reservedBy is who has reserved it, which a store that is restored may have forgotten.
	reservedBy map[pg.Timeline]string
	primary    string        // that was promoted last
	life       quorum.Member // of its data then
	newest     pg.Timeline
	whole      pg.Timeline              // all of acked was on its primary
	dirty      bool                     // something has happened on which latent loss depends
	rows       map[string]pgtest.Commit // under way, by session
	well       time.Duration
	looked     time.Duration

	recorded quorum.Config // that there was last: a store that was emptied has forgotten it
	version  uint64        // the highest of the recorded quorum that there ever was
	taken    uint64        // the newest term that was ever taken
	promises []promiseGiven
	quiet    map[string]bool   // nodes that have said that they keep to the maintenance
	gates    map[string]uint64 // the server, by its generation, of each node that has admitted clients
	seen     map[string]bool   // commits that clients have seen, and that were not acknowledged, by id

	came map[string]time.Duration // when the record of a name that is there was written first
	left map[string]time.Duration // when the record of a name has vanished; looked at where there are namesakes
	heir map[string]bool          // whether a second agent has written the record of a name last

	elections map[uint64]electionFacts            // by term
	erased    map[pgtest.RecordID][]quorum.Member // the copies from which a disk fault removed each WAL record
	stale     map[string]bool                     // commits acknowledged by the leader of a restored store, by ID

	// For expectations.
	lastAck     time.Duration // zero: there was none
	silence     time.Duration // the longest time without one
	silentTill  time.Duration
	copied      map[string]bool // has had its first copy
	vain        map[string]vain // of a node that has resumed leadership when its server had ended
	rebuilds    int
	counts      map[tally]int            // what else expectations ask for
	byHand      map[string]bool          // was promoted past its agent, and has not been started again since
	byCopy      map[string]bool          // has become leader by an older copy of the store, see unelected
	impostors   map[string]int           // how many tools acknowledge commits of a server in the place of members
	emptied     map[string]bool          // servers whose setting was emptied by hand
	clean       string                   // has handed over, and there was no trouble before and since
	freed       map[string]time.Duration // when members were last freed of their promises to a term
	deposed     time.Duration            // when members last deposed a leader that they missed
	troubles    int                      // that last
	lastTrouble time.Duration            // when one last began or ended
	promotedAt  time.Duration            // when the last promotion ended
}

// vain is leadership resumed with a server that had ended, by one run of the agent.
type vain struct {
	timeline pg.Timeline
	life     int
}

func (o *oracle) init(s *simulation) {
	o.sim, o.well, o.looked = s, -1, -1
	o.promoted, o.reserved, o.rows = map[pg.Timeline]string{}, map[pg.Timeline]quorum.Mode{}, map[string]pgtest.Commit{}
	o.quiet, o.copied, o.vain = map[string]bool{}, map[string]bool{}, map[string]vain{}
	o.counts, o.byHand, o.byCopy = map[tally]int{}, map[string]bool{}, map[string]bool{}
	o.came, o.freed = map[string]time.Duration{}, map[string]time.Duration{}
	o.left, o.heir, o.reservedBy = map[string]time.Duration{}, map[string]bool{}, map[pg.Timeline]string{}
	o.impostors, o.emptied = map[string]int{}, map[string]bool{}
	o.gates, o.seen = map[string]uint64{}, map[string]bool{}
	o.elections, o.erased, o.stale = map[uint64]electionFacts{}, map[pgtest.RecordID][]quorum.Member{}, map[string]bool{}
	o.useKeys()
	s.world.OnCommit = append(s.world.OnCommit, s.detectCluster()) // must run before the oracles' hooks
}

// useKeys derives the keys that the oracles watch from the simulation's cluster.
func (o *oracle) useKeys() {
	s := o.sim
	o.keys, o.byLeader = protected(s.keys)
	o.read = []string{
		s.keys.Leader(), s.keys.Leader() + record.TwinSuffix, s.keys.Quorum(), s.keys.History(), s.keys.FailoverState(), s.keys.SwitchoverState(), s.keys.SwitchoverMaster(),
		s.keys.Maintenance(), s.keys.MaintenanceTS(), s.keys.MaintenanceMaster(), s.keys.Config(), s.keys.SyncReplica(),
	}
	o.votes = s.keys.Prefix() + "election/"
}

// fired is told of every event of a server, after it.
func (o *oracle) fired(e pgtest.Event) {
	switch e.Action {
	case "receive": // may overwrite what no node has read
		o.dirty = true
	case "acknowledge":
		o.dirty = true
		if row, ok := o.rows[e.Process]; ok {
			delete(o.rows, e.Process)
			o.acknowledged(row)
		}
	case "writable":
		o.becamePrimary(e.Node)
		o.opens(e.Node)
	case "end of local WAL": // of a start as a primary
		if o.sim.servers.cluster.Server(e.Node).Writable {
			o.becamePrimary(e.Node)
			o.opens(e.Node)
		}
	case "reload":
		if e.Process == "postmaster" {
			o.opens(e.Node)
		}
	}
}

// acknowledged: each node that has become primary in the meantime has it, too, or has had it
// until its disk was lost. A paused primary may release what it had gathered before the
// others were fenced.
func (o *oracle) acknowledged(row pgtest.Commit) {
	s := o.sim
	if !promised(row) || o.meddled(row) {
		s.world.Reach(markCareless)
		o.careless = append(o.careless, row)
		return
	}
	o.heard()
	o.counts[tally{"ack", row.Node}]++
	if o.newest > row.Timeline && o.endedAsync(row.Timeline) && !s.guarded(s.world.host(row.Node)) {
		s.world.Reach(markTwoWriters)
		return // the former primary was not stopped in time
	}
	if o.forks(row) {
		return
	}
	o.acked = append(o.acked, row)
	o.rise(row)
	if o.primary != "" && o.newest > row.Timeline && !s.destroyed[o.life] && !s.servers.cluster.Contains(o.primary, row) {
		s.violatef(ruleWriters, "%s acknowledged %s (%s), and %s is primary of timeline %d without it",
			row.Node, row.ID, lsnOf(row), o.primary, o.newest)
	}
}

// meddled reports whether a commit was acknowledged because of what a person or a tool has done past the agents: it may be on
// too few nodes.
func (o *oracle) meddled(row pgtest.Commit) bool {
	if o.impostors[row.Node] > 0 || !o.emptied[row.Node] {
		return o.impostors[row.Node] > 0
	}
	now, err := o.sim.servers.cluster.Commit(row.ID) // it has meanwhile what the commit was released by
	return err == nil && len(now.Released) == 0
}

// rise keeps the newest acknowledged commit.
func (o *oracle) rise(row pgtest.Commit) {
	if row.Timeline > o.top.Timeline || (row.Timeline == o.top.Timeline && row.End > o.top.End) {
		o.top = row
	}
}

// becamePrimary: a new primary has everything that was ever acknowledged, and a
// timeline that no other primary has had.
func (o *oracle) becamePrimary(node string) {
	s := o.sim
	server := s.servers.cluster.Server(node)
	t := server.Held.Timeline
	if o.unelected(node) {
		s.world.Reach("a server was promoted by hand")
		return
	}
	if v, ok := o.vain[node]; ok && v.timeline == t && v.life != s.world.host(node).Lives {
		s.violatef(ruleElection, "%s is primary of timeline %d again without an election, and had ended before it resumed leadership", node, t)
	}
	if other, used := o.promoted[t]; used && other != node {
		s.violatef(ruleTimeline, "%s is primary of timeline %d, and %s was, too", node, t, other)
	}
	if _, again := o.promoted[t]; !again {
		if len(o.promoted) > 0 {
			s.result.Failovers++
			o.inMaintenance(node, "is promoted")
		}
		o.mayPromote(node, t)
	} else {
		o.mayServe(node)
	}
	o.promoted[t] = node
	if t < o.newest {
		return // a promotion of an older term has come to its end; it can acknowledge nothing
	}
	if t > o.newest && o.newest > 0 {
		s.visitsPromotion(node, t)
	} else {
		s.world.ReachIf(t == o.newest, markRestart)
	}
	o.newest, o.primary, o.life = t, node, s.member(node)
	o.hasAll(node)
	o.whole = t
}

// hasAll: what a primary lacks of what was acknowledged was lost by an election in
// mode async, which has said that it may be: see lost.
func (o *oracle) hasAll(node string) {
	s := o.sim
	missing := func(row pgtest.Commit) bool { return !s.servers.cluster.Contains(node, row) }
	before := len(o.careless)
	o.careless = slices.DeleteFunc(o.careless, missing)
	s.world.ReachIf(len(o.careless) < before, markCarelessLost)
	if !slices.ContainsFunc(o.acked, missing) {
		return
	}
	kept := make([]pgtest.Commit, 0, len(o.acked))
	o.top = pgtest.Commit{}
	for _, row := range o.acked {
		if missing(row) {
			o.lost(node, row)
			continue
		}
		kept = append(kept, row)
		o.rise(row)
	}
	o.acked = kept
}

// mayPromote: the history says that this node has reserved the timeline.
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
	if recorded := o.sim.records.Quorum.Value; recorded.Version > 0 {
		o.recorded, o.version = recorded.Config, max(o.version, recorded.Version)
	}
	if o.sim.records.Maintenance.Mode.Value != record.MaintenanceOn {
		clear(o.quiet) // the node that is to confirm its end keeps to it no longer, and others may begin another one
	}
	seen := map[pg.Timeline]bool{}
	for _, term := range o.sim.records.History.Value {
		if term.Parent != 0 && seen[term.Timeline] {
			o.sim.violatef(ruleTimeline, "the history reserves timeline %d twice", term.Timeline)
		}
		seen[term.Timeline] = true
		if _, known := o.reserved[term.Timeline]; !known {
			o.reservedBy[term.Timeline] = term.Primary
			o.reserved[term.Timeline] = o.sim.records.Quorum.Value.Mode // which a new leader leaves as it is
		}
	}
}

// committed looks at every transaction that the store has carried out.
func (o *oracle) committed(host string, txn dcs.Txn) {
	if host == spareHost {
		o.underName(txn)
	}
	for _, op := range txn.Then {
		if op.Key == o.sim.keys.Quorum() {
			o.recordsRebuilt(host, op, txn)
		}
		if name, ok := strings.CutPrefix(op.Key, o.sim.keys.Member("")); ok && host != spareHost {
			delete(o.heir, name)
		}
		if slices.Contains(o.keys, op.Key) && !guards(txn, op.Key) && host != operatorHost {
			o.sim.violatef(ruleGuard, "%s wrote %s whatever it was", host, op.Key)
		}
		if slices.Contains(o.byLeader, op.Key) && !guards(txn, o.sim.keys.Leader()) {
			o.sim.violatef(ruleGuard, "%s wrote %s without the guard of the leader lock", host, op.Key)
		}
		switch {
		case op.Key == o.sim.keys.Leader() && !op.Delete:
			o.tookOffice(host, txn)
		case op.Key == o.sim.keys.FailoverState():
			o.election(host, op.Value)
		}
	}
}

// recordsRebuilt: a store that was emptied or restored is worth believing again when all its
// records are written anew, or a quorum above every one that there ever was by who has seen
// that. Besides an operator only the node may do that which is the primary by it. Whether it
// is enough to go by, check says.
func (o *oracle) recordsRebuilt(host string, op dcs.Op, txn dcs.Txn) {
	s := o.sim
	all := slices.ContainsFunc(txn.Then, func(other dcs.Op) bool { return other.Key == s.keys.Initialize() })
	next, err := record.Decode[record.Quorum](op.Key, op.Value)
	if !s.disbelieved || err != nil || !all && (next.Version <= o.version || s.believes(host)) {
		return
	}
	s.disbelieved = false
	// A timeline that was reserved last in what was lost, and that no server has begun, is free
	// again.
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
	o.forgetVain(txn)
	if host == operatorHost {
		s.world.Reach(markRebuilt)
		return
	}
	s.world.Reach(markRewritten)
	if next.Primary.Node != host {
		s.violatef(ruleElection, "%s writes the records anew, and %s is the primary by them", host, next.Primary)
	}
}

// forgetVain: an operator may have let a node lead without the others, who did not know of it
// when they wrote the records anew. Where nothing was acknowledged on its timeline, that
// number is free again: the node has to give up what it has made of it.
func (o *oracle) forgetVain(txn dcs.Txn) {
	for _, op := range txn.Then {
		if op.Key != o.sim.keys.History() {
			continue
		}
		history, err := record.Decode[record.History](op.Key, op.Value)
		if err != nil {
			return
		}
		for t, node := range o.reservedBy {
			begun, ok := history.Promotion(t)
			acknowledged := slices.ContainsFunc(o.acked, func(row pgtest.Commit) bool { return row.Timeline == t })
			if (!ok || begun.Primary != node) && t > 1 && !acknowledged {
				delete(o.promoted, t)
				delete(o.reserved, t)
				delete(o.reservedBy, t)
			}
		}
	}
}

// check is the oracle of latent loss: whatever election the record permits now
// finds everything that was acknowledged.
func (o *oracle) check() {
	if !o.dirty {
		return
	}
	o.dirty = false
	s := o.sim
	if s.disbelieved {
		return // no node counts on what it says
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
	if holders < recorded.K+1 && !slices.ContainsFunc(s.records.History.Value, func(t record.Term) bool { return s.decidesLoss(t, o.top) }) {
		s.violatef(o.ruleOf(o.top, ruleLatent), "%s (%s), acknowledged by %s, is on %d of %v, the record counts on %d",
			o.top.ID, lsnOf(o.top), o.top.Node, holders, recorded.D(), recorded.K+1)
	}
}

// final is the last look: the primary has everything.
func (o *oracle) final() {
	o.hasAll(o.sim.records.Quorum.Value.Primary.Node)
}
