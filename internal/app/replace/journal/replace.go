package journal

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// RememberedTerm returns the last entry of the history that the node has saved in its state, or the
// zero value if there is none.
func (n *Node) RememberedTerm() (stored.Term, error) {
	disk, err := ha.FileDisk(n.cfg.Postgres.StateDir)
	if err != nil {
		return stored.Term{}, err
	}
	state, err := disk.Load()
	return LastTerm(safeguard.Remembered(state).History), err
}

// LastTerm returns the last entry of a history, or the zero value if it is empty.
func LastTerm(history stored.History) stored.Term {
	if len(history) == 0 {
		return stored.Term{}
	}
	return history[len(history)-1]
}

// Authorize returns the error with which Start would refuse a replacement. Commands call it before
// they prompt for confirmation.
func (n *Node) Authorize(now stored.Cluster) error {
	f, err := n.facts(now)
	if err != nil {
		return err
	}
	if err := safeguard.Check(safeguard.Replace, f); err != nil {
		return refusal{err}
	}
	return nil
}

// refusal is an error from package safeguard that also matches admin.ErrRefused.
type refusal struct{ error }

func (r refusal) Unwrap() []error { return []error{r.error, admin.ErrRefused} }

// Start records the start of a replacement, or of its next phase. The caller passes the records
// that it has just read. Start fails with admin.ErrRefused if they belong to another cluster or are
// stale.
func (n *Node) Start(now stored.Cluster, w Work) error {
	if err := n.Authorize(now); err != nil {
		return err
	}
	return n.saveWork(w)
}

// StartWithoutStore is like Start when there are no records to check. That is safe because Proceed
// only renames the old data, and Record checks the records before anything takes effect.
func (n *Node) StartWithoutStore(w Work) error { return n.saveWork(w) }

// Abandon cancels a replacement that has not taken effect and puts the old data back.
func (n *Node) Abandon(ctx context.Context, w Work) (err error) {
	// After a refusal, the mark below would keep the agent from completing the replacement.
	if err := n.mayAbandon(); errors.Is(err, admin.ErrRefused) {
		return err
	}
	if w.Void != nil {
		_, err = n.Void(ctx, w, w.Void.Reason)
	} else {
		// Without this mark, a crash could make the old data, or half of the new, take effect as the
		// new data. A full disk must not prevent the rollback that frees it, however.
		w.Abandoned = true
		if err := n.saveWork(w); err != nil {
			n.logger.WarnContext(ctx, "could not record the start of the rollback", "error", err)
		}
		err = n.putBack(ctx, w)
	}
	if err != nil {
		return err
	}
	return n.removeWork()
}

// Clean finishes a rollback that was interrupted, and removes the servers and files that a killed
// check of an upgrade has left behind.
func (n *Node) Clean(ctx context.Context) error {
	w, begun, err := n.Work()
	switch {
	case err != nil, begun && !w.Abandoned:
		return err
	case begun:
		return n.Abandon(ctx, w)
	}
	made, err := n.keeper.NewDir()
	if _, unusable := n.keeper.Inspect(); err != nil || unusable != nil {
		return nil //nolint:nilerr // no check can have run, or the directory may hold the only usable data
	}
	err = major.Clean(ctx, made)
	if err == nil { // Otherwise, a server may still be running in the directory.
		err = os.RemoveAll(made)
	}
	if err != nil {
		n.logger.WarnContext(ctx, "could not clean up after an interrupted check of an upgrade", "error", err)
	}
	return nil
}

// Void marks a replacement as void and puts the old data back. It retains the data of a completed
// restore, because the backup may no longer be available. The replacement remains recorded on the
// node until Abandon is called, so that the caller can report it first. Void can be repeated after
// a crash.
func (n *Node) Void(ctx context.Context, w Work, reason string) (Work, error) {
	if err := n.mayAbandon(); err != nil {
		return w, err
	}
	r := w.Replacement
	if w.Void == nil {
		w.Void = &record.VoidReplacement{Node: n.cfg.Node, Cause: r.Cause, What: r.What, By: r.By, Reason: reason}
		if err := n.saveWork(w); err != nil {
			return w, err
		}
	}
	if r.Cause == record.GenerationRestored && w.Phase == Ready && w.Void.Dir == "" {
		if err := n.Stop(ctx); err != nil {
			return w, err
		}
		dir, err := n.keeper.Shelve(r.Member.Incarnation)
		if err != nil {
			return w, fmt.Errorf("could not retain the restored data: %w", err)
		}
		void := *w.Void
		void.Dir = dir
		w.Void = &void
		if err := n.saveWork(w); err != nil {
			return w, err
		}
	}
	return w, n.putBack(ctx, w)
}

// mayAbandon returns an error if the replacement has taken effect on this node.
func (n *Node) mayAbandon() error {
	f, err := n.facts(stored.Cluster{})
	if err != nil {
		return err
	}
	if err := safeguard.Check(safeguard.Abandon, f); err != nil {
		return refusal{err}
	}
	return nil
}

// putBack deletes the new data, which has not taken effect, and puts the old data back.
func (n *Node) putBack(ctx context.Context, w Work) error {
	if err := n.mayAbandon(); err != nil {
		return err
	}
	return w.Operation.rollBack(ctx, n, w)
}

// errNotBegun means that a caller tried to skip Start, and with it the safety check.
var errNotBegun = errors.New("the data replacement was not started on this node")

// VoidError is the reason why a replacement is void; see [operation.Replacement.VoidReason].
type VoidError string

func (e VoidError) Error() string { return "the data replacement is void: " + string(e) }

// Proceed continues a replacement until the new data is in place. Start must have recorded the
// replacement.
func (n *Node) Proceed(ctx context.Context, w Work) (Work, error) {
	begun, found, err := n.Work()
	switch {
	case err != nil:
		return w, err
	case !found || begun.Abandoned || begun.Replacement.Nonce != w.Replacement.Nonce:
		return w, errNotBegun
	case begun.Void != nil:
		return w, VoidError(begun.Void.Reason)
	case w.Phase == Ready:
		return w, nil
	}
	if err := w.Operation.install(ctx, n, &w); err != nil {
		return w, err
	}
	if w.Replacement, err = n.describe(w.Replacement); err != nil {
		return w, err
	}
	w.Phase = Ready
	return w, n.saveWork(w)
}

// describe completes r with the system identifier, version and timeline of the new data.
func (n *Node) describe(r operation.Replacement) (operation.Replacement, error) {
	disk, err := n.keeper.Inspect()
	if err != nil {
		return r, fmt.Errorf("could not inspect the new data: %w", err)
	}
	r.SystemID = disk.SystemID
	r.Major = disk.Major
	r.Timeline = disk.Timeline
	r.Parent = 0
	r.SwitchAt = 0
	if disk.Timeline == 1 {
		return r, nil
	}
	text, err := os.ReadFile(filepath.Join(n.cfg.Postgres.DataDir, "pg_wal", fmt.Sprintf("%08X.history", uint32(disk.Timeline))))
	if err != nil {
		return r, fmt.Errorf("could not read the timeline history of the new data: %w", err)
	}
	history, err := pg.ParseHistory(string(text))
	if err == nil && len(history) > 0 {
		last := history[len(history)-1]
		r.Parent = last.Timeline
		r.SwitchAt = last.At
	}
	return r, err
}

// MayRecord returns the error that [Node.Record] would return if the records belong to another
// cluster or are stale.
func (n *Node) MayRecord(now stored.Cluster) error {
	f, err := n.facts(now)
	if err != nil {
		return err
	}
	f.Data = safeguard.Data{} // The directory holds the new data, which is not at risk.
	if err := safeguard.Check(safeguard.Replace, f); err != nil {
		return refusal{err}
	}
	return nil
}

// Record makes a replacement take effect in the store and completes it on this node. It checks the
// records again, because the agent may have been started with different settings than the command
// that began the replacement. It fails with admin.ErrRefused if the records belong to another
// cluster or are stale, or if ReplaceData refuses, and with a VoidError if the replacement is void.
func (n *Node) Record(ctx context.Context, o *operation.Client, records func() (stored.Cluster, error), w Work) error {
	now, err := records()
	if err != nil {
		return err
	}
	if err := n.MayRecord(now); err != nil {
		return err
	}
	// ReplaceData repeats this check, but would substitute a default for an unknown term.
	if reason := w.Replacement.VoidReason(now); reason != "" {
		return VoidError(reason)
	}
	f, err := n.facts(now)
	if err != nil {
		return err
	}
	if w.Replacement.LastTerm.ID == 0 {
		w.Replacement.LastTerm = LastTerm(now.History.Value)
	}
	w.Replacement.After = w.Number
	made, err := o.ReplaceData(ctx, w.Replacement)
	if err != nil {
		return err
	}
	if now, err = records(); err != nil {
		return err
	}
	if err := n.saveState(safeguard.Reset(f.State, w.Replacement.Member.Incarnation, now)); err != nil {
		return err
	}
	marker := safeguard.Marker{Number: w.Number}.Joined(made)
	if err := n.saveUndoPoint(f.Marker, marker, made); err != nil {
		return err
	}
	if err := generationFile(n.cfg).Write(marker); err != nil {
		return err
	}
	return n.removeWork()
}
