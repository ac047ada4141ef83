package pgctl

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/pg"
)

// data inspects and prepares the data directory of a stopped server. It checks which cluster the
// data belongs to and whether it can be started.
type data struct {
	*base

	unlogged atomic.Pointer[unloggedScan]
}

// identity records the cluster that this state directory belongs to.
type identity struct {
	SystemID string `json:"system_id"`
	// InitialCheckpoint is the checkpoint at which Init left a new data directory. It is zero for data
	// from any other source.
	InitialCheckpoint pg.LSN `json:"initial_checkpoint,omitempty"`
}

// placeholders records the history files with which a promotion in progress has reserved timeline
// IDs.
type placeholders struct {
	Next  pg.Timeline `json:"next"`
	Files []string    `json:"files"`
}

// formerSyncFile holds pg.OnDisk.FormerSync.
func (d *data) formerSyncFile() host.StateFile[string] {
	return host.NewStateFile[string](d.cfg.account, d.statePath("former-sync.json"))
}

func (d *data) identityFile() host.StateFile[identity] {
	return host.NewStateFile[identity](d.cfg.account, d.statePath("identity.json"))
}

func (d *data) unfinishedFile() host.StateFile[swap.Unfinished] {
	return swap.UnfinishedFile(d.cfg.account, d.cfg.StateDir)
}

func (d *data) placeholderFile() host.StateFile[placeholders] {
	return host.NewStateFile[placeholders](d.cfg.account, d.statePath("placeholders.json"))
}

// known returns the system identifier recorded in the state directory. If that file is corrupt, it
// falls back to the data directory's control file.
func (d *data) known() (systemID string, found bool, err error) {
	noted, found, err := d.identityFile().Read()
	if !errors.Is(err, host.ErrDamaged) {
		return noted.SystemID, found, err
	}
	control, unreadable := datadir.ReadControl(d.cfg.DataDir)
	if unreadable != nil {
		d.log.Warn("could not determine the previous system identifier", "error", err.Error())
		return "", false, nil //nolint:nilerr // the data is missing or corrupt, which a start will report
	}
	d.log.Warn("using the system identifier from the data directory", "system", control.SystemID(), "error", err.Error())
	return control.SystemID(), true, nil
}

// unfinished returns the in-place operation on the data directory that has not finished, if any.
func (d *data) unfinished() (swap.Unfinished, bool, error) {
	return swap.ReadUnfinished(d.cfg.account, d.cfg.StateDir)
}

// checkSystemID returns an error if this state directory was previously used with a different
// system identifier.
func (d *data) checkSystemID(systemID, place string) error {
	known, found, err := d.known()
	if err != nil || !found || known == systemID {
		return err
	}
	return &pg.FaultError{
		Kind: pg.ErrForeign, Path: place, Err: fmt.Errorf("system identifier is %s, but this node previously had %s", systemID, known),
		Remedy: "set Config.DataDir and Config.StateDir to directories of the same server, or remove " + d.identityFile().Path + " if the change is intended",
	}
}

// recordSystemID records the system identifier of the data in the state directory.
func (d *data) recordSystemID(systemID string) error {
	if known, found, err := d.identityFile().Read(); err == nil && found && known.SystemID == systemID {
		return nil
	}
	return d.identityFile().Write(identity{SystemID: systemID})
}

// isUnused reports whether Init has created the data directory, and no server has run on it since. Every
// run changes the state in the control file, and every shutdown its checkpoint.
func (d *data) isUnused() bool {
	noted, _, err := d.identityFile().Read()
	if err != nil || noted.InitialCheckpoint == 0 {
		return false
	}
	control, err := datadir.ReadControl(d.cfg.DataDir)
	if err != nil || control.SystemID() != noted.SystemID {
		return false
	}
	return control.State == datadir.StateShutDown && control.Checkpoint() == noted.InitialCheckpoint
}

// checkNotInterrupted returns an error if an interrupted operation left the data incomplete.
// Incomplete data is not worth retaining.
func (d *data) checkNotInterrupted() error {
	left, found, err := d.unfinished()
	if err == nil && found {
		err = &pg.FaultError{Kind: pg.ErrIncompleteCopy, Path: d.cfg.DataDir, Err: errors.New(left.Kind + " was interrupted"), Remedy: "re-clone the node without retaining its data"}
	}
	return err
}

// checkComplete returns an error if the data must not be started: pg.ErrNoData, pg.ErrNotData,
// pg.ErrIncompleteCopy, pg.ErrForeign, or an error for the wrong version or owner.
func (d *data) checkComplete() error {
	if left, found, err := d.unfinished(); err != nil {
		return err
	} else if found {
		remedy := "re-clone the node from another server"
		if left.Kind == swap.UnfinishedInit || left.Kind == swap.UnfinishedRestore {
			remedy = "run " + left.Kind + " again"
		}
		return &pg.FaultError{Kind: pg.ErrIncompleteCopy, Path: d.cfg.DataDir, Err: errors.New(left.Kind + " was interrupted"), Remedy: remedy}
	}
	if _, err := datadir.Major(d.cfg.DataDir); err != nil {
		return err
	}
	if err := d.cfg.checkData(); err != nil {
		return err
	}
	control, err := datadir.ReadControl(d.cfg.DataDir)
	if err != nil {
		return nil //nolint:nilerr // callers that need the control file report this error
	}
	return d.checkSystemID(control.SystemID(), d.cfg.DataDir)
}

// onDisk implements Controller.OnDisk, except for the Kept field.
func (d *data) onDisk() (pg.OnDisk, error) {
	if err := d.checkComplete(); err != nil {
		return pg.OnDisk{}, err
	}
	control, err := datadir.ReadControl(d.cfg.DataDir)
	if errors.Is(err, os.ErrNotExist) {
		err = &pg.FaultError{Kind: pg.ErrCorrupt, Path: d.cfg.DataDir, Err: err, Remedy: datadir.CloneRemedy}
	}
	if err != nil {
		return pg.OnDisk{}, fmt.Errorf("could not inspect data directory: %w", err)
	}
	disk := pg.OnDisk{
		SystemID:   control.SystemID(),
		State:      control.StateName(),
		Clean:      control.Clean(),
		Timeline:   control.Timeline,
		Checkpoint: control.Checkpoint(),
	}
	if disk.Version, err = datadir.Major(d.cfg.DataDir); err != nil {
		return pg.OnDisk{}, err
	}
	if disk.FormerSync, _, err = d.formerSyncFile().Read(); err != nil {
		return pg.OnDisk{}, err
	}
	disk.Standby, err = host.Exists(d.dataPath(datadir.SignalFile))
	switch {
	case err != nil, disk.Standby:
	case disk.Clean:
		disk.Unlogged = d.hasUnloggedTables(control)
	default:
		_, disk.Unreplayed = datadir.Recovery(d.cfg.DataDir, "")
	}
	return disk, err
}

// unloggedScan is the result of datadir.HasUnlogged for the data of one clean shutdown.
type unloggedScan struct {
	systemID   string
	checkpoint pg.LSN
	found      bool
}

// hasUnloggedTables reports whether a server that was shut down cleanly may have unlogged tables. It
// lists the files of all databases only once per shutdown.
func (d *data) hasUnloggedTables(control datadir.Control) bool {
	last := d.unlogged.Load()
	if last != nil && last.systemID == control.SystemID() && last.checkpoint == control.Checkpoint() {
		return last.found
	}
	found, err := datadir.HasUnlogged(d.cfg.DataDir)
	if err != nil {
		return true
	}
	d.unlogged.Store(&unloggedScan{systemID: control.SystemID(), checkpoint: control.Checkpoint(), found: found})
	return found
}

// checkAdoptable returns an error unless the data belongs to a primary that shut down cleanly.
func (d *data) checkAdoptable() (pg.OnDisk, error) {
	disk, err := d.onDisk()
	switch {
	case err != nil:
		return disk, err
	case disk.Standby:
		return disk, errors.New("data belongs to a standby; adopt the primary instead, and clone this node from it")
	case !disk.Clean:
		return disk, fmt.Errorf("server did not shut down cleanly (%s); start it with its previous configuration, and stop it with a fast shutdown", disk.State)
	}
	return disk, nil
}

// repairWAL repairs the WAL files that a crash has left in a state that PostgreSQL cannot recover
// from.
func (d *data) repairWAL() error {
	if err := d.padTruncatedWAL(); err != nil {
		return err
	}
	return d.completeFirstSegments()
}

// padTruncatedWAL restores the full size of WAL files that a power failure truncated, by appending
// zeros. PostgreSQL treats the zeros as the end of the WAL and streams the missing part.
func (d *data) padTruncatedWAL() error {
	short, size, err := datadir.ShortSegments(d.cfg.DataDir)
	if err != nil {
		return err
	}
	for _, path := range short {
		d.log.Warn("padding truncated WAL file with zeros", "path", path)
		if err := os.Truncate(path, size); err != nil {
			return fmt.Errorf("could not pad truncated WAL file: %w", host.FileFault(path, err))
		}
	}
	return nil
}

// completeFirstSegments repairs the WAL of a standby that was interrupted during a timeline switch.
func (d *data) completeFirstSegments() error {
	repaired, err := datadir.CompleteFirstSegments(d.cfg.DataDir)
	for _, path := range repaired {
		d.log.Warn("completed a partly received WAL file from its parent timeline", "path", path)
	}
	if err != nil {
		return host.FileFault(d.dataPath("pg_wal"), err)
	}
	return nil
}

// placeSignal creates or removes standby.signal, and removes any recovery.signal.
func (d *data) placeSignal(standby bool) error {
	if err := d.cfg.account.RemoveDurably(d.dataPath("recovery.signal")); err != nil {
		return err
	}
	path := d.dataPath(datadir.SignalFile)
	if !standby {
		return d.cfg.account.RemoveDurably(path)
	}
	exists, err := host.Exists(path)
	if err != nil || exists {
		return err
	}
	return d.cfg.account.WriteFile(path, nil)
}

// removePlaceholders removes the placeholder history files of an interrupted promotion and the
// state file that lists them. It reports whether either existed, in which case a running server
// must be restarted.
func (d *data) removePlaceholders() (bool, error) {
	_, noted, err := d.placeholderFile().Read()
	if errors.Is(err, host.ErrDamaged) {
		// The placeholders can be found without the state file.
		noted = true
		err = nil
	}
	if err != nil {
		return false, err
	}
	found, err := datadir.FindPlaceholders(d.dataPath("pg_wal"))
	if err != nil {
		return false, err
	}
	if !noted && len(found) == 0 {
		return false, nil
	}
	for _, path := range found {
		d.log.Info("removing placeholder history file", "file", filepath.Base(path))
		if err := d.cfg.effects.Run("remove placeholder", func() error { return host.RemoveIfExists(path) }); err != nil {
			return true, fmt.Errorf("could not remove placeholder history file: %w", err)
		}
	}
	if len(found) > 0 {
		if err := host.SyncDir(d.dataPath("pg_wal")); err != nil {
			return true, err
		}
	}
	return true, d.placeholderFile().Remove()
}

// removePlaceholdersIfAny is like removePlaceholders, but tolerates a directory that has no data
// yet.
func (d *data) removePlaceholdersIfAny() error {
	exists, err := host.Exists(d.dataPath("pg_wal"))
	if err != nil || !exists {
		return err
	}
	_, err = d.removePlaceholders()
	return err
}
