package former

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/pg"
)

// Config locates the server's data. The fields have the same meaning as in pgctl.Config.
type Config struct {
	DataDir, StateDir, User string
	Logger                  *slog.Logger
}

// Keeper manages the retained data of one server. The caller must ensure that no server or
// controller is using the data directory.
type Keeper struct {
	cfg  Config
	user host.User
	swap *swap.Directory
}

// Data describes a retained data directory.
type Data struct {
	Number uint64 `json:"number"` // generation that the data belongs to
	Major  int    `json:"major"`  // PostgreSQL major version
	System string `json:"system_id"`
	// Shared indicates that newer data is hard-linked to the same files (pg_upgrade --link), so
	// this data can no longer be started.
	Shared bool   `json:"shared,omitempty"`
	Dir    string `json:"dir"` // current location
}

// moveState is the content of a state file: the retained data and the progress of its move.
type moveState struct {
	Data
	Phase string      `json:"phase"`
	Sites []swap.Site `json:"sites"`
	// Unarchived lists the WAL files that this node had yet to archive. It is nil if an earlier release
	// has retained the data.
	Unarchived []string `json:"unarchived"`
}

const (
	leaving   = "leaving"   // being moved out of the data directory
	kept      = "kept"      // retained
	returning = "returning" // being moved back into the data directory
)

// New returns a Keeper. It does not modify any files.
func New(cfg Config) (*Keeper, error) {
	user, err := host.LookupUser(cfg.User)
	if err != nil {
		return nil, err
	}
	files := &conf.Files{DataDir: cfg.DataDir, User: user, Logger: cfg.Logger}
	directory := swap.New(swap.Config{DataDir: cfg.DataDir, StateDir: cfg.StateDir, User: user, Logger: cfg.Logger}, files)
	return &Keeper{cfg: cfg, user: user, swap: directory}, nil
}

const stateFilePrefix = "former-"

func (k *Keeper) moveState(number uint64) host.StateFile[moveState] {
	name := stateFilePrefix + strconv.FormatUint(number, 10) + ".json"
	return host.NewStateFile[moveState](k.user, filepath.Join(k.cfg.StateDir, name))
}

// List returns the retained data directories, oldest first.
func (k *Keeper) List() ([]Data, error) {
	moveStates, err := k.moveStates()
	var found []Data
	for _, n := range moveStates {
		if n.Phase == kept {
			found = append(found, n.Data)
		}
	}
	return found, err
}

func (k *Keeper) moveStates() ([]moveState, error) {
	paths, err := filepath.Glob(filepath.Join(k.cfg.StateDir, stateFilePrefix+"*.json"))
	if err != nil {
		return nil, err
	}
	var found []moveState
	for _, path := range paths {
		number, err := strconv.ParseUint(strings.TrimSuffix(strings.TrimPrefix(filepath.Base(path), stateFilePrefix), ".json"), 10, 64)
		if err != nil {
			continue // unrelated file
		}
		n, exists, err := k.moveState(number).Read()
		if err != nil {
			return nil, fmt.Errorf("could not read state of retained data: %w", err)
		}
		if exists {
			found = append(found, n)
		}
	}
	slices.SortFunc(found, func(a, b moveState) int { return int(a.Number) - int(b.Number) }) //nolint:gosec // generation numbers are small
	return found, nil
}

// retainedPath returns the location at which a directory's data is retained.
func retainedPath(s swap.Site, number uint64) string {
	return suffixedPath(s, "former-"+strconv.FormatUint(number, 10))
}

// suffixedPath returns a location on the same file system as a directory, to which its data can be
// moved.
func suffixedPath(s swap.Site, suffix string) string {
	if s.Inside {
		return filepath.Join(s.Dir, swap.InsidePrefix+suffix)
	}
	return s.Dir + "." + suffix
}

// SetAside moves the current data aside, retains it as generation d.Number, and leaves an empty
// data directory. It saves the server's configuration files, so that the replacement data can use
// them. If d.Shared is set, tablespaces stay in place, because the new data uses the same
// directories. If there is no data, nothing is retained.
func (k *Keeper) SetAside(d Data) error { return k.setAside(d, 0) }

// SetAsidePrimary is like SetAside for the data of the cluster's last primary, whose remaining WAL
// Archive then archives. Unless end is zero, WAL after that position is not part of the history.
func (k *Keeper) SetAsidePrimary(d Data, end pg.LSN) error {
	return k.setAside(d, cmp.Or(end, math.MaxUint64))
}

func (k *Keeper) setAside(d Data, archiveUpTo pg.LSN) error {
	n, begun, err := k.moveState(d.Number).Read()
	if err != nil {
		return fmt.Errorf("could not retain the data directory: %w", err)
	}
	if begun && n.Phase == kept {
		return nil
	}
	if !begun {
		n, err = k.begin(d, archiveUpTo)
		if errors.Is(err, pg.ErrNoData) {
			return k.disown()
		}
		if err != nil {
			return fmt.Errorf("could not retain the data directory: %w", err)
		}
	}
	for _, s := range n.Sites {
		if err := k.move(s, s.Dir, retainedPath(s, d.Number)); err != nil {
			return fmt.Errorf("could not retain the data directory: %w", err)
		}
	}
	if err := k.relink(n, n.Dir, func(s swap.Site) string { return retainedPath(s, d.Number) }); err != nil {
		return err
	}
	if err := k.disown(); err != nil {
		return err
	}
	if err := k.user.MakeDir(n.Sites[len(n.Sites)-1].Dir, 0o700); err != nil {
		return err
	}
	if err := k.detach(n.Data); err != nil {
		return err
	}
	n.Phase = kept
	return k.moveState(d.Number).Write(n)
}

// detach keeps a server that is started on retained data from affecting the node.
func (k *Keeper) detach(d Data) error {
	change := conf.Detach
	if d.Shared {
		change = conf.ForbidStart
	}
	if err := change(k.user, d.Dir); err != nil {
		return fmt.Errorf("could not change the settings in %s: %w", d.Dir, err)
	}
	return nil
}

// relink points the links of data that was moved to dir at the locations of their content.
func (k *Keeper) relink(n moveState, dir string, target func(swap.Site) string) (err error) {
	for _, s := range n.Sites[:len(n.Sites)-1] {
		err = errors.Join(err, k.swap.ReplaceLink(filepath.Join(dir, s.Link), target(s)))
	}
	return err
}

// begin saves the configuration files and records which data is about to be moved.
func (k *Keeper) begin(d Data, archiveUpTo pg.LSN) (moveState, error) {
	if err := k.swap.Repair(); err != nil {
		return moveState{}, err
	}
	version, err := datadir.Major(k.cfg.DataDir)
	if err != nil {
		return moveState{}, err
	}
	control, err := datadir.ReadControl(k.cfg.DataDir)
	if err != nil && !d.Shared { // pg_upgrade --link renames the file.
		k.cfg.Logger.Warn("could not read the control file of the data being retained", "error", err.Error())
	}
	d.System = control.SystemID()
	d.Major, _ = strconv.Atoi(version) // 0 if the version is not a number
	n, err := k.plan(d)
	if err != nil {
		return n, err
	}
	n.Unarchived = []string{}
	if archiveUpTo != 0 {
		files, err := findUnarchived(k.cfg.DataDir, archiveUpTo)
		if err != nil { // Damaged data is a reason for a restore, and must not prevent it.
			k.cfg.Logger.Warn("could not find all unarchived WAL of the data being retained", "error", err.Error())
		}
		n.Unarchived = append(n.Unarchived, files...)
	}
	if err := k.swap.SaveOwnFiles(); err != nil {
		return n, err
	}
	if err := k.swap.KeepOwnFiles(); err != nil {
		return n, err
	}
	// The journal comes last, because a retry skips this function once it exists.
	return n, k.moveState(d.Number).Write(n)
}

func (k *Keeper) plan(d Data) (moveState, error) {
	data, err := k.swap.DataSite()
	if err != nil {
		return moveState{}, err
	}
	n := moveState{Data: d, Phase: leaving, Sites: []swap.Site{data}}
	n.Dir = retainedPath(data, d.Number)
	linked, err := k.swap.LinkedSites()
	if err == nil {
		err = k.swap.SaveLinks(data, linked)
	}
	if d.Shared {
		linked = slices.DeleteFunc(linked, func(s swap.Site) bool { return s.Link != "pg_wal" })
	}
	n.Sites = slices.Concat(linked, n.Sites) // move the data directory last, because it contains the links
	return n, err
}

// Disown removes the state files that identify the previous data, so that data with another system
// identifier can replace it.
func (k *Keeper) Disown() error { return k.disown() }

func (k *Keeper) disown() error {
	for _, name := range []string{"identity.json", "clone.json", "unfinished.json"} {
		if err := k.user.RemoveDurably(filepath.Join(k.cfg.StateDir, name)); err != nil {
			return fmt.Errorf("could not remove state of the previous data: %w", err)
		}
	}
	return nil
}

// move moves a directory, or its contents if s.Inside is set. It resumes an interrupted move.
func (k *Keeper) move(s swap.Site, from, to string) error {
	exists, err := host.Exists(from)
	if err != nil || !exists {
		return err
	}
	if s.Inside {
		if err := k.user.MakeDir(to, 0o700); err != nil {
			return err
		}
		return k.user.MoveContent(from, to, swap.IsReserved)
	}
	if empty, err := host.IsEmptyDir(to); err != nil {
		return err
	} else if empty { // or does not exist
		if err := host.RemoveIfExists(to); err != nil {
			return err
		}
		return k.user.Rename(from, to)
	}
	if empty, err := host.IsEmptyDir(from); err != nil || empty {
		return err
	}
	return &pg.FaultError{Kind: pg.ErrNotEmpty, Path: to, Err: errors.New("destination already exists"), Remedy: "remove or rename it"}
}

// Place moves complete data from another directory on the same file system into the empty data
// directory, and restores the server's previous configuration files.
func (k *Keeper) Place(from string) error {
	data, err := k.swap.DataSite()
	if err != nil {
		return err
	}
	if err := k.move(data, from, data.Dir); err != nil {
		return fmt.Errorf("could not move the new data into the data directory: %w", err)
	}
	return k.Configure()
}

// Configure copies the configuration files that SetAside saved to the new data directory. If the
// old data had its WAL on another volume, Configure moves the new WAL there.
func (k *Keeper) Configure() error {
	own, err := k.swap.HasOwnFiles()
	if err != nil || !own {
		return err
	}
	wal, err := k.swap.SavedWALSite()
	if wal.Dir != "" {
		err = k.swap.MoveWAL(k.cfg.DataDir, wal.Dir, wal.Target)
	}
	if err != nil {
		return err
	}
	if err := k.swap.RestoreOwnFiles(); err != nil {
		return err
	}
	return k.swap.DropOwnFiles()
}

// WALVolume returns the directory to which Configure will move the WAL, or "".
func (k *Keeper) WALVolume() (string, error) {
	wal, err := k.swap.SavedWALSite()
	return wal.Dir, err
}

// NewWALDir returns a path on the WAL volume for the WAL of new data, from which Configure moves it
// without copying. It returns "" unless pg_wal is a symbolic link.
func (k *Keeper) NewWALDir() (string, error) {
	linked, err := k.swap.LinkedSites()
	for _, s := range linked {
		if s.Link == "pg_wal" {
			return filepath.Join(s.Dir, host.MadeDir), nil
		}
	}
	return "", err
}

// NewDir returns the path of a staging directory on the same file system as the data, in which to
// build new data for Place.
func (k *Keeper) NewDir() (string, error) {
	data, err := k.swap.DataSite()
	if err != nil {
		return "", err
	}
	if data.Inside {
		return filepath.Join(data.Dir, host.MadeDir), nil
	}
	return data.Dir + ".made", nil
}

// CanShare reports whether the file systems of the retained data and its tablespaces support reflinks
// (copy-on-write file clones).
func (k *Keeper) CanShare(d Data) bool {
	tablespaces, _ := filepath.Glob(filepath.Join(datadir.EscapeGlob(d.Dir), "pg_tblspc", "*")) // the pattern is valid
	for _, dir := range append(tablespaces, d.Dir) {
		if tryReflink(dir) != nil {
			return false
		}
	}
	return true
}

// tryReflink creates a file and a reflink to it in dir, and removes both.
func tryReflink(dir string) error {
	probe := filepath.Join(dir, swap.InsidePrefix+"probe") // The directory may be a mount point.
	source := probe + ".source"
	err := os.WriteFile(source, []byte{0}, 0o600)
	if err == nil {
		err = host.ShareFile(probe, source, 0o600)
	}
	for _, file := range []string{probe, source} {
		err = errors.Join(err, host.RemoveIfExists(file))
	}
	return err
}

// MarkShared records that newer data is about to share the files of the retained data.
func (k *Keeper) MarkShared(number uint64) error {
	n, exists, err := k.moveState(number).Read()
	if err != nil || !exists {
		return errors.Join(err, ErrNone)
	}
	n.Shared = true
	if err := k.detach(n.Data); err != nil {
		return err
	}
	return k.moveState(number).Write(n)
}

// WAL returns the WAL directory of the retained data, or "" if that generation is not retained.
func (k *Keeper) WAL(number uint64) (string, error) {
	n, exists, err := k.moveState(number).Read()
	if err != nil || !exists {
		return "", err
	}
	return n.walDir(), nil
}

func (n moveState) walDir() string {
	for _, s := range n.Sites {
		if s.Link == "pg_wal" {
			return retainedPath(s, n.Number)
		}
	}
	return filepath.Join(n.Dir, "pg_wal")
}

// ErrNone indicates that the requested generation is not retained.
var ErrNone = errors.New("no retained data for this generation")

// TakeBack moves retained data back into the empty data directory.
func (k *Keeper) TakeBack(number uint64) error {
	n, exists, err := k.moveState(number).Read()
	switch {
	case err != nil:
		return fmt.Errorf("could not restore the retained data: %w", err)
	case !exists:
		return ErrNone
	case n.Shared:
		return fmt.Errorf("retained data in %s can no longer be started: the newer data shares its files", n.Dir)
	}
	return k.moveBack(n)
}

// Undo is like TakeBack, but first deletes the replacement data, which must never have been used.
func (k *Keeper) Undo(number uint64) error {
	n, exists, err := k.moveState(number).Read()
	if err != nil {
		return err
	}
	if !exists {
		return k.swap.DropOwnFiles()
	}
	if n.Phase == leaving { // there is no replacement yet; any remaining files are old data
		return k.moveBack(n)
	}
	if n.Phase == kept {
		for _, s := range n.Sites { // SetAside emptied them, and a restore fills the tablespaces too.
			if err := k.user.RemoveContent(s.Dir, swap.IsReserved); err != nil && !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("could not delete the new data: %w", err)
			}
		}
	}
	return k.moveBack(n)
}

// moveBack moves retained data back to its original location.
func (k *Keeper) moveBack(n moveState) error {
	number := n.Number
	n.Phase = returning
	if err := k.moveState(number).Write(n); err != nil {
		return err
	}
	for _, s := range slices.Backward(n.Sites) {
		if err := k.move(s, retainedPath(s, number), s.Dir); err != nil {
			return fmt.Errorf("could not restore the retained data: %w", err)
		}
		if err := k.user.RemoveAll(retainedPath(s, number)); err != nil {
			return err
		}
	}
	if err := conf.Reattach(k.user, k.cfg.DataDir); err != nil {
		return fmt.Errorf("could not restore the settings of the retained data: %w", err)
	}
	if err := k.relink(n, k.cfg.DataDir, func(s swap.Site) string { return s.Target }); err != nil {
		return err
	}
	if err := k.disown(); err != nil {
		return err
	}
	if err := k.swap.DropOwnFiles(); err != nil {
		return err
	}
	return k.moveState(number).Remove()
}

// Found describes the data directory of a stopped server.
type Found struct {
	SystemID string
	Major    int
	Timeline pg.Timeline
	Clean    bool // the server was shut down cleanly
}

// Inspect describes the current data directory. It returns pg.ErrNoData if there is no data, and
// pg.ErrIncompleteCopy if the data is incomplete.
func (k *Keeper) Inspect() (Found, error) {
	if _, incomplete, err := swap.ReadUnfinished(k.user, k.cfg.StateDir); err != nil || incomplete {
		return Found{}, errors.Join(err, pg.ErrIncompleteCopy)
	}
	version, err := datadir.Major(k.cfg.DataDir)
	if err != nil {
		return Found{}, err
	}
	control, err := datadir.ReadControl(k.cfg.DataDir)
	if err != nil {
		return Found{}, fmt.Errorf("could not inspect data directory: %w", err)
	}
	major, err := strconv.Atoi(version)
	if err != nil {
		return Found{}, fmt.Errorf("invalid PG_VERSION: %w", err)
	}
	return Found{SystemID: control.SystemID(), Major: major, Timeline: control.Timeline, Clean: control.Clean()}, nil
}

// HasPartialBackup reports whether the data directory holds the remains of a restore that cannot be
// resumed, so that the backup has to be copied again.
func (k *Keeper) HasPartialBackup() (bool, error) {
	left, found, err := swap.ReadUnfinished(k.user, k.cfg.StateDir)
	if err != nil || !found || left.Kind != swap.UnfinishedRestore {
		return false, err
	}
	recovering, err := host.Exists(filepath.Join(k.cfg.DataDir, "recovery.signal"))
	return left.From == "" || !recovering, err
}

// Delete deletes all retained data.
func (k *Keeper) Delete() error {
	moveStates, err := k.moveStates()
	if err != nil {
		return err
	}
	for _, n := range moveStates {
		if n.Shared { // The old version's directories are still in the tablespaces of the upgraded data.
			if err := k.DeleteTablespaceVersion(n.Major); err != nil {
				return err
			}
		}
		for _, s := range n.Sites {
			if err := k.user.RemoveAll(retainedPath(s, n.Number)); err != nil {
				return fmt.Errorf("could not delete retained data: %w", err)
			}
		}
		if err := k.moveState(n.Number).Remove(); err != nil {
			return err
		}
	}
	return nil
}

// DeleteTablespaceVersion deletes the directories of another major version from the tablespaces of
// the current data. pg_upgrade keeps the old and the new version side by side there. It does nothing
// for the version of the current data.
func (k *Keeper) DeleteTablespaceVersion(version int) error {
	current, err := datadir.Major(k.cfg.DataDir)
	if version == 0 || errors.Is(err, pg.ErrNoData) {
		return nil
	}
	if err != nil || current == strconv.Itoa(version) {
		return err
	}
	dirs, err := filepath.Glob(filepath.Join(datadir.EscapeGlob(k.cfg.DataDir), "pg_tblspc", "*", fmt.Sprintf("PG_%d_*", version)))
	for _, dir := range dirs {
		err = errors.Join(err, k.user.RemoveAll(dir))
	}
	return err
}

// DeleteUnused deletes data that was restored into an empty data directory and never used, including the
// directories that it has in its tablespaces.
func (k *Keeper) DeleteUnused() error {
	left, _, err := swap.ReadUnfinished(k.user, k.cfg.StateDir)
	if err != nil {
		return err
	}
	var dirs []string
	// Delete only the backup's version, because another server may share a tablespace's location.
	if version := datadir.RestoredMajor(k.cfg.DataDir); version != "" {
		dirs, _ = filepath.Glob(filepath.Join(datadir.EscapeGlob(k.cfg.DataDir), "pg_tblspc", "*", "PG_"+version+"_*")) // the pattern is valid
	}
	for _, dir := range dirs {
		// The links of an interrupted copy are unchecked, and may lead into the backup itself.
		if !pitr.IsRestored(dir, left.CopyBegan) {
			continue
		}
		if err := k.user.RemoveAll(dir); err != nil {
			return fmt.Errorf("could not delete the new data: %w", err)
		}
	}
	if err := k.user.RemoveContent(k.cfg.DataDir, swap.IsReserved); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("could not delete the new data: %w", err)
	}
	return k.disown()
}
