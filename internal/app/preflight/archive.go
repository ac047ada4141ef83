package preflight

import (
	"context"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/shell"
	"github.com/pghad/pghad/internal/postgres/servercheck"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// checkArchivePrograms finds a missing program before a failover makes this node archive.
func checkArchivePrograms(ctx context.Context, cfg *config.Config) error {
	for _, program := range shell.Programs(cfg.Postgres.Archive.Command) {
		if !cfg.Witness.Enabled && !shell.Installed(ctx, program) {
			return cfg.Problem("postgres.archive.command", "could not find the program "+program+" on this host; install it, or specify its full path")
		}
	}
	return nil
}

// CheckArchive tests the archive from the local server; see servercheck.Inspector.CheckArchive.
func CheckArchive(ctx context.Context, cfg *config.Config) (none servercheck.ArchiveTest, _ error) {
	switch {
	case cfg.Witness.Enabled:
		return none, cfg.Problem("witness.enabled", "is set, and a witness archives nothing; run the command on a database server")
	case cfg.Postgres.Archive.Command == "":
		return none, cfg.Problem("postgres.archive.command", "is not set, so no WAL is archived; see /usr/share/doc/pghad/docs/backup.md")
	case cfg.Backup.RestoreCommand == "":
		return none, cfg.Problem("backup.restore_command", "is not set, so the archive cannot be read; see /usr/share/doc/pghad/docs/backup.md")
	}
	if err := checkArchivePrograms(ctx, cfg); err != nil {
		return none, err
	}
	return pgctl.Inspect(localnode.LocalServer(cfg)).CheckArchive(ctx)
}

// RepairArchiveTimelines continues CheckArchive; see servercheck.Inspector.RepairArchiveTimelines.
func RepairArchiveTimelines(ctx context.Context, cfg *config.Config, segment string) ([]pg.Timeline, error) {
	return pgctl.Inspect(localnode.LocalServer(cfg)).RepairArchiveTimelines(ctx, segment)
}

// SurveyArchive compares the archive with a WAL position; see servercheck.Inspector.SurveyArchive.
func SurveyArchive(ctx context.Context, cfg *config.Config, position pg.Position) (servercheck.ArchiveSurvey, error) {
	return pgctl.Inspect(localnode.LocalServer(cfg)).SurveyArchive(ctx, position)
}
