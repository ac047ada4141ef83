// Package servercheck declares the checks and previews that pghad's commands run on a server without a
// controller. They need a controller's internals, so package pgctl implements them. Declaring them here
// keeps them out of its public API.
package servercheck

import (
	"context"

	"github.com/pghad/pghad/pg"
)

// Inspector examines the server of one pgctl.Config; see pgctl.Inspect. It takes no lock, so a
// controller may be running. A configFile argument is as for pgctl.Controller.Adopt.
type Inspector interface {
	// CheckStart is like pgctl.Check, but reports only what would keep a controller or its existing server
	// from starting. It ignores a layout that cannot be re-cloned, and a failure of the trial itself,
	// such as a full temporary directory.
	CheckStart() error

	// CheckInit checks that initdb accepts InitArgs, for example that the locale exists on this host,
	// and that the guard and the commit module are available. It makes no changes.
	CheckInit() error

	// CheckExisting returns the error that Adopt would return for the data and its configuration. It
	// makes no changes.
	CheckExisting(configFile string) error

	// CheckTakeOver returns the error that TakeOver would return for the data and its configuration. It
	// makes no changes.
	CheckTakeOver(configFile string) error

	// PreviewTakeOver returns the effect of TakeOver on the configuration, without changing anything.
	// Unlike CheckTakeOver, it needs no binaries, applies no defaults to config, and treats missing
	// files as empty.
	PreviewTakeOver(configFile string) (TakeOverPreview, error)

	// CheckCommitModule returns the reason why a server would start without the module, with the remedy, or
	// nil. It makes no changes. If the data directory holds data of the version of the binaries, it also
	// tests that they can load the module.
	CheckCommitModule(ctx context.Context) error

	// CheckTLS checks that the other servers in the cluster can connect to this server at the given
	// address when Config.RequireSSL is set. It returns an error if ssl is off or if the other servers
	// would reject the certificate.
	CheckTLS(address string) error

	// CertificateFile returns the path of the certificate that the server presents to clients. It
	// returns "" if ssl is off or the path is not known yet.
	CertificateFile() (string, error)

	// CheckReplicationRules returns the rules in Config.HBA that name the replication role and admit it
	// without a certificate, and those that have no effect for it; see Config.RequireSSL.
	CheckReplicationRules() (open, ignored []string)

	// CheckPassword returns pg.ErrPassword if the running local server has no such role, or has a SCRAM
	// verifier for it that does not match the password. It does not try to log in.
	CheckPassword(ctx context.Context, role, password string) error

	// CheckUpstream checks that this server could replicate from the given running server. It tests the
	// connection, the replication role and the major version. If there is no local data yet, it also
	// checks the disk space for a clone.
	CheckUpstream(ctx context.Context, up pg.Upstream) error

	// CheckArchive completes a WAL segment on the running local primary, waits until the server has
	// archived it, fetches it with Archive.RestoreCommand and compares the two. A standby must not
	// archive, so there it only fetches a segment that the primary has archived. The error wraps
	// errors.ErrUnsupported if the server is not ready for the test.
	CheckArchive(ctx context.Context) (ArchiveTest, error)

	// RepairArchiveTimelines ensures that PostgreSQL's default recovery follows the archive up to the
	// running local primary. The segment argument is from CheckArchive. It archives the history
	// files that the archive lacks and returns their timelines, and fails if the archive has a later one.
	//
	// The primary's controller does the same in the background after each start or promotion.
	RepairArchiveTimelines(ctx context.Context, segment string) (added []pg.Timeline, err error)

	// SurveyArchive compares the archive with the end of a server's WAL, which is the position argument.
	// It runs Archive.RestoreCommand on this host, whose data must belong to the same cluster, and needs
	// no running server. It fails unless the archive has demonstrably answered.
	SurveyArchive(ctx context.Context, position pg.Position) (ArchiveSurvey, error)

	// Standalone returns the postgresql.conf, pg_hba.conf and pg_ident.conf, by name, with which the server
	// would keep its settings and its archive without a controller. Commits then wait for no standby. The
	// overrides replace any setting, such as hba_file. Standalone makes no changes.
	Standalone(overrides map[string]string) (map[string]string, error)
}

// ArchiveTest is the result of Inspector.CheckArchive.
type ArchiveTest struct {
	Segment   string // the name of the segment that was fetched
	OnStandby bool
}

// ArchiveSurvey describes what a WAL archive has beyond a position.
type ArchiveSurvey struct {
	// Used is the highest timeline ID in the archive, and at least the position's timeline.
	Used pg.Timeline
	// Latest is the newest timeline with WAL that follows the position or replaces it. It is zero if
	// the archive has no such WAL.
	Latest pg.Timeline
}

// TakeOverPreview describes the configuration of a server before and after TakeOver. The maps hold
// PostgreSQL parameters by their lowercase names, and omit those that have their default value.
type TakeOverPreview struct {
	Files   map[string]string // from postgresql.conf and the files that it includes
	Altered map[string]string // from ALTER SYSTEM
	After   map[string]string // in effect after TakeOver, with placeholders for the replication state
	HBA     []string          // the rules in pg_hba.conf after TakeOver
}
