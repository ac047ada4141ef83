package pgmodel

import (
	"context"
	"errors"
	"slices"

	"github.com/pghad/pghad/pg"
)

// CanRetain implements pg.Controller. It takes no simulated time.
func (k *Controller) CanRetain(context.Context) error {
	if locked(k.c, func() bool { return k.s.disk.room > 0 }) {
		return pg.ErrDiskFull
	}
	return nil
}

// Retain implements pg.Controller. See Cluster.Retains.
func (k *Controller) Retain(ctx context.Context, label string, move bool) (string, error) {
	if err := k.CanRetain(ctx); err != nil {
		return "", err
	}
	return label, k.effect(ctx, "retain", func() error {
		d := &k.s.disk
		if k.s.proc != nil {
			return errors.New("the server is running")
		}
		k.s.retained = append(k.s.retained, d.wal.clone())
		if move {
			*d = disk{wanted: d.wanted, kept: d.kept}
		}
		return nil
	})
}

// Retains reports whether a node has a commit in a data directory that Controller.Retain has kept.
func (c *Cluster) Retains(node string, commit Commit) bool {
	return locked(c, func() bool {
		s := c.server(node)
		return s != nil && slices.ContainsFunc(s.retained, func(w wal) bool { return w.holds(commit.Record, commit.End) })
	})
}
