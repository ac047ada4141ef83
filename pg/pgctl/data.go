package pgctl

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
	"github.com/pghad/pghad/pg/pgctl/internal/swap"
)

// data is the data directory while no server runs on it: whose it is, and whether it may be started.
type data struct{ *base }

// identity is whose data this state directory belongs to.
type identity struct {
	SystemID string `json:"system_id"`
}

// placeholders are the history files that a promotion in progress has reserved
// timeline numbers with.
type placeholders struct {
	Next  pg.Timeline `json:"next"`
	Files []string    `json:"files"`
}

func (d *data) identityFile() host.Note[identity] {
	return host.NewNote[identity](d.cfg.account, d.statePath("identity.json"))
}

func (d *data) unfinishedNote() host.Note[swap.Unfinished] {
	return swap.UnfinishedNote(d.cfg.account, d.cfg.StateDir)
}

func (d *data) placeholderFile() host.Note[placeholders] {
	return host.NewNote[placeholders](d.cfg.account, d.statePath("placeholders.json"))
}

// known is the system whose data this state directory belongs to. Where the note is damaged the data directory
// tells, if it can.
func (d *data) known() (systemID string, found bool, err error) {
	noted, found, err := d.identityFile().Read()
	if !errors.Is(err, host.ErrDamaged) {
		return noted.SystemID, found, err
	}
	control, unreadable := datadir.ReadControl(d.cfg.DataDir)
	if unreadable != nil {
		d.log.Warn("not known whose data was here", "error", err.Error())
		return "", false, nil //nolint:nilerr // there is no data yet, or it is damaged, which its start says
	}
	d.log.Warn("system of the data is taken from the data directory", "system", control.SystemID(), "error", err.Error())
	return control.SystemID(), true, nil
}

// unfinished is what is being done to the data in place.
func (d *data) unfinished() (swap.Unfinished, bool, error) {
	return swap.ReadUnfinished(d.cfg.account, d.cfg.StateDir)
}

// checkSystemID refuses a system that is not the one that this state directory was
// used for before.
func (d *data) checkSystemID(systemID, place string) error {
	known, found, err := d.known()
	if err != nil || !found || known == systemID {
		return err
	}
	return &pg.FaultError{
		Kind: pg.ErrForeign, Path: place, Err: fmt.Errorf("it is of system %s, and the data here was of %s", systemID, known),
		Remedy: "set DataDir and StateDir to those of one server, or remove " + d.identityFile().Path + " if the change is meant",
	}
}

// belong notes whose data this is from now on.
func (d *data) belong(systemID string) error {
	if known, found, err := d.identityFile().Read(); err == nil && found && known.SystemID == systemID {
		return nil
	}
	return d.identityFile().Write(identity{SystemID: systemID})
}

// checkNotInterrupted refuses to keep what a copy or an init has left half-made.
func (d *data) checkNotInterrupted() error {
	left, found, err := d.unfinished()
	if err == nil && found {
		err = &pg.FaultError{Kind: pg.ErrIncompleteCopy, Path: d.cfg.DataDir, Err: errors.New(left.Kind + " was interrupted"), Remedy: "clone it in its place"}
	}
	return err
}

// checkComplete refuses data that must not be started: pg.ErrNoData, pg.ErrNotData,
// pg.ErrIncompleteCopy, pg.ErrForeign, another version's or another user's.
func (d *data) checkComplete() error {
	if left, found, err := d.unfinished(); err != nil {
		return err
	} else if found {
		remedy := "clone it from another server"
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
		return nil //nolint:nilerr // the function that needs it reports what is wrong with it
	}
	return d.checkSystemID(control.SystemID(), d.cfg.DataDir)
}

// onDisk is OnDisk without Kept.
func (d *data) onDisk() (pg.OnDisk, error) {
	if err := d.checkComplete(); err != nil {
		return pg.OnDisk{}, err
	}
	control, err := datadir.ReadControl(d.cfg.DataDir)
	if errors.Is(err, os.ErrNotExist) {
		err = &pg.FaultError{Kind: pg.ErrCorrupt, Path: d.cfg.DataDir, Err: err, Remedy: datadir.CloneRemedy}
	}
	if err != nil {
		return pg.OnDisk{}, fmt.Errorf("look at the data directory: %w", err)
	}
	disk := pg.OnDisk{SystemID: control.SystemID(), State: control.StateName(), Clean: control.Clean(), Timeline: control.Timeline}
	if disk.Version, err = datadir.Major(d.cfg.DataDir); err != nil {
		return pg.OnDisk{}, err
	}
	disk.Standby, err = host.Exists(d.dataPath(datadir.SignalFile))
	if err == nil && !disk.Standby && !disk.Clean {
		_, disk.Unreplayed = datadir.Recovery(d.cfg.DataDir, "")
	}
	return disk, err
}

// checkAdoptable refuses data that is not a primary's that was shut down.
func (d *data) checkAdoptable() (pg.OnDisk, error) {
	disk, err := d.onDisk()
	switch {
	case err != nil:
		return disk, err
	case disk.Standby:
		return disk, errors.New("it is a standby's: adopt the primary, and clone it here")
	case !disk.Clean:
		return disk, fmt.Errorf("it was not shut down cleanly (%s): start it as it was, and stop it fast", disk.State)
	}
	return disk, nil
}

// fillWAL gives WAL files that a power failure has left too short their size again. PostgreSQL takes zeros for the end
// of WAL, and streams what is missing.
func (d *data) fillWAL() error {
	short, size, err := datadir.ShortSegments(d.cfg.DataDir)
	if err != nil {
		return err
	}
	for _, path := range short {
		d.log.Warn("a WAL file has lost its end, filling it with zeros", "path", path)
		if err := os.Truncate(path, size); err != nil {
			return fmt.Errorf("fill a damaged WAL file: %w", host.FileFault(path, err))
		}
	}
	return nil
}

// placeSignal makes the data start as a standby, or not.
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

// removePlaceholders removes the placeholder history files of an interrupted
// promotion and their note, and reports whether there was either: a server that
// ran with them has to be restarted.
func (d *data) removePlaceholders() (bool, error) {
	_, noted, err := d.placeholderFile().Read()
	if errors.Is(err, host.ErrDamaged) {
		noted, err = true, nil // the files are found without it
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
		d.log.Info("removed a placeholder history file", "file", filepath.Base(path))
		if err := d.cfg.effects.Run("remove placeholder", func() error { return host.RemoveIfExists(path) }); err != nil {
			return true, fmt.Errorf("remove a placeholder history file: %w", err)
		}
	}
	if len(found) > 0 {
		if err := host.SyncDir(d.dataPath("pg_wal")); err != nil {
			return true, err
		}
	}
	return true, d.placeholderFile().Remove()
}

// removePlaceholdersIfAny is removePlaceholders for a directory that may have no
// data yet.
func (d *data) removePlaceholdersIfAny() error {
	exists, err := host.Exists(d.dataPath("pg_wal"))
	if err != nil || !exists {
		return err
	}
	_, err = d.removePlaceholders()
	return err
}
