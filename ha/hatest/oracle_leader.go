package hatest

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/simworld"
	"github.com/pghad/pghad/pg"
)

// unelected reports whether a node is a primary without a valid election, because it was promoted
// manually or became leader under a stale store that it could not recognize as stale.
func (o *oracle) unelected(node string) bool {
	return o.byHand[node] || o.staleLeader[node] && o.sim.staleStore
}

// newPrimary returns the incarnation of host that a transaction records as the primary. It can
// differ from the current incarnation if the host lost its disk after sending the transaction.
func (s *simulation) newPrimary(host string, txn dcs.Txn) quorum.Member {
	for _, op := range txn.Then {
		if op.Key != s.keys.Quorum() {
			continue
		}
		if next, err := stored.Decode[stored.Quorum](op.Key, op.Value); err == nil && next.Primary.Node == host {
			return next.Primary
		}
	}
	return s.member(host)
}

// checkLeaderAcquired checks a write of the leader lock against the records before the transaction.
// The writer must meet one of these conditions:
//
//   - It won an election with the required number of votes from isolated nodes, or with the vote of
//     the recorded primary.
//   - The previous primary handed over to it.
//   - It is the recorded primary, and its server never stopped.
//   - It already holds the lock.
func (o *oracle) checkLeaderAcquired(host string, txn dcs.Txn) {
	s := o.sim
	before := s.records
	if s.staleStore && s.trustsStore(host) {
		o.staleLeader[host] = true
		return
	}
	delete(o.staleLeader, host)
	if s.staleStore {
		s.violatef(ruleElection, "%s became leader under a wiped or restored store", host)
		return
	}
	if before.Quorum.Value.Version == 0 {
		return // the cluster is being created
	}
	if before.Leader.Held() {
		o.checkLockTransfer(host, txn)
		return
	}
	o.checkNoOtherPrimary(host)
	s.world.ReachIf(len(s.plan.Own) > 0 || s.plan.Next.TTL > 0, markSkewed)
	state := before.Failover.Value
	decided := state.Report != nil && state.Report.By != "" // by an operator
	if state.Phase == stored.PhaseWon && state.Loss != nil && before.Quorum.Value.Mode != quorum.ModeAsync && !decided && !o.elections[state.ID].doubtful {
		s.violatef(ruleLoss, "%s became leader in mode %s although it may lack acknowledged commits", host, before.Quorum.Value.Mode)
	}
	if state.Phase == stored.PhaseWon && !decided && s.mustNotWin(host) {
		s.violatef(ruleElection, "%s became leader without an operator's decision, although it is tagged nofailover", host)
	}
	switch self := s.newPrimary(host, txn); {
	case state.Phase == stored.PhaseWon && state.Winner != self:
		s.violatef(ruleElection, "%s became leader, but the winner is %s", host, state.Winner)
	case state.Phase == stored.PhaseWon && self != s.member(host):
		s.world.Reach(markWinnerGone) // the winner lost its disk, so the lock will expire unused
	case state.Phase == stored.PhaseWon && state.Handover != nil:
		s.world.Reach(markHandover)
		o.forbidInMaintenance(host, "took over by a handover")
		o.checkHandoverWAL(host, *state.Handover)
	case state.Phase != stored.PhaseWon && before.Quorum.Value.Primary == self:
		s.world.Reach(markReturn)
		o.stillPrimary(host, "resumed leadership", self)
	default:
		o.forbidInMaintenance(host, "took over by an election")
		o.elected(host)
	}
}

// member returns the current incarnation of a host.
func (s *simulation) member(host string) quorum.Member {
	return s.world.host(host).disk.Member(host)
}

// checkLockTransfer checks a move of the leader lock between two sessions of the same node. The
// write must be conditional on the lock's fencing token, and the server must still be the primary.
func (o *oracle) checkLockTransfer(host string, txn dcs.Txn) {
	s := o.sim
	leader := s.records.Leader
	byToken := slices.ContainsFunc(txn.If, func(g dcs.Guard) bool {
		return g.Key == s.keys.Leader() && g.Created == leader.Created
	})
	if leader.Holder != host || !byToken {
		s.violatef(ruleElection, "%s wrote the leader lock held by %s (conditional on its token: %t)", host, leader.Holder, byToken)
	}
	s.world.Reach(markLockMoved)
	o.stillPrimary(host, "reclaimed its leader lock", s.newPrimary(host, txn))
}

// stillPrimary checks that a host still runs the primary of the recorded timeline. The server may
// have stopped while the transaction was in flight. In that case only the agent process that saw it
// running may restart it. The argument self is the incarnation that sent the transaction.
func (o *oracle) stillPrimary(host, what string, self quorum.Member) {
	s := o.sim
	server := s.servers.cluster.Server(host)
	recorded := s.records.Quorum.Value.Primary
	if recorded == self && self != s.member(host) {
		return // the host has since lost its disk, so the lock will expire unused
	}
	var last stored.Term
	for _, term := range s.records.History.Value {
		if term.Primary == host {
			last = term
		}
	}
	if recorded == s.member(host) && !server.Writable {
		o.staleResume[host] = staleResume{timeline: last.Timeline, life: s.world.host(host).Lives}
		return
	}
	delete(o.staleResume, host)
	if recorded != s.member(host) || server.Held.Timeline != last.Timeline {
		s.violatef(ruleElection, "%s %s as %s, but the recorded primary is %s (server %s, writable %t, position %s, recorded timeline %d)",
			host, what, s.member(host), recorded, server.Process, server.Writable, server.Held, last.Timeline)
	}
}

// catchesUp reports whether a voter is receiving WAL from a source that has also voted and that
// neither receives nor writes WAL. That is safe, because the voter cannot advance beyond the
// position in the source's vote, even if the source has since lost its local state. The source must
// not be the winner, which is about to write WAL. The exception is a winner that had earlier
// stepped aside for another node, which then failed to catch up before the deadline.
func (s *simulation) catchesUp(server pgmodel.Server, winner string) bool {
	up := s.servers.cluster.Server(server.Upstream)
	gaveWay := slices.ContainsFunc(s.records.History.Value.Unpromoted(), func(t stored.Term) bool { return t.Primary == winner })
	gaveWay = gaveWay || winner == s.records.Quorum.Value.Primary.Node && s.world.host(winner).disk.Doubt != "" // it stepped aside because its disk may have lost WAL
	return s.world.host(server.Upstream) != nil && (server.Upstream != winner || gaveWay) && !up.Receiving && !up.Writable && slices.ContainsFunc(s.records.ValidVotes(), func(v stored.Vote) bool {
		return v.Member.Node == server.Upstream
	})
}

// streamsFromChosenWinner reports whether a voter was catching up from a node that an operator then
// named as the winner. The decision does not wait for the voter, whose agent may not even be running.
// That is safe if the voter has promised this term and its WAL is a prefix of the isolated winner's.
// It then acknowledges nothing to the former primary, and only WAL that it has to the new one.
func (s *simulation) streamsFromChosenWinner(voter, winner string) bool {
	cluster, state := s.servers.cluster, s.records.Failover.Value
	source, own, log := cluster.Server(winner), cluster.Log(voter), cluster.Log(winner)
	return state.Report != nil && state.Report.By != "" && s.world.host(voter).disk.Pledge == state.ID &&
		cluster.Server(voter).Upstream == winner && !source.Receiving && !source.Writable &&
		len(own) <= len(log) && slices.Equal(own, log[:len(own)])
}

// elected checks that the winner has the required number of votes from nodes that are not ahead of
// it, or the vote of the recorded primary. No voter may still be receiving WAL from a source that
// is not isolated.
func (o *oracle) elected(host string) {
	s := o.sim
	recorded := s.records.Quorum.Value
	held := s.servers.cluster.Server(host).Held
	if o.downWithLostWAL(host) {
		for _, v := range s.records.ValidVotes() {
			if v.Member == s.member(host) && v.HasPosition {
				held = v.Position
			}
		}
	}
	votes, equal, byPrimary := 0, 0, false
	for _, v := range s.records.ValidVotes() {
		if !slices.Contains(recorded.D(), v.Member) {
			continue // a vote of another incarnation
		}
		server := s.servers.cluster.Server(v.Member.Node)
		isolated := !server.Receiving || s.catchesUp(server, host) || s.streamsFromChosenWinner(v.Member.Node, host)
		if !isolated && s.world.host(v.Member.Node).disk.Pledge <= s.records.Failover.Value.ID {
			s.violatef(ruleElection, "%s became leader with the vote of %s, which is still receiving WAL", host, v.Member)
		}
		if v.HasPosition && v.Position.Compare(held) > 0 {
			continue // this vote arrived after the winner was chosen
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
			return // the operator accepted the loss; see oracle.lost
		}
	}
	if votes < need && !byPrimary {
		s.violatef(ruleElection, "%s became leader at %s with %d votes that are not ahead of it, but needs %d of %v",
			host, held, votes, need, recorded.D())
	}
}

// election checks a write of the election record.
func (o *oracle) election(host string, value []byte) {
	s := o.sim
	state, err := stored.Decode[stored.FailoverState](s.keys.FailoverState(), value)
	if err == nil && state.Cause == string(election.CodeMissed) && state.ID > s.records.Failover.Value.ID {
		o.deposed = s.world.Now()
		s.world.Reach(markDeposed)
	}
	if err == nil {
		o.recordElection(host, state)
	}
	if err == nil && state.Phase == stored.PhaseTaken {
		o.taken = max(o.taken, state.ID)
	}
	if err != nil || state.Phase != stored.PhaseWon || state.Handover == nil || s.records.Failover.Value.ID == state.ID {
		return
	}
	s.world.Reach(markCommitPoint)
	o.handover = state
	o.checkHandover(host, state)
	o.clean = ""
	if sinceFault := s.world.Now() - o.lastFault; o.faults == 0 && sinceFault > 3*s.timing.TTL {
		o.clean = host
	}
}

// checkHandover checks the commit point of a switchover. The old primary must have stopped, and the
// target must have all of its WAL. If the transaction was delayed, the old primary may already run
// as a standby.
func (o *oracle) checkHandover(host string, state stored.FailoverState) {
	s := o.sim
	h := *state.Handover
	recorded := s.records.Quorum.Value
	if s.destroyed[h.From] || s.destroyed[state.Winner] {
		return // the transaction was sent before the disk was lost
	}
	if h.From != s.member(host) || h.From != recorded.Primary || s.records.Leader.Holder != host {
		s.violatef(ruleHandover, "%s handed over leadership as member %s, but the recorded primary is %s and the leader is %q", host, h.From, recorded.Primary, s.records.Leader.Holder)
	}
	if !slices.Contains(recorded.Members, state.Winner) {
		s.violatef(ruleHandover, "%s handed over to %s, which is not among the quorum members %v", host, state.Winner, recorded.Members)
	}
	server := s.servers.cluster.Server(host)
	ended := server.Process == pg.ProcessStopped || server.Process == pg.ProcessCrashed || server.Role == pg.RoleStandby
	if !ended || server.Held != h.Position {
		s.violatef(ruleHandover, "%s handed over at %s, but its server is %s at %s", host, h.Position, server.Process, server.Held)
	}
	o.checkHandoverWAL(state.Winner.Node, h)
}

// checkHandoverWAL checks that the target of a handover has exactly the WAL of the old primary.
func (o *oracle) checkHandoverWAL(host string, h stored.Handover) {
	s := o.sim
	if o.downWithLostWAL(host) {
		return
	}
	own := s.servers.cluster.Log(host)
	if held := s.servers.cluster.Server(host).Held; held != h.Position {
		s.violatef(ruleHandover, "%s stopped at %s, but its successor %s is at %s", h.From, h.Position, host, held)
		return
	}
	if of := s.servers.cluster.Log(h.From.Node); s.world.host(h.From.Node).disk.Member(h.From.Node) == h.From &&
		s.servers.cluster.Server(h.From.Node).Held == h.Position && !slices.Equal(of, own) {
		s.violatef(ruleHandover, "the WAL of %s differs from that of %s before %s", host, h.From, h.Position)
	}
}

// checkNoOtherPrimary checks that no other server accepts writes when a node becomes leader. This
// is not guaranteed for a host with a faulty clock, or for a host with a dead or impaired agent and
// no working guard. In those cases, only synchronous replication protects commits. A manually
// promoted server is exempt because it never had a lease. After a fast failover, the old leader's
// guard acts only when its lease expires.
func (o *oracle) checkNoOtherPrimary(host string) {
	s := o.sim
	leased := o.deposed == 0 || s.world.Now() > o.deposed+s.timing.TTL
	for _, h := range s.world.machines() {
		if h.name != host && !o.byHand[h.name] && (s.inTime(h) || leased && s.guarded(h)) && serves(s.servers.cluster.Server(h.name)) {
			s.violatef(ruleOutlives, "%s became leader while %s still accepts writes", host, h.name)
		}
	}
}

// inTime reports whether a host's agent can be expected to meet its deadlines.
func (s *simulation) inTime(h *host) bool {
	now := s.world.Now()
	return h.faults == 0 && now >= h.reliableAt && h.Alive() && now >= h.Started+2*s.timing.TTL
}

// serves reports whether a server accepts writes from clients.
func serves(server pgmodel.Server) bool {
	return server.Writable && server.GateOpen && !server.Suspended && server.Process == pg.ProcessRunning
}

// mayServe checks a server that starts as a primary. Its node must hold the leader lock (even if
// the key was deleted manually), or enough members must have promised not to vote that no election
// can succeed.
func (o *oracle) mayServe(node string) {
	s := o.sim
	holder := cmp.Or(s.records.Leader.Holder, s.records.LeaderTwin.Holder)
	if holder == node || s.records.Maintenance.On() || o.isPromised(node) || !s.inTime(s.world.host(node)) {
		return
	}
	s.violatef(rulePromoted, "%s started as a primary, but the leader is %q", node, holder)
}

// marked observes the crash points that show whether a node is initialized, rewound or cloned.
func (o *oracle) marked(a *simworld.Agent, point string) {
	if point == "after bootstrap/init" {
		o.sim.world.Arrive(&simworld.Arrival{
			Host: a.Host.Name, Life: a.Life, Kind: "oracle", Key: "init",
			Enter: func(digest) { o.copied[a.Host.Name] = true },
		})
	}
	how, ok := strings.CutPrefix(point, "before rejoin/")
	if !ok || how != "rewind" && how != "clone" && how != "beside" {
		return
	}
	name := a.Host.Name
	o.sim.world.Arrive(&simworld.Arrival{
		Host: name, Life: a.Life, Kind: "oracle", Key: how,
		Enter: func(digest) { o.rebuilt(name, how) },
	})
}

// rebuilt counts a rewind or re-clone. Neither may be necessary for an old primary after a
// switchover without faults.
func (o *oracle) rebuilt(name, how string) {
	if how == "clone" && !o.copied[name] {
		o.copied[name] = true
		return
	}
	o.sim.world.Reach(map[string]string{"rewind": markRewind, "clone": markClone}[how])
	o.rebuilds++
	o.counts[tally{how, name}]++
	// Injected damage shows only at the server's next start, which can be long after the fault.
	damaged := o.sim.plan.hasIncident("damage") && o.sim.servers.cluster.Server(name).Corrupt
	if o.clean == name && !damaged {
		o.sim.violatef(ruleHandover, "%s needed a %s after a clean handover", name, how)
	}
}

// trackOutage updates the longest interval without an acknowledged commit. It is called for every
// acknowledgment and at the end of the fault phase.
func (o *oracle) trackOutage() {
	now := o.sim.world.Now()
	if gap := now - o.lastAck; o.lastAck > 0 && !o.sim.Healed && gap > o.longestOutage {
		o.longestOutage, o.outageEnd = gap, now
	}
	o.lastAck = now
}

// downWithLostWAL reports whether the host's server is down and a disk fault has erased some of its
// WAL. The server or the whole host can crash while a transaction that makes it the leader is in
// flight, which no agent can prevent. The server must then not be promoted, which the check for lost
// commits enforces.
func (o *oracle) downWithLostWAL(host string) bool {
	if p := o.sim.servers.cluster.Server(host).Process; p != pg.ProcessCrashed && p != pg.ProcessStopped {
		return false
	}
	for _, members := range o.erased {
		if slices.Contains(members, o.sim.member(host)) {
			return true
		}
	}
	return false
}
