package former

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/conf"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
	"github.com/pghad/pghad/pg/pgctl/internal/swap"
)

// Config says where the server's data is. The fields are those of pgctl.Config.
type Config struct {
	DataDir, StateDir, User string
	Logger                  *slog.Logger
}

// Keeper keeps former data of one server. The caller sees to it that neither a server nor a controller works there.
type Keeper struct {
	cfg  Config
	user host.User
	swap *swap.Replacement
}

// Data is former data that is kept.
type Data struct {
	Number uint64 `json:"number"` // of the generation that it is of
	Major  int    `json:"major"`  // version of PostgreSQL
	System string `json:"system_id"`
	// Shared says that newer data uses the same files (pg_upgrade --link): no server can run on this any more.
	Shared bool   `json:"shared,omitempty"`
	Dir    string `json:"dir"` // where it is now
}

// note is Data with how far its move is.
type note struct {
	Data
	Phase string      `json:"phase"`
	Sites []swap.Site `json:"sites"`
}

const (
	leaving   = "leaving"   // it is being moved aside
	kept      = "kept"      // it is aside
	returning = "returning" // it is being moved back
)

// New returns a keeper. It changes nothing.
func New(cfg Config) (*Keeper, error) {
	user, err := host.LookupUser(cfg.User)
	if err != nil {
		return nil, err
	}
	files := &conf.Files{Config: conf.Config{DataDir: cfg.DataDir, User: user, Logger: cfg.Logger}}
	return &Keeper{cfg, user, swap.New(swap.Config{DataDir: cfg.DataDir, StateDir: cfg.StateDir, User: user, Logger: cfg.Logger}, files)}, nil
}

const notePrefix = "former-"

func (k *Keeper) note(number uint64) host.Note[note] {
	return host.NewNote[note](k.user, filepath.Join(k.cfg.StateDir, notePrefix+strconv.FormatUint(number, 10)+".json"))
}

// List is the data that is kept, newest last.
func (k *Keeper) List() ([]Data, error) {
	notes, err := k.notes()
	var found []Data
	for _, n := range notes {
		if n.Phase == kept {
			found = append(found, n.Data)
		}
	}
	return found, err
}

func (k *Keeper) notes() ([]note, error) {
	paths, err := filepath.Glob(filepath.Join(k.cfg.StateDir, notePrefix+"*.json"))
	if err != nil {
		return nil, err
	}
	var found []note
	for _, path := range paths {
		number, err := strconv.ParseUint(strings.TrimSuffix(strings.TrimPrefix(filepath.Base(path), notePrefix), ".json"), 10, 64)
		if err != nil {
			continue // not ours
		}
		n, there, err := k.note(number).Read()
		if err != nil {
			return nil, fmt.Errorf("former data: %w", err)
		}
		if there {
			found = append(found, n)
		}
	}
	slices.SortFunc(found, func(a, b note) int { return int(a.Number) - int(b.Number) }) //nolint:gosec // they are small
	return found, nil
}

// place is where former data of a directory is kept.
func place(s swap.Site, number uint64) string {
	suffix := "former-" + strconv.FormatUint(number, 10)
	if s.Inside {
		return filepath.Join(s.Dir, swap.InsidePrefix+suffix)
	}
	return s.Dir + "." + suffix
}

// SetAside moves the data aside, which is of generation d.Number, and leaves an empty directory. The server's own
// configuration is kept for the data that takes its place. With Shared the tablespaces stay: the newer data is in them. Without data it does nothing.
func (k *Keeper) SetAside(d Data) error {
	n, begun, err := k.note(d.Number).Read()
	if err != nil {
		return fmt.Errorf("set data aside: %w", err)
	}
	if begun && n.Phase == kept {
		return nil
	}
	if !begun {
		n, err = k.begin(d)
		if errors.Is(err, pg.ErrNoData) {
			return k.disown()
		}
		if err != nil {
			return fmt.Errorf("set data aside: %w", err)
		}
	}
	for _, s := range n.Sites {
		if err := k.move(s, s.Dir, place(s, d.Number)); err != nil {
			return fmt.Errorf("set data aside: %w", err)
		}
	}
	if err := errors.Join(k.disown(), k.user.MakeDir(n.Sites[len(n.Sites)-1].Dir, 0o700)); err != nil {
		return err
	}
	n.Phase = kept
	return k.note(d.Number).Write(n)
}

// begin notes which data is set aside, and keeps its configuration.
func (k *Keeper) begin(d Data) (note, error) {
	if err := k.swap.Repair(); err != nil {
		return note{}, err
	}
	version, err := datadir.Major(k.cfg.DataDir)
	if err != nil {
		return note{}, err
	}
	control, err := datadir.ReadControl(k.cfg.DataDir)
	if err != nil {
		k.cfg.Logger.Warn("data that is set aside cannot be read", "error", err.Error())
	}
	d.System = control.SystemID()
	d.Major, _ = strconv.Atoi(version) // 0 for a text that is none
	n, err := k.plan(d)
	if err != nil {
		return n, err
	}
	return n, errors.Join(k.swap.SaveOwnFiles(), k.swap.KeepOwnFiles(), k.note(d.Number).Write(n))
}

func (k *Keeper) plan(d Data) (note, error) {
	data, err := k.swap.DataSite()
	if err != nil {
		return note{}, err
	}
	n := note{Data: d, Phase: leaving, Sites: []swap.Site{data}}
	n.Dir = place(data, d.Number)
	if d.Shared {
		return n, nil
	}
	linked, err := k.swap.LinkedSites()
	n.Sites = slices.Concat(linked, n.Sites) // the links are found until the end
	return n, err
}

// Disown forgets whose data was here, so that data of another system can take its place.
func (k *Keeper) Disown() error { return k.disown() }

func (k *Keeper) disown() error {
	for _, name := range []string{"identity.json", "clone.json", "unfinished.json"} {
		if err := k.user.RemoveDurably(filepath.Join(k.cfg.StateDir, name)); err != nil {
			return fmt.Errorf("forget the former data: %w", err)
		}
	}
	return nil
}

// move moves the content of a directory, or the directory, also if that was begun before.
func (k *Keeper) move(s swap.Site, from, to string) error {
	there, err := host.Exists(from)
	if err != nil || !there {
		return err
	}
	if s.Inside {
		if err := k.user.MakeDir(to, 0o700); err != nil {
			return err
		}
		return k.user.MoveContent(from, to, swap.Stays)
	}
	if empty, err := host.IsEmptyDir(to); err != nil {
		return err
	} else if empty { // or not there
		if err := host.RemoveIfExists(to); err != nil {
			return err
		}
		return k.user.Rename(from, to)
	}
	if empty, err := host.IsEmptyDir(from); err != nil || empty {
		return err
	}
	return &pg.FaultError{Kind: pg.ErrNotEmpty, Path: to, Err: errors.New("it is in the way"), Remedy: "move it away"}
}

// Place moves finished data from another directory of the same file system into the empty data directory, and gives it
// the configuration that the server had.
func (k *Keeper) Place(from string) error {
	data, err := k.swap.DataSite()
	if err != nil {
		return err
	}
	if err := k.move(data, from, data.Dir); err != nil {
		return fmt.Errorf("put the new data in place: %w", err)
	}
	return k.Configure()
}

// Configure gives new data the configuration that the server had before SetAside.
func (k *Keeper) Configure() error {
	own, err := k.swap.HasOwnFiles()
	if err != nil || !own {
		return err
	}
	if err := k.swap.RestoreOwnFiles(); err != nil {
		return err
	}
	return k.swap.DropOwnFiles()
}

// NewDir is a directory on the file system of the data where new data can be made, for Place. It is an error where
// the server keeps its WAL elsewhere, since the new data would not.
func (k *Keeper) NewDir() (string, error) {
	if target, err := os.Readlink(filepath.Join(k.cfg.DataDir, "pg_wal")); err == nil {
		return "", &pg.FaultError{
			Kind: pg.ErrUnsupported, Path: filepath.Join(k.cfg.DataDir, "pg_wal"), Err: errors.New("it is a link to " + target + ", and new data would have its WAL in a directory of its own"),
			Remedy: "stop PostgreSQL, and move the WAL there",
		}
	}
	data, err := k.swap.DataSite()
	if err != nil {
		return "", err
	}
	if data.Inside {
		return filepath.Join(data.Dir, swap.InsidePrefix+"made"), nil
	}
	return data.Dir + ".made", nil
}

// CanShare reports whether the file system of former data can make files that share their blocks.
func (k *Keeper) CanShare(d Data) bool {
	probe := d.Dir + ".probe"
	err := host.ShareFile(probe, filepath.Join(d.Dir, "PG_VERSION"), 0o600)
	return errors.Join(err, host.RemoveIfExists(probe)) == nil
}

// MarkShared notes that newer data is about to use the files of former data.
func (k *Keeper) MarkShared(number uint64) error {
	n, there, err := k.note(number).Read()
	if err != nil || !there {
		return errors.Join(err, ErrNone)
	}
	n.Shared = true
	return k.note(number).Write(n)
}

// WAL is the directory with the WAL of former data, "" if none is kept.
func (k *Keeper) WAL(number uint64) (string, error) {
	n, there, err := k.note(number).Read()
	if err != nil || !there {
		return "", err
	}
	for _, s := range n.Sites {
		if s.Link == "pg_wal" {
			return place(s, number), nil
		}
	}
	return filepath.Join(n.Dir, "pg_wal"), nil
}

// ErrNone says that no such data is kept.
var ErrNone = errors.New("no such data is kept")

// TakeBack moves former data into the empty data directory.
func (k *Keeper) TakeBack(number uint64) error {
	n, there, err := k.note(number).Read()
	switch {
	case err != nil:
		return fmt.Errorf("take former data back: %w", err)
	case !there:
		return ErrNone
	case n.Shared:
		return fmt.Errorf("the files of %s are in use by the newer data: no server can run on it any more", n.Dir)
	}
	return k.bring(n)
}

// Undo is TakeBack where the data that has taken the place was never used: it is deleted.
func (k *Keeper) Undo(number uint64) error {
	n, there, err := k.note(number).Read()
	if err != nil || !there {
		return errors.Join(err, k.swap.DropOwnFiles())
	}
	if n.Phase == leaving { // nothing has taken the place yet, and what is there is a part of the data
		return k.bring(n)
	}
	if n.Phase == kept {
		for _, s := range n.Sites { // SetAside emptied them, and a restore fills the tablespaces too.
			if err := k.user.RemoveContent(s.Dir, swap.Stays); err != nil && !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("could not delete the new data: %w", err)
			}
		}
	}
	return k.bring(n)
}

// bring moves former data back.
func (k *Keeper) bring(n note) error {
	number := n.Number
	n.Phase = returning
	if err := k.note(number).Write(n); err != nil {
		return err
	}
	for _, s := range slices.Backward(n.Sites) {
		if err := k.move(s, place(s, number), s.Dir); err != nil {
			return fmt.Errorf("take former data back: %w", err)
		}
		if err := k.user.RemoveAll(place(s, number)); err != nil {
			return err
		}
	}
	if err := errors.Join(k.disown(), k.swap.DropOwnFiles()); err != nil {
		return err
	}
	return k.note(number).Remove()
}

// Found is data as it lies there while no server runs.
type Found struct {
	SystemID string
	Major    int
	Timeline pg.Timeline
	Clean    bool // it was shut down
}

// Inspect looks at a data directory: pg.ErrNoData if there is none, pg.ErrIncompleteCopy if it is being made.
func (k *Keeper) Inspect() (Found, error) {
	if _, half, err := swap.ReadUnfinished(k.user, k.cfg.StateDir); err != nil || half {
		return Found{}, errors.Join(err, pg.ErrIncompleteCopy)
	}
	version, err := datadir.Major(k.cfg.DataDir)
	if err != nil {
		return Found{}, err
	}
	control, err := datadir.ReadControl(k.cfg.DataDir)
	if err != nil {
		return Found{}, fmt.Errorf("look at the data directory: %w", err)
	}
	major, err := strconv.Atoi(version)
	if err != nil {
		return Found{}, fmt.Errorf("version of the data: %w", err)
	}
	return Found{SystemID: control.SystemID(), Major: major, Timeline: control.Timeline, Clean: control.Clean()}, nil
}

// Delete deletes all former data.
func (k *Keeper) Delete() error {
	notes, err := k.notes()
	if err != nil {
		return err
	}
	for _, n := range notes {
		if n.Shared { // The old version's directories are still in the tablespaces of the upgraded data.
			if err := k.DeleteTablespaceVersion(n.Major); err != nil {
				return err
			}
		}
		for _, s := range n.Sites {
			if err := k.user.RemoveAll(place(s, n.Number)); err != nil {
				return fmt.Errorf("delete former data: %w", err)
			}
		}
		if err := k.note(n.Number).Remove(); err != nil {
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
	if err != nil || version == 0 || current == strconv.Itoa(version) {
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
	var dirs []string
	if version, err := datadir.Major(k.cfg.DataDir); err == nil {
		dirs, _ = filepath.Glob(filepath.Join(datadir.EscapeGlob(k.cfg.DataDir), "pg_tblspc", "*", "PG_"+version+"_*")) // the pattern is valid
	}
	for _, dir := range dirs {
		if err := k.user.RemoveAll(dir); err != nil {
			return fmt.Errorf("could not delete the new data: %w", err)
		}
	}
	if err := k.user.RemoveContent(k.cfg.DataDir, swap.Stays); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("could not delete the new data: %w", err)
	}
	return k.disown()
}
