package safeguard

import (
	"errors"
	"fmt"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
)

// Action is a way to destroy data. Its value completes the sentence "refusing to ...".
type Action string

// These actions depend on the records in the store.
const (
	// Overwrite rewinds or re-clones the data directory, or creates a second clone alongside that
	// directory.
	Overwrite Action = "overwrite the data directory"
	// Replace is an operator's upgrade, restore or undo on this node.
	Replace Action = "replace the data"
	// Retire renames the data directory because the data was replaced on another node.
	Retire Action = "retire the data directory"
	// ReuseRetired builds the upgraded data directory from hard links to the retired (renamed) data
	// directory, which makes the retired data unusable.
	ReuseRetired Action = "reuse the files of retired data"
	// DeleteRetired deletes all retired data after --finish.
	DeleteRetired Action = "delete retired data"
)

// These actions delete one of two local copies and depend only on the node's state.
const (
	// DeleteSuperseded deletes the old data directory after the clone that was created alongside it
	// has caught up.
	DeleteSuperseded Action = "delete the old data directory"
	// DeleteClone deletes a clone that was created alongside the data directory and has not caught
	// up.
	DeleteClone Action = "delete the new clone"
	// Abandon deletes the new data of a replacement that has not taken effect.
	Abandon Action = "abandon the data replacement"
)

// The reasons for a refusal.
var (
	ErrForeign    = errors.New("the store belongs to a different cluster")
	ErrUnproven   = errors.New("could not verify that the store belongs to this node's cluster")
	ErrStale      = errors.New("the store is stale")
	ErrNeeded     = errors.New("the data may still be needed")
	ErrNotOrdered = errors.New("no operator has ordered it for this data")
)

// Data describes the contents of the data directory.
type Data struct {
	// Present is false if the directory is empty or holds an interrupted copy.
	Present bool
	// SystemID is empty if the control file is unreadable.
	SystemID string
}

// Facts are the inputs of every decision in this package.
type Facts struct {
	Node    string
	State   localstate.LocalState
	Data    Data
	Records stored.Cluster

	// Marker is the data generation of the data directory, if HasMarker is true.
	Marker    Marker
	HasMarker bool
	// Replacing is the incarnation of the new data while a replacement is in progress on this node.
	Replacing string
	// Unarchived is true if retired data has WAL that the archive needs.
	Unarchived bool
	// Released is true if the primary has confirmed, in its current term, that this node may
	// discard its data, or that this node must create a clone alongside its existing data.
	Released bool
	// Ordered is true if an operator has asked this node to re-clone its data.
	Ordered bool
	// WAL is needed for Overwrite, unless Ordered is true.
	WAL WAL
}

// Check returns nil if the node may perform the action. Otherwise, the error wraps one of the
// sentinels of this package.
func Check(action Action, f Facts) error {
	if err := f.check(action); err != nil {
		return fmt.Errorf("refusing to %s: %w", action, err)
	}
	return nil
}

func (f Facts) check(action Action) error {
	switch action {
	case Overwrite:
		return f.overwrite()
	case Replace:
		return f.replace()
	case Retire:
		return f.retire()
	case ReuseRetired:
		return f.reuseRetired()
	case DeleteRetired:
		return f.deleteRetired()
	case DeleteSuperseded:
		return keepUnless(f.State.Aside == rejoin.AsideGivenUp, "the new clone has not reached its minimum recovery point")
	case DeleteClone:
		return keepUnless(f.State.Aside != rejoin.AsideGivenUp, "the clone may already have acknowledged commits")
	case Abandon:
		return keepUnless(f.Replacing != f.State.Incarnation || f.Replacing == "", "the replacement has already taken effect; start pghad to complete it")
	default:
		return ErrNotOrdered
	}
}

// keepUnless returns nil if ok is true, and otherwise ErrNeeded with a detail.
func keepUnless(ok bool, detail string) error {
	if ok {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrNeeded, detail)
}

// trust verifies that the records are complete and continue those that the node last accepted. It
// also reports whether the node has such records. A node without local state does not.
func (f Facts) trust() (proven bool, err error) {
	now := f.Records
	kept := Remembered(f.State)
	switch {
	case len(now.Errs) > 0:
		return false, fmt.Errorf("%w: %w", ErrUnproven, now.Errs[0])
	case now.Initialize.Value == "",
		stored.Origin(now.History.Value, now.Quorum.Value) == "",
		now.Quorum.Value.Version == 0:
		return false, fmt.Errorf("%w: the records under %s are missing or incomplete", ErrUnproven, now.Keys.Prefix())
	}
	// Foreign records are refused as well as stale ones. A node would otherwise give up its data
	// for the restore of another cluster.
	if err := Judge(f.State, kept, now); err != nil {
		return false, err
	}
	if ahead := clusterstate.NodesAheadOfStore(now); len(ahead) > 0 {
		return false, fmt.Errorf("%w: %s has seen newer records; see pghad rebuild-records", ErrStale, ahead[0])
	}
	return f.State.SystemID != "" && stored.Origin(kept.History, kept.Quorum) != "", nil
}

// overwrite checks the Overwrite action.
func (f Facts) overwrite() error {
	if _, err := f.trust(); err != nil {
		return err
	}
	now := f.Records
	switch {
	case !f.Data.Present || f.State.Creating: // No client has used the data of a node that lost the bootstrap race.
		return nil
	case f.systemIDDiffers():
		return f.otherSystem()
	}
	if _, err := Discard(f); err != nil && !f.Ordered {
		return err
	}
	if now.Follows() { // No election depends on this copy.
		return nil
	}
	if _, err := now.InOffice(); err != nil {
		return fmt.Errorf("%w: %w", ErrNeeded, err)
	}
	counted := now.Quorum.Value.InD(f.State.Member(f.Node)) && !f.State.BelowFloor()
	return keepUnless(!counted || f.Released, "the primary has not confirmed that enough other nodes hold every commit")
}

// replace checks the Replace action. It does not require other copies of the data, because the
// operator runs the command on this node and for this data directory.
func (f Facts) replace() error {
	proven, err := f.trust()
	if err != nil {
		return err
	}
	if !proven && f.Data.Present && f.systemIDDiffers() {
		return f.otherSystem()
	}
	return nil
}

// retire checks the Retire action. An operator must have ordered a data replacement in this cluster
// after the node's data was last known to be current.
func (f Facts) retire() error {
	proven, err := f.trust()
	if err != nil {
		return err
	}
	if !f.predatesLastReplacement() {
		return fmt.Errorf("%w: the history of the cluster shows no later data replacement", ErrNotOrdered)
	}
	if !f.Data.Present {
		return nil
	}
	if !proven {
		return fmt.Errorf("%w: this node has lost its state; if it belongs to this cluster, move its data directory away", ErrUnproven)
	}
	if system := f.Data.SystemID; system != "" && system != Remembered(f.State).SystemID && !hadSystem(f.Records, system) {
		return f.otherSystem()
	}
	return nil
}

// reuseRetired checks the ReuseRetired action. Another node must keep a usable copy of the old
// data.
func (f Facts) reuseRetired() error {
	if err := f.current(); err != nil {
		return err
	}
	keeper := LastReplacement(f.Records).Keeper
	return keepUnless(keeper != "" && keeper != f.Node, "no other node is known to keep the data from before the upgrade")
}

// deleteRetired checks the DeleteRetired action. An operator must have run --finish for the node's
// data generation, and the new data must still exist, either as a complete copy on this node or on
// a running primary. Accepting a running primary lets a node free the disk space that it needs to
// clone that primary.
func (f Facts) deleteRetired() error {
	if err := f.current(); err != nil {
		return err
	}
	if LastReplacement(f.Records).Finished == "" || f.Replacing != "" {
		return fmt.Errorf("%w: the last data replacement is not finished", ErrNotOrdered)
	}
	if f.Unarchived && !LastReplacement(f.Records).DiscardWAL { // No backup could be recovered to its last commits.
		return fmt.Errorf("%w: some of its WAL is not archived", ErrNeeded)
	}
	complete := f.Data.Present && f.Data.SystemID == f.Records.Initialize.Value && !f.State.BelowFloor()
	_, noLeader := f.Records.InOffice()
	return keepUnless(complete || noLeader == nil, "this node has no copy of the new data, and there is no primary to clone")
}

// current verifies that the generation record describes the generation that this node has joined.
func (f Facts) current() error {
	proven, err := f.trust()
	switch {
	case err != nil:
		return err
	case !proven:
		return fmt.Errorf("%w: this node has not joined the cluster yet", ErrUnproven)
	case f.Marker.Term == 0 || f.Marker.Term != LastReplacement(f.Records).Term:
		return fmt.Errorf("%w: the generation record describes a different data replacement", ErrNotOrdered)
	}
	return nil
}

// systemIDDiffers reports whether the data's system identifier is known and is not the cluster's.
func (f Facts) systemIDDiffers() bool {
	return f.Data.SystemID != "" && f.Data.SystemID != f.Records.Initialize.Value
}

func (f Facts) otherSystem() error {
	return fmt.Errorf("%w: the data directory has system identifier %s, but the cluster has %s",
		ErrForeign, f.Data.SystemID, f.Records.Initialize.Value)
}

// hadSystem reports whether the data of a cluster has, or once had, the system identifier.
func hadSystem(now stored.Cluster, system string) bool {
	for _, g := range now.Generation.Value.Chain() {
		if g.Former == system {
			return true
		}
	}
	return now.Initialize.Value == system
}
