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
	// returnInterval is the minimum time between two returns to the first member, because a member
	// can answer probes and still be too slow for calls.
	returnInterval = 30 * time.Second
)

// reroute runs before each call. After the store has switched away from a member, reroute probes
// the other members and selects one that responds, instead of simply using the next endpoint. A
// call can fail on a healthy member because the etcd leader has died, and the next endpoint may be
// that dead leader, whose connection still appears to be open.
func (s *Store) reroute(ctx context.Context) {
	candidates := s.route.candidates(s.clock.Now())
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
			// If the probed member is not connected, the balancer sent the probe to another member.
			if err == nil && status.Leader != 0 && !status.IsLearner && pinned.current() == address {
				first.Do(func() { s.route.prefer(address, s.clock.Now()) })
				cancel()
			}
		})
	}
	probes.Wait()
}

// candidates returns the members to probe before the next call, or nil if no probe is needed.
func (r *route) candidates(now time.Time) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	left := r.left
	switch {
	case left != "":
		r.left, r.probed = "", now
		return slices.DeleteFunc(slices.Clone(r.known), func(address string) bool { return address == left })
	case r.preferFirst && len(r.known) > 1 && r.preferred != r.known[0] &&
		now.Sub(r.probed) >= probeInterval && now.Sub(r.returned) >= returnInterval:
		r.probed = now
		return r.known[:1]
	}
	return nil
}

func (r *route) current() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.preferred
}

// prefer switches to the member at address.
func (r *route) prefer(address string, now time.Time) {
	r.mu.Lock()
	changed := r.preferred != address
	r.preferred = address
	if changed && address == r.known[0] {
		r.returned = now
	}
	r.mu.Unlock()
	if changed {
		r.onSwitch()
	}
}
