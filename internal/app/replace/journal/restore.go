package journal

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/pg"
)

// StagedRestore replaces the data with a backup that was recovered alongside the running server.
type StagedRestore struct {
	Made   string      `json:"made"` // the directory of the recovered data
	Backup pitr.Backup `json:"backup"`
}

// Command implements Operation.
func (*StagedRestore) Command() string { return "restore" }

func (s *StagedRestore) install(ctx context.Context, n *Node, w *Work) error {
	if err := n.retireOld(*w); err != nil {
		return err
	}
	return n.moveIn(ctx, *w, s.Made)
}

func (s *StagedRestore) rollBack(ctx context.Context, n *Node, w Work) error {
	if err := n.stopBuilding(ctx, w, s.Made); err != nil {
		return err
	}
	if w.Phase != Making {
		if err := n.moveBack(w); err != nil {
			return err
		}
	}
	return n.deleteNew(s.Made)
}

// Restore recovers a backup in the data directory of a stopped cluster.
type Restore struct {
	Backup pitr.Backup `json:"backup"`
	// Empty is true if the node had no data to retire.
	Empty bool `json:"empty,omitempty"`
	// NewCluster is true if no node has earlier data. Config then has the values of the cluster-wide
	// configuration.
	NewCluster bool                       `json:"new_cluster,omitempty"`
	Config     map[string]json.RawMessage `json:"config,omitempty"`
}

// Command implements Operation.
func (*Restore) Command() string { return "restore" }

// Prepare sets Empty if the host has no data. It must be called before Node.Start, because afterward a
// partial restore would look like the node's own data.
func (r *Restore) Prepare(n *Node) error {
	if _, err := n.keeper.Inspect(); !errors.Is(err, pg.ErrNoData) || !isEmpty(n.cfg.Postgres.DataDir) {
		return nil // there is data to retire
	}
	r.Empty = true
	return n.keeper.Disown()
}

func isEmpty(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	return !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" })
}

func (r *Restore) install(ctx context.Context, n *Node, w *Work) error {
	err := r.attempt(ctx, n, *w)
	// The version of a backup is known only after it has been copied.
	version, _ := major.Version(n.cfg.Postgres.DataDir)
	if !errors.Is(err, pg.ErrUnsupported) || !n.canRun(version) {
		return err
	}
	if r.Backup.Progress != nil {
		r.Backup.Progress(fmt.Sprintf("the backup is from PostgreSQL %d; starting again with the binaries of that version", version))
	}
	w.Replacement.Major = version
	if err := n.saveWork(*w); err != nil {
		return err
	}
	return r.attempt(ctx, n, *w)
}

// canRun reports whether a controller would use the binaries of a major version if asked to.
func (n *Node) canRun(version int) bool {
	_, err := bindir.Resolve(n.cfg.Postgres.BinDir, version)
	return version != 0 && err == nil && !n.cfg.Postgres.FixedBinDir()
}

// attempt restores the backup with the binaries of w.Replacement.Major. If an earlier attempt has left
// part of a backup, it deletes that first, including the files in tablespaces.
func (r *Restore) attempt(ctx context.Context, n *Node, w Work) error {
	// A recovery that is still running could end after the check below, and could then not be resumed.
	if _, err := n.keeper.Inspect(); errors.Is(err, pg.ErrIncompleteCopy) {
		n.stopInterruptedRestore()
	}
	partial, err := n.keeper.HasPartialBackup()
	if err != nil {
		return err
	}
	if partial {
		if err := n.putBack(ctx, w); err != nil {
			return err
		}
	}
	if !r.Empty {
		if err := n.retireOld(w); err != nil {
			return err
		}
	}
	return r.recover(ctx, n, w)
}

// recover fills the data directory, unless an earlier attempt has done so, and configures it.
func (r *Restore) recover(ctx context.Context, n *Node, w Work) error {
	server, err := n.open(w.Replacement.Major)
	if err != nil {
		return fmt.Errorf("could not open the new data: %w", err)
	}
	defer server.Close() //nolint:errcheck // no server is running
	if _, err := n.keeper.Inspect(); err == nil {
		return n.keeper.Configure()
	}
	backup := r.Backup
	if backup.FallbackWALDirs, err = n.LocalWALDirs(""); err != nil {
		return err
	}
	if backup.WALDir, err = n.keeper.WALVolume(); err != nil {
		return err
	}
	if err := server.Restore(ctx, backup); err != nil {
		return err
	}
	return n.keeper.Configure()
}

func (r *Restore) rollBack(ctx context.Context, n *Node, w Work) error {
	n.stopInterruptedRestore()
	if err := n.Stop(ctx); err != nil {
		return err
	}
	if r.Empty {
		return n.keeper.DeleteUnused()
	}
	return n.moveBack(w)
}

// stopInterruptedRestore stops the backup tool or the recovery that a killed command has left running
// in the data directory. Opening a controller has that effect.
func (n *Node) stopInterruptedRestore() {
	if server, err := n.open(0); err == nil {
		_ = server.Close() // it was not used
	}
}

// LocalWALDirs returns the WAL directories of retired data, which a restore needs because their newest
// segments were not archived. If the node has a running server, current is its WAL directory, which
// comes last.
func (n *Node) LocalWALDirs(current string) (directories []string, _ error) {
	kept, err := n.keeper.List()
	if err != nil {
		return nil, err
	}
	version, _ := major.Version(n.cfg.Postgres.DataDir)
	if current == "" && len(kept) > 0 {
		version = kept[len(kept)-1].Major
	}
	for _, d := range kept { // Oldest first: a later restore has at most a copy of the same segment.
		wal, err := n.keeper.WAL(d.Number)
		if err != nil {
			return nil, err
		}
		if d.Major == version {
			directories = append(directories, wal)
		}
	}
	if current != "" {
		directories = append(directories, current)
	}
	return directories, nil
}
