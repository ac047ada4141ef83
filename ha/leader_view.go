package ha

import (
	"errors"
	"slices"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/localstate"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/switchover"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/pg"
)

// view is what the decision goes by.
func (l *leader) view(v observation) lead.View {
	o, local := l.office, l.memory.State()
	recorded, settled := o.warrant.Settled()
	lasts, _ := o.warrant.Lasts()
	view := lead.View{
		Now: l.cfg.Clock.Now(), Timing: l.cfg.Timing, Maintenance: local.Maintenance,
		Term: o.Term, Lease: o.Lease.Check() == nil, Lasts: lasts, Pledged: l.coordinator.Pledged(o.Office),
		Quorum: recorded, Settled: settled, Kept: settled && l.observer.keeps(recorded),
		Suspended: o.warrant.Suspended(), Server: v.server, Reserved: o.Timeline, WasStandby: v.disk.Standby, Recovery: l.recovery(v),
	}
	if _, can := l.cfg.Postgres.(pg.RecoveryChecker); can && !v.disk.Clean {
		view.Unverified = true
	}
	if o.start == nil {
		view.Check = o.check
	}
	if v.storeErr != nil {
		view.StoreErr, view.Unsaved = v.storeErr.Error(), errors.Is(v.storeErr, localstate.ErrNotSaved)
		return view
	}
	state, history, leader := v.records.Failover.Value, v.records.History.Value, v.records.Leader
	_, view.Own = v.own(local, l.cfg.Name)
	view.Holder, view.Same = leader.Holder, leader.Created == o.Lease.Token()
	view.Vanished = !leader.Held() && view.Lease && o.warrant.StandsAlone()
	view.Election, view.Won = state.ID, state.ID == o.Term && state.Nonce == o.Nonce
	view.Quorum, view.Stopping = v.recorded(), v.records.SwitchoverState.Value == record.SwitchoverStopping
	view.Primary, view.Recorded = view.Quorum.Primary.String(), view.Quorum.Primary == l.self()
	term, ok := history.Find(o.Term)
	view.Begun = ok && (term.Parent == 0 || term.SwitchAt != 0)
	promotion, ok := history.Promotion(o.Timeline)
	view.Switched = !ok || promotion.SwitchAt != 0
	view.Former, view.Replacement, view.Refuge = keptByFormer(v.records), replacement(v.records, o.Term), refuge(v)
	return view
}

// keptByFormer is for the promotion after a switchover. It returns the position where the WAL of the
// former primary ends and the new timeline begins, if that node's copy is enough to admit clients
// before any member streams: that needs k to be at most 1. From then on the former primary discards
// its data only when k other members have flushed it (rejoin.Spared). Otherwise the position is zero.
func keptByFormer(now record.Cluster) pg.Position {
	recorded, handover := now.Quorum.Value.Config, now.Failover.Value.Handover
	if handover == nil || recorded.K > 1 || !slices.Contains(recorded.Members, handover.From) {
		return pg.Position{}
	}
	if said, there := now.Member(handover.From.Node); there && said.Incarnation != handover.From.Incarnation {
		return pg.Position{}
	}
	return handover.Position
}

// members are the recorded ones, as they are seen now.
func (l *leader) members(v observation) []lead.Member {
	var members []lead.Member
	for _, m := range v.recorded().Members {
		said, there := v.records.Member(m.Node)
		there = there && said.Incarnation == m.Incarnation
		members = append(members, lead.Member{
			Misses: there && said.Missing == l.office.Term, Silence: there && said.Silence > 0, NoFailover: said.NoFailover,
			Streams: quorum.Streams(pg.SyncView{Setting: v.server.Sync, Flush: v.server.Flushed, Senders: v.server.Senders}, m),
		})
	}
	return members
}

// recovery is what keeps the server from being written to after a crash, and which member can lead meanwhile.
func (l *leader) recovery(v observation) lead.Recovery {
	o := l.office
	r := o.start.Look(l.cfg.Clock.Now(), v.server, v.disk)
	if v.storeErr == nil && (r.Runs || r.Total > 0) {
		r.Successor = lead.Successor(v.recorded(), l.settings.Relaxed, clusterstate.Candidates(v.records, o.state.Served), r.Total-r.Done)
	}
	return r
}

// refuge is a member that can lead in place of a primary whose disk is full, "" if there is none: one that does not say that its
// own disk is full.
func refuge(v observation) string {
	if v.server.DiskFull == "" || v.records.SwitchoverState.Value.Open() {
		return ""
	}
	target, _ := switchover.Choose(slices.DeleteFunc(Candidates(v.records, v.server), func(c switchover.Candidate) bool {
		said, ok := v.records.Member(c.Member.Node)
		return !ok || said.NoRoom
	}), "")
	return target.Node
}
