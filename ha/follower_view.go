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

// standing is the server as the decisions of package follow see it.
func (f *follower) standing(v observation) follow.Replica {
	local := f.memory.State()
	r := follow.Replica{
		Server: v.server, Disk: v.disk, Before: f.server.following, Pledge: local.Pledge, BelowFloor: local.BelowFloor(),
	}
	if end := v.records.Failover.Value.Handover; end != nil {
		r.End = &follow.End{From: end.From.Node, Own: end.From == f.self(), Position: end.Position}
	}
	return r
}

// view is that, with the leader of a term and where the node is to stream from in it.
func (f *follower) view(v observation, term followed, to follow.Pointed) follow.View {
	local, state, said := f.memory.State(), v.records.Failover.Value, v.records.Status.Value
	before, known := v.records.History.Value.Find(f.server.following.Term)
	view := follow.View{
		Replica: f.standing(v), Now: f.cfg.Clock.Now(), Timing: f.cfg.Timing, Data: v.data,
		Stateless: local.Incarnation == "" && v.data == role.DataPresent && !local.Creating, Untouched: f.isAsBefore(v),
		Aside: f.aside(v, term.ID), Ordered: f.ordered(v), Floor: local.Floor, Strayed: local.Strayed,
		Crashed: local.Crashed, Ahead: local.Ahead, Async: v.recorded().Mode == quorum.ModeAsync,
		Term: term.ID, Leader: term.Primary, Timeline: term.Timeline, SameTimeline: known && before.Timeline == term.Timeline,
		Promoted: term.SwitchAt != 0, Barred: local.Bars(term.ID, term.nonce),
		Aim: to.Node, Upstream: to.Upstream,
		Recorded: v.recorded().InD(f.self()), Counts: !f.settings.Relaxed && !f.settings.NoSync && !f.settings.cascades(),
		CommitsWait: f.commitsWait(v), ElectionOpen: state.Open(),
		Offers: f.offers(v, term), Published: pg.Position{Timeline: term.Timeline},
	}
	if local.Creating {
		view.Data = role.DataIncomplete
	}
	if local.Copying {
		view.Floor = pg.Position{}
	}
	if said.Term == term.ID {
		view.Published.LSN = said.Flushed
	}
	if question := f.replica.Question; f.hasAsked(term) && said.Term == term.ID {
		view.Spared, view.Beside = said.Spared[f.cfg.Name] == question, said.Beside[f.cfg.Name] == question
	}
	_, view.Checkable = f.cfg.Postgres.(StreamChecker)
	return view
}

// counts reports whether this node may be counted as a holder of commits: it
// streams from the leader, is past its floor, and is not one that cascades.
func (f *follower) counts(v observation) bool {
	return v.server.IsStandby() && v.server.Streams() && f.server.following.Term != 0 &&
		f.server.following.Term == v.records.Failover.Value.ID && !f.memory.State().BelowFloor() && !f.settings.cascades()
}

// spareable reports whether enough other members can acknowledge commits. Then the server of a former
// primary starts a moment later: where nodes share a machine, it would slow those that clients wait for.
func (f *follower) spareable(v observation) bool {
	recorded, others := v.recorded(), 0
	for _, m := range recorded.Members {
		if m != f.self() && slices.Contains(v.records.Alive, m.Node) {
			others++
		}
	}
	return others >= recorded.K
}

// needed reports whether commits wait for this node, which is a recorded member.
func (f *follower) needed(v observation) bool {
	return v.recorded().InD(f.self()) && f.commitsWait(v)
}

// commitsWait reports whether fewer other members stream than must acknowledge, as far as the
// primary has said.
func (f *follower) commitsWait(v observation) bool {
	recorded, said := v.recorded(), v.records.Status.Value
	if recorded.K == 0 {
		return false
	}
	others := 0
	for _, m := range recorded.Members {
		if m != f.self() && said.Term == v.records.Failover.Value.ID && said.Nodes[m.Node].Stream == stateStreaming {
			others++
		}
	}
	return others < recorded.K
}

// ordered reports whether the data is to be copied anew although the server could go on with it.
func (f *follower) ordered(v observation) bool {
	return f.replica.Copies.Renews(f.cfg.Clock.Now(), f.needed(v))
}

// aside is what the node knows of two data directories. Term is the current one, zero if there is no
// leader.
func (f *follower) aside(v observation, term uint64) rejoin.AsideView {
	local := f.memory.State()
	return rejoin.AsideView{Aside: local.Aside, Kept: v.server.Ended() && v.disk.Kept, Source: local.FloorTerm, Term: term}
}

// isAsBefore reports whether the data is what it was before a copy that has come to nothing: it
// is whole, and was shut down cleanly, which a copy is not before its server has run.
func (f *follower) isAsBefore(v observation) bool {
	return f.memory.State().Copying && v.data == role.DataIncomplete && v.server.Ended() && v.disk.Clean
}

// offers are the nodes that offer themselves for copies of the data (the tag clonefrom), which spares the primary.
func (f *follower) offers(v observation, term followed) []rejoin.Source {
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

// streamsInTerm reports whether a node says that it streams in a term, on its
// timeline, with a copy that is complete.
func streamsInTerm(said record.Member, term followed) bool {
	return said.State == stateStreaming && said.Pledge == term.ID && said.Timeline == term.Timeline && said.Floor == nil
}

// vacancy is what the node goes by while there is no leader.
func (f *follower) vacancy(v observation, hurry bool) follow.Vacancy {
	state := v.records.Failover.Value
	// A primary that resigned because it was cut off abstains for longer than an election waits for a
	// missing vote. Otherwise it would win with its unreplicated WAL, and stall again. This ends
	// when it follows a later term.
	local := f.memory.State()
	abstains := f.cfg.Clock.Since(f.forsaken) < 2*f.cfg.Timing.ElectionTimeout+f.cfg.Timing.TTL && local.Pledge <= local.Office.Term
	vacancy := follow.Vacancy{
		Replica: f.standing(v), Missed: v.records.Leader.Held(), Forsaken: abstains,
		Promised: f.promiser.Bound(), Data: v.data == role.DataPresent || f.memory.State().BelowFloor(), Aside: f.aside(v, 0),
		Own: state.Winner == f.self(), CanWait: hurry && f.spareable(v),
	}
	if vacancy.Own || state.Phase == record.PhaseWon {
		vacancy.Winner = state.Winner.Node
	}
	return vacancy
}
