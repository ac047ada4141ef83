package hatest

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/election"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/simworld"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgtest"
)

// unelected reports whether a node is a primary without an election: it was promoted past its
// agent, or has become the leader by an older copy of the store, which is all that it knows.
func (o *oracle) unelected(node string) bool {
	return o.byHand[node] || o.byCopy[node] && o.sim.disbelieved
}

// takesOffice is the incarnation of a host that a transaction names as the primary: the
// sender may have lost its disk since.
func (s *simulation) takesOffice(host string, txn dcs.Txn) quorum.Member {
	for _, op := range txn.Then {
		if op.Key != s.keys.Quorum() {
			continue
		}
		if next, err := record.Decode[record.Quorum](op.Key, op.Value); err == nil && next.Primary.Node == host {
			return next.Primary
		}
	}
	return s.member(host)
}

// tookOffice: a node that writes the leader lock has won by R fenced votes or by
// the vote of the recorded primary, was named by the primary before, is the
// recorded primary that has never stopped, or takes up what it holds already.
// The records are those before the transaction.
func (o *oracle) tookOffice(host string, txn dcs.Txn) {
	s := o.sim
	before := s.records
	if s.disbelieved && s.believes(host) {
		o.byCopy[host] = true
		return
	}
	delete(o.byCopy, host)
	if s.disbelieved {
		s.violatef(ruleElection, "%s becomes leader by a store that was emptied or restored", host)
		return
	}
	if before.Quorum.Value.Version == 0 {
		return // the cluster is being created
	}
	if before.Leader.Held() {
		o.tookUp(host, txn)
		return
	}
	o.outlives(host)
	s.world.ReachIf(len(s.plan.Own) > 0 || s.plan.Next.TTL > 0, markSkewed)
	state := before.Failover.Value
	decided := state.Report != nil && state.Report.By != "" // by an operator
	if state.Phase == record.PhaseWon && state.Loss != nil && before.Quorum.Value.Mode != quorum.ModeAsync && !decided && !o.elections[state.ID].doubtful {
		s.violatef(ruleLoss, "%s becomes leader and may lack acknowledged commits, and mode %s is recorded", host, before.Quorum.Value.Mode)
	}
	switch self := s.takesOffice(host, txn); {
	case state.Phase == record.PhaseWon && state.Winner != self:
		s.violatef(ruleElection, "%s becomes leader, and %s is named to do so", host, state.Winner)
	case state.Phase == record.PhaseWon && self != s.member(host):
		s.world.Reach(markWinnerGone) // its lock expires, and no server has served under it
	case state.Phase == record.PhaseWon && state.Handover != nil:
		s.world.Reach(markHandover)
		o.inMaintenance(host, "takes over what was handed to it")
		o.complete(host, *state.Handover)
	case state.Phase != record.PhaseWon && before.Quorum.Value.Primary == self:
		s.world.Reach(markReturn)
		o.stillPrimary(host, "resumes leadership", self)
	default:
		o.inMaintenance(host, "takes over by an election")
		o.elected(host)
	}
}

// member is the life that a host has now.
func (s *simulation) member(host string) quorum.Member {
	return s.world.host(host).disk.Member(host)
}

// tookUp: the lock moves from one session of a node to another one only where it
// is named by its token, and while the server goes on.
func (o *oracle) tookUp(host string, txn dcs.Txn) {
	s := o.sim
	leader := s.records.Leader
	byToken := slices.ContainsFunc(txn.If, func(g dcs.Guard) bool {
		return g.Key == s.keys.Leader() && g.Created == leader.Created
	})
	if leader.Holder != host || !byToken {
		s.violatef(ruleElection, "%s writes the leader lock that %s holds, named by its token: %t", host, leader.Holder, byToken)
	}
	s.world.Reach(markTakenUp)
	o.stillPrimary(host, "takes up its term", s.takesOffice(host, txn))
}

// stillPrimary: the server is the primary of the recorded timeline, and runs. It may
// have ended while the transaction was on its way: then the agent that has seen it
// run may start it again, and no later one. self is the incarnation of the host that has sent the transaction.
func (o *oracle) stillPrimary(host, what string, self quorum.Member) {
	s := o.sim
	server := s.servers.cluster.Server(host)
	recorded := s.records.Quorum.Value.Primary
	if recorded == self && self != s.member(host) {
		return // it has lost its disk since: its lock expires, and no server serves under it
	}
	var last record.Term
	for _, term := range s.records.History.Value {
		if term.Primary == host {
			last = term
		}
	}
	if recorded == s.member(host) && !server.Writable {
		o.vain[host] = vain{timeline: last.Timeline, life: s.world.host(host).Lives}
		return
	}
	delete(o.vain, host)
	if recorded != s.member(host) || server.Held.Timeline != last.Timeline {
		s.violatef(ruleElection, "%s %s: it is %s, the recorded primary is %s, its server is %s, takes writes: %t, holds %s, and its timeline was %d",
			host, what, s.member(host), recorded, server.Process, server.Writable, server.Held, last.Timeline)
	}
}

// catchesUp reports whether a server receives from one that has voted itself, and neither
// receives nor writes: what it gets there is no more than that vote has said. That node may
// have lost its state since: its data is the same. No server receives from the winner yet,
// which is about to write: unless it had given way, since it could not be promoted, and the
// other one has not caught up by the deadline.
func (s *simulation) catchesUp(server pgtest.Server, winner string) bool {
	up := s.servers.cluster.Server(server.Upstream)
	gaveWay := slices.ContainsFunc(s.records.History.Value.Unpromoted(), func(t record.Term) bool { return t.Primary == winner })
	gaveWay = gaveWay || winner == s.records.Quorum.Value.Primary.Node && s.world.host(winner).disk.Doubt != "" // it yielded in vain
	return s.world.host(server.Upstream) != nil && (server.Upstream != winner || gaveWay) && !up.Receiving && !up.Writable && slices.ContainsFunc(s.records.ValidVotes(), func(v record.Vote) bool {
		return v.Member.Node == server.Upstream
	})
}

// elected: R votes that do not surpass the winner, or that of the recorded
// primary, none of them by a node that still receives from who is not fenced.
func (o *oracle) elected(host string) {
	s := o.sim
	recorded := s.records.Quorum.Value
	held := s.servers.cluster.Server(host).Held
	votes, equal, byPrimary := 0, 0, false
	for _, v := range s.records.ValidVotes() {
		if !slices.Contains(recorded.D(), v.Member) {
			continue // of another life of that node
		}
		server := s.servers.cluster.Server(v.Member.Node)
		if server.Receiving && !s.catchesUp(server, host) && s.world.host(v.Member.Node).disk.Pledge <= s.records.Failover.Value.ID {
			s.violatef(ruleElection, "%s becomes leader by a vote of %s, which still receives", host, v.Member)
		}
		if v.HasPosition && v.Position.Compare(held) > 0 {
			continue // it came when the winner had been named by others
		}
		votes++
		if v.HasPosition && v.Position.Compare(held) == 0 {
			equal++
		}
		byPrimary = byPrimary || v.Member == recorded.Primary && v.HasPosition
	}
	s.world.ReachIf(byPrimary, markByPrimary)
	s.world.ReachIf(!byPrimary, markByQuorum)
	s.world.ReachIf(votes > 1 && equal > 1, markTie)
	need := len(recorded.D()) - recorded.K
	if recorded.Mode == quorum.ModeAsync {
		need = 1
	}
	if report := s.records.Failover.Value.Report; report != nil && report.By != "" {
		s.world.Reach(markDecided)
		if s.records.Failover.Value.Loss != nil {
			return // which names it: see permitted
		}
	}
	if votes < need && !byPrimary {
		s.violatef(ruleElection, "%s becomes leader with %s and %d votes that do not surpass it, %d of %v are needed",
			host, held, votes, need, recorded.D())
	}
}

// election looks at what is written into the record of elections.
func (o *oracle) election(host string, value []byte) {
	s := o.sim
	state, err := record.Decode[record.FailoverState](s.keys.FailoverState(), value)
	if err == nil && state.Cause == string(election.CodeMissed) && state.ID > s.records.Failover.Value.ID {
		o.deposed = s.world.Now()
		s.world.Reach(markDeposed)
	}
	if err == nil {
		o.recordElection(host, state)
	}
	if err == nil && state.Phase == record.PhaseTaken {
		o.taken = max(o.taken, state.ID)
	}
	if err != nil || state.Phase != record.PhaseWon || state.Handover == nil || s.records.Failover.Value.ID == state.ID {
		return
	}
	s.world.Reach(markCommitPoint)
	o.handsOver(host, state)
	o.clean = ""
	if calm := s.world.Now() - o.lastTrouble; o.troubles == 0 && calm > 3*s.timing.TTL {
		o.clean = host
	}
}

// handsOver: at the commit point of a switchover the old primary has ended (it may
// be a standby again, where the transaction was late), and all that it had written is
// on the target.
func (o *oracle) handsOver(host string, state record.FailoverState) {
	s := o.sim
	h := *state.Handover
	recorded := s.records.Quorum.Value
	if s.destroyed[h.From] || s.destroyed[state.Winner] {
		return // it was sent before the disk was lost
	}
	if h.From != s.member(host) || h.From != recorded.Primary || s.records.Leader.Holder != host {
		s.violatef(ruleHandover, "%s hands over as %s, the recorded primary is %s, and %q leads", host, h.From, recorded.Primary, s.records.Leader.Holder)
	}
	if !slices.Contains(recorded.Members, state.Winner) {
		s.violatef(ruleHandover, "%s hands over to %s, which is not one of %v", host, state.Winner, recorded.Members)
	}
	server := s.servers.cluster.Server(host)
	ended := server.Process == pg.ProcessStopped || server.Process == pg.ProcessCrashed || server.Role == pg.RoleStandby
	if !ended || server.Held != h.Position {
		s.violatef(ruleHandover, "%s hands over at %s, and its server is %s with %s", host, h.Position, server.Process, server.Held)
	}
	o.complete(state.Winner.Node, h)
}

// complete: the node that leadership was handed to holds everything of the one
// before, and nothing else.
func (o *oracle) complete(host string, h record.Handover) {
	s := o.sim
	own := s.servers.cluster.Log(host)
	if held := s.servers.cluster.Server(host).Held; held != h.Position {
		s.violatef(ruleHandover, "%s ends at %s, and %s, to which it hands over, holds %s", h.From, h.Position, host, held)
		return
	}
	if of := s.servers.cluster.Log(h.From.Node); s.world.host(h.From.Node).disk.Member(h.From.Node) == h.From &&
		s.servers.cluster.Server(h.From.Node).Held == h.Position && !slices.Equal(of, own) {
		s.violatef(ruleHandover, "%s holds other WAL than %s up to %s", host, h.From, h.Position)
	}
}

// outlives: when a node becomes the leader, no other server serves any more. Where an
// agent is dead or disturbed and no guard stands in for it, or a clock is wrong, that
// is not promised: then the quorum alone keeps commits safe. Nor is it of a server that was promoted by hand, which
// never had a lease. The guard of a leader that was deposed goes by its lease, which may last for a while.
func (o *oracle) outlives(host string) {
	s := o.sim
	leased := o.deposed == 0 || s.world.Now() > o.deposed+s.timing.TTL
	for _, h := range s.world.machines() {
		if h.name != host && !o.byHand[h.name] && (s.inTime(h) || leased && s.guarded(h)) && serves(s.servers.cluster.Server(h.name)) {
			s.violatef(ruleOutlives, "%s becomes leader, and %s still serves", host, h.name)
		}
	}
}

// inTime reports whether the agent of a host can be expected to act in time.
func (s *simulation) inTime(h *host) bool {
	now := s.world.Now()
	return h.troubles == 0 && now >= h.calm && h.Alive() && now >= h.Started+2*s.timing.TTL
}

// serves reports whether a server takes writes of clients.
func serves(server pgtest.Server) bool {
	return server.Writable && server.GateOpen && !server.Suspended && server.Process == pg.ProcessRunning
}

// mayServe: a server is started as a primary only by the holder of the leader
// lock, also if its key was deleted by hand, or by a node with promises enough
// that no other one can be elected.
func (o *oracle) mayServe(node string) {
	s := o.sim
	holder := cmp.Or(s.records.Leader.Holder, s.records.LeaderTwin.Holder)
	if holder == node || s.records.Maintenance.On() || o.isPromised(node) || !s.inTime(s.world.host(node)) {
		return
	}
	s.violatef(rulePromoted, "%s starts as a primary, and %q leads", node, holder)
}

// marked looks at the crash points that tell how a node comes back.
func (o *oracle) marked(a *simworld.Agent, point string) {
	if point == "after bootstrap/init" {
		o.sim.world.Arrive(&simworld.Arrival{
			Identity: simworld.Identity{Host: a.Host.Name, Life: a.Life, Kind: "oracle", Key: "init"},
			Enter:    func(digest) { o.copied[a.Host.Name] = true },
		})
	}
	how, ok := strings.CutPrefix(point, "before rejoin/")
	if !ok || how != "rewind" && how != "clone" && how != "beside" {
		return
	}
	name := a.Host.Name
	o.sim.world.Arrive(&simworld.Arrival{
		Identity: simworld.Identity{Host: name, Life: a.Life, Kind: "oracle", Key: how},
		Enter:    func(digest) { o.rebuilt(name, how) },
	})
}

// rebuilt: a primary that has handed over, and whom nothing has befallen since,
// follows as it is.
func (o *oracle) rebuilt(name, how string) {
	if how == "clone" && !o.copied[name] {
		o.copied[name] = true
		return
	}
	o.sim.world.Reach(map[string]string{"rewind": markRewind, "clone": markClone}[how])
	o.rebuilds++
	o.counts[tally{how, name}]++
	if o.clean == name {
		o.sim.violatef(ruleHandover, "%s has handed over, and comes back by a %s", name, how)
	}
}

// heard is called for every acknowledgement, and when they are not counted any more.
func (o *oracle) heard() {
	now := o.sim.world.Now()
	if gap := now - o.lastAck; o.lastAck > 0 && !o.sim.Healed && gap > o.silence {
		o.silence, o.silentTill = gap, now
	}
	o.lastAck = now
}
