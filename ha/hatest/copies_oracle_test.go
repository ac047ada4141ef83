package hatest

import (
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/stored"
)

// The rules of the simulation of two clusters, in addition to ruleLastCopy. Mutant patches refer to
// these names.
const (
	ruleStrayWrites  = "stray writes to the store"
	ruleStrayStops   = "stray disturbs a healthy cluster"
	ruleOwnCommits   = "cluster lost its own commit"
	ruleStreaming    = "different data shown as streaming"
	ruleNeedsNoHuman = "no recovery without an operator"
)

const (
	// longestPause is the longest time for which an undisturbed cluster may acknowledge no commit.
	// A single server event can take 3 s.
	longestPause = 12 * time.Second
	// longestMisreport is the longest time for which a diverged node may be shown as streaming.
	longestMisreport = 15 * time.Second
	// confirmationDelay is the time, in addition to the TTL, that a node of a standby cluster may
	// need to learn that WAL is committed.
	confirmationDelay = 5 * time.Second
)

// lastCopyDestroyed reports a violation unless the guarantee excludes the commit.
func (c *copies) lastCopyDestroyed(h *host, action string, row *ackedCommit) {
	n := c.node(h.name)
	if n.ordered || n.home.discardsCommits || c.mayLose(row) || n.unconfirmed > 0 && row.End > n.unconfirmed {
		return
	}
	// A standby cluster that cannot recognize a rebuilt source keeps a whole data directory instead.
	if n.unconfirmed > 0 && slices.ContainsFunc(n.home.nodes, func(m *siteNode) bool { return c.cluster.Retains(m.name, row.Commit) }) {
		return
	}
	c.violatef(ruleLastCopy, "%s of %s destroyed the last copy of %s (%s), which %s acknowledged", action, h.name, row.ID, positionOf(row.Commit), row.Node)
}

// mayLose reports whether async mode or an operator's decision permits the loss of a commit.
func (c *copies) mayLose(row *ackedCommit) bool {
	return c.released[row] || row.async && row.withinLag(copiesMaxLag)
}

// checkWrite checks a transaction that the store has applied. A stray, or the clone of a running
// node, may only announce its presence.
func (c *copies) checkWrite(host string, txn dcs.Txn) {
	n := c.node(host)
	if n == nil {
		return
	}
	for _, op := range txn.Then {
		for _, s := range c.sites {
			key, ok := s.relativeKey(op.Key)
			if ok && strings.HasPrefix(key, "strays/") {
				n.announced = n.agent
			}
			if !ok || strings.HasPrefix(key, "strays/") || s == n.home && strings.HasPrefix(key, "namesakes/") {
				continue
			}
			if (key == "leader" || key == "standby_leader") && !op.Delete {
				s.lockedBy = n
			}
			switch {
			// A clone that cannot reach its original finds out only when that node takes its record back.
			case n.original != nil && n.reconnect != nil && key == "members/"+n.node:
			case c.isStrayIn(n, s):
				c.violatef(ruleStrayWrites, "%s (node %s) wrote %s in the store of the %s cluster", n.name, n.node, key, s.name)
			// The other cluster has moved into this store, which was empty or never used. The copies must
			// still survive.
			case key == "history" && s.records.Quorum.Value.Version == 0 && (s == n.home && n.joined || s != n.home && s.term == 0 && !s.wiped):
				s.commits = nil
			case s != n.home && !n.joined:
				n.joined = true
				c.requireOperator(s, "a visitor could not tell the clusters apart")
				c.requireOperator(s.other, "a visitor could not tell the clusters apart")
			}
		}
	}
}

// isStrayIn reports whether a node must leave a cluster alone. A clone may take over the name of a
// node that has stopped, and only an agent that was already a stray can tell who owns an empty store.
func (c *copies) isStrayIn(n *siteNode, s *site) bool {
	if s.wiped && (n.announced == nil || n.announced != n.agent) {
		return false
	}
	if n.original != nil {
		return s == n.home && n.original.host.agent == n.original && n.original.Ctx.Err() == nil
	}
	return s != n.home && n.stray
}

// hasStray reports whether a stray or a clone uses the cluster's store.
func (c *copies) hasStray(s *site) bool {
	return slices.ContainsFunc(c.nodes, func(n *siteNode) bool { return n.site == s && n.Alive() && c.isStrayIn(n, s) })
}

// recognizesOtherCluster reports whether a node that is about to visit the other cluster has
// enough saved state to refuse its records.
func (c *copies) recognizesOtherCluster(n *siteNode) bool {
	other := n.home.other
	if n.confirmed == nil || other.records.Quorum.Value.Version == 0 || other.needsOperator != "" {
		return false // the other store may even contain this cluster's records
	}
	return !c.sameOrigin || !slices.ContainsFunc(other.nodes, func(m *siteNode) bool { return c.cluster.Contains(m.name, n.confirmed.Commit) })
}

// checkPeriodically runs the checks that need the records of the last poll.
func (c *copies) checkPeriodically() {
	for _, s := range c.sites {
		if s.undisturbed && c.hasStray(s) {
			c.checkUndisturbed(s)
		}
	}
	now := c.world.Now()
	for _, n := range c.nodes {
		server := n.server()
		n.held = append(n.held, heldSample{now, server.Held.LSN})
		if now-n.held[0].at > c.timing.TTL+confirmationDelay {
			n.held = n.held[1:]
		}
		if source := n.home.other.leader(); n.home.records.Follows() && source != nil {
			if serving := source.server(); serving.Writable && serving.Held.Timeline == server.Held.Timeline {
				n.longServed = n.heldBefore(c.timing.TTL - c.timing.Observe)
			}
		}
		switch {
		case server.Receiver == "" || !c.shownAsStreaming(n) || !c.diverges(n.name, server.Receiver):
			n.differsSince = 0
		case n.differsSince == 0:
			n.differsSince = now
		case now-n.differsSince > longestMisreport:
			c.violatef(ruleStreaming, "%s has been shown as streaming since %s, but has WAL that its upstream %s lacks", n.name, n.differsSince, server.Receiver)
		}
	}
}

func (c *copies) checkUndisturbed(s *site) {
	switch pause := c.world.Now() - s.lastAck; {
	case s.records.Follows(): // it has no terms, and its leader depends on the other cluster
	case s.records.Failover.Value.ID != s.term:
		c.violatef(ruleStrayStops, "the %s cluster went from term %d to term %d", s.name, s.term, s.records.Failover.Value.ID)
	case s.records.Leader.Created != s.token:
		c.violatef(ruleStrayStops, "the leader of the %s cluster lost its lock", s.name)
	case pause > longestPause:
		c.violatef(ruleStrayStops, "the %s cluster has acknowledged no commit for %s", s.name, pause)
	}
}

// shownAsStreaming reports whether a node's member record claims that its server is streaming.
func (c *copies) shownAsStreaming(n *siteNode) bool {
	member, ok := n.site.records.Member(n.node)
	address, _, err := member.Address()
	return ok && err == nil && n.Alive() && address == n.name && member.State == "streaming"
}

// diverges reports whether a host has WAL that another host lacks.
func (c *copies) diverges(host, upstream string) bool {
	own, other := c.cluster.Log(host), c.cluster.Log(upstream)
	return len(own) > len(other) || !slices.Equal(own, other[:len(own)])
}

// checkOwnCommits checks that the primary of a healthy cluster has the cluster's commits.
func (c *copies) checkOwnCommits(s *site) {
	primary := s.leader()
	s.commits = slices.DeleteFunc(s.commits, func(row *ackedCommit) bool {
		missing := !c.cluster.Contains(primary.name, row.Commit)
		if missing && !c.mayLose(row) && !c.failedBeforeServing(s, row) {
			c.violatef(ruleOwnCommits, "%s leads the %s cluster without %s (%s), which %s acknowledged", primary.name, s.name, row.ID, positionOf(row.Commit), row.Node)
		}
		return missing
	})
}

// failedBeforeServing reports whether a commit was inherited from the other cluster by a promotion whose
// primary was replaced before it acknowledged anything. See docs/standby.md.
func (c *copies) failedBeforeServing(s *site, inherited *ackedCommit) bool {
	history := s.records.History.Value
	first := slices.IndexFunc(history, func(t stored.Term) bool { return t.SwitchAt != 0 })
	if c.node(inherited.Node).home == s || first < 0 || first == len(history)-1 || history[0].Cause != stored.CausePromoted {
		return false
	}
	for _, row := range c.lastCopy.acked {
		if c.node(row.Node).home == s && positionOf(row.Commit).Timeline == history[first].Timeline {
			return false
		}
	}
	return true
}
