package convert

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// superuser is the name of the role and of the database that every node of pghad init uses.
const superuser = "postgres"

// runningServer returns the postmaster.pid of the server that is running on a data directory. It
// returns false if there is none, or if the server has not finished writing that file.
func runningServer(dataDir string) (datadir.PidFile, bool) {
	file, err := datadir.ReadPidFile(dataDir)
	if err != nil || file.Status == "" {
		return file, false
	}
	// An error counts as running: a process with another group exists, but cannot be inspected.
	pid, err := pgctl.Running(dataDir)
	return file, pid != 0 || err != nil
}

// findServer returns the data directory of the only running server, or verifies the given one.
func findServer(dataDir string) (string, error) {
	if dataDir != "" {
		if file, running := runningServer(dataDir); running {
			return file.DataDir, nil
		}
	}
	found := runningDataDirs()
	switch {
	case len(found) == 0:
		return "", errors.New("found no PostgreSQL server that runs as the user postgres; start it, or omit --existing to create an empty cluster")
	case dataDir != "" || len(found) > 1:
		return "", fmt.Errorf("select one of the running servers with --data-dir: %s", strings.Join(found, ", "))
	}
	return found[0], nil
}

// runningDataDirs returns the data directories of this user's servers. A postmaster works in its
// data directory, and so do its children, which postmaster.pid tells apart from it.
func runningDataDirs() (dirs []string) {
	for _, process := range procfs.All() {
		dir, err := os.Readlink(procfs.Path(process.PID, "cwd"))
		if err != nil {
			continue // The process belongs to another user.
		}
		if file, running := runningServer(dir); running && file.PID == process.PID {
			dirs = append(dirs, file.DataDir)
		}
	}
	return dirs
}

// connect logs in on the server's socket, as sudo -u postgres psql would.
func connect(ctx context.Context, dataDir, database string) (*pgconn.PgConn, error) {
	file, running := runningServer(dataDir)
	if !running {
		return nil, errors.New("PostgreSQL is not running in " + dataDir)
	}
	conninfo := []string{
		"host=" + pg.QuoteConninfo(file.SocketDir),
		"port=" + strconv.Itoa(file.Port),
		"user=" + superuser,
		"dbname=" + pg.QuoteConninfo(database),
		"passfile=" + pg.QuoteConninfo(os.Getenv("HOME")+"/.pgpass"),
		"connect_timeout=30",
		"search_path=pg_catalog", // The owner of a database must not redefine what the superuser calls.
		"statement_timeout=5min",
	}
	conn, err := pgconn.Connect(ctx, strings.Join(conninfo, " "))
	if err != nil {
		return nil, fmt.Errorf("%w; make sure that sudo -u postgres psql works without a password prompt", err)
	}
	return conn, nil
}

// query decodes the JSON value that a statement returns.
func query(ctx context.Context, dataDir, database, statement string, result any) error {
	conn, err := connect(ctx, dataDir, database)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // nothing was written
	rows, err := client.Query(ctx, conn, statement)
	if err == nil {
		err = json.Unmarshal([]byte(rows[0][0]), result)
	}
	if err != nil {
		return fmt.Errorf("could not inspect the database %s: %w", database, err)
	}
	return nil
}

// server is the result of serverQuery.
type server struct {
	Standby      bool
	Buffers      uint64            // shared_buffers, in bytes
	Settings     map[string]string // all parameters, by lowercase name
	CommandLine  map[string]string // the parameters that the command line sets
	Paths        map[string]string // from pg_config
	ArchiveFails bool
	Space        map[string]uint64 // the bytes in the data directory and each tablespace, by path
	Passwords    map[string]bool   // whether each role has a password
	Senders      []struct{ Name, Address string }
	Slots        map[string]string // the plugin, or "" for a physical slot
	Databases    []string          // those that accept connections
	Locales      []string
	Errors       []string // in the configuration files
	Pending      []string // the parameters that change at the next restart
	RoleSettings []string // from ALTER ROLE and ALTER DATABASE, as name=value
}

// serverQuery inspects the whole server. A datconnlimit of -2 marks a partly dropped database.
const serverQuery = `SELECT json_build_object(
 'standby', pg_is_in_recovery(),
 'buffers', pg_size_bytes(current_setting('shared_buffers')),
 'settings', (SELECT json_object_agg(lower(name), current_setting(name)) FROM pg_settings),
 'commandLine', (SELECT json_object_agg(lower(name), current_setting(name))
  FROM pg_settings WHERE source = 'command line'),
 'paths', (SELECT json_object_agg(name, setting) FROM pg_config),
 'archiveFails', (SELECT count(*) > 0 FROM pg_ls_archive_statusdir(), pg_stat_archiver
  WHERE name LIKE '%.ready' AND current_setting('archive_mode') <> 'off'
  AND (name = last_failed_wal || '.ready' OR modification < now() - interval '30 s')),
 'space', (SELECT json_object_agg(path, size) FROM (SELECT
  coalesce(substring(pg_tablespace_location(oid), '^/.*'), current_setting('data_directory')),
  sum(pg_tablespace_size(oid)) FROM pg_tablespace GROUP BY 1) t(path, size)),
 'passwords', (SELECT json_object_agg(rolname, rolpassword IS NOT NULL) FROM pg_authid),
 'senders', (SELECT json_agg(json_build_object('name', application_name,
  'address', coalesce(host(client_addr), 'this host'))) FROM pg_stat_replication),
 'slots', (SELECT json_object_agg(slot_name, coalesce(plugin, ''))
  FROM pg_replication_slots WHERE NOT temporary),
 'databases', ARRAY(SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2),
 'locales', ARRAY(SELECT unnest(ARRAY[datcollate, datctype]::text[]) FROM pg_database
  UNION SELECT setting FROM pg_settings WHERE name LIKE 'lc\_%'),
 'errors', ARRAY(SELECT format('%s, line %s: %s', sourcefile, sourceline, error)
  FROM pg_file_settings f WHERE error IS NOT NULL
   AND NOT EXISTS (SELECT FROM pg_settings s WHERE s.name = f.name AND pending_restart)
  UNION ALL SELECT format('pg_hba.conf, line %s: %s', line_number, error)
  FROM pg_hba_file_rules WHERE type IS NULL),
 'pending', ARRAY(SELECT name FROM pg_settings WHERE pending_restart),
 'roleSettings', ARRAY(SELECT DISTINCT unnest(setconfig) FROM pg_db_role_setting))`

// database is the result of databaseQuery.
type database struct{ Extensions, Libraries, Collations []string }

// databaseQuery inspects one database. Language 13 is C, the objects of users have OIDs from 16384,
// and the provider c is the C library.
const databaseQuery = `SELECT json_build_object(
 'extensions', ARRAY(SELECT extname FROM pg_extension),
 'libraries', ARRAY(SELECT DISTINCT probin FROM pg_proc
  WHERE prolang = 13 AND probin IS NOT NULL AND oid >= 16384),
 'collations', ARRAY(SELECT collcollate FROM pg_collation WHERE collprovider = 'c'
  AND oid IN (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)
  UNION SELECT datcollate FROM pg_database))`

var (
	managers    = regexp.MustCompile(`(?i)patroni|pgautofailover|pg_autoctl|repmgr|pacemaker|stolon|pgconsul|pghad-guard`)
	serviceUnit = regexp.MustCompile(`(?m)^\d+:(?:name=systemd)?:.*/([^/\n]+\.service)$`)
)

// findService returns the service that can start the server again. It fails if another program manages
// the server, because that program would restart it or promote a standby.
func findService(ctx context.Context, place setup.Place, cluster string, s server) (setup.Service, error) {
	pid, err := pgctl.Running(s.Settings["data_directory"])
	if err != nil {
		return setup.Service{}, err
	}
	if pid == 0 {
		return setup.Service{}, errors.New("PostgreSQL is not running in " + s.Settings["data_directory"])
	}
	postmaster, err := procfs.Read(pid)
	if err != nil {
		return setup.Service{}, err
	}
	unit := unitOf(pid)
	if manager := s.manager(postmaster, unit); manager != "" {
		return setup.Service{}, fmt.Errorf("%s manages this server; see /usr/share/doc/pghad/docs/migration.md", manager)
	}

	var service setup.Service
	name, inDebianDir := strings.CutPrefix(filepath.Dir(s.Settings["config_file"]), setup.DebianConfigDir+"/")
	switch {
	case inDebianDir && strings.Count(name, "/") == 1: // VERSION/NAME
		service = setup.DebianService(name)
	case isServerUnit(ctx, place, unit, pid):
		service = setup.Service{Unit: unit}
	default: // The server was started by hand.
		service = setup.NewService(cluster, s.command(pid)...)
	}
	service.Enabled = place.Property(ctx, service.Unit, "UnitFileState") == "enabled"
	return service, nil
}

// unitOf returns the systemd service whose control group contains a process, or "".
func unitOf(pid int) string {
	groups, _ := os.ReadFile(procfs.Path(pid, "cgroup")) // The process exists.
	match := serviceUnit.FindSubmatch(groups)
	if match == nil {
		return ""
	}
	return string(match[1])
}

// isServerUnit reports whether the unit that contains a postmaster is the server's own. A server that
// was started by hand can be in another unit, such as that of cron or ssh.
func isServerUnit(ctx context.Context, place setup.Place, unit string, pid int) bool {
	if strings.Contains(unit, "postgres") {
		return true
	}
	return unit != "" && place.Property(ctx, unit, "MainPID") == strconv.Itoa(pid)
}

// manager returns the program other than systemd that manages the server, or "" if there is none.
func (s server) manager(postmaster procfs.Stat, unit string) string {
	if s.startedByPatroni() {
		return "Patroni"
	}
	parent, _ := procfs.Read(postmaster.Parent) // Other users' processes may be hidden.
	if known := managers.FindString(unit + parent.Name + s.Settings["shared_preload_libraries"]); known != "" {
		return known
	}
	// A server that systemd or pg_ctl has started is a child of process 1.
	if postmaster.Parent != 1 {
		return fmt.Sprintf("the process %d (%s)", postmaster.Parent, parent.Name)
	}
	return ""
}

// startedByPatroni recognizes Patroni by the comment that it writes to postgresql.conf, and by the
// parameters that it puts on the command line.
func (s server) startedByPatroni() bool {
	text, _ := os.ReadFile(s.Settings["config_file"]) // The preview reports an error.
	hasComment := strings.Contains(string(text), "overwritten by Patroni")
	hasOptions := s.CommandLine["cluster_name"] != "" && s.CommandLine["wal_log_hints"] != ""
	return hasComment || hasOptions
}

// command returns a command line that starts the server again. It adds the absolute paths, because
// the original arguments may depend on the directory and environment of a shell.
func (s server) command(pid int) []string {
	command := []string{s.Paths["BINDIR"] + "/postgres"}
	command = append(command, procfs.Arguments(pid)[1:]...)
	return append(command, "-D", s.Settings["data_directory"], "--config-file="+s.Settings["config_file"])
}

// ordinaryVariable matches the variables that systemd, the shell, PostgreSQL's tools and pghad set.
var ordinaryVariable = regexp.MustCompile(`^(PATH|HOME|USER|LOGNAME|SHELL|SHLVL|_|(OLD)?PWD|LANG\w*|LC_\w+|INVOCATION_ID|JOURNAL_STREAM|NOTIFY_SOCKET|PIDFILE|` +
	`(SYSTEMD|WATCHDOG|MEMORY_PRESSURE|PG|PGHAD)_\w+|\w+_DIRECTORY|PG(DATA|PORT|SYSCONFDIR|LOCALEDIR|APPNAME)|GO[A-Z]+)$`)

// serviceVariables returns the variables that an operator has set for a server, as NAME='VALUE'.
func serviceVariables(dataDir string) (variables []string) {
	pid, _ := pgctl.Running(dataDir) // The callers have checked that.
	text, _ := os.ReadFile(procfs.Path(pid, "environ"))
	for entry := range strings.SplitSeq(string(text), "\x00") {
		name, value, valid := strings.Cut(entry, "=")
		if valid && !ordinaryVariable.MatchString(name) {
			variables = append(variables, name+"='"+strings.ReplaceAll(value, "'", "''")+"'")
		}
	}
	return variables
}
