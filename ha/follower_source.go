package ha

import (
	"slices"

	"github.com/pghad/pghad/ha/cascade"
	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/internal/reach"
)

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
func (f *follower) chooseUpstream(v observation, term followedTerm) (to follow.Pointed, why string, err error) {
	view := f.cascade(v, term)
	plan := cascade.Decide(view)
	if source := &f.replica.Source; source.Usable != plan.Usable {
		source.Usable, source.Since = plan.Usable, f.cfg.Clock.Now()
	}
	if f.ordered(v) {
		plan = cascade.Plan{Upstream: term.Primary}
	}
	to = follow.Pointed{Term: term.ID, Node: plan.Upstream}
	if to.Node == "" {
		return to, plan.Why, nil
	}
	to.Upstream, err = f.upstreamOf(v, to.Node)
	if err != nil && view.Current == plan.Upstream && plan.Upstream != term.Primary {
		// The upstream's agent is down, but its server may still be running.
		to.Upstream, err = f.server.following.Upstream, nil
		to.Upstream.Name = f.streamName()
	}
	return to, plan.Why, err
}

// cascade builds the input for cascade.Decide.
func (f *follower) cascade(v observation, term followedTerm) cascade.View {
	now, wanted, source := f.cfg.Clock.Now(), f.settings.Tags.ReplicateFrom, &f.replica.Source
	if source.Name != wanted || source.Term != term.ID {
		*source = follow.Source{Name: wanted, Term: term.ID, Since: now}
	}
	if source.Refused != "" && now.Sub(source.At) >= f.cfg.Timing.RemovalDelay {
		source.Refused = ""
	}
	view := cascade.View{
		Self: f.cfg.Name, Source: wanted, Primary: term.Primary, Refused: source.Refused,
		Recorded: v.recorded().InD(f.self()), Incomplete: f.memory.State().BelowFloor() || f.memory.State().Creating,
		Usable: source.Usable, Stood: now.Sub(source.Since), Delay: f.cfg.Timing.RemovalDelay,
	}
	if f.server.following.Term == term.ID {
		view.Current, view.Dry = f.server.following.Node, !v.server.Streams()
	}
	if wanted == "" {
		return view
	}
	for _, h := range v.records.Members {
		published := h.Value
		peer := cascade.Peer{
			Name: h.Name, Source: published.Tags.ReplicateFrom, Follows: published.Follows,
			Streams: streamsInTerm(published, term),
		}
		if peer.Follows == "" && published.Upstream != "" {
			peer.Follows = term.Primary // an older release, which can only follow the primary
		}
		view.Peers = append(view.Peers, peer)
	}
	return view
}

// targets returns the running servers that this node may have to follow in the future.
func (f *follower) targets(v observation, term followedTerm) []reach.Target {
	var targets []reach.Target
	for _, h := range v.records.Members {
		primary := h.Name == term.Primary
		if h.Name == f.cfg.Name || !slices.Contains(v.records.Alive, h.Name) || !primary && h.Value.State != stateStreaming {
			continue
		}
		if up, err := f.upstreamOf(v, h.Name); err == nil {
			targets = append(targets, reach.Target{Node: h.Name, Server: up, Primary: primary})
		}
	}
	return targets
}
