package hatest

import (
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/stored"
)

// storeElection is roughly how long a replicated store is unresponsive after it loses its leader.
const storeElection = time.Second

// stallForElection makes the store unresponsive while it elects a new leader.
func (s *simulation) stallForElection(i Incident, _ *host) (undo func()) {
	w := s.world
	w.StoreStalledUntil = max(w.StoreStalledUntil, w.Now()+min(i.For, storeElection))
	return func() {}
}

// memberShutdown is roughly how long a server of an embedded store outlives its node.
const memberShutdown = 300 * time.Millisecond

// trackEmbeddedStore makes the store unavailable while at most half of the agents are running.
func (s *simulation) trackEmbeddedStore() {
	running := 0
	for _, name := range s.plan.nodeNames() {
		if s.world.host(name).Alive() {
			running++
		}
	}
	if running > s.plan.Nodes/2 {
		s.storeLastsUntil = s.world.Now() + memberShutdown
	}
	hasMajority := s.world.Now() < s.storeLastsUntil
	switch {
	case !hasMajority && s.endStoreOutage == nil:
		s.endStoreOutage = genericFault(s, Incident{Verb: "dcs-down"}, nil)
	case hasMajority && s.endStoreOutage != nil:
		s.endStoreOutage()
		s.endStoreOutage = nil
	}
}

// repairStore implements "dcs-repair NODE". An operator restarts the store from that node's member,
// which has only the records of the last "dcs-copy", and declares the hosts that are down lost.
func (s *simulation) repairStore(survivor *host) (undo func()) {
	repair := stored.Repair{Format: stored.Format, Node: survivor.name}
	for _, h := range s.world.machines() {
		if h.Down {
			repair.Lost = append(repair.Lost, h.name)
		}
	}
	s.oracle.knowsOfLostTerms = true
	declaration := dcs.KV{Key: s.keys.Repair(survivor.name), Value: stored.Encode(repair)}
	return s.replaceStore(append(slices.Clone(s.copied), declaration))
}
