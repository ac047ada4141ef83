package localnode

import (
	"os"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// ArchiveTimeout is the default of archive_timeout. It bounds the commits that a disaster can lose.
const ArchiveTimeout = 5 * time.Minute

// archiveMark returns the path of a file that exists while the default of archive_timeout applies.
// With it, the default survives a restart while another node is down.
func archiveMark(cfg *config.Config) string {
	return filepath.Join(cfg.Postgres.StateDir, "archive-timeout")
}

// ArchiveOf returns the value of pgctl.Config.Archive.
func ArchiveOf(cfg *config.Config) pgctl.Archive {
	own := cfg.Postgres.Archive
	archive := pgctl.Archive{Command: own.Command, RestoreCommand: cfg.Backup.RestoreCommand, Resend: uint64(own.Resend)} //nolint:gosec // validated to be positive
	if _, err := os.Lstat(archiveMark(cfg)); err == nil {
		archive.Timeout = ArchiveTimeout
	}
	return archive
}

// isUnusedTimeline implements pgctl.Config.UnusedTimeline with the history that the node has saved.
func isUnusedTimeline(cfg *config.Config, timeline pg.Timeline) bool {
	disk, err := ha.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return false
	}
	state, err := disk.Load()
	return err == nil && neverPromoted(safeguard.Remembered(state).History, timeline)
}

// neverPromoted reports whether a timeline was reserved for a promotion that did not finish. A
// primary records its switch point when it starts to serve, and archives nothing before then.
func neverPromoted(history stored.History, timeline pg.Timeline) bool {
	reserved := false
	for _, term := range history {
		if term.Timeline != timeline {
			continue
		}
		if term.Parent == 0 || term.SwitchAt != 0 {
			return false
		}
		reserved = true
	}
	return reserved
}

// UpdateArchiveMark applies the default of archive_timeout once every node is known to survive an
// interrupted segment switch, because the timeout makes switches frequent. It reports whether the
// server must be reconfigured.
func UpdateArchiveMark(cfg *config.Config, status ha.NodeStatus) (changed bool, _ error) {
	if status.Records == nil || cfg.Witness.Enabled {
		return false, nil
	}
	archives := cfg.Postgres.Archive.Command != ""
	switch marked := ArchiveOf(cfg).Timeout > 0; {
	case marked && len(clusterstate.BelowLevel(*status.Records)) > 0:
		return archives, durable.Remove(archiveMark(cfg))
	case !marked && clusterstate.AllAtLevel(*status.Records):
		return archives, durable.WriteFile(archiveMark(cfg), nil)
	}
	return false, nil
}
