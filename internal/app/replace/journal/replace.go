package journal

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/former"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// Work describes a replacement that is in progress on this node.
type Work struct {
	Phase       Phase                 `json:"phase"`
	Replacement operation.Replacement `json:"replacement"`
	// Number is the generation of the old data.
	Number uint64 `json:"number"`
	// Made is the directory in which pg_upgrade or an online restore builds the new data. Shared is
	// true if the new data consists of hard links to the old data.
	Made   string `json:"made,omitempty"`
	Shared bool   `json:"shared,omitempty"`
	// Ended is the location of the old server's last checkpoint before pg_upgrade.
	Ended pg.LSN `json:"ended,omitempty"`
	// Unchanged is true if the shared files are known to be as they were at that checkpoint. Damaged is
	// true if the new version has written to them, so that the old data must not be used again.
	Unchanged bool `json:"unchanged,omitempty"`
	Damaged   bool `json:"damaged,omitempty"`
	// NeedsReuse is true if the replicas must reuse their files, because clients are waiting for one.
	NeedsReuse bool `json:"needs_reuse,omitempty"`
	// Backup is the source of a restore.
	Backup *pitr.Backup `json:"backup,omitempty"`
	// Here is true if an operator has already put the new data in the data directory.
	Here bool `json:"here,omitempty"`
	// Empty is true if the node had no data to retire.
	Empty bool `json:"empty,omitempty"`
	// Back is the generation of the retired data that an undo returns to.
	Back uint64 `json:"back,omitempty"`
	// UndoesRestore is true if an undo was ordered with pghad restore, and not with pghad upgrade.
	UndoesRestore bool `json:"undoes_restore,omitempty"`
	// Abandoned is set once Abandon has started to put the old data back.
	Abandoned bool `json:"abandoned,omitempty"`
	// Void is set once the replacement is void. It can then only be abandoned.
	Void *record.VoidReplacement `json:"void,omitempty"`
}

// Phase is the progress of a replacement.
type Phase string

const (
	Making  Phase = "making"  // The new data is in Work.Made, and the old data is still in place.
	Placing Phase = "placing" // The old data is being retired and the new data is being moved in.
	Ready   Phase = "ready"   // The new data is in place but is not recorded in the store yet.
)

// Work returns the replacement that is in progress on this node, if there is one.
func (n *Node) Work() (Work, bool, error) {
	w, found, err := workFile(n.cfg).Read()
	if found {
		w = n.migrateWork(w)
	}
	return w, found, err
}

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

// InProgress reports whether a replacement was started on the node. It writes nothing.
func InProgress(cfg *config.Config) bool {
	_, err := os.Stat(workFile(cfg).Path)
	return err == nil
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
	return workFile(n.cfg).Write(w)
}

// StartWithoutStore is like Start when there are no records to check. That is safe because Proceed
// only renames the old data, and Record checks the records before anything takes effect.
func (n *Node) StartWithoutStore(w Work) error { return workFile(n.cfg).Write(w) }

// Prepare sets w.Empty if a restore starts on a host without data. It must be called before Start,
// because afterward a partial restore would look like the node's own data.
func (n *Node) Prepare(w Work) (Work, error) {
	if _, err := n.keeper.Inspect(); w.Backup == nil || !errors.Is(err, pg.ErrNoData) || !isEmpty(n.cfg.Postgres.DataDir) {
		return w, nil // there is data to retire
	}
	w.Empty = true
	return w, n.keeper.Disown()
}

func isEmpty(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	return !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" })
}

// Abandon cancels a replacement that has not taken effect and puts the old data back.
func (n *Node) Abandon(ctx context.Context, w Work) (err error) {
	if w.Void != nil {
		_, err = n.Void(ctx, w, w.Void.Reason)
	} else {
		// Without this mark, a crash could make the old data, or half of the new, take effect as the
		// new data. A full disk must not prevent the rollback that frees it, however.
		w.Abandoned = true
		if err := workFile(n.cfg).Write(w); err != nil {
			n.logger.WarnContext(ctx, "could not record the start of the rollback", "error", err)
		}
		err = n.putBack(ctx, w)
	}
	if err == nil && w.Damaged { // A replica has all of the WAL, and takes over.
		n.logger.ErrorContext(ctx, "the upgrade has modified the old data; moving it away, so that this node is re-cloned")
		_, err = n.keeper.Discard(ctx, "upgrade-"+w.Replacement.Member.Incarnation)
	}
	if err != nil {
		return err
	}
	return durable.Remove(workFile(n.cfg).Path)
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
	f, err := n.facts(stored.Cluster{})
	if err != nil {
		return w, err
	}
	if err := safeguard.Check(safeguard.Abandon, f); err != nil {
		return w, refusal{err}
	}
	r := w.Replacement
	if w.Void == nil {
		w.Void = &record.VoidReplacement{Node: n.cfg.Node, Cause: r.Cause, What: r.What, By: r.By, Reason: reason}
		if err := workFile(n.cfg).Write(w); err != nil {
			return w, err
		}
	}
	if w.Backup != nil && w.Phase == Ready && w.Void.Dir == "" {
		if err := n.Stop(ctx); err != nil {
			return w, err
		}
		void := *w.Void
		if void.Dir, err = n.keeper.Shelve(r.Member.Incarnation); err != nil {
			return w, fmt.Errorf("could not retain the restored data: %w", err)
		}
		w.Void = &void
		if err := workFile(n.cfg).Write(w); err != nil {
			return w, err
		}
	}
	return w, n.putBack(ctx, w)
}

// putBack deletes the new data, which has not taken effect, and puts the old data back.
func (n *Node) putBack(ctx context.Context, w Work) error {
	f, err := n.facts(stored.Cluster{})
	if err != nil {
		return err
	}
	if err := safeguard.Check(safeguard.Abandon, f); err != nil {
		return refusal{err}
	}
	if w.Here { // The operator moves the old data back.
		return n.keeper.Disown()
	}
	n.stopInterruptedRestore(w)
	if w.Made != "" {
		if err := major.Clean(ctx, w.Made); err != nil {
			return err
		}
	}
	data := n.cfg.Postgres.DataDir
	if w.Phase != Making || startedByUpgrade(data) { // An interrupted recovery or pg_upgrade leaves a server running.
		if err := n.Stop(ctx); err != nil {
			return err
		}
	}
	if w.Made != "" {
		if err := n.stop(ctx, w.Made); err != nil {
			return err
		}
	}
	if w.Replacement.Cause == record.GenerationUndone {
		// The "new" data of an undo is an earlier generation and may be its only copy.
		if err := n.keeper.SetAside(former.Data{Number: w.Back}); err != nil {
			return err
		}
	}
	upgraded, _ := major.Version(w.Made) // 0 unless pg_upgrade's directory is still there
	switch {
	case w.Empty:
		err = n.keeper.DeleteUnused()
	case w.Phase != Making:
		if upgraded == 0 {
			upgraded, _ = major.Version(data)
		}
		// Undo does not delete pghad's own directories, and the seed would block the old data.
		if err := os.RemoveAll(filepath.Join(data, major.SeedDir)); err != nil {
			return fmt.Errorf("could not delete the new data: %w", err)
		}
		err = n.keeper.Undo(w.Number)
	}
	if err != nil {
		return err
	}
	if w.Made != "" {
		if err := restoreControlFile(data); err != nil {
			return err
		}
		if err := n.keeper.DeleteTablespaceVersion(upgraded); err != nil {
			return err
		}
		if err := os.RemoveAll(w.Made); err != nil {
			return fmt.Errorf("could not delete the new data: %w", err)
		}
	}
	return nil
}

// stopInterruptedRestore stops the backup tool or the recovery that a killed command has left running
// in the data directory. Opening a controller has that effect.
func (n *Node) stopInterruptedRestore(w Work) {
	if w.Backup != nil && w.Made == "" {
		if controller, err := n.open(0); err == nil {
			_ = controller.Close() // it was not used
		}
	}
}

// startedByUpgrade reports whether the server in a data directory runs in binary upgrade mode.
func startedByUpgrade(dir string) bool {
	pid, err := process.Running(dir)
	return err == nil && pid != 0 && slices.Contains(procfs.Arguments(pid), "-b")
}

// restoreControlFile reverts the rename with which pg_upgrade --link disables the old data. That is
// safe as long as the new server has never been started.
func restoreControlFile(dataDir string) error {
	control := datadir.ControlPath(dataDir)
	err := os.Rename(control+".old", control)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("could not restore the control file of the old data: %w", err)
	}
	return nil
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
	err = n.swap(ctx, w)
	restoresInPlace := w.Backup != nil && w.Made == ""
	if restoresInPlace && errors.Is(err, pg.ErrUnsupported) {
		// The version of a backup is known only after it has been copied.
		if version, _ := major.Version(n.cfg.Postgres.DataDir); n.canRun(version) {
			w.Replacement.Major = version
			err = n.restoreAgain(ctx, w)
		}
	}
	if err != nil {
		return w, err
	}
	if w.Replacement, err = n.describe(w.Replacement); err != nil {
		return w, err
	}
	if w.Made != "" && w.Shared {
		err := n.seed(w)
		if err != nil && w.NeedsReuse { // Clients would wait for a whole clone.
			return w, err
		}
		if err != nil {
			n.logger.WarnContext(ctx, "replicas cannot reuse their old data and will take a full base backup", "reason", err)
		}
	}
	w.Phase = Ready
	return w, workFile(n.cfg).Write(w)
}

// restoreAgain repeats a restore with the binaries of w.Replacement.Major.
func (n *Node) restoreAgain(ctx context.Context, w Work) error {
	if w.Backup.Progress != nil {
		w.Backup.Progress(fmt.Sprintf("the backup is from PostgreSQL %d; starting again with the binaries of that version", w.Replacement.Major))
	}
	if err := workFile(n.cfg).Write(w); err != nil {
		return err
	}
	return n.swap(ctx, w)
}

// canRun reports whether a controller would use the binaries of a major version if asked to.
func (n *Node) canRun(version int) bool {
	_, err := bindir.Resolve(n.cfg.Postgres.BinDir, version)
	return version != 0 && err == nil && !n.cfg.Postgres.FixedBinDir()
}

// swap retires the old data and puts the new data in its place. If an earlier attempt has left part
// of a backup, swap deletes it first, including the files in tablespaces.
func (n *Node) swap(ctx context.Context, w Work) error {
	// A recovery that is still running could end after the check below, and could then not be resumed.
	if _, err := n.keeper.Inspect(); errors.Is(err, pg.ErrIncompleteCopy) {
		n.stopInterruptedRestore(w)
	}
	partial, err := n.keeper.HasPartialBackup()
	if err == nil && partial && w.Backup != nil {
		err = n.putBack(ctx, w)
	}
	switch {
	case err != nil || w.Empty:
	case w.Here:
		err = n.keeper.Disown()
	case w.Replacement.Cause == record.GenerationUpgraded:
		err = n.setAside(Former{Number: w.Number, Shared: w.Shared}, n.cfg.Node, w.Ended)
	default:
		err = n.setAside(Former{Number: w.Number}, w.Replacement.LastTerm.Primary, 0)
	}
	if err != nil {
		return err
	}
	return n.place(ctx, w)
}

// seed saves the files that replicas need to build the upgraded data from their old data. Without
// these files, the replicas take a full base backup.
func (n *Node) seed(w Work) error {
	if !w.Unchanged {
		return errors.New("could not verify that the data files are unchanged since the shutdown")
	}
	kept, err := n.keeper.List()
	for _, d := range kept {
		if d.Number == w.Number {
			err = major.Seed(n.cfg.Postgres.DataDir, d.Dir, n.cfg.Postgres.OSUser, w.Ended)
		}
	}
	return err
}

// place moves or restores the new data into the empty data directory and configures it.
func (n *Node) place(ctx context.Context, w Work) error {
	if w.Replacement.Cause == record.GenerationUndone {
		err := n.keeper.TakeBack(w.Back)
		if errors.Is(err, former.ErrNone) {
			_, err = n.keeper.Inspect() // An earlier attempt has already moved it.
		}
		return err
	}
	if w.Made != "" {
		if err := n.keeper.Place(w.Made); err != nil {
			return err
		}
	}
	controller, err := n.open(w.Replacement.Major)
	if err != nil {
		return fmt.Errorf("could not open the new data: %w", err)
	}
	defer controller.Close() //nolint:errcheck // no server is running
	if w.Backup == nil || w.Made != "" {
		return controller.Adopt(ctx, "")
	}
	if _, err := n.keeper.Inspect(); err == nil {
		return n.keeper.Configure()
	}
	backup := *w.Backup
	if backup.FallbackWALDirs, err = n.LocalWALDirs(""); err != nil {
		return err
	}
	if backup.WALDir, err = n.keeper.WALVolume(); err != nil {
		return err
	}
	if err := controller.Restore(ctx, backup); err != nil {
		return err
	}
	return n.keeper.Configure()
}

// LocalWALDirs returns the WAL directories of retired data, which a restore needs because their newest
// segments were not archived. If the node has a running server, current is its WAL directory, which
// comes last.
func (n *Node) LocalWALDirs(current string) (directories []string, _ error) {
	kept, err := n.keeper.List()
	if err != nil {
		return nil, err
	}
	version, _ := major.Version(n.cfg.Postgres.DataDir)
	if current == "" && len(kept) > 0 {
		version = kept[len(kept)-1].Major
	}
	for _, d := range kept { // Oldest first: a later restore has at most a copy of the same segment.
		wal, err := n.keeper.WAL(d.Number)
		if err != nil {
			return nil, err
		}
		if d.Major == version {
			directories = append(directories, wal)
		}
	}
	if current != "" {
		directories = append(directories, current)
	}
	return directories, nil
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
	return durable.Remove(workFile(n.cfg).Path)
}
