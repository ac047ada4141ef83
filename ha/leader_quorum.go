package ha

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// track runs the quorum tracker. It reports whether a change is in progress, in which case the node
// should observe again soon.
func (l *leader) track(ctx context.Context, v observation) (busy bool, err error) {
	o := l.activeTerm
	if o.tracker == nil {
		if o.tracker, err = l.newTracker(); err != nil {
			return false, err
		}
	}
	if o.tracked != v.server.Generation {
		o.tracked = v.server.Generation
		o.tracker.Forget()
	}
	seen := QuorumSeen{Record: v.records.Quorum.Value, Revision: v.records.Quorum.Revision, Removed: v.records.Removed()}
	for _, m := range v.records.QuorumMembers {
		if m == l.self() {
			continue // this node was a replica until recently
		}
		replica := Replica{Member: m}
		if published, ok := v.records.Member(m.Node); ok && published.Incarnation == m.Incarnation {
			replica.Priority, replica.NoSync = published.Priority, published.NoSync
		}
		seen.Replicas = append(seen.Replicas, replica)
	}
	o.others = v.records.Members
	ctx, cancel := o.writeLease.QuorumChangeContext(ctx)
	defer cancel()
	report, err := o.tracker.Step(ctx, o.writeLease.LeaderLock(), seen)
	if errors.Is(err, writelease.ErrWaived) {
		return true, o.heartbeat.Reclaim(ctx)
	}
	if o.tracker.Settled() {
		o.writeLease.Settle(report.Recorded.Config)
	}
	if report.Recorded.Version != seen.Record.Version && l.cfg.Events.Quorum != nil {
		l.cfg.Events.Quorum(QuorumInfo{Version: report.Recorded.Version, Recorded: report.Recorded.Config, Why: report.Step.Why})
	}
	if err != nil {
		return false, fmt.Errorf("quorum: %w", err)
	}
	o.tracking = report.Step.Why
	o.trackerIdle = o.tracker.Settled() && report.Step.Kind == quorum.None && len(report.Step.Waits) == 0
	if len(report.Step.Waits) > 0 {
		o.tracking += " [" + strings.Join(report.Step.Waits, "; ") + "]"
	}
	return report.Step.Kind != quorum.None || o.widening.waits, nil
}

func (l *leader) newTracker() (*QuorumTracker, error) {
	tracker, err := NewQuorumTracker(QuorumTrackerConfig{
		Store: l.cfg.Store, Keys: l.keys, Postgres: l.cfg.Postgres, Self: l.self(), Mode: l.settings.Mode, Strict: !l.settings.Relaxed,
		RemovalDelay: l.cfg.Timing.RemovalDelay, Request: l.cfg.Timing.Request,
		Clock: l.cfg.Clock, Rand: l.cfg.Rand, Logger: l.cfg.Logger,
		HoldWidening: func(rec record.Quorum, inForce pg.SyncSetting) string {
			o := l.activeTerm
			missing := nodesWithoutRecord(rec, inForce, l.memory.State(), o.others)
			return o.widening.hold(rec, missing, l.cfg.Clock.Now(), l.cfg.Timing.TTL)
		},
		OnStep: func(info QuorumStepInfo) {
			if !info.Done && info.Step.Kind == quorum.WriteRecord && l.activeTerm != nil {
				l.activeTerm.writeLease.Propose(info.Step.Record) // before the write can be applied
			}
			l.cfg.Effects.Mark("quorum/"+string(info.Step.Kind), info.Done)
		},
	})
	if err != nil {
		return nil, fmt.Errorf("quorum tracker: %w", err)
	}
	return tracker, nil
}

// widening delays a weaker synchronous setting until enough nodes have saved the weaker quorum
// record on disk. Otherwise, if the store were restored to the previous record, the nodes would not
// notice, and an election could miss commits that were acknowledged under the weaker setting.
type widening struct {
	version uint64    // the record version being waited for
	since   time.Time // when the wait began
	waits   bool
}

// hold describes the nodes that must still save the quorum record rec on disk before its
// synchronous setting may be applied, or returns "" if the setting may be applied. The limit
// argument bounds the wait, so that a node that cannot write to its disk does not block commits.
func (w *widening) hold(rec record.Quorum, missing []string, now time.Time, limit time.Duration) string {
	if w.version != rec.Version {
		w.version, w.since = rec.Version, now
	}
	w.waits = len(missing) > 0 && now.Sub(w.since) < limit
	if !w.waits {
		return ""
	}
	return fmt.Sprintf("waiting for %s to save quorum version %d", strings.Join(missing, ", "), rec.Version)
}

// nodesWithoutRecord returns the nodes that must still save rec before its setting may be applied.
// Among the primary and the standbys in the current setting, k+1 nodes must have saved it, which is
// the number of nodes that have each commit. Nodes that are down or do not publish their saved
// version are not waited for, because their absence may be the reason for the weaker record.
func nodesWithoutRecord(rec record.Quorum, inForce pg.SyncSetting, primary LocalState, others []record.Host) []string {
	knows := func(version uint64, nonce string) bool {
		return version > rec.Version || version == rec.Version && nonce == rec.Nonce
	}
	var missing []string
	aware := 0
	if knows(primary.SeenQuorum, primary.SeenQuorumNonce) {
		aware++
	} else {
		missing = append(missing, rec.Primary.Node)
	}
	for _, name := range inForce.Names {
		m, err := quorum.ParseMember(name)
		if err != nil {
			continue // a dummy name
		}
		for _, h := range others {
			switch {
			case h.Name != m.Node || h.Value.Incarnation != m.Incarnation || h.Value.SeenQuorum == 0:
			case knows(h.Value.SeenQuorum, h.Value.SeenQuorumNonce):
				aware++
			default:
				missing = append(missing, h.Name)
			}
		}
	}
	if aware > inForce.K {
		return nil
	}
	return missing
}
