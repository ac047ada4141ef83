package hatest

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"
)

// forgets reports whether the plan can make a node or the store lose its state.
func (p *Plan) forgets() bool {
	return slices.ContainsFunc(p.Incidents, func(i Incident) bool {
		return slices.Contains([]string{"lose-disk", "lose-state", "namesake", "set-back", "dcs-wipe", "dcs-restore"}, i.Verb)
	})
}

// drawRestores wipes the store, or restores an old copy of it, in some plans. An operator rebuilds
// the records later, at the latest after all faults are healed. All nodes must survive with their
// local state, because a bootstrap node without state would treat an empty store as a new cluster.
func drawRestores(p *Plan, r *rand.Rand) {
	if r.IntN(4) > 0 || p.forgets() || len(p.Core)+len(p.Expect) > 0 || p.Leaves != "" {
		return
	}
	at := warmUp + time.Duration(r.Int64N(int64(20*time.Second)))
	do := func(verb string) {
		p.Incidents = append(p.Incidents, Incident{At: at.Round(time.Millisecond), Verb: verb})
	}
	if r.IntN(2) == 0 {
		do("dcs-wipe")
	} else {
		do("dcs-copy")
		at += time.Duration(r.Int64N(int64(4 * p.Timing.TTL)))
		do("dcs-restore")
	}
	if r.IntN(3) > 0 {
		at += time.Duration(r.Int64N(int64(4 * p.Timing.TTL)))
		do("rebuild-records")
	}
}

// drawOverrides crashes the primary together with enough replicas that the remaining nodes may be
// unable to elect a leader. An operator then requests a failover, and permits data loss only if all
// missing nodes are really down.
func drawOverrides(p *Plan, r *rand.Rand) {
	if r.IntN(6) > 0 || p.Nodes < 3 || p.Budget || len(p.Core)+len(p.Expect) > 0 || p.Leaves != "" {
		return
	}
	at := warmUp + time.Duration(r.Int64N(int64(20*time.Second)))
	lasts := 3*p.Timing.TTL + 2*p.Timing.ElectionTimeout + 20*time.Second
	crash := func(who string) {
		p.Incidents = append(p.Incidents, Incident{At: at.Round(time.Millisecond), Verb: "crash", Args: []string{who}, For: lasts})
		at += time.Millisecond
	}
	for n := range 1 + r.IntN(p.Nodes-2) {
		crash("replica" + strconv.Itoa(2+n))
	}
	crash("leader")
	at += p.Timing.TTL + time.Duration(r.Int64N(int64(p.Timing.TTL+20*time.Second)))
	p.Incidents = append(p.Incidents, Incident{
		At: at.Round(time.Millisecond), Verb: "failover", Args: []string{pick(r, "best", "best", "replica1"), pick(r, "safe", "lossy", "lossy")},
	})
}

// drawServerRequests adds restart and re-clone requests to a fifth of the plans.
func drawServerRequests(p *Plan, r *rand.Rand) {
	if r.IntN(5) > 0 || len(p.Expect) > 0 {
		return
	}
	for range 1 + r.IntN(4) {
		at := warmUp + time.Duration(r.Int64N(int64(max(p.Length-warmUp, time.Second))))
		p.Incidents = append(p.Incidents, Incident{
			At: at.Round(time.Millisecond), Verb: pick(r, "restart", "restart", "reinit"), Args: []string{pick(r, "leader", "replica1", "replica2")},
		})
	}
}
