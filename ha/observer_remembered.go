package ha

import (
	"cmp"
	"context"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/pg"
)

// stateUpdate contains the parts of an observation that must be saved in the local state.
type stateUpdate struct {
	// diverged, if not nil, is the reason why the data becomes a new incarnation. The new
	// incarnation is not a recorded member, and is rewound or re-cloned. It may be on a timeline
	// that the cluster is not on.
	diverged error
	timeline pg.Timeline

	trusted bool              // save the store's highest term and quorum version
	read    rememberedAt      // revisions of the observed records
	records record.Remembered // the records to save
	text    string            // the encoded records, or "" if they are already saved
}

// learn determines what to save from an observation, without writing anything. The leader's data is
// authoritative, so it is not checked for a manual promotion.
func (o *observer) learn(v observation, leads bool) stateUpdate {
	var l stateUpdate
	if !leads {
		l.timeline, l.diverged = o.diverged(v)
	}
	if v.storeErr != nil || v.staleReason != "" || v.fromCache {
		return l
	}
	// After an upgrade, the remembered system identifier proves that this node's data belonged to the
	// cluster, so it is kept until the data has been retired.
	if own, now := o.memory.State().SystemID, v.records.Initialize.Value; own != "" && now != "" && own != now && !leads &&
		own == cmp.Or(v.server.SystemID, v.disk.SystemID) {
		return l
	}
	if lost, why := o.onLostBranch(v); why != nil {
		l.timeline, l.diverged = max(l.timeline, lost), why
	}
	now := v.records
	l.trusted = true
	l.read = rememberedAt{now.Failover.Revision, now.Quorum.Revision, now.History.Revision, now.Initialize.Revision, now.Config.Revision}
	if l.read != o.remembered && len(now.Errs) == 0 && now.Quorum.Value.Version > 0 && now.Initialize.Exists() {
		l.records = o.toKeep(now)
		l.text = string(record.Encode(l.records))
	}
	return l
}

// remember saves a stateUpdate in a single write.
func (o *observer) remember(ctx context.Context, v observation, l stateUpdate) error {
	doubt, err := o.doubts.Look(o.memory, v.server, v.disk, v.records.Status.Revision)
	if err == nil {
		err = o.rememberCrash(v)
	}
	if err != nil {
		return err
	}
	if doubt != "" {
		o.cfg.Logger.WarnContext(ctx, "local data may be missing recent commits; this node's vote cannot decide an election by itself", "cause", doubt)
	}
	incarnation := ""
	if l.diverged != nil {
		if incarnation, err = o.newIncarnation(ctx, l.diverged); err != nil {
			return err
		}
	} else if !l.trusted {
		return nil
	}
	err = o.memory.Update(func(s *LocalState) {
		if l.diverged != nil {
			s.Begin(incarnation, l.timeline, v.records.Failover.Value)
		}
		if l.trusted {
			s.Learn(o.cfg.Name, v.records, l.text)
		}
	})
	if err == nil && l.text != "" {
		o.remembered, o.keptText, o.keptRecords = l.read, l.text, l.records
	}
	return err
}

// keptHistory returns the saved history if the store's history has changed since it was saved, and
// nil otherwise.
func (o *observer) keptHistory(records record.Cluster) record.History {
	if records.History.Revision == o.remembered.history {
		return nil
	}
	return o.kept().History
}

// kept returns the records that this node has saved, or zero if there are none. The caller must not
// modify the result.
func (o *observer) kept() record.Remembered {
	if text := o.memory.State().Remembered; text != o.keptText {
		kept, err := record.Decode[record.Remembered]("remembered", []byte(text))
		if err != nil {
			kept = record.Remembered{}
		}
		o.keptText, o.keptRecords = text, kept
	}
	return o.keptRecords
}

// keeps reports whether the given quorum is saved on this node's disk.
func (o *observer) keeps(recorded quorum.Config) bool { return o.kept().Quorum.Config.Equal(recorded) }

// rememberedAt contains the revisions of a set of saved records.
type rememberedAt struct{ failover, quorum, history, initialize, config dcs.Revision }

// toKeep returns the records that are needed to rebuild the store. Election reports are omitted
// because they are only informational.
func (o *observer) toKeep(records record.Cluster) record.Remembered {
	kept := record.Remembered{
		SystemID: records.Initialize.Value, Term: records.Failover.Value.ID, TermNonce: records.Failover.Value.Nonce,
		Quorum: records.Quorum.Value, History: slices.Clone(records.History.Value),
	}
	kept.Quorum.Deposable = false // applies only to the current leader
	for i := range kept.History {
		kept.History[i].Report = nil
	}
	if config := records.Config.Value; config.Version > 0 {
		config.Pause = false // not saved; see record.Cluster.ShowsPause
		kept.Config = &config
	} else {
		kept.Config = o.kept().Config // the record was deleted or corrupted
	}
	return kept
}

// remembers returns this node's saved records for publication while the store is stale, and nil
// otherwise.
func (o *observer) remembers(v observation) *record.Remembered {
	why, local := v.staleReason, o.memory.State()
	if why == "" && v.records.Initialize.Value == "" && local.SystemID != "" && !local.Creating {
		why = "the store has no `initialize` record"
	}
	if v.storeErr != nil || why == "" || local.Remembered == "" {
		return nil
	}
	kept, err := record.Decode[record.Remembered]("remembered", []byte(local.Remembered))
	if err != nil {
		return nil // the status still reports that the store is stale
	}
	kept.Why, kept.Maintenance = why, local.Maintenance
	// The node may have seen a later term than the one in its saved records.
	if local.SeenTerm > kept.Term {
		kept.Term, kept.TermNonce = local.SeenTerm, local.SeenTermNonce
	}
	return &kept
}

// staleReason describes how the store is behind the records that this node has read, or returns "".
func (o *observer) staleReason(records record.Cluster) string {
	return safeguard.Stale(o.memory.State(), o.keptHistory(records), records)
}
