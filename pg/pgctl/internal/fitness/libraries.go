package fitness

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/trial"
)

// This file examines a server whose binaries were replaced while it runs. Its new sessions combine the
// old program with the new libraries, which may need symbols that the old program lacks.

// settleTime is how long the files must have stayed the same before a restart is recommended. A package
// manager may install the server and its extensions one after another.
const settleTime = 10 * time.Second

// librariesQuery returns the libraries of the server, and those of the functions in one database.
const librariesQuery = `SELECT json_agg(name) FROM (
 VALUES ('$libdir/plpgsql'), ('$libdir/libpqwalreceiver')
 UNION SELECT '$libdir/' || current_setting('jit_provider') WHERE current_setting('jit')::bool
 UNION SELECT plugin::text FROM pg_replication_slots WHERE plugin IS NOT NULL
 UNION SELECT probin FROM pg_proc WHERE oid >= 16384 AND probin <> '') libraries (name)`

// replacement holds the results of the checks on one server with replaced binaries.
type replacement struct {
	postmaster int
	libraryDir string
	libraries  map[string]bool // those that sessions need; it grows with each database that is tested

	modified time.Time // the last change of the files, by the file system's clock
	noticed  time.Time // when a check first saw that change

	loaded       verdict
	restartHelps bool // belongs to loaded
}

// noteLibraries adds a result of librariesQuery.
func (r *replacement) noteLibraries(text string) error {
	var names []string
	err := json.Unmarshal([]byte(text), &names)
	for _, name := range names {
		r.libraries[name] = true
	}
	return err
}

// noteChanges looks for a change in the directories that hold the server's code.
func (r *replacement) noteChanges(now time.Time) {
	var last time.Time
	dirs := []string{r.libraryDir}
	for _, file := range procfs.CodeFiles(r.postmaster) {
		dirs = append(dirs, filepath.Dir(file.Path))
	}
	for _, dir := range dirs {
		if info, err := os.Stat(dir); err == nil && info.ModTime().After(last) {
			last = info.ModTime()
		}
	}
	if !last.Equal(r.modified) {
		r.modified = last
		r.noticed = now
	}
}

// allowsRestart reports whether the last change is complete, and newer than a server that started at the
// given Unix time. A server that has started since then has had its one restart.
func (r *replacement) allowsRestart(now time.Time, started float64) bool {
	return now.Sub(r.noticed) >= settleTime && started < float64(r.modified.UnixMicro())/1e6
}

// checkLibraries sets found.LoadProblem and found.RestartHelps. It needs found.ConfigProblem.
func (f *Checker) checkLibraries(ctx context.Context, row fitnessRow, found *pg.Fitness) error {
	r := f.replaced
	if err := f.findLibraries(ctx, row.parameters()); err != nil {
		return err
	}
	r.noteChanges(f.Clock.Now())
	problems, err := r.loaded.get(f.Clock, fmt.Sprint(r.modified, r.libraries), func() (problems []string, err error) {
		problems, r.restartHelps, err = f.loadLibraries(ctx, row.parameters())
		return problems, err
	})
	if err != nil || len(problems) == 0 {
		return err
	}
	found.LoadProblem = "its binaries were replaced, and new sessions fail: " + problems[0]
	r.noteChanges(f.Clock.Now()) // The trials have taken a while.
	found.RestartHelps = r.restartHelps && r.allowsRestart(f.Clock.Now(), row.Started) && found.ConfigProblem == ""
	return nil
}

// findLibraries adds the libraries that every session may need.
func (f *Checker) findLibraries(ctx context.Context, parameters map[string]string) error {
	r := f.replaced
	for name := range strings.SplitSeq(parameters["session_preload_libraries"], ",") {
		name = strings.Trim(name, ` "`)
		if name != "" {
			r.libraries[name] = true
		}
	}
	var err error
	if r.libraryDir, err = f.visitPlainly(ctx, f.Config.Database, "SELECT setting FROM pg_config() WHERE name = 'PKGLIBDIR'"); err != nil {
		return err
	}
	text, err := f.visitPlainly(ctx, f.Config.Database, librariesQuery)
	if err != nil {
		return err
	}
	return r.noteLibraries(text)
}

// loadLibraries returns the errors of the libraries that a new session cannot load. It also reports
// whether the installed binaries start and load one of them.
func (f *Checker) loadLibraries(ctx context.Context, parameters map[string]string) (problems []string, restartHelps bool, _ error) {
	dir := filepath.Join(f.Config.StateDir, "try-binaries")
	parameters = f.withAbsolutePaths(parameters)
	// A start does not depend on pghad's module, so neither do the trials.
	parameters["shared_preload_libraries"] = conf.WithModule(parameters["shared_preload_libraries"], "")
	for _, library := range slices.Sorted(maps.Keys(f.replaced.libraries)) {
		_, err := f.visitPlainly(ctx, f.Config.Database, "LOAD "+client.QuoteLiteral(library))
		refusal, isRefusal := errors.AsType[*pgconn.PgError](err)
		if err != nil && !isRefusal {
			return nil, false, err
		}
		// An error from elsewhere than PostgreSQL's loader is the library's own, such as a demand to be preloaded.
		if err == nil || refusal.File != "dfmgr.c" {
			continue
		}
		err = f.Trials.LoadLibrary(ctx, dir, f.Config.DataDir, library, parameters)
		if !errors.Is(err, trial.ErrNotInstalled) { // Optional libraries, such as the JIT provider, may be absent.
			problems = append(problems, refusal.Message)
			restartHelps = restartHelps || err == nil
		}
	}
	return problems, restartHelps && f.Trials.Start(dir, f.Config.DataDir, parameters) == nil, nil
}
