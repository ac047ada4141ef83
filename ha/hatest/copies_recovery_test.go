package hatest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// recoveryLimit is how long the clusters get to recover, before and after each intervention.
	recoveryLimit = 90 * time.Second
	// stablePeriod is how long the clusters must stay healthy. It is long enough for every node to
	// learn which commits preceded the period.
	stablePeriod = 6 * time.Second
)

// requireOperator waives the liveness check of a cluster until it is healthy again.
func (c *copies) requireOperator(s *site, reason string) {
	if s.undisturbed = false; s.needsOperator == "" {
		s.needsOperator = reason
		c.world.Printf("=== the %s cluster may need an operator: %s", s.name, reason)
	}
}

// settle ends all trouble and requires both clusters to become healthy. The product acts first. An
// operator then repairs only the nodes that cannot rejoin by design; see needsRepair.
func (c *copies) settle([]string) {
	c.removeClone()
	for _, s := range c.sites {
		c.reconnect([]string{s.name})
		c.returnNodes([]string{s.name})
		c.startNodes([]string{s.name})
		if s.records.Maintenance.On() {
			c.setMaintenance([]string{s.name, "off"})
		}
	}
	c.promoteIfNoPrimary()
	const rounds = 4 // a standby leader and its replicas may each need a re-clone and a reset
	for round := 0; !c.awaitHealth() && round < rounds; round++ {
		if !c.repairNodes() {
			break
		}
	}
	for _, s := range c.sites {
		c.judge(s)
	}
}

// awaitHealth reports whether both clusters became healthy and stayed so.
func (c *copies) awaitHealth() bool {
	since := c.world.Now()
	return c.runUntil(recoveryLimit, func() bool {
		if c.healthProblem(c.sites[0]) != "" || c.healthProblem(c.sites[1]) != "" {
			since = c.world.Now()
		}
		return c.world.Now()-since >= stablePeriod
	})
}

// judge checks a cluster at the end of "settle", and resets the facts about it if it is healthy.
func (c *copies) judge(s *site) {
	if !s.exists {
		return
	}
	problem := c.healthProblem(s)
	if problem != "" && c.runUntil(longestPause, func() bool { return c.healthProblem(s) == "" }) {
		problem = ""
	}
	if problem != "" {
		waiver := s.needsOperator
		if s.records.Follows() {
			waiver = cmp.Or(waiver, s.other.needsOperator)
		}
		if waiver == "" {
			c.violatef(ruleNeedsNoHuman, "the %s cluster did not recover: %s", s.name, problem)
		}
		c.result.Reached["unhealthy: "+cmp.Or(waiver, "violation")]++
		c.requireOperator(s, "it did not recover earlier")
		return
	}
	if !s.records.Follows() {
		c.checkOwnCommits(s)
	}
	s.undisturbed, s.term, s.token = true, s.records.Failover.Value.ID, s.records.Leader.Created
	s.wiped, s.lostWAL, s.needsOperator = false, false, ""
	for _, n := range s.nodes {
		n.confirmed = c.confirmedCommit(n)
		n.joined, n.stateless, n.recycled, n.ordered, n.unconfirmed = false, false, false, false, 0
	}
}

// confirmedCommit returns a commit that a healthy node has held for most of stablePeriod and that
// is beyond the lag limit of async mode, or nil.
func (c *copies) confirmedCommit(n *siteNode) *ackedCommit {
	held := n.heldBefore(stablePeriod)
	for _, row := range slices.Backward(c.writingSite(n.home).commits) {
		end := row.End
		if row.async {
			end += copiesMaxLag
		}
		if end <= held && c.cluster.Contains(n.name, row.Commit) {
			return row
		}
	}
	return nil
}

// writingSite returns the cluster whose primary writes the WAL that the given cluster should have.
func (c *copies) writingSite(s *site) *site {
	if s.records.Follows() {
		return s.other
	}
	return s
}

// healthProblem returns the reason why a cluster is not healthy, or "" if it is healthy or does not
// exist yet.
func (c *copies) healthProblem(s *site) string {
	if !s.exists {
		return ""
	}
	leader, primary := s.leader(), c.writingSite(s).leader()
	switch {
	case leader == nil || leader.home != s || leader == c.spare:
		return "none of its nodes holds the leader lock"
	case primary == nil || !primary.server().Writable || c.world.Now()-c.writingSite(s).lastAck > longestPause/2:
		return "no primary acknowledges commits"
	case s.records.SwitchoverState.Value.Open() || s.records.Maintenance.On():
		return "a switchover or maintenance mode has not ended"
	}
	for _, n := range s.nodes {
		upstream := leader
		if n == leader {
			upstream = primary
		}
		if problem := c.replicaProblem(n, upstream); problem != "" {
			member, _ := s.records.Member(n.node)
			return fmt.Sprintf("%s %s; it reports %q", n.name, problem, member.Why)
		}
	}
	members := len(s.nodes) - 1
	if c.plan.Mode == quorum.ModeSync {
		members = 1
	}
	if recorded := s.records.Quorum.Value; !s.records.Follows() && len(recorded.Members) != members {
		return fmt.Sprintf("the quorum is incomplete: %v", recorded.Config)
	}
	return ""
}

func (c *copies) replicaProblem(n, upstream *siteNode) string {
	if n == upstream {
		return ""
	}
	switch server := n.server(); {
	case server.Receiver != upstream.name:
		return fmt.Sprintf("streams from %q instead of %s", server.Receiver, upstream.name)
	case !server.GateOpen || !c.shownAsStreaming(n):
		return "does not serve as a replica"
	case server.Held.LSN+copiesSegmentSize < upstream.server().Held.LSN:
		return "does not catch up with " + upstream.name
	case c.diverges(n.name, upstream.name):
		return "has WAL that " + upstream.name + " lacks"
	}
	return ""
}

// repairNodes re-clones the nodes that need it, and resets those for which that has not helped. It
// reports whether there was such a node.
func (c *copies) repairNodes() (repaired bool) {
	if c.repeatAdoption() {
		return true
	}
	for _, s := range c.sites {
		primary := c.writingSite(s).leader()
		if primary == nil || !primary.server().Writable {
			continue
		}
		for _, n := range s.nodes {
			reason := c.needsRepair(n, primary)
			if reason == "" {
				continue
			}
			repaired = true
			c.world.Printf("=== operator repairs %s: %s", n.name, reason)
			c.result.Reached["intervention: "+reason]++
			again := n.ordered
			if n.ordered = true; again || !c.reinitialize(n) {
				c.result.Reached["intervention: reset"]++
				n.eraseDisk()
				n.start()
			}
		}
	}
	return repaired
}

// repeatAdoption erases the state of the former standalone server if its agent first ran with the
// other cluster's store and has not created its own cluster since. It reports whether it did so.
func (c *copies) repeatAdoption() bool {
	first := c.sites[0]
	if !c.misadopted || first.records.Quorum.Value.Version > 0 {
		return false
	}
	c.world.Printf("=== operator repeats the adoption")
	c.result.Reached["intervention: the adopted server first used the wrong store"]++
	c.misadopted = false
	c.stopAgents(first, first.nodes[:1])
	first.nodes[0].eraseState()
	c.operateServer(first.nodes[0], shutDownAsPrimary)
	first.nodes[0].start()
	return true
}

// needsRepair returns the reason why a node cannot follow the primary without an operator, or "".
func (c *copies) needsRepair(n, primary *siteNode) string {
	upstream := n.server().Receiver
	if n == primary || !n.enabled || upstream != "" && c.shownAsStreaming(n) && !c.diverges(n.name, primary.name) {
		return ""
	}
	doubtful := slices.ContainsFunc(n.home.records.History.Value, func(t stored.Term) bool {
		return t.ID > n.home.term && t.Loss != nil && len(t.Loss.Doubtful) > 0
	})
	switch diverges := c.diverges(n.name, primary.name); {
	case n.joined:
		return "the node joined the other cluster"
	case n.stateless && (n.recycled || diverges):
		return "the node lost its state, and the primary may lack its WAL"
	case diverges && primary.home.lostWAL:
		return "the node has WAL that was damaged on the primary"
	case diverges && doubtful:
		return "the node missed an election that may have lost commits"
	}
	for _, row := range c.cluster.Ledger() {
		switch acked := c.lastCopy.acked[row.Record]; {
		case !c.cluster.Contains(n.name, row) || c.cluster.Contains(primary.name, row):
		case acked != nil && !c.mayLose(acked):
			return "the node has commits that the primary lacks"
		case n.home.records.Follows() && row.End <= n.longServed && !c.released[acked]:
			return "the source lost WAL that it had served for a TTL"
		}
	}
	return ""
}

// reinitialize orders a node's agent to re-clone its data, and reports whether the agent agreed.
func (c *copies) reinitialize(n *siteNode) bool {
	a := n.agent
	if !n.Alive() || a.obeys == nil {
		return false
	}
	return c.operate(n.home, func(context.Context, *console) error {
		ctx, cancel := timectx.With(a.Ctx, a.Clock, operatorTimeout, "waiting for a re-clone")
		defer cancel()
		return a.obeys.Reinitialize(ctx, ha.ReinitializeRequest{})
	})
}
