package former

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/swap"
)

// Shelve moves the current data to a directory whose name ends in "void-" and the given ID, and
// returns that directory. It leaves an empty data directory. Tablespaces and a linked WAL directory
// are moved within their own locations. The links and the settings are updated, so that a server that
// is started on the shelved data cannot modify the data that takes its place.
//
// The data is not a generation: List omits it, and Delete leaves it alone. Repeating the call
// resumes an interrupted move, and has no effect after a completed one.
func (k *Keeper) Shelve(id string) (string, error) {
	suffix := "void-" + id
	data, errData := k.swap.DataSite()
	linked, errLinked := k.swap.LinkedSites()
	if err := errors.Join(errData, errLinked); err != nil {
		return "", fmt.Errorf("could not inspect the data directory: %w", err)
	}
	for _, s := range linked {
		if filepath.Base(s.Dir) == swap.InsidePrefix+suffix { // An earlier call has moved it.
			continue
		}
		if err := k.shelveLinked(s, suffixedPath(s, suffix)); err != nil {
			return "", fmt.Errorf("could not move %s: %w", s.Dir, err)
		}
	}
	dir := suffixedPath(data, suffix)
	if err := k.move(data, data.Dir, dir); err != nil {
		return "", fmt.Errorf("could not move the data directory: %w", err)
	}
	if err := conf.Detach(k.user, dir); err != nil {
		return "", fmt.Errorf("could not change the settings in %s: %w", dir, err)
	}
	return dir, k.user.MakeDir(data.Dir, 0o700)
}

// shelveLinked moves the contents of a linked directory and points its link at the new location.
func (k *Keeper) shelveLinked(s swap.Site, to string) error {
	if err := k.move(s, s.Dir, to); err != nil {
		return err
	}
	temporary := filepath.Join(k.cfg.DataDir, "link.tmp")
	if err := host.RemoveIfExists(temporary); err != nil {
		return err
	}
	if err := os.Symlink(to, temporary); err != nil {
		return err
	}
	if err := k.user.OwnLink(temporary); err != nil {
		return err
	}
	return k.user.Rename(temporary, filepath.Join(k.cfg.DataDir, s.Link))
}

// Discard moves the current data away as pg.Controller.Retain does, so that the node is re-cloned.
// It returns the new location. Repeating the call resumes it.
func (k *Keeper) Discard(ctx context.Context, label string) (string, error) {
	if err := k.swap.Repair(); err != nil {
		return "", err
	}
	return k.swap.Retain(ctx, label, true)
}
