package ha

import (
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/internal/reach"
	"github.com/pghad/pghad/ha/record"
)

// preparePromises says whether this node may promise its primary not to vote, and stores on disk
// that it may have done so.
func (f *follower) preparePromises(v observation) {
	p, local := f.promiser, f.memory.State()
	state := v.records.Failover.Value
	f.aimAtPrimary(v, local)
	switch {
	case !v.server.IsStandby() || local.BelowFloor() || !f.followsPledged(v, local):
		p.Deny("this node follows no primary")
	case v.storeErr == nil && !f.disbelieves(v) && (state.ID != local.Pledge || state.Nonce != local.PledgeNonce || state.Phase != record.PhaseTaken):
		p.Deny(fmt.Sprintf("this node sees election %d (%s)", state.ID, state.Phase))
	// A primary that cannot reach the store does not learn that it should hand over.
	case v.storeErr == nil && !v.records.Leader.Held() && v.forgotten == "" && replacement(v.records, local.Pledge) != "":
		p.Deny("the standbys cannot reach the primary's server")
	default:
		p.Allow(f.self(), local.Pledge, local.PledgeNonce)
		if f.armPromises(v.storeErr != nil) {
			return
		}
	}
	if local.Promising > p.Brief() && v.storeErr == nil && p.Disarm() {
		f.setPromising(p.Brief())
	}
}

// aimAtPrimary tells the failure detector which primary to monitor. Without the store, the detector
// continues with the addresses that it has.
func (f *follower) aimAtPrimary(v observation, local LocalState) {
	if v.storeErr != nil || !v.server.IsStandby() {
		return
	}
	recorded, term := v.recorded(), v.records.Failover.Value
	primary := recorded.Primary.Node
	if primary == "" || primary == f.cfg.Name || term.Phase != record.PhaseTaken {
		f.primary.Aim(reach.Watched{})
		return
	}
	server, err := f.upstreamOf(v, primary)
	if err == nil {
		f.primaryServer = follow.Pointed{Term: term.ID, Node: primary, Upstream: server}
	}
	if f.primaryServer.Term != term.ID { // its address is gone with its session, and was never seen
		f.primary.Aim(reach.Watched{})
		return
	}
	said, _ := v.records.Member(primary)
	status := v.records.Status.Value
	watched := reach.Watched{
		Term: term.ID, Server: f.primaryServer.Upstream, Voters: recorded.R() - 1,
		Heartbeats: said.Silence > 0 && term.ID == local.Pledge && f.server.following.Term == term.ID && recorded.InD(f.self()),
		Doubted:    status.Term == term.ID && status.Stalled || !v.server.Streams(),
	}
	for _, h := range v.records.Members {
		if h.Name == primary || h.Name == f.cfg.Name {
			continue
		}
		if peer, err := f.upstreamOf(v, h.Name); err == nil {
			watched.Peers = append(watched.Peers, reach.Target{Node: h.Name, Server: peer})
		}
	}
	f.primary.Aim(watched)
}

// disbelieves reports whether the store shows less than this node remembers, and no
// open election. What such a store shows moves this node no more than one that is away
// does: it neither fences nor votes, hence it can promise what it could promise then.
func (f *follower) disbelieves(v observation) bool {
	state := v.records.Failover.Value
	return len(v.records.Errs) == 0 && !state.Open() && state.ID < f.memory.State().Pledge && v.forgotten != ""
}

// followsPledged reports whether the server follows the primary of this node's
// promised term. After a restart of the agent, while the store is away, that shows
// by the name under which it streams: a node streams from no primary of an older
// term, and a node that has voted does not stream.
func (f *follower) followsPledged(v observation, local LocalState) bool {
	if f.server.following.Term != 0 {
		return f.server.following.Term == local.Pledge
	}
	return v.storeErr != nil && local.Pledge > 0 && !local.PledgeOwn && v.server.Streams() && follow.StreamsAs(v.server, f.streamName())
}

// armPromises makes promises possible if there is trouble or a primary waits for one, and reports
// whether it had to. A reconcile step begins with it, before it asks a store that may hang: the
// primary that waits has little time left then.
func (f *follower) armPromises(trouble bool) bool {
	p, known := f.promiser, f.memory.State().Promising
	waiting, armed := p.Waiting()
	switch {
	case !armed && (waiting || trouble):
		f.setPromising(max(p.Longest(), known))
	case known < p.Brief() && f.memory.State().Pledge > 0:
		f.setPromising(p.Brief())
	default:
		return false
	}
	return true
}

func (f *follower) setPromising(longest time.Duration) {
	err := f.memory.Update(func(s *LocalState) { s.Promising = longest })
	f.tellUnsaved(err)
	if err == nil {
		f.promiser.Arm(longest)
	}
}
