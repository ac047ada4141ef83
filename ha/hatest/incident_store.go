package hatest

import "time"

// storeElection is roughly how long a replicated store is unresponsive after it loses its leader.
const storeElection = time.Second

// stallForElection makes the store unresponsive while it elects a new leader.
func (s *simulation) stallForElection(i Incident, _ *host) (undo func()) {
	w := s.world
	w.StoreStalledUntil = max(w.StoreStalledUntil, w.Now()+min(i.For, storeElection))
	return func() {}
}
