package convert

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/procfs"
)

// findServer returns the data directory of the only running server, or verifies the given one.
func findServer(dataDir string) (string, error) {
	if dataDir != "" {
		if file, running := handover.RunningServer(dataDir); running {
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
		if file, running := handover.RunningServer(dir); running && file.PID == process.PID {
			dirs = append(dirs, file.DataDir)
		}
	}
	return dirs
}

// server is the result of serverQuery.
type server struct {
	Standby      bool
	Buffers      uint64            // shared_buffers, in bytes
	Settings     map[string]string // all parameters, by lowercase name
	Strings      []string          // the parameters whose values are free text
	CommandLine  map[string]string // the parameters that the command line sets
	Paths        map[string]string // from pg_config
	ArchiveFails bool
	Space        map[string]uint64 // the bytes in the data directory and each tablespace, by path
	Passwords    map[string]bool   // whether each role has a password
	Locked       []string          // the replication roles that cannot log in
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
 'strings', ARRAY(SELECT lower(name) FROM pg_settings WHERE vartype = 'string'),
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
 'locked', ARRAY(SELECT rolname FROM pg_authid WHERE rolreplication AND NOT rolcanlogin),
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
 'pending', ARRAY(SELECT name FROM pg_settings WHERE pending_restart AND source <> 'command line'),
 'roleSettings', ARRAY(SELECT DISTINCT unnest(setconfig) FROM pg_db_role_setting))`

// database is the result of databaseQuery.
type database struct {
	Extensions, Libraries, Collations []string
	Dictionaries                      []string // the options of the users' text search dictionaries
	ICU                               bool     // a sort order depends on the ICU library
	Unlogged                          bool     // the database has an unlogged table
}

// databaseQuery inspects one database. Language 13 is C, the objects of users have OIDs from 16384,
// and the providers c and i are the C library and ICU. datlocprovider is new in PostgreSQL 15.
const databaseQuery = `SELECT json_build_object(
 'extensions', ARRAY(SELECT extname FROM pg_extension),
 'libraries', ARRAY(SELECT DISTINCT probin FROM pg_proc
  WHERE prolang = 13 AND probin IS NOT NULL AND oid >= 16384),
 'dictionaries', ARRAY(SELECT dictinitoption FROM pg_ts_dict WHERE oid >= 16384 AND dictinitoption IS NOT NULL),
 'unlogged', EXISTS (SELECT FROM pg_class WHERE relpersistence = 'u'),
 'icu', EXISTS (SELECT FROM pg_database d WHERE to_jsonb(d) ->> 'datlocprovider' = 'i')
  OR EXISTS (SELECT FROM pg_collation WHERE collprovider = 'i'
   AND oid IN (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)),
 'collations', ARRAY(SELECT collcollate FROM pg_collation WHERE collprovider = 'c'
  AND oid IN (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)
  UNION SELECT datcollate FROM pg_database))`
