package ha

import (
	"slices"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// replicaState describes the local server for package follow.
func (f *follower) replicaState(v observation) follow.Replica {
	local := f.memory.State()
	r := follow.Replica{
		Server: v.server, Disk: v.disk, Before: f.server.following, PromisedTerm: local.Pledge, Inconsistent: local.BelowFloor(),
	}
	if end := v.records.Failover.Value.Handover; end != nil {
		r.End = &follow.End{From: end.From.Node, Own: end.From == f.self(), Position: end.Position}
	}
	return r
}

// view builds the decision input for following the leader of a term through the given upstream.
func (f *follower) view(v observation, term followedTerm, to follow.Pointed) follow.View {
	local, state, published := f.memory.State(), v.records.Failover.Value, v.records.Status.Value
	before, known := v.records.History.Value.Find(f.server.following.Term)
	view := follow.View{
		Replica: f.replicaState(v), Now: f.cfg.Clock.Now(), Timing: f.cfg.Timing, Data: v.data,
		Stateless: local.Incarnation == "" && v.data == role.DataPresent && !local.Creating, Untouched: f.dataUnchanged(v),
		Aside: f.aside(v, term.ID), Ordered: f.ordered(v), MinRecoveryPoint: local.Floor, DivergedTimeline: local.Strayed,
		Crashed: local.Crashed, Ahead: local.Ahead, Async: v.recorded().Mode == quorum.ModeAsync,
		Term: term.ID, Leader: term.Primary, Timeline: term.Timeline, SameTimeline: known && before.Timeline == term.Timeline,
		Promoted: term.SwitchAt != 0, Barred: local.Bars(term.ID, term.nonce),
		UpstreamNode: to.Node, Upstream: to.Upstream,
		Recorded: v.recorded().InD(f.self()), Counts: !f.settings.Relaxed && !f.settings.NoSync && !f.settings.cascades(),
		CommitsWait: f.commitsWait(v), ElectionOpen: state.Open(),
		Offers: f.offers(v, term), Published: pg.Position{Timeline: term.Timeline},
	}
	if local.Creating {
		view.Data = role.DataIncomplete
	}
	if local.Copying {
		view.MinRecoveryPoint = pg.Position{}
	}
	if published.Term == term.ID {
		view.Published.LSN = published.Flushed
	}
	if question := f.replica.Question; f.hasAsked(term) && published.Term == term.ID {
		view.MayDiscard, view.Beside = published.Spared[f.cfg.Name] == question, published.Beside[f.cfg.Name] == question
	}
	_, view.Checkable = f.cfg.Postgres.(StreamChecker)
	return view
}

// counts reports whether this node can count toward the quorum: it is streaming in the current
// term, has passed its minimum recovery point, and is not a cascading standby.
func (f *follower) counts(v observation) bool {
	return v.server.IsStandby() && v.server.Streams() && f.server.following.Term != 0 &&
		f.server.following.Term == v.records.Failover.Value.ID && !f.memory.State().BelowFloor() && !f.settings.cascades()
}

// othersCanAck reports whether enough other members are running to acknowledge commits. If so, a
// former primary delays the start of its server. On a shared host, the start would slow down the
// nodes that clients are waiting for.
func (f *follower) othersCanAck(v observation) bool {
	recorded, others := v.recorded(), 0
	for _, m := range recorded.Members {
		if m != f.self() && slices.Contains(v.records.Alive, m.Node) {
			others++
		}
	}
	return others >= recorded.K
}

// needed reports whether this node is a recorded member and commits are waiting for it.
func (f *follower) needed(v observation) bool {
	return v.recorded().InD(f.self()) && f.commitsWait(v)
}

// commitsWait reports whether fewer than k other members are streaming, according to the primary's
// published status.
func (f *follower) commitsWait(v observation) bool {
	recorded, published := v.recorded(), v.records.Status.Value
	if recorded.K == 0 {
		return false
	}
	others := 0
	for _, m := range recorded.Members {
		if m != f.self() && published.Term == v.records.Failover.Value.ID && published.Nodes[m.Node].Stream == stateStreaming {
			others++
		}
	}
	return others < recorded.K
}

// ordered reports whether a re-clone that an operator requested should proceed, even though the
// data is usable.
func (f *follower) ordered(v observation) bool {
	return f.replica.Copies.Renews(f.cfg.Clock.Now(), f.needed(v))
}

// aside describes the old data directory that is kept during a clone. The term is zero if there is
// no leader.
func (f *follower) aside(v observation, term uint64) rejoin.AsideView {
	local := f.memory.State()
	return rejoin.AsideView{Aside: local.Aside, Kept: v.server.Ended() && v.disk.Kept, Source: local.FloorTerm, Term: term}
}

// dataUnchanged reports whether a failed copy left the old data intact. The old data is recognized
// by its clean shutdown state, which a copy never has before its server has run.
func (f *follower) dataUnchanged(v observation) bool {
	return f.memory.State().Copying && v.data == role.DataIncomplete && v.server.Ended() && v.disk.Clean
}

// offers returns the nodes with the clonefrom tag, which can serve a clone instead of the primary.
func (f *follower) offers(v observation, term followedTerm) []rejoin.Source {
	var offers []rejoin.Source
	for _, h := range v.records.Members {
		if h.Value.Tags.CloneFrom && h.Name != f.cfg.Name && h.Name != term.Primary {
			offers = append(offers, rejoin.Source{
				Name: h.Name, Streams: streamsInTerm(h.Value, term),
				Holds: pg.Position{Timeline: h.Value.Timeline, LSN: max(h.Value.Received, h.Value.Replayed)},
			})
		}
	}
	return offers
}

// streamsInTerm reports whether a node's record shows that it is streaming in the given term, on
// that term's timeline, and with consistent data.
func streamsInTerm(published record.Member, term followedTerm) bool {
	return published.State == stateStreaming && published.Pledge == term.ID && published.Timeline == term.Timeline && published.Floor == nil
}

// leaderlessView builds the decision input for a cluster with no leader.
func (f *follower) leaderlessView(v observation, urgent bool) follow.Leaderless {
	state := v.records.Failover.Value
	// A primary that resigned because it was cut off from its members abstains for longer than an
	// election waits for a missing vote. Otherwise it would win with its unreplicated WAL and stall
	// again. The node stops abstaining when it follows a later term.
	local := f.memory.State()
	abstains := f.cfg.Clock.Since(f.isolatedAt) < 2*f.cfg.Timing.ElectionTimeout+f.cfg.Timing.TTL && local.Pledge <= local.Office.Term
	leaderlessView := follow.Leaderless{
		Replica: f.replicaState(v), LeaderSuspected: v.records.Leader.Held(), WasIsolated: abstains,
		Promised: f.promiser.Bound(), Data: v.data == role.DataPresent || f.memory.State().BelowFloor(), Aside: f.aside(v, 0),
		Own: state.Winner == f.self(), CanWait: urgent && f.othersCanAck(v),
	}
	if leaderlessView.Own || state.Phase == record.PhaseWon {
		leaderlessView.Winner = state.Winner.Node
	}
	return leaderlessView
}
