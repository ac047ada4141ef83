// Package fitness examines a running server for problems that do no harm yet: those that would keep it
// from serving as the primary, and those that need maintenance.
package fitness

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/trial"
)

// databasesPerCheck limits the logins of one check in addition to Config.Database. A few databases are
// all tested within two checks. With more, the limit keeps the cost on an idle server low.
func databasesPerCheck(total int, suspects bool) int {
	switch {
	case suspects:
		return 3
	case total > 7:
		return 1
	}
	return max(1, total/2)
}

// The files must still be checked while the test logins have reached their limit.
const (
	testLogin     client.Purpose = "test login"
	fallbackLogin client.Purpose = "configuration check"
)

// Checker tests whether a server could serve as the primary. Checks must not overlap, so the fields
// need no lock.
type Checker struct {
	Server Server
	// Config identifies the server and its files.
	Config conf.Config
	Socket string
	Trials trial.Runner
	Clock  clock.Clock

	round    int               // the number of checks
	tested   map[string]int    // the round in which each database was last tested
	unopened map[string]string // see pg.Fitness
	parsed   verdict           // of PostgreSQL on the configuration files
	tried    verdict           // of a trial start
	replaced *replacement      // nil unless the server runs replaced code
}

// Server is the controller's view of the server.
type Server interface {
	// PID returns the postmaster's process ID, or pg.ErrNotRunning.
	PID() (int, error)
	// RejectedRules describes the invalid rules that keep client access closed, or returns "".
	RejectedRules() string
	// NoteLogin records that the server has accepted a login to the configured database.
	NoteLogin()
}

// InvalidRulesQuery describes the rules for which PostgreSQL refuses pg_hba.conf. Those lack a type, but
// do not always have a message. A rule with a type and a message, such as hostssl without ssl, is accepted.
const InvalidRulesQuery = `SELECT string_agg('line ' || line_number::text || ': ' ||
   coalesce(error, 'rejected by PostgreSQL; its log has the reason'),
 '; ' ORDER BY line_number) FROM pg_hba_file_rules() WHERE type IS NULL`

// fitnessQuery returns a fitnessRow. Reading the files sets pending_restart in this session, which
// distinguishes a value that needs a restart from an invalid one.
//
// A database is not testable while a command such as CREATE DATABASE has locked it against logins. It
// is dormant if nobody has used it on this primary. A login would make autovacuum visit it from then on.
func fitnessQuery(version int) string {
	miscollated := "NULL"
	if version >= minVersionCollationTracking {
		miscollated = "(SELECT json_agg(datname ORDER BY datname) FROM (" + collationQuery + ") mismatches)"
	}
	return `SELECT json_build_object(
 'miscollated', ` + miscollated + `,
 'weak', (` + weakCommitsQuery + `),
 'started', extract(epoch FROM pg_postmaster_start_time())::float8,
 'tls', current_setting('ssl')::bool,
 'file', current_setting('config_file'),
 'settings', (SELECT json_agg(json_build_object('file', sourcefile, 'line', sourceline,
   'name', lower(name), 'value', setting, 'error', error,
   'pending', CASE WHEN error IS NOT NULL
       THEN error LIKE '%without restarting%'
         OR lower(name) IN (SELECT name FROM pg_show_all_settings() WHERE pending_restart)
     WHEN applied AND starts_with(lower(name), 'ssl') THEN setting <> current_setting(name, true) END))
   FROM pg_show_all_file_settings()),
 'rules', (` + InvalidRulesQuery + `),
 'databases', (SELECT json_object_agg(datname, CASE
   WHEN oid IN (SELECT objid FROM pg_lock_status()
     WHERE classid = 'pg_database'::regclass AND mode IN ('ShareLock', 'AccessExclusiveLock')) THEN 'locked'
   WHEN NOT pg_is_in_recovery() AND pg_stat_get_db_xact_commit(oid) = 0 THEN 'dormant' ELSE '' END)
  FROM pg_database WHERE datallowconn AND datconnlimit <> -2))`
}

// weakCommitsQuery returns pg.Fitness.WeakCommits.
const weakCommitsQuery = `SELECT json_agg(scope ORDER BY scope) FROM (
 SELECT coalesce(nullif(concat_ws(' in ', 'role ' || quote_ident(rolname), 'database ' || quote_ident(datname)), ''),
   'all roles') AS scope
 FROM pg_db_role_setting LEFT JOIN pg_authid r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase,
   unnest(setconfig) AS setting
 WHERE setting ~* '^synchronous_commit=(off|false|no|0|local|remote_write)$') scopes`

// fitnessRow is the result of fitnessQuery.
type fitnessRow struct {
	Started      float64           `json:"started"` // Unix time
	TLS          bool              `json:"tls"`
	Settings     []fileSetting     `json:"settings"` // in order of precedence, lowest first
	MainFile     string            `json:"file"`
	Miscollated  []string          `json:"miscollated"`
	WeakCommits  []string          `json:"weak"`
	InvalidRules string            `json:"rules"`
	Databases    map[string]string `json:"databases"` // locked, dormant or "", by name
}

// parameters returns the values in the configuration files, by name.
func (row fitnessRow) parameters() map[string]string {
	parameters := map[string]string{}
	for _, s := range row.Settings {
		parameters[s.Name] = s.Value
	}
	return parameters
}

// Check implements pg.Controller.CheckFitness.
func (f *Checker) Check(ctx context.Context, host string, suspects []string) (pg.Fitness, error) {
	if f.round == 0 {
		f.tested = map[string]int{}
		f.unopened = map[string]string{}
	}
	switch postmaster, err := f.Server.PID(); {
	case err != nil || !process.RunsReplacedCode(postmaster):
		f.replaced = nil
	case f.replaced == nil || f.replaced.postmaster != postmaster:
		f.replaced = &replacement{postmaster: postmaster, libraries: map[string]bool{}}
	}
	// A login costs more than the query, so the first attempt is also the test of its database. The
	// primary may have lost that database too, so its failure alone proves nothing.
	f.round++
	query := fitnessQuery(f.Config.Version)
	text, err := f.visit(ctx, testLogin, f.Config.Database, f.clientSettings(), query)
	if err == nil {
		f.tested[f.Config.Database] = f.round
		delete(f.unopened, f.Config.Database)
		f.Server.NoteLogin()
	} else if text, err = f.visitPlainly(ctx, "template1", query); err != nil {
		text, err = f.visitPlainly(ctx, f.Config.Database, query)
	}
	var row fitnessRow
	if err == nil {
		err = json.Unmarshal([]byte(text), &row)
	}
	if err == nil {
		err = f.testDatabases(ctx, row.Databases, suspects)
	}
	if err != nil {
		return pg.Fitness{}, fmt.Errorf("could not check the server's configuration and databases: %w", err)
	}
	found := pg.Fitness{
		Unopened:    maps.Clone(f.unopened),
		Miscollated: row.Miscollated,
		WeakCommits: row.WeakCommits,
		TLS:         row.TLS,
		Parameters:  f.parameterHashes(row.Settings),
	}
	problems, err := f.checkConfig(ctx, row, host)
	if err != nil {
		return pg.Fitness{}, fmt.Errorf("could not check the server's configuration: %w", err)
	}
	found.ConfigProblem = diagnose.Summarize(problems)
	if f.replaced != nil {
		if err := f.checkLibraries(ctx, row, &found); err != nil {
			return pg.Fitness{}, fmt.Errorf("could not check the server's libraries: %w", err)
		}
	}
	return found, nil
}

// testDatabases logs in to the databases that were tested least recently, and updates f.unopened.
func (f *Checker) testDatabases(ctx context.Context, databases map[string]string, suspects []string) error {
	for name := range f.tested {
		if _, exists := databases[name]; !exists {
			delete(f.tested, name)
			delete(f.unopened, name)
		}
	}
	logins := map[bool]int{} // by whether the database is a suspect
	oldestFirst := func(a, b string) int { return cmp.Or(cmp.Compare(f.tested[a], f.tested[b]), cmp.Compare(a, b)) }
	for _, name := range slices.SortedFunc(maps.Keys(databases), oldestFirst) {
		_, failed := f.unopened[name]
		suspect := failed || slices.Contains(suspects, name)
		limitReached := logins[suspect] == databasesPerCheck(len(databases), suspect)
		if limitReached || f.tested[name] == f.round {
			continue
		}
		if databases[name] == "locked" || databases[name] == "dormant" && !suspect { // see fitnessQuery
			continue
		}
		err := f.testDatabase(ctx, name)
		state := client.SQLState(err)
		if ctx.Err() != nil || state == client.TooManyConnections || state == client.CannotConnectNow {
			return err // not a fault of this database
		}
		f.tested[name] = f.round
		if errors.Is(err, client.ErrOthersHung) { // This database keeps its last result.
			logins[suspect]++
			continue
		}
		delete(f.unopened, name)
		if err != nil {
			f.unopened[name] = err.Error()
		}
		if err != nil || !failed { // One repair may have fixed many databases, so those do not count.
			logins[suspect]++
		}
	}
	return nil
}

// testDatabase logs in as a client would. On a server with replaced code, it also notes the libraries
// that the database needs.
func (f *Checker) testDatabase(ctx context.Context, name string) error {
	if f.replaced == nil {
		_, err := f.visit(ctx, testLogin, name, f.clientSettings(), "SELECT FROM pg_class LIMIT 1")
		return err
	}
	text, err := f.visit(ctx, testLogin, name, f.clientSettings(), librariesQuery)
	if err != nil {
		return err
	}
	return f.replaced.noteLibraries(text)
}

// visitPlainly runs a query in a session that loads none of the libraries of a client's session.
func (f *Checker) visitPlainly(ctx context.Context, database, query string) (string, error) {
	return f.visit(ctx, fallbackLogin, database, client.SettingsOf(f.Config.Version, true), query)
}

// clientSettings returns the settings for a test login. Unlike the controller's other sessions, it loads
// the libraries that a client's session would.
func (f *Checker) clientSettings() map[string]string {
	settings := client.SettingsOf(f.Config.Version, true)
	delete(settings, "session_preload_libraries")
	delete(settings, "local_preload_libraries")
	return settings
}

// visit runs a query in a session of its own. It terminates a backend that hangs, which would otherwise
// keep a connection slot and block CREATE DATABASE and DROP DATABASE. That has no effect on a backend that
// waits for storage, so the limits of the purpose apply too.
func (f *Checker) visit(ctx context.Context, purpose client.Purpose, database string, settings map[string]string, query string) (string, error) {
	postmaster, err := f.Server.PID()
	if err != nil {
		return "", err
	}
	ctx, cancel := timectx.With(ctx, f.Clock, f.Config.ConnectTimeout, "test login")
	defer cancel()
	// Those commands wait 5 s for other sessions to end.
	parameters := conf.Overlay(settings, map[string]string{"user": f.Config.Superuser, "database": database, "statement_timeout": "4s"})
	value, pid, err := client.Visit(ctx, f.Socket, purpose, parameters, query)
	if err == nil || ctx.Err() == nil || errors.Is(err, client.ErrOthersHung) {
		return value, err
	}
	if pid > 0 && pid != postmaster {
		if backend, err := process.Open(pid, f.Config.DataDir); err == nil { // otherwise it has exited
			_ = backend.Signal(syscall.SIGTERM) // the timeout is the error to report
			backend.Close()
		}
	}
	return "", context.Cause(ctx)
}
