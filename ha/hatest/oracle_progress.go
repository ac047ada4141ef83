package hatest

import (
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// ruleProgress is violated if writes do not resume while faults persist, although a healthy and
// connected set of nodes could serve without the faulty ones.
const ruleProgress = "no writes although healthy nodes could serve"

// progress is the state of the oracle for ruleProgress.
type progress struct {
	active  []*Incident   // incidents that have not ended, with their targets resolved
	since   time.Duration // start of the period in which the faults are unchanged and some nodes could serve
	checked time.Duration
	// healthy is true if the cluster has had no problem and no fault for a TTL. single
	// is true while the only fault is one that hit such a cluster.
	healthy, single bool
	troubled        time.Duration // when the cluster last had a problem or a fault
	polled          time.Duration
}

// progressBound returns how long the cluster may take to resume writes under an unchanging set of
// faults that began in any state. It is the sum of the waits in docs/protocol.md that can follow each
// other: a lease (TTL), a former primary's abstention (twice TTL + ElectionTimeout), an election, and
// the removal of a member.
func (p Plan) progressBound() time.Duration {
	t := p.slowest()
	return time.Duration(float64(3*t.TTL+3*t.ElectionTimeout+t.RemovalDelay+3*p.Retry) * (1 + p.SlowDown/10))
}

// promptBound returns how long one fault may interrupt the writes of a healthy cluster, as stated in
// docs/failover.md. The rest allows for a standby's retry interval, for slow servers, and for the
// model's rare delays.
func (p Plan) promptBound(losesWAL bool) time.Duration {
	t := p.slowest()
	wait := t.TTL + t.ElectionTimeout
	if losesWAL {
		wait = max(wait, t.TTL/2+6*t.Observe)
	}
	return time.Duration(float64(wait+p.Retry)*(1+p.SlowDown/10)) + 3*time.Second
}

// trackIncident records an incident as active. It returns a wrapper around the undo function that
// also records the end of the incident.
func (s *simulation) trackIncident(i Incident, undo func()) func() {
	p := &s.progress
	if i.Verb == "load" || i.Verb == "savepoints" { // not a fault
		s.restartTenure()
		return undo
	}
	p.since, p.single, p.healthy, p.troubled = s.world.Now(), p.healthy, false, s.world.Now()
	if s.mayUnseat(i) {
		s.restartTenure()
	}
	if kinds[i.Verb].lasts == untracked || i.isManual() && i.Verb != "manual-stop" {
		return undo
	}
	p.active = append(p.active, &i)
	s.trackTenure()
	return func() {
		p.active = slices.DeleteFunc(p.active, func(other *Incident) bool { return other == &i })
		p.since, p.single, p.troubled = s.world.Now(), false, s.world.Now()
		undo()
		s.trackTenure()
	}
}

// checkProgress enforces ruleProgress. It evaluates the cluster at most once per simulated second,
// and only while no commit is acknowledged.
func (s *simulation) checkProgress() {
	p, now := &s.progress, s.world.Now()
	s.trackHealth()
	if s.Healed || now-max(p.checked, s.oracle.lastAck) < time.Second {
		return
	}
	p.checked = now
	able, bound := s.ableNodes(), s.plan.progressBound()
	if p.single {
		bound = s.plan.promptBound(slices.ContainsFunc(p.active, func(i *Incident) bool { return i.Verb == "drop-large" }))
		if slices.ContainsFunc(p.active, func(i *Incident) bool { return i.Verb == "drop-large" && i.Args[1] == "store" }) {
			bound += s.plan.Timing.TTL
		}
	}
	if able == nil || s.servers.working() { // the bounds exclude the time that PostgreSQL itself needs
		p.since = now
	} else if idle := now - max(p.since, s.oracle.lastAck); idle > bound {
		s.violatef(ruleProgress, "%v could have served for %s: %s", able, idle.Round(time.Second), s.healthProblem())
	}
}

// trackHealth determines once per second whether a fault would hit a healthy cluster.
func (s *simulation) trackHealth() {
	p, now := &s.progress, s.world.Now()
	if now-p.polled < time.Second {
		return
	}
	p.polled = now
	if len(p.active) > 0 || !s.plan.hasReliableLeases() || s.healthProblem() != "" {
		p.troubled = now
	}
	if p.healthy = now-p.troubled >= s.plan.Timing.TTL; p.healthy {
		p.single = false
	}
}

// instantaneous lists the incidents that remain active until the end of a plan, but whose effect is
// either over at once or is checked directly.
var instantaneous = []string{
	"wall", "kill-guard", "forget", "recycle", "empty-setting", "lose-history", "damage",
	"dcs-untrue", "dcs-wipe", "dcs-restore", "dcs-relapse", "dcs-kill-member", "dcs-freeze-member",
}

// ableNodes returns healthy, mutually connected nodes that can elect a primary and commit, or nil.
func (s *simulation) ableNodes() []string {
	if s.staleStore || s.records.Maintenance.On() || s.plan.Interval > 0 || s.plan.manual {
		return nil
	}
	var healthy []string
	preserved := s.preservedNodes() // they wait for an operator by design
	for _, h := range s.world.machines() {
		if h.Alive() && s.linked(h.name, storeHost) && !s.isCorrupt(s.member(h.name)) && !h.disk.Ahead && !slices.Contains(preserved, h.name) {
			healthy = append(healthy, h.name)
		}
	}
	for _, i := range s.progress.active {
		switch h := s.hostOf(*i); {
		case i.Verb == "cut", i.Verb == "part", i.Verb == "ring": // see linked
		case slices.Contains(instantaneous, i.Verb):
		case h == nil, i.Verb == "clients-cut": // the store is affected, or only clients can notice
			return nil
		default:
			healthy = slices.DeleteFunc(healthy, func(name string) bool { return name == h.name })
		}
	}
	if s.historyLostByLeader() != 0 { // no other node can start to stream from it
		healthy = slices.DeleteFunc(healthy, func(name string) bool { return name == s.leader() })
	}
	for subset := 1; subset < 1<<len(healthy); subset++ {
		var nodes []string
		for n, name := range healthy {
			if subset>>n&1 == 1 {
				nodes = append(nodes, name)
			}
		}
		if s.canServe(nodes) {
			return nodes
		}
	}
	return nil
}

// linked reports whether two hosts reach each other in both directions.
func (s *simulation) linked(a, b string) bool {
	return s.world.Reachable(a, b) && s.world.Reachable(b, a)
}

// blocksCandidate reports whether a voter that is tagged nofailover is ahead of a candidate that
// cannot catch up from it, for example because it has diverged. The election then waits.
func (s *simulation) blocksCandidate(voter, candidate string) bool {
	cluster := s.servers.cluster
	if !slices.Contains(s.plan.NoFailover, voter) || cluster.Server(voter).Held.Compare(cluster.Server(candidate).Held) <= 0 {
		return false
	}
	log, own := cluster.Log(voter), cluster.Log(candidate)
	return s.lacksWALFor(voter, candidate) || s.withholdsWAL(voter) || len(own) > len(log) || !slices.Equal(own, log[:len(own)])
}

// withholdsWAL reports whether a node accepts no connections, and no other running node could supply
// its newest WAL. A candidate cannot catch up then, which is a documented limit.
func (s *simulation) withholdsWAL(voter string) bool {
	own := s.servers.cluster.Server(voter)
	if own.RoleLocked { // only a primary can repair the role, and every copy of that WAL has the change
		return true
	}
	return own.NoSessions && !slices.ContainsFunc(s.plan.nodeNames(), func(name string) bool {
		other := s.servers.cluster.Server(name)
		return other.Role == pg.RoleStandby && !other.NoSessions && other.Held == own.Held && s.records.Quorum.Value.InD(s.member(name))
	})
}

// canServe reports whether the nodes are connected, hold enough recorded copies for an election, and
// are enough to acknowledge commits. Nodes that are tagged nofailover count as voters and standbys
// if the agents apply the tag.
func (s *simulation) canServe(nodes []string) bool {
	recorded, votes, hasPrimary, hasCandidate := s.records.Quorum.Value, 0, false, false
	for n, name := range nodes {
		unlinked := func(other string) bool { return !s.linked(name, other) }
		mayWin := !slices.Contains(s.plan.NoFailover, name)
		if slices.ContainsFunc(nodes[:n], unlinked) || !mayWin && !s.appliesTags || s.goal().sources[name] != "" {
			return false
		}
		local := s.world.host(name).disk
		if member := s.member(name); recorded.InD(member) && !local.BelowFloor() && (local.Doubt == "" || len(nodes) > 1) {
			votes++
			hasCandidate = hasCandidate || mayWin && !slices.ContainsFunc(nodes, func(other string) bool { return s.blocksCandidate(other, name) })
			hasPrimary = hasPrimary || member == recorded.Primary && local.Doubt == "" && mayWin
		}
	}
	if recorded.K == 0 || recorded.Mode == quorum.ModeAsync {
		return hasPrimary
	}
	return len(nodes) > recorded.K && (hasPrimary || hasCandidate && votes >= max(recorded.R(), 2))
}
