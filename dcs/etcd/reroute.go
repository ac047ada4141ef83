package etcd

import (
	"context"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// probeTimeout limits the search for a responsive member, which delays one call.
	probeTimeout = 250 * time.Millisecond
	// probeInterval is how often a store with Config.PreferFirst probes the first member while it uses
	// another. It is short, because until then the failure of that other host costs a call's timeout.
	probeInterval = 2 * time.Second
	// returnInterval is the minimum time between two returns to the first member in one Raft term,
	// because a member can answer probes and still be too slow for calls. A new term lifts the limit,
	// because calls fail on healthy members during an etcd election.
	returnInterval = 30 * time.Second
)

// reroute runs before each call. After the store has switched away from a member, reroute probes
// the other members and selects one that responds, instead of simply using the next endpoint. A
// call can fail on a healthy member because the etcd leader has died, and the next endpoint may be
// that dead leader, whose connection still appears to be open.
func (s *Store) reroute(ctx context.Context) {
	candidates, returning := s.route.candidates(s.clock.Now())
	if len(candidates) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var probes sync.WaitGroup
	var first sync.Once
	for _, address := range candidates {
		probes.Go(func() {
			pinned := &route{preferred: address, onSwitch: func() {}}
			status, err := pb.NewMaintenanceClient(s.client.ActiveConnection()).Status(pinned.with(ctx), &pb.StatusRequest{})
			if err != nil || status.Leader == 0 || status.IsLearner {
				return
			}
			// If the probed member is not connected, the balancer sent the probe to another member.
			if pinned.current() != address {
				return
			}
			if !returning || s.route.mayReturn(s.clock.Now(), status.RaftTerm) {
				first.Do(func() { s.route.prefer(address, s.clock.Now(), status.RaftTerm) })
				cancel()
			}
		})
	}
	probes.Wait()
}

// candidates returns the members to probe before the next call, or nil if no probe is needed. It
// also reports whether the probe is an attempt to return from a working member to the first one.
func (r *route) candidates(now time.Time) (members []string, returning bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	left := r.left
	awayFromFirst := len(r.known) > 1 && r.preferred != r.known[0]
	switch {
	case left != "":
		r.left = ""
		r.probed = now
		return slices.DeleteFunc(slices.Clone(r.known), func(address string) bool { return address == left }), false
	case r.preferFirst && awayFromFirst && now.Sub(r.probed) >= probeInterval:
		r.probed = now
		return r.known[:1], true
	}
	return nil, false
}

// mayReturn applies returnInterval.
func (r *route) mayReturn(now time.Time, term uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return term != r.returnedIn || now.Sub(r.returned) >= returnInterval
}

func (r *route) current() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.preferred
}

// prefer switches to the member at address, which has reported the given Raft term.
func (r *route) prefer(address string, now time.Time, term uint64) {
	r.mu.Lock()
	changed := r.preferred != address
	r.preferred = address
	if changed && address == r.known[0] {
		r.returned = now
		r.returnedIn = term
	}
	r.mu.Unlock()
	if changed {
		r.onSwitch()
	}
}
