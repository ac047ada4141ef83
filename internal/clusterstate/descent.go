package clusterstate

import (
	"cmp"
	"slices"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// Copy returns the records that decide descent, in the form in which nodes remember them.
func Copy(now stored.Cluster) stored.Remembered {
	return stored.Remembered{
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
func Descends(later, earlier stored.Remembered) bool {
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
	if term, known := earlier.History.Find(committed.Term); known && omitsTerm(history, term) {
		return false
	}
	return accountsFor(history, committed)
}

// omitsTerm reports whether history reaches back far enough to contain a term, but does not.
func omitsTerm(history stored.History, t stored.Term) bool {
	mayBeTrimmed := len(history) == 0 || t.ID < history[0].ID
	return !mayBeTrimmed && !hasTerm(history, t)
}

// accountsFor reports whether the terms after a committed position kept it or knowingly gave it up.
func accountsFor(history stored.History, committed stored.Committed) bool {
	term, dropped := Dropping(history, committed)
	unknown := term.Cause == stored.CauseReplaced && term.Covers == pg.Position{} // recorded by an earlier release
	if !dropped || unknown || Covers(term, committed.Position) {
		return true
	}
	committed.Term = term.ID
	return chosenDataHas(history, term, committed.Position) && accountsFor(history, committed)
}

// chosenDataHas reports whether an operator chose one node's data in the given history entry, and
// that data contained p. The entry has no start position, because the node can still catch up. The
// next entry records the node's election, and shows where its WAL ended.
func chosenDataHas(history stored.History, choice stored.Term, p pg.Position) bool {
	if !isChoiceOfData(choice) {
		return false
	}
	i := slices.IndexFunc(history, func(t stored.Term) bool { return t.ID > choice.ID })
	chosenNodeWon := i >= 0 && history[i].Primary == choice.Primary
	if !chosenNodeWon {
		return false
	}
	// A later timeline is not enough, because it may have branched off before the position.
	start := Start(history[i])
	return start.Timeline == p.Timeline && start.LSN >= p.LSN
}

// isChoiceOfData reports whether a history entry records an operator's choice of one node's data,
// as opposed to a promotion.
func isChoiceOfData(t stored.Term) bool { return t.Cause == stored.CauseOperator && t.Parent == 0 }

// Related reports whether two sets of records may belong to the same cluster. It normally compares
// their origins. Releases that predate the origin drop it when they rewrite a record, so any other
// random or timestamped value that both share is accepted as well.
func Related(a, b stored.Remembered) bool {
	ours := stored.Origin(a.History, a.Quorum)
	theirs := stored.Origin(b.History, b.Quorum)
	switch {
	case equalOrUnknown(ours, theirs):
		return true
	case a.TermNonce != "" && a.TermNonce == b.TermNonce:
		return true
	case a.Quorum.Nonce != "" && a.Quorum.Nonce == b.Quorum.Nonce:
		return true
	case slices.ContainsFunc(a.History, func(t stored.Term) bool { return hasTerm(b.History, t) }):
		return true
	default:
		return promotedWithoutOrigin(a, b) || promotedWithoutOrigin(b, a)
	}
}

// equalOrUnknown compares two origins or nonces, either of which an earlier release may have
// dropped.
func equalOrUnknown(a, b string) bool { return a == b || a == "" || b == "" }

// promotedWithoutOrigin reports whether an earlier release may have promoted the standby cluster.
func promotedWithoutOrigin(standby, promoted stored.Remembered) bool {
	if standby.Quorum.Standby == nil || len(promoted.History) == 0 {
		return false
	}
	first := promoted.History[0]
	return first.Cause == stored.CausePromoted && first.Origin == "" && first.ID > standby.Term
}

// hasTerm reports whether history has an entry for the same term as t, and not merely an entry with
// the same number. Earlier releases drop the origin and the nonce when they rewrite the history.
func hasTerm(history stored.History, t stored.Term) bool {
	found, ok := history.Find(t.ID)
	if !ok {
		return false
	}
	sameWriter := found.Primary == t.Primary && found.Timeline == t.Timeline
	sameOccasion := found.At == t.At && found.Cause == t.Cause
	sameIdentity := equalOrUnknown(found.Origin, t.Origin) && equalOrUnknown(found.Nonce, t.Nonce)
	return sameWriter && sameOccasion && sameIdentity
}

// Start returns the end of the WAL with which the primary of a term was elected. It returns zero if
// the term did not begin with a promotion.
func Start(t stored.Term) pg.Position {
	return pg.Position{Timeline: t.Parent, LSN: cmp.Or(t.SwitchAt, t.Begins)}
}

// Dropping returns the first term after a committed position whose data may lack that position.
func Dropping(history stored.History, committed stored.Committed) (stored.Term, bool) {
	for _, t := range history {
		if t.ID > committed.Term && mayLack(t, committed.Position) {
			return t, true
		}
	}
	return stored.Term{}, false
}

// mayLack reports whether the data with which a term began may lack an earlier position.
func mayLack(t stored.Term, p pg.Position) bool {
	// The WAL of replaced data need not continue the old WAL, so positions prove nothing.
	if t.Cause == stored.CauseReplaced {
		return true
	}
	start := Start(t)
	// A data replacement can clear the start of an earlier promotion, which then shows only in
	// Covers; see stored.History.Reused.
	wasPromoted := start.LSN != 0 || t.Covers != pg.Position{}
	// Without a promotion or a recorded loss, the term has continued with the same data.
	if !wasPromoted && t.Loss == nil {
		return false
	}
	return start.Compare(p) < 0
}

// Covers reports whether a position had been published in the store when a term began.
func Covers(t stored.Term, p pg.Position) bool {
	return p.Compare(t.Covers) <= 0 || t.Loss != nil && p.Compare(t.Loss.Published) <= 0
}
