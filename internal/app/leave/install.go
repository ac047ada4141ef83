package leave

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
)

// This file installs the files of the plain server, while it is stopped. Every step can be repeated.

// retire keeps a file under another name, unless an earlier attempt has done so.
func (d *Departure) retire(path string) error {
	if _, err := os.Lstat(path + d.suffix()); err == nil {
		return nil
	}
	return d.Rename(path, path+d.suffix())
}

// installFiles replaces pghad's configuration files with those that stageFiles has prepared.
func (d *Departure) installFiles() error {
	if err := d.retireDebianServers(); err != nil {
		return err
	}
	for _, name := range []string{conf.MainFile, conf.HBAFile, conf.IdentFile, conf.ManagedFile} {
		if err := d.retire(filepath.Join(d.DataDir, name)); err != nil {
			return err
		}
	}
	names := slices.AppendSeq([]string{conf.MainFile, conf.HBAFile, conf.IdentFile, environmentFile}, maps.Keys(d.Targets))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if err := d.installFile(name); err != nil {
			return err
		}
	}
	if err := d.installAltered(); err != nil {
		return err
	}
	// This comes last, so that the server cannot start as a primary with incomplete files.
	return durable.Remove(datadir.SignalPath(d.DataDir))
}

// retireDebianServers takes Debian's other definitions of the server out of use, and keeps other
// servers from taking its port at boot.
func (d *Departure) retireDebianServers() error {
	own, samePort := d.Host.DebianServices(d.DataDir, d.Port)
	// After an upgrade, Debian's tools still associate the data with the old version, and would delete it
	// together with that package.
	for _, s := range own {
		file := filepath.Join(s.DebianDir, conf.MainFile)
		if file == d.ConfigFile() {
			continue
		}
		if err := d.retire(file); err != nil {
			return err
		}
	}
	for _, s := range samePort {
		if s.Mode != "auto" {
			continue
		}
		if err := d.Host.SetStartMode(s, "manual"); err != nil {
			return err
		}
	}
	return nil
}

// installFile copies one file from standaloneDir, and keeps a copy of the content that it replaces.
func (d *Departure) installFile(name string) error {
	defer d.Effects.Begin("install " + name)()
	if slices.Contains(d.Untouched, name) {
		return d.Origin.RestoreLink(name)
	}
	staged, err := os.ReadFile(filepath.Join(d.StateDir, standaloneDir, name)) //nolint:gosec // see stageFiles
	if name == environmentFile && errors.Is(err, fs.ErrNotExist) {
		return nil // The server needs no variables.
	}
	if err != nil {
		return err
	}
	text := string(staged)
	path := d.target(name)
	// If possible, an existing file keeps its mode and any link to it.
	if d.rewrite(path, text) == nil {
		return nil
	}
	if err := d.retire(path); err != nil {
		return err
	}
	return d.Place.WriteServerFile(path, text, d.modeOf(name))
}

// rewrite changes an existing file. It first saves the old content, unless an earlier attempt has done so.
func (d *Departure) rewrite(path, text string) error {
	content, err := os.ReadFile(path) //nolint:gosec // one of the server's files
	if err != nil {
		return err
	}
	old := setup.WithoutNotice(string(content))
	if _, err := os.Lstat(path + d.suffix()); err != nil && old != text {
		if err := durable.WriteFile(path+d.suffix(), []byte(old)); err != nil {
			return err
		}
	}
	return setup.Rewrite(path, func(string) string { return text })
}

// installAltered adds settings to postgresql.auto.conf. They come first, so that the user's own remain
// in effect.
func (d *Departure) installAltered() error {
	defer d.Effects.Begin("install " + alteredFile)()
	added, err := host.ReadIfExists(filepath.Join(d.StateDir, standaloneDir, alteredFile))
	if err != nil || added == "" {
		return err
	}
	path := filepath.Join(d.DataDir, conf.AutoFile)
	text, err := host.ReadIfExists(path)
	if err != nil || strings.HasPrefix(text, added) {
		return err
	}
	return d.Place.WriteServerFile(path, added+text, d.modeOf(conf.AutoFile))
}

// modeOf returns the mode of a new file.
func (d *Departure) modeOf(name string) fs.FileMode {
	inDataDir := name == conf.AutoFile || filepath.Dir(d.target(name)) == d.DataDir
	info, err := os.Stat(d.DataDir)
	switch {
	case filepath.Ext(name) == ".key": // PostgreSQL requires this mode.
		return 0o600
	case inDataDir && err == nil: // PostgreSQL derives the mode of its own files in the same way.
		return info.Mode().Perm() & 0o640
	case name == conf.MainFile: // Debian's psql reads the port from this file.
		return 0o644
	default:
		return 0o640
	}
}
