package hatest

import (
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
)

// promiseGiven is a member's promise not to vote, as received by the primary. Its times are in true
// simulation time, not on a host's clock.
type promiseGiven struct {
	by          quorum.Member
	host        string
	primary     string
	term        uint64
	sent, given time.Duration
	length      time.Duration
	ended       bool // the member is released from its promise, because the term's primary has stopped
	released    bool // the member has shortened its promises to length, and the term continues
}

// until returns the latest time at which a correct primary that relies only on this promise stops
// accepting writes.
func (p promiseGiven) until(drift float64) time.Duration {
	return p.sent + time.Duration(float64(p.length)*(1-drift)/(1+drift))
}

// shorten applies a release to the promises that it covers. A later promise is not among them.
func (p *promiseGiven) shorten(release promiseGiven) {
	if p.by == release.by && p.term == release.term && p.given <= release.given && p.sent < release.sent {
		p.length = min(p.length, release.given-p.sent+release.length)
	}
}

// promised records a promise or its release.
func (o *oracle) promised(p promiseGiven) {
	if p.released {
		o.releases = append(o.releases, p)
		for i := range o.promises {
			o.promises[i].shorten(p)
		}
		return
	}
	for _, release := range o.releases { // The reply can arrive after the release.
		p.shorten(release)
	}
	now, drift := o.sim.world.Now(), o.sim.timing.MaxDrift
	o.promises = slices.DeleteFunc(o.promises, func(old promiseGiven) bool {
		return old.until(drift) <= now || p.ended && old.by == p.by && old.term == p.term
	})
	// The reply to an earlier request can arrive after the member was released.
	if to := fmt.Sprint(p.by, p.term); p.ended {
		o.freed[to] = p.given
	} else if at, freed := o.freed[to]; !freed || p.given > at {
		o.promises = append(o.promises, p)
	}
}

// isPromised reports whether no other node can be elected, because enough members have promised not
// to vote or because every election needs the primary's vote.
func (o *oracle) isPromised(primary string) bool {
	now, recorded := o.sim.world.Now(), o.recorded
	given := 0
	for _, m := range recorded.Members {
		if slices.ContainsFunc(o.promises, func(p promiseGiven) bool {
			return p.primary == primary && p.by == m && p.until(o.sim.timing.MaxDrift) > now
		}) {
			given++
		}
	}
	needed := recorded.K
	if recorded.Mode == quorum.ModeAsync {
		needed = len(recorded.Members)
	}
	if needed == 0 { // an election needs every vote, including the primary's
		return o.sim.member(primary) == recorded.Primary
	}
	return given >= needed
}

// saved checks a write of a node's local state. A member must not join an open election while its
// promise not to vote is in effect, even after a restart of its agent. The member may follow a node
// that was elected without its vote or that the primary handed over to, because the term of the
// promise has then ended. A node whose disk was reverted is exempt because it has forgotten the
// promise; only synchronous replication protects commits in that case.
func (o *oracle) saved(h *host, before localstate.LocalState) {
	s := o.sim
	o.dirty = o.dirty || h.disk.BelowFloor() != before.BelowFloor()
	if o.unchecked && h.disk.Ahead && !before.Ahead { // its WAL can no longer be compared with the primary's
		s.destroyed[before.Member(h.name)] = true
	}
	now, pledge, state := s.world.Now(), h.disk.Pledge, s.records.Failover.Value
	if pledge <= before.Pledge || h.disk.Incarnation != before.Incarnation || h.rates > 0 || now < h.clockOKAt || s.destroyed[h.disk.Member(h.name)] {
		return
	}
	if pledge < state.ID || pledge == state.ID && state.Phase == stored.PhaseTaken {
		return
	}
	handsOver := func(to stored.FailoverState, primary string) bool {
		return to.ID == pledge && to.Handover != nil && to.Handover.From.Node == primary
	}
	for _, p := range o.promises {
		over := p.term < o.taken || handsOver(state, p.primary) || handsOver(o.handover, p.primary)
		if p.host == h.name && p.by == h.disk.Member(h.name) && pledge > p.term && now < p.until(s.timing.MaxDrift) && !over {
			s.violatef(rulePromise, "%s joined term %d despite its promise to %s in term %d, given at %s for %s",
				h.name, pledge, p.primary, p.term, p.given, p.length)
		}
	}
}
