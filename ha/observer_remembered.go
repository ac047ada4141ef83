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

// lesson is what a node must not forget of an observation.
type lesson struct {
	// strayed says why the data counts as a new incarnation, nil if it does not: the new one is no
	// recorded member, and is rewound or copied anew. It may be on a timeline that the cluster is
	// not on.
	strayed  error
	timeline pg.Timeline

	believed bool              // the highest term and quorum version that the store shows are kept
	read     rememberedAt      // by which records
	records  record.Remembered // to keep as well
	text     string            // of them, "" if they are kept already
}

// learn says what is to be kept of an observation. It decides only. The data of a node that leads
// is what the cluster's is.
func (o *observer) learn(v observation, leads bool) lesson {
	var l lesson
	if !leads {
		l.timeline, l.strayed = o.strayed(v)
	}
	if v.storeErr != nil || v.forgotten != "" || v.rested {
		return l
	}
	// After an upgrade, the remembered system identifier proves that this node's data belonged to the
	// cluster, so it is kept until the data has been retired.
	if own, now := o.memory.State().SystemID, v.records.Initialize.Value; own != "" && now != "" && own != now && !leads &&
		own == cmp.Or(v.server.SystemID, v.disk.SystemID) {
		return l
	}
	if lost, why := o.onLostBranch(v); why != nil {
		l.timeline, l.strayed = max(l.timeline, lost), why
	}
	now := v.records
	l.believed = true
	l.read = rememberedAt{now.Failover.Revision, now.Quorum.Revision, now.History.Revision, now.Initialize.Revision, now.Config.Revision}
	if l.read != o.remembered && len(now.Errs) == 0 && now.Quorum.Value.Version > 0 && now.Initialize.Exists() {
		l.records = o.toKeep(now)
		l.text = string(record.Encode(l.records))
	}
	return l
}

// remember makes a lesson durable, in one write.
func (o *observer) remember(ctx context.Context, v observation, l lesson) error {
	doubt, err := o.doubts.Look(o.memory, v.server, v.disk, v.records.Status.Revision)
	if err == nil {
		err = o.rememberCrash(v)
	}
	if err != nil {
		return err
	}
	if doubt != "" {
		o.cfg.Logger.WarnContext(ctx, "data may lack the last commits: this node's vote does not decide an election alone", "cause", doubt)
	}
	incarnation := ""
	if l.strayed != nil {
		if incarnation, err = o.newIncarnation(ctx, l.strayed); err != nil {
			return err
		}
	} else if !l.believed {
		return nil
	}
	err = o.memory.Update(func(s *LocalState) {
		if l.strayed != nil {
			s.Begin(incarnation, l.timeline, v.records.Failover.Value)
		}
		if l.believed {
			s.Learn(o.cfg.Name, v.records, l.text)
		}
	})
	if err == nil && l.text != "" {
		o.remembered, o.keptText, o.keptRecords = l.read, l.text, l.records
	}
	return err
}

// keptHistory is the history that this node remembers, if the store's is another one by now.
func (o *observer) keptHistory(records record.Cluster) record.History {
	if records.History.Revision == o.remembered.history {
		return nil
	}
	return o.kept().History
}

// kept are the records that this node remembers, zero if it has kept none yet. What they
// refer to must not be changed.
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

// keeps reports whether a record of the quorum is on this node's disk.
func (o *observer) keeps(recorded quorum.Config) bool { return o.kept().Quorum.Config.Equal(recorded) }

// rememberedAt are the revisions of the records that were kept last.
type rememberedAt struct{ failover, quorum, history, initialize, config dcs.Revision }

// toKeep are the records that a cluster cannot do without. Reports of elections are left
// out: they are for people.
func (o *observer) toKeep(records record.Cluster) record.Remembered {
	kept := record.Remembered{
		SystemID: records.Initialize.Value, Term: records.Failover.Value.ID, TermNonce: records.Failover.Value.Nonce,
		Quorum: records.Quorum.Value, History: slices.Clone(records.History.Value),
	}
	kept.Quorum.Deposable = false // is for the members of the present leader alone
	for i := range kept.History {
		kept.History[i].Report = nil
	}
	if config := records.Config.Value; config.Version > 0 {
		config.Pause = false // is not remembered: see record.Cluster.ShowsPause
		kept.Config = &config
	} else {
		kept.Config = o.kept().Config // it was deleted, or overwritten with something else
	}
	return kept
}

// remembers is what this node has read before, for as long as the store shows less.
func (o *observer) remembers(v observation) *record.Remembered {
	why, local := v.forgotten, o.memory.State()
	if why == "" && v.records.Initialize.Value == "" && local.SystemID != "" && !local.Creating {
		why = "the store has no `initialize` record"
	}
	if v.storeErr != nil || why == "" || local.Remembered == "" {
		return nil
	}
	kept, err := record.Decode[record.Remembered]("remembered", []byte(local.Remembered))
	if err != nil {
		return nil // Status says what the store lacks
	}
	kept.Why, kept.Maintenance = why, local.Maintenance
	// It may have been bound to more than it has kept the records of.
	if local.SeenTerm > kept.Term {
		kept.Term, kept.TermNonce = local.SeenTerm, local.SeenTermNonce
	}
	return &kept
}

// forgotten describes how the store is behind the records that this node has read, or returns "".
func (o *observer) forgotten(records record.Cluster) string {
	return safeguard.Stale(o.memory.State(), o.keptHistory(records), records)
}
