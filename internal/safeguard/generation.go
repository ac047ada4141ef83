package safeguard

import (
	"slices"

	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
)

// Marker records which data generation a node's data belongs to. It is stored as generation.json.
// Earlier releases write only Number and Deleted.
type Marker struct {
	// Number determines the name to which the data directory is renamed when it is retired. Number
	// always increases, so it can exceed the number in the store if the store has lost the
	// generation record.
	Number uint64 `json:"number"`
	// Deleted is the value of Number when the node last deleted its retired data.
	Deleted uint64 `json:"deleted,omitempty"`
	// Term is the term in which the generation started or, if that is unknown, another term in which
	// the data was current. A replacement in a later term supersedes the data. Terms are compared
	// instead of numbers because terms survive the loss of the store.
	Term uint64 `json:"term,omitempty"`
}

// Joined returns the marker that a node saves when its data becomes part of generation g.
func (m Marker) Joined(g stored.Generation) Marker {
	return Marker{Number: max(m.Number+1, g.Number), Deleted: m.Deleted, Term: g.Term}
}

// Reset returns the local state for a node whose data was replaced. It keeps the node's election
// state, such as its promised term, and its knowledge of the cluster. It discards all state that
// describes the old data.
func Reset(state localstate.LocalState, incarnation string, now stored.Cluster) localstate.LocalState {
	kept := Remembered(state)
	kept.Committed = stored.Committed{}
	kept.SystemID = now.Initialize.Value
	kept.Quorum = now.Quorum.Value
	kept.History = now.History.Value
	kept.Term = now.Failover.Value.ID
	kept.TermNonce = now.Failover.Value.Nonce
	next := localstate.LocalState{
		SystemID:        now.Initialize.Value,
		Incarnation:     incarnation,
		Origin:          state.Origin,
		Boot:            state.Boot,
		Pledge:          state.Pledge,
		PledgeNonce:     state.PledgeNonce,
		PledgeOwn:       state.PledgeOwn,
		PledgeAfter:     state.PledgeAfter,
		SeenTerm:        state.SeenTerm,
		SeenTermNonce:   state.SeenTermNonce,
		SeenQuorum:      state.SeenQuorum,
		SeenQuorumNonce: state.SeenQuorumNonce,
		Promising:       state.Promising,
	}
	next.Learn("", now, string(stored.Encode(kept)))
	return next
}

// Step describes what a node must do next to catch up with the data replacements in its cluster.
// The node performs Action, if set, and then saves Marker, if it differs from the current marker. A
// step can be repeated after a crash.
type Step struct {
	Action Action // Retire, DeleteRetired or empty
	Marker Marker
	// Wait explains why the node cannot proceed yet. The node should decide again later.
	Wait error
	// Outdated is true if the data directory predates the last replacement. The data must be kept
	// for --undo, so it must not be overwritten until it has been retired.
	Outdated bool
}

// Next returns the next step. The node is up to date when the step has no action, no reason to wait
// and an unchanged marker.
func Next(f Facts) Step {
	proven, err := f.trust()
	if err != nil {
		return Step{Marker: f.Marker, Wait: err}
	}
	now := f.Records
	marker := f.Marker
	g := LastReplacement(now)
	// If the marker's term is later than the store's term, the marker was written before the
	// cluster was re-created.
	if marker.Term == 0 || marker.Term > max(now.Failover.Value.ID, 1) {
		if !proven && f.Data.Present && f.Data.SystemID != now.Initialize.Value {
			return Step{Marker: marker, Wait: f.otherSystem()}
		}
		f.Marker = f.firstMarker()
		return Step{Marker: f.Marker, Outdated: f.predatesLastReplacement()}
	}
	switch {
	case f.predatesLastReplacement():
		if err := Check(Retire, f); err != nil {
			return Step{Marker: marker, Wait: err, Outdated: true}
		}
		return Step{Action: Retire, Marker: marker.Joined(g), Outdated: true}
	case g.Term > marker.Term: // The node is a quorum member, so it has the new data already.
		return Step{Marker: marker.Joined(g)}
	case !proven:
		return Step{Marker: marker, Wait: ErrUnproven}
	case g.Finished == "" || g.Term != marker.Term || marker.Deleted >= marker.Number:
		return Step{Marker: marker}
	}
	if err := Check(DeleteRetired, f); err != nil {
		return Step{Marker: marker, Wait: err}
	}
	marker.Deleted = marker.Number
	return Step{Action: DeleteRetired, Marker: marker}
}

// firstMarker completes a marker that is missing or was written by an earlier release.
func (f Facts) firstMarker() Marker {
	now := f.Records
	marker := f.Marker
	g := LastReplacement(now)
	// A node saves a primary's term as its promised term before it follows or clones that primary.
	// Standby clusters have no primary terms, so their nodes use the last term that they read from
	// the store.
	promisedTerm := f.State.Pledge
	if now.Follows() {
		promisedTerm = Remembered(f.State).Term
	}
	followedOnlyEarlierTerms := promisedTerm != 0 && promisedTerm < g.Term
	missed := f.Data.Present && (followedOnlyEarlierTerms || f.systemIDDiffers())
	switch {
	case g.Term == 0:
		marker.Term = max(now.Failover.Value.ID, 1)
	case missed || f.HasMarker && marker.Number < g.Number:
		marker.Term = g.Term - 1
	default:
		marker.Number = max(marker.Number, g.Number)
		marker.Term = g.Term
	}
	return marker
}

// predatesLastReplacement reports whether the cluster's data was replaced after the node's data was
// last current. A replacement removes all other incarnations from the quorum, so a recorded node
// always has the new data.
func (f Facts) predatesLastReplacement() bool {
	replacedSince := f.Marker.Term != 0 && LastReplacement(f.Records).Term > f.Marker.Term
	return replacedSince && !f.Records.Quorum.Value.InD(f.State.Member(f.Node))
}

// LastReplacement returns the most recent data replacement, or the zero value if there was none.
//
// A replacement writes the generation record and a history entry in one transaction, and the
// history entry takes precedence. A generation record without a matching history entry was left
// behind by another cluster and is ignored. A history entry without a matching generation record
// remains after the records were rebuilt. In that case the result has no number and is not marked
// as finished.
func LastReplacement(now stored.Cluster) stored.Generation {
	g := now.Generation.Value
	history := now.History.Value
	for _, t := range slices.Backward(history) {
		switch {
		case t.Cause != stored.CauseReplaced:
		case t.ID == g.Term && t.Primary == g.Node && t.At == g.At:
			return g
		default:
			return stored.Generation{Term: t.ID, Node: t.Primary, At: t.At}
		}
	}
	// The entry may have been trimmed, or removed by a demotion.
	termHasStarted := g.Term > 1 && g.Term <= now.Failover.Value.ID
	predatesHistory := len(history) == 0 || g.Term < history[0].ID
	if termHasStarted && predatesHistory {
		return g
	}
	return stored.Generation{}
}
