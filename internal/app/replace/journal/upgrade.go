package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/pg"
)

// Upgrade replaces the data with the result of pg_upgrade.
type Upgrade struct {
	// Made is the directory in which pg_upgrade builds the new data. Shared is true if the new data
	// consists of hard links to the old data.
	Made   string `json:"made"`
	Shared bool   `json:"shared,omitempty"`
	// Ended is the location of the old server's last checkpoint before pg_upgrade.
	Ended pg.LSN `json:"ended,omitempty"`
	// Unchanged is true if the shared files are known to be as they were at that checkpoint. Damaged is
	// true if the new version has written to them, so that the old data must not be used again.
	Unchanged bool `json:"unchanged,omitempty"`
	Damaged   bool `json:"damaged,omitempty"`
	// NeedsReuse is true if the replicas must reuse their files, because clients are waiting for one.
	NeedsReuse bool `json:"needs_reuse,omitempty"`
}

// Command implements Operation.
func (*Upgrade) Command() string { return "upgrade" }

func (u *Upgrade) install(ctx context.Context, n *Node, w *Work) error {
	if err := n.setAside(Former{Number: w.Number, Shared: u.Shared}, n.cfg.Node, u.Ended); err != nil {
		return err
	}
	if err := n.moveIn(ctx, *w, u.Made); err != nil || !u.Shared {
		return err
	}
	err := u.seed(n, w.Number)
	if err == nil || u.NeedsReuse { // Clients would wait for a whole clone.
		return err
	}
	n.logger.WarnContext(ctx, "replicas cannot reuse their old data and will take a full base backup", "reason", err)
	return nil
}

// seed saves the files that replicas need to build the upgraded data from their old data, which has
// the given generation. Without these files, the replicas take a full base backup.
func (u *Upgrade) seed(n *Node, old uint64) error {
	if !u.Unchanged {
		return errors.New("could not verify that the data files are unchanged since the shutdown")
	}
	kept, err := n.keeper.List()
	for _, d := range kept {
		if d.Number == old {
			err = major.Seed(n.cfg.Postgres.DataDir, d.Dir, n.cfg.Postgres.OSUser, u.Ended)
		}
	}
	return err
}

func (u *Upgrade) rollBack(ctx context.Context, n *Node, w Work) error {
	if err := n.stopBuilding(ctx, w, u.Made); err != nil {
		return err
	}
	data := n.cfg.Postgres.DataDir
	upgraded, _ := major.Version(u.Made) // 0 unless pg_upgrade's directory is still there
	if w.Phase != Making {
		// An interrupted rollback may have deleted the new data. Earlier releases set Major only at the end.
		placed, _ := major.Version(data)
		upgraded = cmp.Or(upgraded, w.Replacement.Major, placed)
		if err := n.moveBack(w); err != nil {
			return err
		}
	}
	if err := restoreControlFile(data); err != nil {
		return err
	}
	if err := n.keeper.DeleteTablespaceVersion(upgraded); err != nil {
		return err
	}
	if err := n.deleteNew(u.Made); err != nil || !u.Damaged {
		return err
	}
	// A replica has all of the WAL, and takes over.
	n.logger.ErrorContext(ctx, "the upgrade has modified the old data; moving it away, so that this node is re-cloned")
	_, err := n.keeper.Discard(ctx, "upgrade-"+w.Replacement.Member.Incarnation)
	return err
}

// restoreControlFile reverts the rename with which pg_upgrade --link disables the old data. That is
// safe as long as the new server has never been started.
func restoreControlFile(dataDir string) error {
	control := datadir.ControlPath(dataDir)
	err := os.Rename(control+".old", control)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("could not restore the control file of the old data: %w", err)
	}
	return nil
}
