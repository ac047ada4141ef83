package ha

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// This file builds the input of package lead from an observation.

// view builds the decision input for package lead.
func (l *leader) view(v observation) lead.View {
	term := l.activeTerm
	recorded, settled := term.writeLease.Settled()
	lasts, _ := term.writeLease.Lasts()
	view := lead.View{
		Now:    l.cfg.Clock.Now(),
		Timing: l.cfg.Timing,

		Maintenance:   l.memory.State().Maintenance,
		Relaxed:       l.settings.Relaxed,
		Mode:          l.settings.Mode,
		ConfigChanged: l.configChanged,

		Self:         l.self(),
		Term:         term.Term,
		Reserved:     term.Timeline,
		HoldsLock:    term.Lease.Check() == nil,
		Lasts:        lasts,
		Suspended:    term.writeLease.Suspended(),
		LosesPackets: term.writeLease.LosesPackets(),
		AllHung:      term.hang.wasShared(l.cfg.Clock.Now(), l.cfg.Timing.TTL/2),
		Deserted:     term.departures.Deserted(),
		PromisedNext: l.coordinator.Pledged(term.Office),
		Futile:       term.futile,

		Quorum:  recorded,
		Settled: settled,
		Saved:   settled && l.observer.hasSaved(recorded),

		Server:   v.server,
		Disk:     v.disk,
		DiskErr:  markStorageLost(v.diskErr),
		Recovery: term.start.progress(l.cfg.Clock.Now(), v.server, v.disk, l.work),
	}
	view.Recovery.Planned = term.stop == stopDone
	if term.start == nil {
		view.Check = term.check
	}
	if v.storeErr != nil {
		view.StoreErr = v.storeErr.Error()
		view.Unsaved = errors.Is(v.storeErr, localstate.ErrNotSaved)
	} else {
		view.Quorum = v.recorded()
		view.Down = len(l.downMembers(view.Quorum, v.server))
		view.Records = l.recordsView(v, view.HoldsLock)
	}
	// A leader that cannot save its state still uses the records to decide whether to give up.
	if v.storeErr == nil || view.Unsaved {
		view.Takeover = l.takeoverView(v)
		view.Recovery.Successor = l.successorDuring(view.Recovery, v)
	}
	return view
}

// recordsView describes the term according to the store.
func (l *leader) recordsView(v observation, holdsLock bool) lead.Records {
	term := l.activeTerm
	election := v.records.Failover.Value
	leader := v.records.Leader
	entry, found := v.records.History.Value.Find(term.Term)
	records := lead.Records{
		LockHasToken:     leader.Created == term.Lease.Token(),
		Vanished:         !leader.Held() && holdsLock && term.writeLease.ValidWithoutLock(),
		Election:         election.ID,
		Won:              election.ID == term.Term && election.Nonce == term.Nonce,
		Stopping:         v.records.SwitchoverState.Value == record.SwitchoverStopping,
		Begun:            found && (entry.Parent == 0 || entry.SwitchAt != 0),
		Former:           formerPrimaryEnd(v.records),
		SwitchoverTarget: targetWithSpace(v.records, v.server),
	}
	if _, own := ownLock(v.records, l.memory.State(), l.cfg.Name); !own {
		records.Rival = leader.Holder
	}
	return records
}

// takeoverView describes whether another node could or must take over.
func (l *leader) takeoverView(v observation) lead.Takeover {
	term := l.activeTerm
	promotion, found := v.records.History.Value.Promotion(term.Timeline)
	takeover := lead.Takeover{
		Deposed:  clusterstate.Deposed(v.records) && v.records.Failover.Value.ID > term.Term,
		Switched: !found || promotion.SwitchAt != 0,

		RecentFailovers: failoversSince(v.records.History.Value, l.cfg.Wall().Add(-lead.BackoffWindow)),
	}
	if v.server.Ended() || v.storeErr != nil {
		candidates := candidatesWithSpace(v.records, term.state.Served)
		takeover.SuccessorWithSpace = lead.Successor(v.recorded(), l.settings.Relaxed, candidates, 0)
	}
	// With manual failover, making way for another node would only prolong the outage.
	if !clusterstate.ManualFailover(v.records) {
		takeover.Replacement = replacement(v.records, term.Term)
		takeover.OthersCanElect = clusterstate.CanElectWithoutPrimary(v.records)
		successor := lead.Successor(v.recorded(), l.settings.Relaxed, candidatesWithSpace(v.records, term.state.Served), 0)
		takeover.HasSuccessor = takeover.OthersCanElect && successor != ""
	}
	return takeover
}

// markStorageLost adds lead.ErrStorageLost to an error of the data directory if that applies.
func markStorageLost(err error) error {
	// A server whose files are being deleted may create new ones, so the directory need not be empty.
	isDeleted := errors.Is(err, pg.ErrNoData) || errors.Is(err, pg.ErrNotData)
	if isDeleted || errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EROFS) {
		return fmt.Errorf("%w: %w", lead.ErrStorageLost, err)
	}
	return err
}

// failoversSince counts the automatic failovers after a time.
func failoversSince(history stored.History, since time.Time) (count int) {
	for _, term := range slices.Backward(history) {
		if at, err := time.Parse(time.RFC3339, term.At); err != nil || at.Before(since) {
			break
		}
		if term.Cause == stored.CauseFailover {
			count++
		}
	}
	return count
}

// downMembers returns the recorded members that seem to be down, although their records may not have
// expired yet. These are the members that have stopped answering, and a former primary that was
// replaced in an election and has not returned.
func (l *leader) downMembers(recorded quorum.Config, server pg.Status) []quorum.Member {
	term := l.activeTerm
	silent := term.writeLease.Silent()
	elected := !term.state.Won.IsZero()
	return slices.DeleteFunc(slices.Clone(recorded.Members), func(m quorum.Member) bool {
		replaced := elected && m == term.Former && !streams(server, m)
		return !replaced && !slices.Contains(silent, m)
	})
}

// streams reports whether a replica is streaming from a primary.
func streams(server pg.Status, m quorum.Member) bool {
	return quorum.Streams(pg.SyncView{Setting: server.Sync, Flush: server.Flushed, Senders: server.Senders}, m)
}

// successorDuring returns the member that could take over sooner than a recovery ends, or "".
func (l *leader) successorDuring(recovery lead.Recovery, v observation) string {
	recovers := recovery.Runs || recovery.Total > 0
	if !recovers || clusterstate.ManualFailover(v.records) {
		return ""
	}
	candidates := clusterstate.Candidates(v.records, l.activeTerm.state.Served)
	return lead.Successor(v.recorded(), l.settings.Relaxed, candidates, recovery.Total-recovery.Done)
}

// formerPrimaryEnd decides whether, after a switchover, the former primary's copy of the data is
// enough to open client access before any member streams. This requires k <= 1. If so, it returns
// the position at which the former primary's WAL ends and the new timeline begins. Otherwise it
// returns zero. The former primary discards its data only after k other members have flushed that
// WAL (see rejoin.Spared).
func formerPrimaryEnd(now Records) pg.Position {
	recorded := now.Quorum.Value.Config
	handover := now.Failover.Value.Handover
	if handover == nil || recorded.K > 1 || !slices.Contains(recorded.Members, handover.From) {
		return pg.Position{}
	}
	if published, there := now.Member(handover.From.Node); there && published.Incarnation != handover.From.Incarnation {
		return pg.Position{}
	}
	return handover.Position
}

// targetWithSpace returns a member that can take over from a primary whose disk is full, or "" if
// there is none. It skips members that report a full disk themselves.
func targetWithSpace(records Records, server pg.Status) string {
	if server.DiskFull == "" || records.SwitchoverState.Value.Open() || clusterstate.ManualFailover(records) {
		return ""
	}
	target, _ := switchover.Choose(candidatesWithSpace(records, server), "")
	return target.Node
}

func candidatesWithSpace(records Records, server pg.Status) []switchover.Candidate {
	return slices.DeleteFunc(clusterstate.Candidates(records, server), func(c switchover.Candidate) bool {
		published, ok := records.Member(c.Member.Node)
		return !ok || published.NoRoom
	})
}
