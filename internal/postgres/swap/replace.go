package swap

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// Directory represents a server's data directory. Its methods replace the data with a copy, in
// steps that the next controller can roll back or complete.
type Directory struct {
	Config
	files *conf.Files
}

// Config specifies the directories and the user of a Directory.
type Config struct {
	DataDir  string
	StateDir string
	User     host.User
	Logger   *slog.Logger
}

// New returns a Directory that uses files to write the configuration.
func New(cfg Config, files *conf.Files) *Directory {
	return &Directory{Config: cfg, files: files}
}

func (d *Directory) dataPath(name ...string) string {
	return filepath.Join(append([]string{d.DataDir}, name...)...)
}

func (d *Directory) statePath(name string) string { return filepath.Join(d.StateDir, name) }

// Journal records the progress of a clone. Before the Removing phase, the old data is authoritative
// and an interrupted clone is rolled back. From that phase on, the new data is authoritative.
type Journal struct {
	Phase string `json:"phase"`
	From  string `json:"from"`
	// HadData is true if the data directory existed before the clone.
	HadData bool `json:"had_data"`
	// Sites lists the directories whose content the copy replaces, starting with the data directory.
	Sites []Site `json:"sites,omitempty"`
	// Outline is true if the copy is an outline that has not been merged with the old data.
	Outline bool `json:"outline,omitempty"`
}

// These are the phases of a clone. The swapping phase moves the old content aside, and the placing
// phase moves the copy into place. In the keeping phase, the new data is in place and the old data
// is retained until one of the two is removed.
const (
	cloneCopying  = "copying"
	cloneSwapping = "swapping"
	Placing       = "placing"
	Keeping       = "keeping"
	Removing      = "removing"
)

func (d *Directory) JournalFile() host.StateFile[Journal] {
	file := host.NewStateFile[Journal](d.User, d.statePath("clone.json"))
	site := Site{Dir: d.DataDir}
	file.Remedy = fmt.Sprintf("it recorded which of %s, %s and %s is complete; move these directories and the file elsewhere, and the node will be re-cloned", site.Dir, site.NewDir(), site.OldDir())
	return file
}

// ReadJournal returns the content of JournalFile in the current format, and whether the file exists.
func (d *Directory) ReadJournal() (Journal, bool, error) {
	journal, found, err := d.JournalFile().Read()
	if found {
		journal = d.migrateJournal(journal)
	}
	return journal, found, err
}

// Keeps reports whether the data from before a clone is still retained.
func (d *Directory) Keeps() (bool, error) {
	journal, found, err := d.ReadJournal()
	return err == nil && found && journal.Phase == Keeping, err
}

// MustKeepNothing returns an error if old data is retained. A new copy must not start in that case,
// because only the caller knows whether the old data is still needed.
func (d *Directory) MustKeepNothing() error {
	journal, found, err := d.ReadJournal()
	if err == nil && found && journal.Phase == Keeping {
		err = fmt.Errorf("data from before the last clone is retained in %s; call TakeBack or GiveUp first", journal.Sites[0].OldDir())
	}
	return err
}

// Begin checks the preconditions of a clone and writes its journal.
func (d *Directory) Begin(source pg.Upstream, sites []Site) (journal Journal, err error) {
	for _, s := range sites {
		for _, dir := range []string{s.NewDir(), s.OldDir()} {
			if exists, err := host.Exists(dir); err != nil || exists {
				return journal, errors.Join(&pg.FaultError{Kind: pg.ErrNotEmpty, Path: dir, Err: errors.New("the clone needs this path, but it already exists"), Remedy: "remove or rename it"}, err)
			}
		}
	}
	empty, err := host.IsEmptyDir(d.DataDir)
	if err != nil {
		return journal, err
	}
	hasSaved, err := d.HasOwnFiles()
	if err != nil {
		return journal, err
	}
	if !empty {
		err = d.saveForClone()
	} else if !hasSaved {
		err = d.DropOwnFiles()
	}
	if err != nil {
		return journal, err
	}
	exists, err := host.Exists(sites[0].Dir)
	if err != nil {
		return journal, err
	}
	journal = Journal{Phase: cloneCopying, From: source.Address(), HadData: exists, Sites: sites}
	if err := d.JournalFile().Write(journal); err != nil {
		return journal, err
	}
	for _, s := range sites {
		if !s.Inside {
			continue
		}
		if err := d.User.TakeDir(s.Dir); err != nil {
			return journal, errors.Join(err, d.Repair())
		}
	}
	return journal, nil
}

// Exchange moves the old content aside and moves the copy into place.
func (d *Directory) Exchange(journal *Journal) error {
	if err := d.relink(journal.Sites); err != nil {
		return err
	}
	journal.Phase = cloneSwapping
	if err := d.JournalFile().Write(*journal); err != nil {
		return err
	}
	for _, s := range journal.Sites {
		if err := d.moveOut(s, journal.HadData); err != nil {
			return fmt.Errorf("could not move old data aside: %w", err)
		}
	}
	journal.Phase = Placing
	if err := d.JournalFile().Write(*journal); err != nil {
		return err
	}
	for _, s := range journal.Sites {
		if err := d.moveIn(s); err != nil {
			return fmt.Errorf("could not move copy into place: %w", err)
		}
	}
	return nil
}

// relink points the symlinks of a finished copy to the final locations of its directories.
func (d *Directory) relink(sites []Site) error {
	for _, s := range sites {
		path := filepath.Join(sites[0].NewDir(), s.Link)
		if s.Link == "" || s.From == "" && s.Link != "pg_wal" {
			continue
		}
		if err := d.ReplaceLink(path, s.Target); err != nil {
			return fmt.Errorf("could not create symlink to %s: %w", s.Dir, err)
		}
	}
	return nil
}

// ReplaceLink durably points a symlink at a target.
func (d *Directory) ReplaceLink(path, target string) error {
	return d.User.Effects.Run("link "+filepath.Base(path), func() error {
		if err := host.RemoveIfExists(path); err != nil {
			return err
		}
		if err := os.Symlink(target, path); err != nil {
			return err
		}
		if err := d.User.OwnLink(path); err != nil {
			return err
		}
		return host.SyncDir(filepath.Dir(path))
	})
}

// moveOut moves the old content aside.
func (d *Directory) moveOut(s Site, hadData bool) error {
	if s.Inside {
		if err := d.User.MakeDir(s.OldDir(), 0o700); err != nil {
			return err
		}
		return d.User.MoveContent(s.Dir, s.OldDir(), IsReserved)
	}
	if !hadData {
		return nil
	}
	return d.User.Rename(s.Dir, s.OldDir())
}

// moveIn moves the copy into place.
func (d *Directory) moveIn(s Site) error {
	if s.Inside {
		return d.User.MoveContent(s.NewDir(), s.Dir, IsReserved)
	}
	return d.User.Rename(s.NewDir(), s.Dir)
}

// moveBack restores the old content, regardless of where moveOut or an earlier moveBack was
// interrupted.
func (d *Directory) moveBack(s Site, hadData bool) error {
	exists, err := host.Exists(s.OldDir())
	switch {
	case err != nil:
		return err
	case s.Inside && exists:
		return d.User.MoveContent(s.OldDir(), s.Dir, IsReserved)
	case s.Inside:
		return nil
	case exists || !hadData:
		// Anything in s.Dir at this point belongs to the copy.
		if err := d.User.RemoveAll(s.Dir); err != nil {
			return err
		}
	}
	if exists {
		return d.User.Rename(s.OldDir(), s.Dir)
	}
	return host.SyncDir(filepath.Dir(s.Dir))
}

// Repair rolls back or completes an interrupted clone or Retain. It must be called with the server
// stopped, before anything else inspects the data directory.
func (d *Directory) Repair() error {
	if err := d.repairRetention(); err != nil {
		return err
	}
	journal, found, err := d.ReadJournal()
	if err != nil || !found || journal.Phase == Keeping {
		return err
	}
	d.Logger.Warn("cleaning up interrupted clone", "phase", journal.Phase, "from", journal.From)
	if journal.Phase == Removing {
		return d.Finish()
	}
	if err := d.undoSwap(journal); err != nil {
		return fmt.Errorf("could not roll back interrupted clone from %s: %w", journal.From, err)
	}
	return d.removeClone()
}

// undoSwap restores the old content, regardless of where the swap was interrupted. It first removes
// any part of the copy that was moved in, so that everything left in a directory belongs to the old
// content.
func (d *Directory) undoSwap(journal Journal) error {
	if journal.Phase == Placing {
		for _, s := range journal.Sites {
			if !s.Inside {
				continue // moveBack removes the whole directory
			}
			if err := d.User.RemoveContent(s.Dir, IsReserved); err != nil {
				return err
			}
		}
		journal.Phase = cloneSwapping
		if err := d.JournalFile().Write(journal); err != nil {
			return err
		}
	}
	if journal.Phase != cloneSwapping {
		return nil
	}
	for _, s := range journal.Sites {
		if err := d.moveBack(s, journal.HadData); err != nil {
			return err
		}
	}
	return nil
}

// Finish completes a clone whose data is authoritative. It merges an outline, clears the marker of
// any interrupted rewind and removes the old data.
func (d *Directory) Finish() error {
	if err := d.mergeOutline(); err != nil {
		return err
	}
	if err := UnfinishedFile(d.User, d.StateDir).Remove(); err != nil {
		return err
	}
	if err := d.DropOwnFiles(); err != nil {
		return err
	}
	return d.removeClone()
}

// removeClone removes the temporary directories of a clone, and then its journal.
func (d *Directory) removeClone() error {
	journal, found, err := d.ReadJournal()
	if err != nil || !found {
		return err
	}
	for _, s := range journal.Sites {
		d.dispose(s, s.NewDir())
		d.dispose(s, s.OldDir())
	}
	if err := host.RemoveIfExists(d.writtenFile().Path); err != nil {
		return err
	}
	return d.JournalFile().Remove()
}

// DataSite returns the Site for the data directory.
func (d *Directory) DataSite() (Site, error) {
	dir, err := FollowLinks(d.DataDir)
	if err != nil {
		return Site{}, fmt.Errorf("data directory %s: %w", d.DataDir, err)
	}
	mounts, err := host.MountPoints()
	if err != nil {
		return Site{}, fmt.Errorf("could not list mount points: %w", err)
	}
	for _, mount := range mounts {
		if mount != dir && host.Within(mount, dir) {
			return Site{}, &pg.FaultError{
				Kind: pg.ErrUnsupported, Path: mount, Err: errors.New("cannot re-clone a data directory that contains a mount point"),
				Remedy: "mount the volume elsewhere, and replace this directory with a symlink to a directory on that volume",
			}
		}
	}
	inside, err := needsInside(dir, mounts)
	return Site{Dir: dir, Inside: inside}, err
}

// needsInside reports whether a directory must stay in place, so that only its content can be moved.
func needsInside(dir string, mounts []string) (bool, error) {
	var own, parent syscall.Stat_t
	err := syscall.Stat(dir, &own)
	if errors.Is(err, syscall.ENOENT) {
		return false, nil
	}
	if err = errors.Join(err, syscall.Stat(filepath.Dir(dir), &parent)); err != nil {
		return false, fmt.Errorf("could not inspect directory %s: %w", dir, err)
	}
	const writeAndSearch = 3
	_, retained := findRetained(dir, "*")
	parentWritable := syscall.Access(filepath.Dir(dir), writeAndSearch) == nil
	mountPoint := slices.Contains(mounts, dir) || own.Dev != parent.Dev
	return mountPoint || !parentWritable || len(retained) > 0, nil
}

// LinkedSites returns the directories that symlinks in the data directory point to: the WAL
// directory and the tablespace locations.
func (d *Directory) LinkedSites() ([]Site, error) {
	links, err := filepath.Glob(d.dataPath("pg_tblspc", "*"))
	if err != nil {
		return nil, err
	}
	var found []Site
	for _, path := range append(links, d.dataPath("pg_wal")) {
		target, err := os.Readlink(path)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EINVAL) {
			continue
		}
		if err != nil {
			return nil, err
		}
		dir, err := FollowLinks(path)
		if err != nil {
			return nil, err
		}
		if _, err := os.Stat(dir); err != nil {
			return nil, &pg.FaultError{
				Kind: pg.ErrIncompleteCopy, Path: path, Err: fmt.Errorf("symlink target is not accessible: %w", err),
				Remedy: "mount the target volume; if the volume is lost, empty the data directory and the node will be re-cloned",
			}
		}
		link, err := filepath.Rel(d.DataDir, path)
		if err != nil {
			return nil, err
		}
		found = append(found, Site{Dir: dir, Inside: true, Link: link, Target: target})
	}
	return found, nil
}

// SitesFor returns the directories that a copy of source will replace, starting with the data
// directory. A tablespace that already exists locally keeps its local location. Any other
// tablespace uses the same location as on the source, which must be unused.
func (d *Directory) SitesFor(spaces []Tablespace, source pg.Upstream) ([]Site, error) {
	data, err := d.DataSite()
	if err != nil {
		return nil, err
	}
	linked, err := d.linksToKeep()
	if err != nil {
		return nil, err
	}
	for _, space := range spaces {
		if !filepath.IsAbs(space.Location) {
			continue // an in-place tablespace is inside the data directory
		}
		location := strings.TrimSuffix(space.Location, "/")
		link := filepath.Join("pg_tblspc", space.OID)
		dir, err := FollowLinks(location)
		if err != nil {
			return nil, fmt.Errorf("location of tablespace %s: %w", space.Name, err)
		}
		at := slices.IndexFunc(linked, func(s Site) bool { return s.Link == link })
		if at < 0 { // the tablespace may have been re-created at the same location
			at = slices.IndexFunc(linked, func(s Site) bool { return s.Dir == dir && s.From == "" })
		}
		if at >= 0 {
			linked[at].Link = link
			linked[at].From = location
			continue
		}
		if err := checkLocationUnused(dir, space, source); err != nil {
			return nil, err
		}
		linked = append(linked, Site{Dir: dir, Inside: true, Link: link, Target: location, From: location})
	}
	return append([]Site{data}, linked...), nil
}

// linksToKeep returns the LinkedSites of the data, or those of the data that Retain has moved away.
func (d *Directory) linksToKeep() ([]Site, error) {
	empty, errEmpty := host.IsEmptyDir(d.DataDir)
	moved, errMoved := d.HasOwnFiles()
	if err := errors.Join(errEmpty, errMoved); err != nil {
		return nil, err
	}
	if !empty || !moved {
		return d.LinkedSites()
	}
	linked, _, err := d.linksFile().Read()
	return linked, err
}

// ownFiles are this server's configuration files, which a copy of another server must not replace.
var ownFiles = []string{conf.MainFile, conf.AutoFile}

// serverFiles are the entries that PostgreSQL or the controller creates in a data directory. Any
// other entry is a node-specific user file, such as a certificate.
var serverFiles = []string{
	"PG_VERSION", "base", "global", "pg_commit_ts", "pg_dynshmem", "pg_logical", "pg_multixact", "pg_notify", "pg_replslot", "pg_serial",
	"pg_snapshots", "pg_stat", "pg_stat_tmp", "pg_subtrans", "pg_tblspc", "pg_twophase", "pg_wal", "pg_xact", "log", "pg_log",
	"backup_label", "backup_label.old", "tablespace_map", "tablespace_map.old", "backup_manifest", "current_logfiles",
	"postmaster.pid", "postmaster.opts", "recovery.signal", datadir.SignalFile,
	conf.MainFile, conf.AutoFile, conf.AutoFile + ".tmp", conf.BaseFile, conf.ManagedFile, conf.HBAFile, conf.IdentFile,
}

// maxUserFileSize is the size limit, in bytes, for a preserved user file.
const maxUserFileSize = 16 << 20

func isUserFile(name string) bool {
	return !slices.Contains(serverFiles, name) && !IsReserved(name) && !strings.HasPrefix(name, "pgsql_tmp")
}

// SaveOwnFiles saves this node's configuration files and user files, such as certificates, outside
// the data directory before a copy of another server replaces it. After an interrupted copy it
// keeps the files that were already saved, because the data directory may now contain the source's
// files.
func (d *Directory) SaveOwnFiles() error {
	if _, interrupted, err := ReadUnfinished(d.User, d.StateDir); err != nil || interrupted {
		return err
	}
	if _, err := d.files.KeepUserFile(); err != nil {
		return err
	}
	for _, name := range ownFiles {
		if err := d.User.RemoveDurably(d.statePath("own." + name)); err != nil {
			return err
		}
		if err := d.User.CopyFile(d.statePath("own."+name), d.dataPath(name)); err != nil {
			return fmt.Errorf("could not save %s: %w", name, err)
		}
	}
	if err := d.User.RemoveAll(d.statePath("own")); err != nil {
		return err
	}
	entries, err := os.ReadDir(d.DataDir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if isUserFile(entry.Name()) {
			if err := d.copyTree(d.statePath("own"), d.DataDir, entry.Name()); err != nil {
				return fmt.Errorf("could not save %s: %w", entry.Name(), err)
			}
		}
	}
	return nil
}

// RestoreOwnFiles restores the files saved by SaveOwnFiles. A server that had no configuration of
// its own keeps the source's, because replaying the source's WAL requires the same limits.
func (d *Directory) RestoreOwnFiles() error {
	for _, name := range ownFiles {
		saved, err := d.savedCopy(name)
		if err != nil {
			return err
		}
		if err := d.User.CopyFile(d.dataPath(name), saved); err != nil {
			return fmt.Errorf("could not restore %s: %w", name, err)
		}
	}
	entries, err := os.ReadDir(d.statePath("own"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, entry := range entries {
		if err := d.User.RemoveAll(d.dataPath(entry.Name())); err != nil {
			return err
		}
		if err := d.copyTree(d.DataDir, d.statePath("own"), entry.Name()); err != nil {
			return fmt.Errorf("could not restore %s: %w", entry.Name(), err)
		}
	}
	return nil
}

// KeepOwnFiles makes the next clone restore the files saved by SaveOwnFiles, even if the data
// directory is empty by then.
func (d *Directory) KeepOwnFiles() error {
	return d.User.WriteFile(d.statePath("own."+formerDataMarker), nil)
}

// HasOwnFiles reports whether KeepOwnFiles has been called since the last DropOwnFiles.
func (d *Directory) HasOwnFiles() (bool, error) {
	return host.Exists(d.statePath("own." + formerDataMarker))
}

// formerDataMarker names the marker file which indicates that the saved files belong to a data
// directory that was moved aside.
const formerDataMarker = "former"

// DropOwnFiles removes the files saved by SaveOwnFiles and SaveLogs.
func (d *Directory) DropOwnFiles() error {
	for _, name := range append([]string{formerDataMarker, conf.BaseFile}, ownFiles...) {
		if err := d.User.RemoveDurably(d.statePath("own." + name)); err != nil {
			return err
		}
	}
	return errors.Join( // These removals are independent of each other.
		d.linksFile().Remove(),
		d.User.RemoveAll(d.statePath("own")),
		os.RemoveAll(d.statePath(savedLogs)),
	)
}

// copyTree copies a user's file, symlink or directory from one directory to another. It preserves
// owners and permissions, because PostgreSQL rejects a private key that other users can read.
func (d *Directory) copyTree(to, from, name string) error {
	defer d.User.Effects.Begin("copy " + name)()
	if err := d.User.MakeDir(to, 0o700); err != nil {
		return err
	}
	err := filepath.WalkDir(filepath.Join(from, name), func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		relative, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		return d.copyEntry(filepath.Join(to, relative), path, entry)
	})
	if err != nil {
		return err
	}
	return host.SyncDir(to)
}

func (d *Directory) copyEntry(to, from string, entry fs.DirEntry) error {
	info, err := entry.Info()
	if err != nil {
		return err
	}
	switch {
	case info.IsDir():
		err = os.Mkdir(to, 0o700)
	case info.Mode()&fs.ModeSymlink != 0:
		var target string
		if target, err = os.Readlink(from); err == nil {
			err = os.Symlink(target, to)
		}
	case !info.Mode().IsRegular():
		return nil // skip special files such as sockets
	case info.Size() > maxUserFileSize:
		d.Logger.Warn("file in the data directory is too large to preserve during a clone; move it elsewhere", "path", from)
		return nil
	default:
		err = host.CopyDurably(to, from)
	}
	if err != nil {
		return host.FileFault(to, err)
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && d.User.Change {
		if err := os.Lchown(to, int(stat.Uid), int(stat.Gid)); err != nil {
			return err
		}
	}
	if info.Mode()&fs.ModeSymlink != 0 {
		return nil
	}
	return os.Chmod(to, info.Mode().Perm())
}

// Unfinished records that the data directory is being created or modified in place. The server must
// not be started until the operation has finished.
type Unfinished struct {
	Kind string `json:"kind"` // UnfinishedInit, UnfinishedRestore or UnfinishedRewind
	From string `json:"from,omitempty"`
	// Copied is true if a rewind has finished but its minimum recovery point has not been
	// determined yet.
	Copied bool `json:"copied,omitempty"`
	// CopyBegan is the start of a backup's command. It is set until the copy is complete and its links
	// are known to lead to its own files.
	CopyBegan time.Time `json:"copy_began,omitzero"`
}

const (
	UnfinishedInit    = "init"
	UnfinishedRestore = "restore"
	UnfinishedRewind  = "rewind"
	UnfinishedUnknown = "a change of the data" // the marker file is corrupt
)

// ReadUnfinished reads the marker of an in-place operation on the data directory. A corrupt marker
// counts as an operation of unknown kind, because the file exists only during an operation.
func ReadUnfinished(user host.User, stateDir string) (Unfinished, bool, error) {
	left, found, err := UnfinishedFile(user, stateDir).Read()
	if errors.Is(err, host.ErrDamaged) {
		return Unfinished{Kind: UnfinishedUnknown}, true, nil
	}
	return left, found, err
}

// UnfinishedFile returns the marker file of an in-place operation on the data directory.
func UnfinishedFile(user host.User, stateDir string) host.StateFile[Unfinished] {
	return host.NewStateFile[Unfinished](user, filepath.Join(stateDir, "unfinished.json"))
}
