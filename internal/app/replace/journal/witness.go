package journal

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/former"
	"github.com/pghad/pghad/pg"
)

// WitnessDir returns the directory of a witness's current WAL. It is a subdirectory of witness.dir,
// so that it can be renamed even if witness.dir is a mount point.
func WitnessDir(cfg *config.Config) string { return filepath.Join(cfg.Witness.Dir, "current") }

const retiredWALPrefix = "former-"

// witnessWAL is the localData of a witness. The cluster never returns to retired WAL, because an
// undo starts another generation. It is retained like any other data, since it may hold commits
// that only the former primary has besides.
type witnessWAL struct{ cfg *config.Config }

// Inspect returns pg.ErrNoData if the witness has no WAL. A witness accepts only WAL of the system
// that is named in its state.
func (w witnessWAL) Inspect() (former.Found, error) {
	if isEmpty(WitnessDir(w.cfg)) {
		return former.Found{}, pg.ErrNoData
	}
	disk, err := ha.FileDisk(w.cfg.Postgres.StateDir)
	if err != nil {
		return former.Found{}, err
	}
	state, err := disk.Load()
	return former.Found{SystemID: state.SystemID}, err
}

// SetAside renames the current WAL. The name is unique, because the witness may have received WAL
// of the same generation again if it crashed before it saved its generation marker.
func (w witnessWAL) SetAside(d former.Data) error {
	if isEmpty(WitnessDir(w.cfg)) {
		return nil
	}
	name := fmt.Sprintf("%s%d-%s", retiredWALPrefix, d.Number, strings.ToLower(rand.Text()[:8]))
	if err := os.Rename(WitnessDir(w.cfg), filepath.Join(w.cfg.Witness.Dir, name)); err != nil {
		return fmt.Errorf("could not retain the WAL of the witness: %w", err)
	}
	return durable.SyncDir(w.cfg.Witness.Dir)
}

// List returns the directories of retired WAL.
func (w witnessWAL) List() (retired []former.Data, err error) {
	entries, err := os.ReadDir(w.cfg.Witness.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, entry := range entries {
		d := former.Data{Dir: filepath.Join(w.cfg.Witness.Dir, entry.Name())}
		if _, err := fmt.Sscanf(entry.Name(), retiredWALPrefix+"%d-", &d.Number); err == nil {
			retired = append(retired, d)
		}
	}
	return retired, err
}

// Delete deletes all retired WAL.
func (w witnessWAL) Delete() error {
	retired, err := w.List()
	for _, d := range retired {
		err = errors.Join(err, os.RemoveAll(d.Dir))
	}
	return err
}
