package localnode

import (
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// ArchiveTimeout is the default of archive_timeout. It bounds the commits that a disaster can lose.
const ArchiveTimeout = 5 * time.Minute

// ArchiveOf returns the value of pgctl.Config.Archive.
func ArchiveOf(cfg *config.Config) pgctl.Archive {
	own := cfg.Postgres.Archive
	return pgctl.Archive{
		Command:        own.Command,
		RestoreCommand: cfg.Backup.RestoreCommand,
		Resend:         uint64(own.Resend), //nolint:gosec // validated to be positive
		Timeout:        ArchiveTimeout,
	}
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
