package hatest

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/stored"
)

// These are the documented exceptions to the durability guarantee. A run that loses a commit under
// one of them does not fail, and Result.Excuse starts with the exception.
const (
	excuseDisk  = "disk lost flushed WAL"
	excuseStore = "restored store"
	excuseStart = "WAL damaged during a restart"
)

// ruleWait is violated if an election loses a commit because it did not wait for the vote of the
// last node that has the commit.
const ruleWait = "commit lost without waiting for a missing vote"

// electionFacts is the oracle's own record of an election, completed when the winner is named.
type electionFacts struct {
	opened   time.Duration
	async    bool
	doubtful bool            // at least one voter's disk may have lost WAL
	waited   bool            // the election was open for the election timeout
	voters   []quorum.Member // the recorded members that voted
	away     []quorum.Member // the recorded members that a fault kept from voting
}

// recordElection observes a write of the election record by host.
func (o *oracle) recordElection(host string, state stored.FailoverState) {
	s, before := o.sim, o.sim.records.Failover.Value
	now := s.world.Now()
	if state.Nonce != before.Nonce || state.ID != before.ID {
		o.elections[state.ID] = electionFacts{opened: now}
		return
	}
	if state.Phase != stored.PhaseWon || before.Phase != stored.PhaseFencing {
		return
	}
	facts := electionFacts{opened: o.elections[state.ID].opened, async: s.records.Quorum.Value.Mode == quorum.ModeAsync}
	// The host measures the timeout with its own clock, which may drift or be faulty.
	h, timeout := s.world.host(host), time.Duration(state.Deadline)
	facts.waited = now-facts.opened >= timeout-timeout/100 || h.rates > 0 || now < h.clockOKAt
	votes := s.records.ValidVotes()
	for _, m := range s.records.Quorum.Value.D() {
		if n := slices.IndexFunc(votes, func(v stored.Vote) bool { return v.Member == m }); n >= 0 {
			facts.voters = append(facts.voters, m)
			facts.doubtful = facts.doubtful || !votes[n].Whole
		} else if !s.world.host(m.Node).Alive() || o.faults > 0 || o.lastFault > facts.opened {
			facts.away = append(facts.away, m)
		}
	}
	s.world.ReachIf(facts.doubtful && state.Loss != nil, markDoubtful)
	o.elections[state.ID] = facts
}

// recordErasure must be called before a disk fault. The returned function must be called after
// the fault, and records which WAL records the node lost.
func (o *oracle) recordErasure(node string) func() {
	cluster, member := o.sim.servers.cluster, o.sim.member(node)
	before := cluster.Log(node)
	return func() {
		after := cluster.Log(node)
		for n, id := range before {
			if n >= len(after) || after[n] != id {
				o.erased[id] = append(o.erased[id], member)
				o.erasedLate[id] = o.sim.world.host(node).starting > 0
			}
		}
	}
}

// lost checks an acknowledged commit that the new primary lacks. The history must report a
// possible loss for this promotion, or for an election since the previous promotion, and that
// election must fall under a documented exception.
func (o *oracle) lost(node string, row pgmodel.Commit) {
	s := o.sim
	if o.stale[row.ID] {
		s.excusef(excuseStore, "%s is primary without %s, which %s acknowledged under the restored records", node, row.ID, row.Node)
		return
	}
	// pghad cannot keep an operator from starting a damaged server, or detect damage that follows its
	// check. In both cases a standby must still have the commit.
	if len(o.erased[row.Record]) > 0 && slices.ContainsFunc(s.world.machines(), func(h *host) bool { return s.servers.cluster.Contains(h.name, row) }) {
		if o.startedByHand == node {
			o.unchecked = true
			return
		}
		if o.erasedLate[row.Record] && s.servers.cluster.Server(node).Held.Timeline == row.Timeline {
			s.forked = true
			s.excusef(excuseStart, "%s is primary without %s", node, row.ID)
			return
		}
	}
	rule := ruleLost
	if o.endedAsync(row.Timeline) {
		rule = ruleLoss
	}
	history := s.records.History.Value
	if s.staleStore { // the store may have been restored between the election and the promotion
		history = s.trustedHistory
	}
	for _, term := range history {
		facts := o.elections[term.ID]
		switch {
		case term.Cause == stored.CauseOperator:
			// The permission covers only the chosen node, even if it was promoted in a later term.
			if s.decidesLoss(term, row) && term.Primary == node &&
				(term.Parent == 0 || term.Timeline > o.whole && term.Timeline <= s.servers.cluster.Server(node).Held.Timeline) {
				s.world.Reach(markNamedLoss)
				return
			}
		case term.Timeline <= max(row.Timeline, o.whole):
		case facts.async && term.Loss != nil:
			s.world.Reach(markMayLose)
			return
		case !o.lostByDisk(facts, row):
		case !facts.waited:
			rule = ruleWait
		case term.Loss == nil:
			rule = ruleLoss
		default:
			s.excusef(excuseDisk, "%s was erased on %v, and %v did not vote in term %d", row.ID, o.erased[row.Record], facts.away, term.ID)
			return
		}
	}
	s.violatef(o.ruleOf(row, rule), "%s is primary without %s (%s), which %s acknowledged", node, row.ID, positionOf(row), row.Node)
}

// lostByDisk reports whether a disk fault erased the commit on a node that cast a vote, while a
// fault kept another member from voting.
func (o *oracle) lostByDisk(facts electionFacts, row pgmodel.Commit) bool {
	return facts.doubtful && len(facts.away) > 0 &&
		slices.ContainsFunc(o.erased[row.Record], func(m quorum.Member) bool { return slices.Contains(facts.voters, m) })
}

// forks is called when a commit is acknowledged. If the primary is the leader according to a
// restored store and has diverged from the acknowledged history, forks ends the run under a
// documented exception instead of failing it.
func (o *oracle) forks(row pgmodel.Commit) bool {
	s, cluster := o.sim, o.sim.servers.cluster
	if o.staleLeader[row.Node] && s.staleStore {
		o.stale[row.ID] = true
	}
	if len(o.stale) == 0 {
		return false
	}
	n := slices.IndexFunc(o.acked, func(earlier pgmodel.Commit) bool {
		return (o.stale[row.ID] || o.stale[earlier.ID]) && !cluster.Contains(row.Node, earlier)
	})
	if n >= 0 {
		s.forked = true
		s.excusef(excuseStore, "%s acknowledged %s and lacks %s, which %s acknowledged", row.Node, row.ID, o.acked[n].ID, o.acked[n].Node)
	}
	return n >= 0
}

// excusef records the first loss that falls under a documented exception. The run continues.
func (s *simulation) excusef(exception, format string, args ...any) {
	s.result.Excuse = cmp.Or(s.result.Excuse, exception+": "+fmt.Sprintf(format, args...))
}
