package journal

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
)

// This file has the steps that several operations share. Each can be repeated.

// retireOld retires the data that a restore or an undo replaces.
func (n *Node) retireOld(w Work) error {
	return n.setAside(Former{Number: w.Number}, w.Replacement.LastTerm.Primary, 0)
}

// moveIn moves complete data into the empty data directory and configures it.
func (n *Node) moveIn(ctx context.Context, w Work, made string) error {
	if err := n.keeper.Place(made); err != nil {
		return err
	}
	return n.adopt(ctx, w)
}

// adopt lets the controller take over the data that is in the data directory.
func (n *Node) adopt(ctx context.Context, w Work) error {
	server, err := n.open(w.Replacement.Major)
	if err != nil {
		return fmt.Errorf("could not open the new data: %w", err)
	}
	defer server.Close() //nolint:errcheck // no server is running
	return server.Adopt(ctx, "")
}

// stopBuilding stops the tools and servers that an interrupted recovery or pg_upgrade has left running.
// The node's own server keeps running if its data has not been touched.
func (n *Node) stopBuilding(ctx context.Context, w Work, made string) error {
	if err := major.Clean(ctx, made); err != nil {
		return err
	}
	if w.Phase != Making || startedByUpgrade(n.cfg.Postgres.DataDir) {
		if err := n.Stop(ctx); err != nil {
			return err
		}
	}
	return n.stop(ctx, made)
}

// startedByUpgrade reports whether the server in a data directory runs in binary upgrade mode.
func startedByUpgrade(dir string) bool {
	pid, err := process.Running(dir)
	return err == nil && pid != 0 && slices.Contains(procfs.Arguments(pid), "-b")
}

// moveBack deletes any new data in the data directory, and moves the old data back there.
func (n *Node) moveBack(w Work) error {
	defer n.Effects.Begin("move back")()
	// Undo does not delete pghad's own directories, and the seed would block the old data.
	if err := n.deleteNew(filepath.Join(n.cfg.Postgres.DataDir, major.SeedDir)); err != nil {
		return err
	}
	return n.keeper.Undo(w.Number)
}

func (n *Node) deleteNew(dir string) error {
	defer n.Effects.Begin("delete " + filepath.Base(dir))()
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("could not delete the new data: %w", err)
	}
	return nil
}
