package journal

import (
	"context"
	"errors"
	"slices"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/postgres/former"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
)

// Undo returns to retired data.
type Undo struct {
	// Back is the generation of that data.
	Back uint64 `json:"back,omitempty"`
	// UndoesRestore is true if the undo was ordered with pghad restore, and not with pghad upgrade.
	UndoesRestore bool `json:"undoes_restore,omitempty"`
}

// Command implements Operation.
func (u *Undo) Command() string {
	if u.UndoesRestore {
		return "restore"
	}
	return "upgrade"
}

func (u *Undo) install(_ context.Context, n *Node, w *Work) error {
	kept, err := n.keeper.List()
	if err != nil {
		return err
	}
	// Once the earlier data has started to move, it is all that the data directory holds. If the node had
	// no data to retire, a repeated attempt would otherwise retire that data in its place.
	if slices.ContainsFunc(kept, func(d Former) bool { return d.Number == u.Back }) {
		if err := n.retireOld(*w); err != nil {
			return err
		}
	}
	err = n.keeper.TakeBack(u.Back)
	if errors.Is(err, former.ErrNone) {
		_, err = n.keeper.Inspect() // An earlier attempt has already moved it.
	}
	return err
}

func (u *Undo) rollBack(ctx context.Context, n *Node, w Work) error {
	if err := n.Stop(ctx); err != nil {
		return err
	}
	// The "new" data is an earlier generation and may be its only copy.
	if err := n.keeper.SetAside(Former{Number: u.Back}); err != nil {
		return err
	}
	return n.moveBack(w)
}

// undoFile records which retired data --undo returns to, so that the command needs no store.
func undoFile(cfg *config.Config) host.StateFile[undoPoint] {
	return stateFile[undoPoint](cfg, "undo.json")
}

type undoPoint struct {
	// Number is the generation of the node's data for which this file was written.
	Number uint64 `json:"number"`
	// Back is the generation to return to. It is nil if the node has no such data.
	Back *uint64 `json:"back,omitempty"`
	// Undone is true if the node's data is itself the result of --undo.
	Undone bool `json:"undone,omitempty"`
	// Restored is true if the node's data is the result of a restore.
	Restored bool `json:"restored,omitempty"`
}

// nextUndoPoint determines which data --undo returns to after the node has replaced its data with
// that of generation g. The last and old arguments describe the data that is being replaced.
// Consecutive restores without --finish count as attempts at one recovery, and --undo skips all of
// them.
func nextUndoPoint(last undoPoint, old safeguard.Marker, g stored.Generation) undoPoint {
	first := g
	for repeatsRestore(first) {
		first = *first.Previous
	}
	attempt := first.Term != g.Term && old.Term >= first.Term
	switch {
	case g.Cause == record.GenerationUndone:
		return undoPoint{Undone: true}
	case attempt:
		return undoPoint{Back: last.Back}
	case first.Previous != nil && old.Term != 0 && old.Term < first.Previous.Term: // The node never had that data.
		return undoPoint{}
	}
	return undoPoint{Back: &old.Number}
}

// repeatsRestore reports whether a generation is a restore that directly follows another one, with no
// --finish between them.
func repeatsRestore(g stored.Generation) bool {
	if g.Cause != record.GenerationRestored || g.Previous == nil {
		return false
	}
	return g.Previous.Cause == record.GenerationRestored && g.Previous.Keeps()
}

// saveUndoPoint updates undoFile. It must be called before the node's generation marker changes
// from the old value to the next one.
func (n *Node) saveUndoPoint(old, next safeguard.Marker, g stored.Generation) error {
	defer n.Effects.Begin("save undo point")()
	last, _, err := undoFile(n.cfg).Read()
	if err != nil || last.Number == next.Number {
		return err
	}
	kept, err := n.data.List()
	if err != nil {
		return err
	}
	if last.Number != old.Number {
		last = deriveUndoPoint(kept)
	}
	point := nextUndoPoint(last, old, g)
	point.Number = next.Number
	point.Restored = g.Cause == record.GenerationRestored
	return undoFile(n.cfg).Write(point)
}

// Restored reports whether the node's data is known to be the result of a restore.
func (n *Node) Restored() bool {
	point, _, err := undoFile(n.cfg).Read()
	return err == nil && point.Restored
}

// UndoTarget returns the retired data that --undo returns to. That is the data from before the
// first restore or, if the upgrade argument is true, the newest data of an older major version.
func (n *Node) UndoTarget(upgrade bool) (Former, error) {
	kept, errKept := n.keeper.List()
	number, errNumber := n.Number()
	point, found, err := undoFile(n.cfg).Read()
	if err := errors.Join(errKept, errNumber, err); err != nil {
		return Former{}, err
	}
	if !found || point.Number != number {
		point = deriveUndoPoint(kept)
	}
	index := slices.IndexFunc(kept, func(d Former) bool { return point.Back != nil && d.Number == *point.Back })
	if current, err := n.keeper.Inspect(); err == nil && upgrade {
		for i, d := range kept {
			if d.Major < current.Major {
				index = i
			}
		}
	}
	switch {
	case index >= 0 && kept[index].Shared:
		return Former{}, refusal{errors.New("could not undo: the old data of this node shares its files with the upgraded data; run the command on the replica that pghad list names")}
	case index >= 0:
		return kept[index], nil
	case point.Undone:
		return Former{}, refusal{errors.New("nothing to undo: the cluster already has the data from before the last upgrade or restore")}
	}
	return Former{}, refusal{errors.New("could not undo: this node does not retain the data from before the last upgrade or restore")}
}
