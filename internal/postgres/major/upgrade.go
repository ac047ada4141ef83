package major

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

// Config configures an upgrade. Fields that pgctl.Config also has mean the same here.
type Config struct {
	OldBin, NewBin  string // the directories of the two versions' binaries
	DataDir, NewDir string // NewDir is created, and must be on the same file system
	SocketDir       string
	Port            int
	User            string
	Superuser       string
	// Parameters is the pgctl.Config.Parameters of the upgraded server. It may name libraries and
	// extensions that the running server's settings do not.
	Parameters map[string]string
	// Copy copies the data files instead of linking them.
	Copy bool
	// Timeline is the timeline of the upgraded data, which continues the old server's history. It must be
	// above every ID that the old server or its archive has used. The default is timeline 1, without a
	// history, as for pg_upgrade alone.
	Timeline pg.Timeline
	// MinWAL, if set, is a position after which the WAL of the upgraded data starts. Without Timeline,
	// it keeps that WAL from reusing the names of files in the archive.
	MinWAL pg.LSN
	// Jobs is the number of processes that pg_upgrade uses. The default is one.
	Jobs int
	// LogDir, if set, receives the logs and reports of a pg_upgrade that failed or warned.
	LogDir string
	// Progress, if set, receives the name of each step of Rehearse, and of pg_upgrade during Run.
	Progress func(line string)
}

// Upgrade represents the upgrade of one server.
type Upgrade struct {
	cfg     Config
	user    host.User
	scratch string

	// The following fields describe the old server.
	of          Server
	version     int
	geometry    wal.Geometry
	settings    map[string]string       // see readSettings
	slots       []slot                  // as of StopWrites
	subscribers []string                // the databases whose subscriptions pg_upgrade does not carry over
	files       map[fileID]relationFile // as of the start of Run

	warnings []string // of the last successful run of pg_upgrade
}

// Server describes how a server's data was initialized, and what the server needs to start.
type Server struct {
	User                                              string // the bootstrap superuser
	Encoding, Provider, Collate, Ctype, Locale, Rules string
	Checksums                                         bool
	Segment                                           int // the WAL segment size in bytes
	Libraries, Locks                                  string
}

const serverQuery = `SELECT (SELECT rolname FROM pg_roles WHERE oid = 10), pg_encoding_to_char(encoding),
 coalesce(j->>'datlocprovider', 'c'), datcollate, datctype,
 coalesce(j->>'datlocale', j->>'daticulocale', ''), coalesce(j->>'daticurules', ''),
 current_setting('data_checksums'), (SELECT setting FROM pg_settings WHERE name = 'wal_segment_size'),
 current_setting('shared_preload_libraries'), current_setting('max_locks_per_transaction'), pg_is_in_recovery(),
 current_setting('server_version_num'), current_setting('wal_block_size')
 FROM pg_database d, to_jsonb(d) j WHERE datname = 'template0'`

// New queries the running server, which must be a primary, and creates a temporary directory for
// pg_upgrade. Close deletes that directory.
func New(ctx context.Context, cfg Config) (*Upgrade, error) { return open(ctx, cfg, true) }

func open(ctx context.Context, cfg Config, needsPrimary bool) (*Upgrade, error) {
	user, err := host.LookupUser(cfg.User)
	if err != nil {
		return nil, err
	}
	u := &Upgrade{cfg: cfg, user: user}
	if err := u.inspect(ctx, needsPrimary); err != nil {
		return nil, fmt.Errorf("could not inspect the running server: %w", err)
	}
	if u.scratch, err = os.MkdirTemp("", "pghad-upgrade-"); err != nil {
		return nil, fmt.Errorf("could not create a directory for pg_upgrade: %w", err)
	}
	if err := user.Own(u.scratch); err != nil {
		return nil, errors.Join(err, u.Close())
	}
	if err := u.writeAccessRules(); err != nil {
		return nil, errors.Join(err, u.Close())
	}
	return u, nil
}

// writeAccessRules writes the rules for the servers whose socket is in the scratch directory. Trust
// authentication is safe because only the server's user can reach that directory.
func (u *Upgrade) writeAccessRules() error {
	if err := u.user.WriteFile(u.scratchPath("pg_hba.conf"), []byte("local all all trust\n")); err != nil {
		return err
	}
	return u.user.WriteFile(u.scratchPath("pg_ident.conf"), nil)
}

// Close deletes the temporary files of pg_upgrade.
func (u *Upgrade) Close() error { return os.RemoveAll(u.scratch) }

func (u *Upgrade) scratchPath(name string) string { return filepath.Join(u.scratch, name) }

const queryTimeout = 10 * time.Second

func (u *Upgrade) connect(ctx context.Context) (*client.Session, error) {
	return u.connectTo(ctx, "postgres")
}

func (u *Upgrade) connectTo(ctx context.Context, database string) (*client.Session, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	address := client.Address{Host: u.cfg.SocketDir, Port: u.cfg.Port, User: u.cfg.Superuser, Database: database}
	conn, err := client.Dial(ctx, address, client.SettingsOf(u.version, true))
	if err != nil {
		return nil, err
	}
	return &client.Session{Conn: conn}, nil
}

// query runs a statement in a session of its own.
func (u *Upgrade) query(ctx context.Context, database, statement string) ([][]string, error) {
	s, err := u.connectTo(ctx, database)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	return s.Rows(ctx, statement)
}

func (u *Upgrade) report(step string) {
	if u.cfg.Progress != nil {
		u.cfg.Progress(step)
	}
}

func (u *Upgrade) inspect(ctx context.Context, needsPrimary bool) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	s, err := u.connect(ctx)
	if err != nil {
		return err
	}
	defer s.Close()
	row, err := s.Row(ctx, serverQuery)
	if err != nil {
		return err
	}
	if row[11] == "t" && needsPrimary {
		return errors.New("it is a standby; upgrade the primary, and the replicas will follow")
	}
	u.of = Server{
		User: row[0], Encoding: row[1], Provider: row[2], Collate: row[3], Ctype: row[4], Locale: row[5], Rules: row[6],
		Checksums: row[7] == "on", Libraries: row[9], Locks: row[10],
	}
	var errs [3]error
	u.of.Segment, errs[0] = strconv.Atoi(row[8])
	u.version, errs[1] = strconv.Atoi(row[12])
	u.geometry.Page, errs[2] = strconv.ParseUint(row[13], 10, 32)
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	u.geometry.Segment = uint64(u.of.Segment) //nolint:gosec // a size
	if err := u.readSettings(ctx, s); err != nil {
		return err
	}
	return u.findSubscribers(ctx, s)
}

// initArgs returns the initdb arguments that make the given PostgreSQL version create data that
// pg_upgrade accepts. initdb syncs its files, so that pg_upgrade has less to sync while clients wait.
func (of Server) initArgs(dir string, version int) []string {
	args := []string{
		"-D", dir, "-U", of.User, "--auth=trust", "--encoding=" + of.Encoding, "--locale=C",
		"--lc-collate=" + of.Collate, "--lc-ctype=" + of.Ctype, "--wal-segsize=" + strconv.Itoa(of.Segment>>20),
	}
	switch of.Provider {
	case "i":
		args = append(args, "--locale-provider=icu", "--icu-locale="+of.Locale)
		if of.Rules != "" {
			args = append(args, "--icu-rules="+of.Rules)
		}
	case "b":
		args = append(args, "--locale-provider=builtin", "--builtin-locale="+of.Locale)
	}
	const defaultChecksums = 180000
	switch {
	case of.Checksums:
		args = append(args, "--data-checksums")
	case version >= defaultChecksums:
		args = append(args, "--no-data-checksums")
	}
	return args
}

// Check initializes an empty cluster of the new version and runs pg_upgrade --check against the old
// server, which keeps running. The error describes what prevents the upgrade. Rehearse finds the
// problems that appear only during or after the run of pg_upgrade.
func (u *Upgrade) Check(ctx context.Context, version int) error {
	if spaces, _ := os.ReadDir(filepath.Join(u.cfg.DataDir, "pg_tblspc")); u.cfg.Copy && len(spaces) > 0 {
		return errors.New("copying is not supported with tablespaces, because the old and the new data would share their directories")
	}
	if err := u.initialize(ctx, version); err != nil {
		return err
	}
	return u.run(ctx, nil, "--check")
}

// initialize creates the empty cluster that pg_upgrade fills.
func (u *Upgrade) initialize(ctx context.Context, version int, options ...string) error {
	old, err := os.Stat(u.cfg.DataDir)
	if err != nil {
		return err
	}
	args := append(u.of.initArgs(u.cfg.NewDir, version), options...)
	if hasGroupAccess(old) { // pg_upgrade takes the permissions from the new cluster.
		args = append(args, "--allow-group-access")
	}
	if err := stopTools(ctx, u.cfg.NewDir); err != nil {
		return err
	}
	if err := u.user.RemoveAll(u.cfg.NewDir); err != nil {
		return err
	}
	if err := u.user.MakeDir(u.cfg.NewDir, 0o700); err != nil {
		return err
	}
	_, err = u.execute(ctx, process.Tool{Argv: append([]string{filepath.Join(u.cfg.NewBin, "initdb")}, args...)})
	if err == nil {
		err = u.setWALStart(ctx)
	}
	if err := errors.Join(err, stopTools(ctx, u.cfg.NewDir)); err != nil {
		return fmt.Errorf("could not initialize a cluster of the new version: %w", err)
	}
	return u.writeSettings(version)
}

// hasGroupAccess reports whether PostgreSQL makes the files in a data directory readable by its group.
func hasGroupAccess(dataDir fs.FileInfo) bool { return dataDir.Mode()&0o050 == 0o050 }

// Run upgrades the data. The old server must be stopped. Unlike pg_upgrade alone, Run also carries over
// the subscriptions of PostgreSQL 16 and earlier.
func (u *Upgrade) Run(ctx context.Context) error {
	if err := u.recordFiles(ctx); err != nil {
		return fmt.Errorf("could not list the data files: %w", err)
	}
	history, err := u.newHistory()
	if err != nil {
		return err
	}
	subscriptions, err := u.saveSubscriptions(ctx)
	if err != nil {
		return err
	}
	if err := u.runWithProgress(ctx); err != nil {
		return err
	}
	if err := u.writeHistory(history); err != nil {
		return err
	}
	return u.restoreSubscriptions(ctx, subscriptions)
}

// quietSettings returns the settings that keep a server from writing or acting on other systems by
// itself. A subscription would consume changes, and a scheduler such as pg_cron would run its jobs.
func quietSettings(version int) []conf.Setting {
	settings := []conf.Setting{
		{Name: "max_worker_processes", Value: "0"},
		{Name: "max_logical_replication_workers", Value: "0"},
		{Name: "session_replication_role", Value: "replica"}, // disables ordinary event triggers
	}
	if version >= 170000 {
		settings = append(settings, conf.Setting{Name: "event_triggers", Value: "off"})
	}
	return settings
}

// oldOptions returns the options for starting the old server after its shutdown. With archive_mode
// turned off, it would delete WAL that has not been archived.
func (u *Upgrade) oldOptions() []string {
	options := []string{
		"--hba_file=" + u.scratchPath("pg_hba.conf"), "--ident_file=" + u.scratchPath("pg_ident.conf"), "--synchronous_standby_names=", "--archive_command=",
	}
	if u.version >= 150000 {
		options = append(options, "--archive_library=")
	}
	for _, setting := range quietSettings(u.version) {
		options = append(options, "--"+setting.Name+"="+setting.Value)
	}
	return options
}

func (u *Upgrade) runWithProgress(ctx context.Context) error {
	return u.run(ctx, func(line string) {
		step, finished := strings.CutSuffix(strings.TrimSpace(line), " ok")
		minor := strings.HasPrefix(step, "Checking") || strings.HasPrefix(step, "Setting")
		if finished && !minor {
			u.report(strings.TrimSpace(step))
		}
	})
}

// ExtensionUpdates returns, after Run, the psql commands that update outdated extensions. It returns
// an empty string if all extensions are current.
func (u *Upgrade) ExtensionUpdates() (string, error) {
	return host.ReadIfExists(u.scratchPath("update_extensions.sql"))
}

// Warnings returns the warnings of pg_upgrade after Check or Run has succeeded.
func (u *Upgrade) Warnings() []string { return slices.Clone(u.warnings) }

func (u *Upgrade) run(ctx context.Context, line func(string), more ...string) error {
	if err := u.linkInPlaceTablespaces(); err != nil {
		return fmt.Errorf("could not prepare the tablespaces: %w", err)
	}
	argv := []string{
		filepath.Join(u.cfg.NewBin, "pg_upgrade"), "-b", u.cfg.OldBin, "-B", u.cfg.NewBin, "-d", u.cfg.DataDir, "-D", u.cfg.NewDir,
		"-U", u.of.User, "-s", u.scratch, "-j", strconv.Itoa(max(1, u.cfg.Jobs)),
		"-o", strings.Join(u.oldOptions(), " "),
		"-O", "-c config_file=" + u.scratchPath("new.conf"),
		"--retain", // It would otherwise delete the reports that its warnings name.
	}
	if !u.cfg.Copy {
		argv = append(argv, "--link")
	}
	output, err := u.execute(ctx, process.Tool{Argv: append(argv, more...), Dir: u.scratch, Line: line})
	if failed := stopTools(ctx, u.cfg.NewDir); failed != nil {
		return errors.Join(err, failed)
	}
	if err == nil {
		u.noteWarnings(output)
		return u.user.RemoveAll(u.outputPath()) // Replicas and backups would copy it.
	}
	if _, failed := errors.AsType[*process.ToolError](err); !failed {
		return err
	}
	failure := "pg_upgrade failed: " + withLoggedError(failureOf(output))
	if u.cfg.LogDir == "" {
		return errors.New(failure)
	}
	if err := u.keepLogs(output); err != nil {
		return fmt.Errorf("%s; could not keep its logs: %w", failure, err)
	}
	return fmt.Errorf("%s (logs are in %s)", outputDirectory.ReplaceAllLiteralString(failure, u.cfg.LogDir+"/"), u.cfg.LogDir)
}

// End returns the end of the WAL of a primary that was shut down, and the start of its shutdown
// checkpoint record.
func End(dataDir string) (end pg.Position, checkpoint pg.LSN, err error) {
	control, err := datadir.ReadControl(dataDir)
	if err != nil {
		return end, 0, err
	}
	end, err = datadir.ShutdownEnd(dataDir)
	return end, control.Checkpoint(), err
}
