package swap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// retention is the journal of the last Retain call. Repair completes an unfinished move and removes
// an unfinished copy. The journal of a finished copy remains for dropRedundantCopy.
type retention struct {
	Label string `json:"label"`
	Move  bool   `json:"move"`
	Done  bool   `json:"done"`
	Parts []part `json:"parts"` // starting with the data directory
}

// part is a directory of the data, and the location at which its content is retained.
type part struct {
	Site
	To string `json:"to"`
	// Nested is true if the directory is below the data directory, and is retained along with it.
	Nested bool `json:"nested,omitempty"`
}

func (d *Directory) retentionFile() host.StateFile[retention] {
	file := host.NewStateFile[retention](d.User, d.statePath("retain.json"))
	file.Remedy = "it recorded whether discarded data was completely moved out of " + d.DataDir + "; check that directory, and remove the file"
	return file
}

// linksFile records the symlinks of a data directory that was moved away, so that the next clone
// uses the same volumes.
func (d *Directory) linksFile() host.StateFile[[]Site] {
	return host.NewStateFile[[]Site](d.User, d.statePath("own.links.json"))
}

// alongsidePath returns the preferred location for the retained content of a directory.
func alongsidePath(dir, label string) string { return dir + ".discarded-" + label }

// insidePath returns the location for the retained content of a directory that cannot be renamed.
// Base backups skip the first name. The pg_rewind of another node skips only the second one, because
// it ignores temporary files only below the top level.
func insidePath(dir, label string) string {
	return filepath.Join(dir, host.DiscardedDir, "pgsql_tmp."+label)
}

// findRetained returns the retained contents of a directory whose label matches a glob pattern.
func findRetained(dir, label string) (alongside, inside []string) {
	dir = datadir.EscapeGlob(dir)
	alongside, _ = filepath.Glob(alongsidePath(dir, label)) // the pattern is valid
	inside, _ = filepath.Glob(insidePath(dir, label))
	return alongside, inside
}

// Retained returns the directories that Retain has created, including those for tablespaces and
// WAL. The second result lists those that are inside the current data.
func (d *Directory) Retained() (alongside, inside []string, err error) {
	dir, err := FollowLinks(d.DataDir)
	if err != nil {
		return nil, nil, err
	}
	linked, err := d.LinkedSites()
	for _, s := range append([]Site{{Dir: dir}}, linked...) {
		a, i := findRetained(s.Dir, "*")
		alongside = append(alongside, a...)
		inside = append(inside, i...)
	}
	return alongside, inside, err
}

// KeptInside returns the directories with retained, former or void data that are inside the current data,
// where pg_rewind would delete them.
func (d *Directory) KeptInside() ([]string, error) {
	_, kept, err := d.Retained()
	if err != nil {
		return nil, err
	}
	linked, err := d.LinkedSites()
	for _, s := range append([]Site{{Dir: d.DataDir}}, linked...) {
		for _, prefix := range host.SetAsidePrefixes {
			found, _ := filepath.Glob(filepath.Join(datadir.EscapeGlob(s.Dir), prefix+"*")) // the pattern is valid
			kept = append(kept, found...)
		}
	}
	return kept, err
}

// CanRetain returns pg.ErrDiskFull unless there is room for a second copy of the data.
func (d *Directory) CanRetain(ctx context.Context) error {
	parts, err := d.planRetention("")
	if err != nil {
		return err
	}
	return d.checkRetentionSpace(ctx, parts)
}

var labelPattern = regexp.MustCompile(`^[A-Za-z0-9-]+$`)

// Retain implements pg.Controller.Retain. The caller must have stopped the server and called Repair.
func (d *Directory) Retain(ctx context.Context, label string, move bool) (string, error) {
	if !labelPattern.MatchString(label) {
		return "", fmt.Errorf("invalid label %q: must consist of letters, digits and hyphens", label)
	}
	if move {
		if err := d.dropRedundantCopy(label); err != nil {
			return "", err
		}
	}
	dir, err := FollowLinks(d.DataDir)
	if err != nil {
		return "", err
	}
	if found := slices.Concat(findRetained(dir, label)); len(found) > 0 {
		return found[0], nil
	}
	if empty, err := host.IsEmptyDir(dir); err != nil || empty {
		return "", err
	}
	journal, err := d.beginRetention(ctx, label, move)
	if err != nil {
		return "", err
	}
	if !move {
		if err := d.copyParts(ctx, journal.Parts); err != nil {
			return "", errors.Join(err, d.repairRetention())
		}
	}
	if err := d.finishRetention(journal); err != nil {
		return "", err
	}
	return journal.Parts[0].To, nil
}

// dropRedundantCopy removes the copy that the last Retain call made under the same label, if the
// data has not changed since. That happens when a rewind turns out to be impossible. The original
// then takes the place of the copy, so that the clone does not need room for a third copy.
func (d *Directory) dropRedundantCopy(label string) error {
	last, found, err := d.retentionFile().Read()
	if err != nil || !found {
		return err
	}
	if last.Label != label || last.Move {
		return nil
	}
	if _, interrupted, err := ReadUnfinished(d.User, d.StateDir); err != nil || interrupted {
		return err
	}
	current, errCurrent := os.ReadFile(datadir.ControlPath(d.DataDir))
	copied, errCopied := os.ReadFile(datadir.ControlPath(last.Parts[0].To))
	if errCurrent != nil || errCopied != nil || !bytes.Equal(current, copied) {
		return nil //nolint:nilerr // the copy may be the only complete data
	}
	last.Done = false
	if err := d.retentionFile().Write(last); err != nil {
		return err
	}
	return d.repairRetention()
}

// planRetention chooses a location on the same file system for each directory of the data.
func (d *Directory) planRetention(label string) ([]part, error) {
	data, err := d.DataSite()
	if err != nil {
		return nil, err
	}
	linked, err := d.LinkedSites()
	if err != nil {
		return nil, err
	}
	mounts, err := host.MountPoints()
	if err != nil {
		return nil, fmt.Errorf("could not list mount points: %w", err)
	}
	var parts []part
	for _, s := range append([]Site{data}, linked...) {
		p := part{Site: s, To: alongsidePath(s.Dir, label), Nested: s.Link != "" && host.Within(s.Dir, data.Dir)}
		inside, err := needsInside(s.Dir, mounts)
		switch {
		case err != nil:
			return nil, err
		case p.Nested:
			p.To = filepath.Join(parts[0].To, s.Dir[len(data.Dir):])
		case inside:
			p.To = insidePath(s.Dir, label)
		}
		parts = append(parts, p)
	}
	return parts, nil
}

// checkRetentionSpace requires the same space for a move as for a copy, because a clone follows.
func (d *Directory) checkRetentionSpace(ctx context.Context, parts []part) error {
	var needs []spaceNeed
	for _, p := range parts {
		if p.Nested {
			continue
		}
		size, err := treeSize(ctx, p.Dir)
		if err != nil {
			return fmt.Errorf("could not determine the size of %s: %w", p.Dir, err)
		}
		if p.Link == "" || p.Link == "pg_wal" {
			size += cloneWALReserve
		}
		needs = append(needs, spaceNeed{p.Dir, size})
	}
	return d.checkNeeds(needs, "a second copy")
}

// treeSize returns the size of the files below a directory that a server may be using.
func treeSize(ctx context.Context, dir string) (size uint64, _ error) {
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = entry.Info()
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return err
		case path != dir && info.IsDir() && IsReserved(info.Name()):
			return fs.SkipDir
		default:
			size += uint64(info.Size()) //nolint:gosec // a size is not negative
		}
		return context.Cause(ctx)
	})
	return size, err
}

// beginRetention checks the preconditions of Retain and writes its journal.
func (d *Directory) beginRetention(ctx context.Context, label string, move bool) (journal retention, err error) {
	if err := d.MustKeepNothing(); err != nil {
		return journal, err
	}
	if _, err := datadir.Major(d.DataDir); err != nil {
		return journal, err
	}
	parts, err := d.planRetention(label)
	if err != nil {
		return journal, err
	}
	var links []Site
	for _, p := range parts {
		if exists, err := host.Exists(p.To); err != nil || exists {
			return journal, errors.Join(&pg.FaultError{Kind: pg.ErrNotEmpty, Path: p.To, Err: errors.New("destination already exists"), Remedy: "remove or rename it"}, err)
		}
		if p.Link != "" && !p.Nested {
			links = append(links, p.Site)
		}
	}
	if err := d.checkRetentionSpace(ctx, parts); err != nil {
		return journal, err
	}
	if move {
		if err := d.saveForClone(); err != nil {
			return journal, err
		}
		if err := d.linksFile().Write(links); err != nil {
			return journal, err
		}
	}
	journal = retention{Label: label, Move: move, Parts: parts}
	return journal, d.retentionFile().Write(journal)
}

func (d *Directory) copyParts(ctx context.Context, parts []part) error {
	copyFile := func(to, from string, mode fs.FileMode) error {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		return host.CopyPrefix(to, from, mode, -1)
	}
	for i, p := range parts {
		// Crash recovery can leave two links to one tablespace location.
		if p.Nested || slices.ContainsFunc(parts[:i], func(q part) bool { return q.To == p.To }) {
			continue
		}
		err := d.makeDestination(p.To)
		if err == nil {
			err = d.duplicateTree(p.To, p.Dir, nil, copyFile)
		}
		if err == nil {
			err = syncDirs(p.To)
		}
		if err != nil {
			return fmt.Errorf("could not copy %s: %w", p.Dir, host.FileFault(p.To, err))
		}
	}
	return nil
}

// makeDestination durably creates a directory and, for an insidePath, its parent.
func (d *Directory) makeDestination(dir string) error {
	parent := filepath.Dir(dir)
	if filepath.Base(parent) == host.DiscardedDir {
		if err := d.makeDestination(parent); err != nil {
			return err
		}
	}
	if err := d.User.MakeDir(dir, 0o700); err != nil {
		return err
	}
	if err := d.User.Own(dir); err != nil {
		return err
	}
	return host.SyncDir(parent)
}

func syncDirs(root string) error {
	return filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		return host.SyncDir(path)
	})
}

// finishRetention moves the data unless it was copied, and detaches it from this node. Every step
// can be repeated.
func (d *Directory) finishRetention(journal retention) error {
	if journal.Move {
		if err := d.KeepOwnFiles(); err != nil {
			return err
		}
		for _, p := range journal.Parts {
			if err := d.movePart(p); err != nil {
				return fmt.Errorf("could not move %s to %s: %w", p.Dir, p.To, err)
			}
		}
	}
	dir := journal.Parts[0].To
	for _, p := range journal.Parts[1:] {
		if err := d.ReplaceLink(filepath.Join(dir, p.Link), p.To); err != nil {
			return fmt.Errorf("could not create symlink to %s: %w", p.To, err)
		}
	}
	if err := conf.Detach(d.User, dir); err != nil {
		return err
	}
	d.Logger.Info("retained the data that is about to be discarded", "path", dir)
	if journal.Move {
		return d.retentionFile().Remove()
	}
	journal.Done = true
	return d.retentionFile().Write(journal)
}

// movePart moves the content of a directory, and leaves the directory empty.
func (d *Directory) movePart(p part) error {
	if p.Nested {
		return nil
	}
	if p.Inside {
		if err := d.makeDestination(p.To); err != nil {
			return err
		}
		return d.User.MoveContent(p.Dir, p.To, IsReserved)
	}
	moved, err := host.Exists(p.To)
	if err == nil && !moved {
		err = d.User.Rename(p.Dir, p.To)
	}
	if err != nil {
		return err
	}
	return d.makeDestination(p.Dir)
}

// repairRetention completes an interrupted move, or removes an interrupted copy.
func (d *Directory) repairRetention() error {
	journal, found, err := d.retentionFile().Read()
	if err != nil || !found || journal.Done {
		return err
	}
	if journal.Move {
		return d.finishRetention(journal)
	}
	for _, p := range journal.Parts {
		if !d.dispose(p.Site, p.To) { // Retain would mistake the rest for a complete copy
			return fmt.Errorf("could not remove or rename the incomplete copy of the data in %s", p.To)
		}
		if err := host.SyncDir(nearestExisting(p.To)); err != nil {
			return err
		}
	}
	return d.retentionFile().Remove()
}
