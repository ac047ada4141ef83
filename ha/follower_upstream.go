package ha

import (
	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/internal/decide/cascade"
	"github.com/pghad/pghad/internal/stored"
)

// This file chooses the server that a replica streams from.

// streamsInTerm reports whether a node's record shows that it is streaming in the given term, on
// that term's timeline and with consistent data, and that it accepts connections.
func streamsInTerm(published stored.Member, term followedTerm) bool {
	promisedTerm := published.Pledge
	if promisedTerm != term.ID || published.Timeline != term.Timeline {
		return false
	}
	consistent := published.Floor == nil // a clone has reached its minimum recovery point
	return published.State == stateStreaming && consistent && !published.NoSessions
}

// cascades reports whether the node is configured to stream from another standby. Such a node
// leaves the quorum and therefore does not vote.
func (s Settings) cascades() bool { return s.Tags.ReplicateFrom != "" }

// barredFromLeading reports whether this node must not be chosen to take over the leadership. A
// cascading node can still win an election while it is a recorded member, because the other nodes
// may no longer be able to fetch the WAL that only it has.
func (s Settings) barredFromLeading() bool { return s.NoFailover || s.cascades() }

// chooseUpstream returns the node and server to stream from in a term. If the choice differs from
// the configured source, the result named why gives the reason. If the returned server is the zero
// value, the node must wait.
func (f *follower) chooseUpstream(records Records, term followedTerm, streams bool) (to follow.Target, why string, err error) {
	view := f.cascadeView(records, term, streams)
	plan := cascade.Decide(view)
	if source := &f.replica.Source; source.Usable != plan.Usable {
		source.Usable = plan.Usable
		source.Since = f.cfg.Clock.Now()
	}
	if f.cloneRequested(records) {
		plan = cascade.Plan{Upstream: term.Primary}
	}
	to = follow.Target{Term: term.ID, Node: plan.Upstream}
	if to.Node == "" {
		return to, plan.Why, nil
	}
	to.Upstream, err = f.upstreamOf(records, to.Node)
	if err != nil && view.Current == plan.Upstream && plan.Upstream != term.Primary {
		// The upstream's agent is down, but its server may still be running.
		to.Upstream = f.server.following.Upstream
		err = nil
		to.Upstream.Name = f.streamName()
	}
	return to, plan.Why, err
}

// cascadeView builds the input for cascade.Decide.
func (f *follower) cascadeView(records Records, term followedTerm, streams bool) cascade.View {
	now := f.cfg.Clock.Now()
	wanted := f.settings.Tags.ReplicateFrom
	source := &f.replica.Source
	if source.Name != wanted || source.Term != term.ID {
		*source = follow.Source{Name: wanted, Term: term.ID, Since: now}
	}
	if source.Refused != "" && now.Sub(source.At) >= f.cfg.Timing.RemovalDelay {
		source.Refused = ""
	}
	view := cascade.View{
		Self:       f.cfg.Name,
		Source:     wanted,
		Primary:    term.Primary,
		Refused:    source.Refused,
		Recorded:   f.isRecordedIn(records.Quorum.Value.Config),
		Incomplete: belowMinRecoveryPoint(f.memory.State()) || f.memory.State().Creating,
		Usable:     source.Usable,
		Stood:      now.Sub(source.Since),
		Delay:      f.cfg.Timing.RemovalDelay,
	}
	if f.server.following.Term == term.ID {
		view.Current = f.server.following.Node
		view.Dry = !streams
	}
	if wanted == "" {
		return view
	}
	for _, h := range records.Members {
		published := h.Value
		peer := cascade.Peer{
			Name: h.Name, Source: published.Tags.ReplicateFrom, Follows: published.Follows,
			Streams: streamsInTerm(published, term) && !published.Witness,
		}
		if peer.Follows == "" && published.Upstream != "" {
			peer.Follows = term.Primary // an older release, which can only follow the primary
		}
		view.Peers = append(view.Peers, peer)
	}
	return view
}
