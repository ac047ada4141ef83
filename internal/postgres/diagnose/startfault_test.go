package diagnose

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

// TestDiagnose covers the messages with which PostgreSQL 13 to 18 exit during startup.
func TestDiagnose(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]error{
		`FATAL:  pre-existing shared memory block (key 8131, ID 3) is still in use`:                              pg.ErrDataInUse,
		`FATAL:  lock file "postmaster.pid" already exists`:                                                      pg.ErrDataInUse,
		`FATAL:  lock file "/run/postgresql/.s.PGSQL.5432.lock" already exists`:                                  pg.ErrPortInUse,
		`FATAL:  could not create any TCP/IP sockets`:                                                            pg.ErrPortInUse,
		`FATAL:  could not map anonymous shared memory: Cannot allocate memory`:                                  pg.ErrResources,
		`FATAL:  could not create semaphores: No space left on device`:                                           pg.ErrResources,
		`PANIC:  could not open file "global/pg_control": Too many open files`:                                   pg.ErrResources,
		`PANIC:  could not open file "global/pg_control": Permission denied`:                                     pg.ErrPermission,
		`FATAL:  could not write lock file "postmaster.pid": No space left on device`:                            pg.ErrDiskFull,
		`FATAL:  could not access file "pg_stat_statements": No such file or directory`:                          pg.ErrParameter,
		`FATAL:  incompatible library "/opt/17/auto_explain.so": version mismatch`:                               pg.ErrParameter,
		`FATAL:  could not load library "/usr/lib/postgresql/15/lib/timescaledb.so": libssl.so.1.1: cannot open`: pg.ErrParameter,
		`FATAL:  could not load server certificate file "server.crt": No such file or directory`:                 pg.ErrParameter,
		`FATAL:  could not load /data/pg_hba.conf`:                                                               pg.ErrParameter,
		`FATAL:  configuration file "/data/postgresql.conf" contains errors`:                                     pg.ErrParameter,
		`LOG:  invalid value for parameter "lc_monetary": "de_DE.UTF-8"`:                                         pg.ErrParameter,
		`FATAL:  database files are incompatible with server`:                                                    pg.ErrUnsupported,
		`PANIC:  could not read file "base/5/2619": Input/output error`:                                          pg.ErrNotStarted,
		`FATAL:  could not open directory "pg_tblspc/16400/PG_15_202209061": No such file or directory`:          nil,
		`LOG:  database system is shut down`:                                                                     nil,
		`FATAL:  konnte anonymes Shared Memory nicht mappen: Nicht genügend Hauptspeicher verfügbar`:             nil,
		`FATAL:  an unknown message`:                                                                             nil,
		`PANIC:  could not locate a valid checkpoint record`:                                                     pg.ErrCorrupt,
		`FATAL:  could not find redo location referenced by checkpoint record`:                                   pg.ErrCorrupt,
		`FATAL:  incorrect checksum in control file`:                                                             pg.ErrCorrupt,
		`PANIC:  could not open file "global/pg_control": No such file or directory`:                             pg.ErrCorrupt,
		`FATAL:  could not open directory "pg_notify": No such file or directory`:                                pg.ErrCorrupt,
		`PANIC:  WAL contains references to invalid pages`:                                                       pg.ErrCorrupt,
		`FATAL:  could not access status of transaction 731`:                                                     pg.ErrCorrupt,
		`FATAL:  WAL was generated with wal_level=minimal, cannot continue recovering`:                           pg.ErrCorrupt,
		`FATAL:  requested timeline 3 is not a child of this server's history`:                                   pg.ErrDiverged,
		`FATAL:  requested timeline 3 does not contain minimum recovery point 0/5000148 on timeline 2`:           pg.ErrDiverged,
	} {
		found, ok := Message(message, "LOG:  starting PostgreSQL 15.18\n"+message+"\n")
		require.Equal(t, want != nil, ok, message)
		require.Equal(t, want, found.Kind, message)
		require.Equal(t, want != nil, found.Remedy != "", message)
	}
	// An environment problem in the DETAIL line takes precedence over a message that suggests
	// corruption.
	found, _ := Message("FATAL:  could not access status of transaction 731",
		"FATAL:  could not access status of transaction 731\nDETAIL:  Could not open file \"pg_xact/0000\": Too many open files.\n")
	require.ErrorIs(t, found.Kind, pg.ErrResources)
}

func TestSummarizeLimitsTheLength(t *testing.T) {
	t.Parallel()
	require.Empty(t, Summarize(nil))
	require.Less(t, len(Summarize(slices.Repeat([]string{strings.Repeat("x", 100)}, 1000))), 2*maxProblemLength)
}
