package roles

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/manualfailover"
	"github.com/pghad/pghad/internal/postgres/servercheck"
	"github.com/pghad/pghad/pg"
)

// archiveCheckTimeout limits the delay that an unreachable archive adds to a forced failover.
const archiveCheckTimeout = 45 * time.Second

// archiveCheck is the result of comparing the WAL archive with the candidate of a forced failover. The
// lost nodes may have archived WAL, and may have used timelines, that no running node knows of.
type archiveCheck struct {
	survey servercheck.ArchiveSurvey
	err    error // why the archive could not be checked
}

// searchArchive checks the archive, and keeps the details for the prompt and the JSON output.
func (f *failoverRun) searchArchive(ctx context.Context, position pg.Position) *manualfailover.Archive {
	f.archive = f.checkArchive(ctx, position)
	if f.archive == nil {
		return nil
	}
	return f.archive.timelines()
}

// checkArchive compares the archive with a position. It returns nil if the cluster has no archive.
func (f *failoverRun) checkArchive(ctx context.Context, position pg.Position) *archiveCheck {
	check := &archiveCheck{}
	sources := f.Sources
	sources.Client = false // The archive needs the settings of a node.
	cfg, err := config.LoadContext(ctx, sources)
	switch {
	case err != nil, cfg.Witness.Enabled:
		check.err = errors.New("this host is not a database server of the cluster")
	case cfg.Postgres.Archive.Command == "" && cfg.Backup.RestoreCommand == "":
		return nil
	case cfg.Backup.RestoreCommand == "":
		check.err = errors.New("backup.restore_command is not set")
	case position.LSN == 0:
		check.err = errors.New("the candidate's WAL position is unknown")
	default:
		f.clock.Stepf("checking the WAL archive for up to %s", archiveCheckTimeout)
		ctx, cancel := context.WithTimeoutCause(ctx, archiveCheckTimeout, fmt.Errorf("no result within %s", archiveCheckTimeout))
		defer cancel()
		check.survey, check.err = preflight.SurveyArchive(ctx, cfg, position)
	}
	return check
}

// outcome returns the value of the JSON key archive. The receiver may be nil.
func (c *archiveCheck) outcome() string {
	switch {
	case c == nil:
		return "none"
	case c.err != nil:
		return "unchecked"
	case c.survey.Latest != 0:
		return "ahead"
	}
	return "not-ahead"
}

// describe explains the result to the operator.
func (c *archiveCheck) describe(candidate string) string {
	switch {
	case c.err != nil:
		return fmt.Sprintf("could not be checked (%v); it may have commits that %s lacks. To avoid its timelines, the new primary skips %d timeline IDs",
			c.err, candidate, clusterstate.TimelineGap)
	case c.survey.Latest != 0:
		return fmt.Sprintf("has more WAL than %s, on timeline %d. This failover discards it, so disaster recovery would lose less; "+
			`see "Disaster recovery" in /usr/share/doc/pghad/docs/restore.md`, candidate, c.survey.Latest)
	}
	return "has no WAL that " + candidate + " lacks"
}

// timelines returns the timelines that the archive has or may have.
func (c *archiveCheck) timelines() *manualfailover.Archive {
	return &manualfailover.Archive{Highest: c.survey.Used, Unreadable: c.err != nil}
}
