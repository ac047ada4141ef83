package safeguard

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// ErrCommitted means that the local data may hold commits that its upstream lacks.
var ErrCommitted = errors.New("this node may hold commits that its upstream lacks")

// Proof is the result of comparing the content of one local WAL record with the upstream's WAL.
type Proof int

const (
	// Unsupported means that the two servers cannot compare content at all.
	Unsupported Proof = iota
	// Removed means that one of the servers no longer has the record in its WAL files.
	Removed
	// Same means that the upstream has the record.
	Same
	// Different means that the upstream has other WAL in its place, or none yet.
	Different
)

// WAL compares the local WAL with that of the server whose data would replace it.
type WAL struct {
	End      pg.Position // the end of the local WAL; zero if the server cannot start
	Lineage  pg.Lineage  // the lineage of End; zero if unknown
	Upstream pg.Remote

	// AtEnd and AtCommitted are the proofs for the last local record and for the record at the
	// node's committed position.
	AtEnd, AtCommitted Proof
	// HasCommitted is true if the local WAL files still have the record at the committed position.
	// The node's state then describes this data, even if the files were copied.
	HasCommitted bool
}

// contains reports whether the upstream has the local WAL up to p. Without a comparison of the
// content, as for a replica that has outlived its slot, the timeline histories decide.
func (w WAL) contains(p pg.Position, proof Proof) bool {
	remote := w.Upstream.Lineage
	here := w.Lineage.Begin(p.Timeline)
	there := remote.Begin(p.Timeline)
	switch {
	case proof == Same, proof == Different: // the content was compared
		return proof == Same
	case here != 0 && there != 0 && here != there: // two promotions used one timeline ID
		return false
	case !remote.Contains(p): // the upstream's history branched off before p
		return false
	}
	return p.LSN <= w.Upstream.Flushed // a history does not show where its last timeline ends
}

// Whole reports whether the upstream has all of the local WAL.
func (w WAL) Whole() bool { return w.End != pg.Position{} && w.contains(w.End, w.AtEnd) }

// Unverified reports whether only the timeline histories indicate that the upstream has the commits.
func (w WAL) Unverified() bool { return w.AtEnd != Same && w.AtCommitted == Removed }

// holds reports whether the local WAL still has a position. A disk fault may have removed it.
func (w WAL) holds(p pg.Position) bool {
	switch {
	case p == pg.Position{}:
		return false
	case w.End == pg.Position{}:
		return true
	default:
		return p.Compare(w.End) <= 0 && (len(w.Lineage.History) == 0 || w.Lineage.Contains(p))
	}
}

// Discard returns a nil error if the upstream's data may replace the local data. If that could lose
// commits, it returns an error that wraps ErrCommitted, unless an operator's order permits the loss.
// In that case, ordered is true.
func Discard(f Facts) (ordered bool, err error) {
	state := f.State
	w := f.WAL
	whole := w.Whole()
	originIsUnknown := state.Unproven && !w.HasCommitted
	switch {
	case !f.Data.Present || state.Creating || state.BelowFloor(): // no client has used this data
		return false, nil
	case state.Ahead:
		return false, fmt.Errorf("%w: it was ahead of the primary on the same timeline", ErrCommitted)
	case state.Committed.Refuted && w.Unverified():
		return false, fmt.Errorf("%w: the upstream had different WAL on the same timeline, and has removed that WAL since", ErrCommitted)
	// The records say nothing about data of unknown origin, and a timeline ID alone proves nothing.
	case originIsUnknown && (!whole || w.AtEnd == Removed):
		return false, fmt.Errorf("%w: pghad has no record of where this data came from, and the upstream could not be shown to have all of it", ErrCommitted)
	case whole && w.AtCommitted != Different:
		return false, nil
	}
	// The upstream must have the committed position before its data replaces this copy. A server
	// that was rebuilt from a backup lacks those commits, and this may be their last copy.
	committed := state.Committed.Record()
	if w.holds(committed.Position) && !w.contains(committed.Position, w.AtCommitted) {
		return f.discardCommitted(committed)
	}
	return f.discardTail()
}

// discardCommitted decides for an upstream that lacks the node's committed position. The position
// must have been given up knowingly.
func (f Facts) discardCommitted(committed stored.Committed) (ordered bool, err error) {
	term, dropped := clusterstate.Dropping(f.Records.History.Value, committed)
	switch {
	case GivenUp(f.State, f.Records):
		return true, nil
	case !dropped || term.Loss == nil || len(term.Loss.Doubtful) > 0:
	// An order covers only positions that had been published when it was given. The operator could
	// not know of any later commits.
	case byOperator(term) && clusterstate.Covers(term, committed.Position):
		return true, nil
	case committed.Position.Compare(term.Loss.Published) <= 0: // async mode, within the lag limit
		return false, nil
	}
	return false, fmt.Errorf("%w: its WAL is committed up to %s, and the upstream does not have that WAL", ErrCommitted, committed.Position)
}

// GivenUp reports whether a node's commits predate a demotion that allowed their loss.
func GivenUp(state localstate.LocalState, now stored.Cluster) bool {
	standby := now.Quorum.Value.Standby
	// A demotion whose WAL the other cluster confirmed was meant to lose nothing, so it is not an
	// order to discard commits.
	return standby != nil && !standby.Shipped && state.Committed.Term != 0
}

// discardTail decides for diverged WAL above the committed position. That position lags, so such
// WAL can contain acknowledged commits, unless an election has shown that it does not.
func (f Facts) discardTail() (ordered bool, err error) {
	w := f.WAL
	if standby := f.Records.Quorum.Value.Standby; standby != nil {
		confirmed := pg.Position{Timeline: standby.End.Timeline, LSN: min(standby.End.LSN, w.End.LSN)}
		// The other cluster has lost WAL that it had confirmed, so this may be the last copy.
		if standby.Shipped && w.End.Timeline == confirmed.Timeline && !w.contains(confirmed, Removed) {
			return false, fmt.Errorf("%w: the demotion confirmed WAL up to %s, and the upstream does not have that WAL", ErrCommitted, standby.End)
		}
		return false, nil // any failover of the source can discard the newest WAL
	}
	end := cmp.Or(w.End, pg.Position{Timeline: math.MaxUint32})
	discardableFrom := end // WAL is discardable if it has no acknowledged commits, or they were given up
	for _, term := range f.termsSince() {
		start := clusterstate.Start(term)
		switch {
		case term.Loss == nil && start.LSN == 0, start.Compare(discardableFrom) >= 0: // the term began with all of it
			continue
		// An election with doubtful votes can drop the newest commits, and this node may be the
		// only one that still has them.
		case term.Loss != nil && len(term.Loss.Doubtful) > 0:
			return false, fmt.Errorf("%w: the election of term %d may have lost commits, and this node may have WAL after %s, where that term began",
				ErrCommitted, term.ID, start)
		}
		discardableFrom = start
		if term.Loss != nil && byOperator(term) {
			ordered = true
		}
	}
	// A server that was promoted by hand cannot acknowledge commits, because no standby follows it.
	if discardableFrom == w.End && f.State.Strayed == 0 {
		return false, fmt.Errorf("%w: its WAL ends at %s, and no election in the history ended that WAL", ErrCommitted, w.End)
	}
	return ordered, nil
}

// termsSince returns the terms that began after the last one whose WAL the node is known to have.
func (f Facts) termsSince() stored.History {
	history := f.Records.History.Value
	from := 0
	for i, term := range history {
		if term.ID <= f.State.Committed.Term || term.Cause == stored.CauseReplaced {
			from = i + 1
		}
	}
	history = history[from:]
	promotion := slices.IndexFunc(history, func(t stored.Term) bool {
		return t.Timeline == f.WAL.End.Timeline && t.Parent != 0
	})
	return history[promotion+1:]
}

func byOperator(term stored.Term) bool {
	return term.Cause == stored.CauseOperator || term.Cause == stored.CausePromoted
}
