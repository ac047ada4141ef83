package ha

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// This file takes the winner of an election from its promotion to its first client.

// prepare readies the isolated standby for promotion. It saves the term, so that a restarted agent
// would continue it, and applies the synchronous setting.
func (l *leader) prepare(ctx context.Context, setting pg.SyncSetting) error {
	if err := l.saveTerm(); err != nil {
		return err
	}
	// The term's setting must be in effect before the promotion. The standby's old setting can list
	// incarnations that are no longer recorded, so the first commits could be acknowledged with
	// fewer recorded copies than the next election assumes.
	return l.applyPromotionSetting(ctx, setting)
}

// promote promotes the standby onto the reserved timeline. For the former argument, see
// formerPrimaryEnd.
func (l *leader) promote(ctx context.Context, former pg.Position) (done pg.Promotion, err error) {
	term := l.activeTerm
	started := l.cfg.Clock.Now()
	l.server.writable = true
	err = l.cfg.Effects.run("server/promote", func() error {
		if err := l.guard.setDeadline(ctx, term.writeLease); err != nil {
			return err
		}
		ctx, end := l.server.supervise(ctx, stepPromotion)
		defer end()
		done, err = l.cfg.Postgres.Promote(ctx, term.writeLease, term.Timeline, former)
		return err
	})
	if err != nil {
		return done, err
	}
	term.state.Promoted = true
	l.cfg.Logger.InfoContext(ctx, "promoted", "term", term.Term, "timeline", done.Timeline, "switch", done.SwitchAt.String())
	if l.cfg.Events.Promotion != nil {
		l.cfg.Events.Promotion(PromotionInfo{
			Term: term.Term, Timeline: done.Timeline, SwitchAt: done.SwitchAt, Took: l.cfg.Clock.Since(started),
		})
	}
	if done.GateOpen { // otherwise a later observation shows what the members have flushed
		l.reportOpen(ctx, done.SwitchAt)
	}
	return done, nil
}

// applyPromotionSetting applies synchronous_standby_names on the standby that is about to be
// promoted. It ensures that a new session shows the value, and terminates the walsenders of
// cascading standbys, which could still use the old value (rule X9 in pg/pgtest).
func (l *leader) applyPromotionSetting(ctx context.Context, setting pg.SyncSetting) error {
	view, err := l.cfg.Postgres.SyncView(ctx)
	if err == nil && !view.Setting.Equal(setting) {
		if err = l.cfg.Postgres.SetSync(ctx, setting); err == nil {
			view, err = l.cfg.Postgres.SyncView(ctx)
		}
	}
	if err == nil && len(view.Senders) > 0 {
		// A walsender that is blocked on a full socket exits only after a second signal, which the
		// next step sends.
		bounded, cancel := l.request(ctx, "terminating walsenders")
		err = l.cfg.Postgres.DropSenders(bounded)
		cancel()
	}
	if err != nil {
		return fmt.Errorf("could not set synchronous_standby_names: %w", err)
	}
	return nil
}

// recordSwitch adds the timeline's switch point and the lost logical slots to the term's entry in
// `history`, and updates `timeline`. The replicas follow the new primary once they read it.
func (l *leader) recordSwitch(ctx context.Context, v observation, done pg.Promotion) error {
	records := v.records
	// A node may have voted from its files, and recovery may still end earlier. The server would then
	// lack commits that the election counted on. Its timeline does not match the history, so its data
	// loses its vote; see observer.diverged.
	if term, _ := records.History.Value.Promotion(done.Timeline); done.SwitchAt != 0 && done.SwitchAt < term.Begins {
		return l.stepDown(ctx, v.server, fmt.Errorf("%w: recovery ended at %s, but the node won with %s", ErrResigned, done.SwitchAt, term.Begins))
	}
	// Client access opens only after the switch point is recorded, so every commit of a client is then
	// beyond any position that a standby could report for WAL of an earlier timeline.
	if mayHaveStandbyAhead(records) {
		if err := l.cfg.Effects.run("server/switch-segment", func() error { return l.cfg.Postgres.SwitchSegment(ctx) }); err != nil {
			return l.stepDown(ctx, v.server, fmt.Errorf("%w: promotion failed: %w", ErrResigned, err))
		}
	}
	l.activeTerm.state.SwitchPending = false
	history := records.History.Value.Switched(done)
	if lost := strings.Join(lostSlots(records, v.server, l.cfg.Name), ", "); lost != "" {
		history[len(history)-1].LostSlots = lost
		l.cfg.Logger.WarnContext(ctx, "the new primary lacks logical replication slots; their consumers must copy the data again", "slots", lost)
	}
	return l.commitAsLeader(ctx, "office/switch", dcs.Txn{
		If: []dcs.Guard{records.History.Guard(l.keys.History()), records.Timeline.Guard(l.keys.Timeline())},
		Then: []dcs.Op{
			{Key: l.keys.History(), Value: stored.Encode(history)},
			{Key: l.keys.Timeline(), Value: []byte(l.activeTerm.Timeline.String())},
		},
	})
}

// mayHaveStandbyAhead reports whether a standby with WAL beyond the switch point could connect without
// comparing its history first. A voter and the former primary have no upstream until they have done so,
// and a switchover leaves no such WAL.
func mayHaveStandbyAhead(now Records) bool {
	state := now.Failover.Value
	history := now.History.Value
	if state.Handover != nil || state.Report == nil || len(history) < 2 {
		return state.Handover == nil
	}
	formerPrimary := history[len(history)-2].Primary
	standbys := slices.Concat(now.Quorum.Value.Members, now.QuorumMembers)
	return slices.ContainsFunc(standbys, func(m quorum.Member) bool {
		voted := slices.ContainsFunc(state.Report.Ballots, func(b record.Ballot) bool {
			return b.Member == m && b.Position.LSN != 0
		})
		return !voted && m.Node != formerPrimary
	})
}

// openAccess opens client access. The caller has verified that enough members have flushed all WAL
// that clients could see.
func (l *leader) openAccess(ctx context.Context) error {
	if err := l.activeTerm.writeLease.Check(); err != nil || l.activeTerm.writeLease.Suspended() {
		return err
	}
	if err := l.cfg.Effects.run("server/open-gate", func() error { return l.cfg.Postgres.OpenGate(ctx) }); err != nil {
		return fmt.Errorf("could not open client access: %w", err)
	}
	l.reportOpen(ctx, l.activeTerm.state.Barrier())
	return nil
}

func (l *leader) reportOpen(ctx context.Context, barrier pg.LSN) {
	term := l.activeTerm.Term
	l.cfg.Logger.InfoContext(ctx, "accepting client connections", "term", term, "barrier", barrier.String())
	if l.cfg.Events.Gate != nil {
		l.cfg.Events.Gate(GateInfo{Term: term, Barrier: barrier})
	}
}

// awaitsFirstReplica reports whether this node is the leader, and clients are waiting for its first
// replica.
func (l *leader) awaitsFirstReplica(v observation) bool {
	if !l.active() || v.server.GateOpen {
		return false
	}
	// A member has been added, but client access stays closed until k has been raised.
	recorded := v.recorded()
	return len(recorded.Members) > 0 && recorded.WaitsForReplica(l.settings.Relaxed)
}
