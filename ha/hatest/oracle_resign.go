package hatest

import (
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
)

// ruleResign is violated if a healthy primary that is cut off from standbys releases the leader lock
// although no other node could be elected and commit. The primary must keep its role, so that it
// still serves reads and resumes commits as soon as the network heals.
const ruleResign = "primary resigns without a replacement"

// tenure is the state of the oracle for ruleResign.
type tenure struct {
	leader string
	since  time.Duration // when the leader last had a possible reason to resign
	polled time.Duration
	// secure is true if the leader has accepted writes after a settling time without such a reason.
	secure bool
}

// settlingTime returns how long a fault can still influence the leader after it has ended. It allows
// for the expiry of a failed node's records and for the leader's own timeouts.
func (p Plan) settlingTime() time.Duration { return 2*p.Timing.TTL + 2*p.Timing.Observe }

// hasReliableLeases reports whether only an incident can make a lease expire.
func (p Plan) hasReliableLeases() bool {
	return p.Network.Loss == 0 && p.Network.Tail <= p.Timing.Request/5 && p.SlowDown <= 3 && len(p.Own) == 0 && p.Next.TTL == 0
}

// mayUnseat reports whether an incident can give the leader a reason to resign, other than stalled
// replication. It returns false only for incidents that are known to be harmless to the leader.
func (s *simulation) mayUnseat(i Incident) bool {
	switch i.Verb {
	case "cut", "part":
		return slices.Contains(i.Args, storeHost) && slices.Contains(i.Args, s.leader())
	case "drop-large":
		return i.Args[0] == s.leader() && i.Args[1] == "store"
	case "postgres-cut", "peers-cut", "clients-cut", "replicatefrom":
		return false
	case "crash", "isolate", "dcs-cut", "kill-server", "kill-agent", "pause-host", "freeze", "slow-disk":
		return i.Args[0] == s.leader()
	default:
		return true
	}
}

func (s *simulation) restartTenure() {
	s.tenure = tenure{leader: s.leader(), since: s.world.Now(), polled: s.world.Now()}
}

// pollTenure calls trackTenure at most once per healthCheckInterval.
func (s *simulation) pollTenure() {
	if s.world.Now()-s.tenure.polled >= healthCheckInterval {
		s.trackTenure()
	}
}

// trackTenure records whether the leader currently has a possible reason to resign.
func (s *simulation) trackTenure() {
	t, now := &s.tenure, s.world.Now()
	t.polled = now
	operated := s.Healed || s.staleStore || s.records.Maintenance.On() || s.records.SwitchoverState.Value.Open()
	switch {
	case operated, !s.plan.hasReliableLeases(), s.records.Leader.Holder != t.leader, s.world.host(t.leader) == nil,
		slices.ContainsFunc(s.progress.active, func(i *Incident) bool { return s.mayUnseat(*i) }),
		s.mayBeReplaced(t.leader):
		s.restartTenure()
	case !t.secure && now-t.since >= s.plan.settlingTime():
		t.secure = serves(s.servers.cluster.Server(t.leader))
	}
}

// mayBeReplaced reports whether the other nodes may be able to elect a node that k standbys can
// reach while they are cut off from the primary. Where the model leaves room for doubt, it returns
// true.
func (s *simulation) mayBeReplaced(primary string) bool {
	running := slices.DeleteFunc(s.plan.nodeNames(), func(name string) bool { return name == primary || s.world.host(name).Down })
	recorded := s.records.Quorum.Value
	if len(running) < len(recorded.D())-recorded.K {
		return false
	}
	return slices.ContainsFunc(running, func(candidate string) bool {
		standbys := 0
		for _, name := range running {
			if name != candidate && s.mayBeCutOff(name, primary) && s.linked(name, candidate) && !s.cascades(name) {
				standbys++
			}
		}
		return standbys >= recorded.K && !s.mustNotWin(candidate)
	})
}

// mustNotWin reports whether a node is tagged nofailover.
func (s *simulation) mustNotWin(node string) bool {
	return s.appliesTags && slices.Contains(s.plan.NoFailover, node)
}

// cascades reports whether a node is tagged replicatefrom, and therefore never acknowledges commits.
func (s *simulation) cascades(node string) bool { return s.appliesTags && s.goal().sources[node] != "" }

// mayBeCutOff reports whether a fault may keep a node from reaching the primary's server.
func (s *simulation) mayBeCutOff(node, primary string) bool {
	return !s.linked(node, primary) || slices.ContainsFunc(s.progress.active, func(i *Incident) bool {
		h := s.hostOf(*i)
		return h != nil && i.Verb != "cut" && i.Verb != "part" && (h.name == node || h.name == primary)
	})
}

// checkResignation enforces ruleResign for a transaction that the store applies.
func (s *simulation) checkResignation(host string, txn dcs.Txn) {
	if !slices.ContainsFunc(txn.Then, func(op dcs.Op) bool { return op.Key == s.keys.Leader() && op.Delete }) {
		return
	}
	s.trackTenure()
	cutOff := func(name string) bool { return name != host && s.mayBeCutOff(name, host) }
	if s.tenure.secure && s.tenure.leader == host && slices.ContainsFunc(s.plan.nodeNames(), cutOff) {
		s.violatef(ruleResign, "%s released the leader lock, but no eligible node could commit instead (k = %d, nofailover %v)",
			host, s.records.Quorum.Value.K, s.plan.NoFailover)
	}
}
