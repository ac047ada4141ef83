package clusterstate

import (
	"cmp"
	"slices"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// Copy returns the records that decide descent, in the form in which nodes remember them.
func Copy(now record.Cluster) record.Remembered {
	return record.Remembered{
		Term: now.Failover.Value.ID, TermNonce: now.Failover.Value.Nonce,
		Quorum: now.Quorum.Value, History: now.History.Value, Committed: now.Status.Value.Committed,
	}
}

// Descends reports whether the later records can be a continuation of the earlier ones. They must
// belong to the same cluster, and must account for the committed position of the earlier records:
// they either contain it, or record that it was given up.
//
// Names, origins and term numbers cannot show that, because a copy of a cluster has the same ones
// and may count faster. A copy never learns of the commits that the original made after the copy
// was taken, so it cannot account for them.
//
// Records that are too incomplete to tell are assumed to descend.
func Descends(later, earlier record.Remembered) bool {
	committed := earlier.Committed
	history := later.History
	switch {
	case !Related(later, earlier):
		return false
	case committed.Position == pg.Position{}:
		return true
	case later.Quorum.Standby != nil: // a demotion replaces the history with its final position
		end := later.Quorum.Standby.End
		return committed.Term == 0 || end == pg.Position{} || committed.Position.Compare(end) <= 0
	}
	// Old entries may have been trimmed.
	if term, known := earlier.History.Find(committed.Term); known && len(history) > 0 && term.ID >= history[0].ID && !hasTerm(history, term) {
		return false
	}
	return accountsFor(history, committed)
}

// accountsFor reports whether the terms after a committed position kept it or knowingly gave it up.
func accountsFor(history record.History, committed record.Committed) bool {
	term, dropped := Dropping(history, committed)
	unknown := term.Cause == record.CauseReplaced && term.Covers == pg.Position{} // recorded by an earlier release
	if !dropped || unknown || Covers(term, committed.Position) {
		return true
	}
	committed.Term = term.ID
	return chosenDataHas(history, term, committed.Position) && accountsFor(history, committed)
}

// chosenDataHas reports whether an operator chose one node's data in the given history entry, and
// that data contained p. The entry has no start position, because the node can still catch up. The
// next entry records the node's election, and shows where its WAL ended.
func chosenDataHas(history record.History, choice record.Term, p pg.Position) bool {
	i := slices.IndexFunc(history, func(t record.Term) bool { return t.ID > choice.ID })
	if choice.Cause != record.CauseOperator || choice.Parent != 0 || i < 0 || history[i].Primary != choice.Primary {
		return false
	}
	// A later timeline is not enough, because it may have branched off before the position.
	start := Start(history[i])
	return start.Timeline == p.Timeline && start.LSN >= p.LSN
}

// Related reports whether two sets of records may belong to the same cluster. It normally compares
// their origins. Releases that predate the origin drop it when they rewrite a record, so any other
// random or timestamped value that both share is accepted as well.
func Related(a, b record.Remembered) bool {
	ours := record.Origin(a.History, a.Quorum)
	theirs := record.Origin(b.History, b.Quorum)
	return ours == "" || theirs == "" || ours == theirs ||
		a.TermNonce != "" && a.TermNonce == b.TermNonce || a.Quorum.Nonce != "" && a.Quorum.Nonce == b.Quorum.Nonce ||
		slices.ContainsFunc(a.History, func(t record.Term) bool { return hasTerm(b.History, t) }) ||
		promotedWithoutOrigin(a, b) || promotedWithoutOrigin(b, a)
}

// promotedWithoutOrigin reports whether an earlier release may have promoted the standby cluster.
func promotedWithoutOrigin(standby, promoted record.Remembered) bool {
	history := promoted.History
	return standby.Quorum.Standby != nil && len(history) > 0 && history[0].Cause == record.CausePromoted && history[0].Origin == "" &&
		history[0].ID > standby.Term
}

// hasTerm reports whether history has an entry for the same term as t, and not merely an entry with
// the same number. Earlier releases drop the origin and the nonce when they rewrite the history.
func hasTerm(history record.History, t record.Term) bool {
	same := func(a, b string) bool { return a == b || a == "" || b == "" }
	found, ok := history.Find(t.ID)
	return ok && found.Primary == t.Primary && found.Timeline == t.Timeline && found.At == t.At && found.Cause == t.Cause &&
		same(found.Origin, t.Origin) && same(found.Nonce, t.Nonce)
}

// Start returns the end of the WAL with which the primary of a term was elected. It returns zero if
// the term did not begin with a promotion.
func Start(t record.Term) pg.Position {
	return pg.Position{Timeline: t.Parent, LSN: cmp.Or(t.SwitchAt, t.Begins)}
}

// Dropping returns the first term after a committed position whose data may lack that position.
func Dropping(history record.History, committed record.Committed) (record.Term, bool) {
	for _, t := range history {
		start := Start(t)
		continues := start.LSN == 0 && t.Loss == nil && t.Cause != record.CauseReplaced && t.Covers == pg.Position{}
		if t.ID > committed.Term && !continues && (start.Compare(committed.Position) < 0 || t.Cause == record.CauseReplaced) {
			return t, true
		}
	}
	return record.Term{}, false
}

// Covers reports whether a position had been published in the store when a term began.
func Covers(t record.Term, p pg.Position) bool {
	return p.Compare(t.Covers) <= 0 || t.Loss != nil && p.Compare(t.Loss.Published) <= 0
}
