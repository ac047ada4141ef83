package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg/pgctl/internal/trial"
)

// This file preloads the module in internal/postgres/module. Only the command line names it, so
// that a copy of the data starts on any host, and so that the user's files cannot displace it. If a
// service starts the server, the managed settings have to name it instead.

// moduleName is the entry of pg.Status.Pending for a server that has to start again to load or unload
// the module.
const moduleName = "pghad_hold"

// moduleTimeout limits the test of the module. The server then starts without it.
const moduleTimeout = 10 * time.Second

// standardModules returns the locations that the installer, make build, the archive and the packages
// use. The installer's build comes first, because it was made for these binaries, which may be a fork of
// PostgreSQL.
func standardModules() []string {
	const file = "{major}/pghad_hold.so"
	paths := []string{"$libdir/pghad_hold"}
	if program, err := os.Executable(); err == nil {
		dir := filepath.Dir(program)
		paths = append(paths, filepath.Join(dir, "modules", file), filepath.Join(dir, "../lib/pghad", file))
	}
	return slices.Compact(append(paths, "/usr/lib/pghad/"+file))
}

// moduleForStart returns the result of findModule, or "" to start without the module. Nothing about the
// module may keep the server from starting, so a failure is only logged.
func (p *server) moduleForStart(ctx context.Context) string {
	if !p.wantsModule.Load() {
		return ""
	}
	// The protection must not depend on a file system that the server does not need, such as /tmp.
	module, err := p.findModule(ctx, p.statePath("try-module"))
	if err != nil {
		p.log.Warn("starting PostgreSQL without protection for canceled commits", "error", err.Error())
	}
	return module
}

// moduleOptions returns the command-line options that preload the module after the user's libraries.
func (p *server) moduleOptions(ctx context.Context, module string) []string {
	if module == "" || p.cfg.Commands != nil {
		return nil
	}
	libraries, err := p.configuredValue(ctx, "shared_preload_libraries")
	if err != nil {
		p.log.Warn("starting PostgreSQL without protection for canceled commits", "error", err.Error())
		return nil
	}
	if all := conf.WithModule(libraries, module); all != libraries {
		return []string{"--shared_preload_libraries=" + all}
	}
	return nil
}

// moduleCandidates returns the paths of Config.CommitModule that may exist.
func (p *server) moduleCandidates() (paths []string) {
	for _, path := range p.cfg.CommitModule {
		path = strings.ReplaceAll(path, "{major}", strconv.Itoa(p.cfg.version/10000))
		_, err := os.Stat(path)
		isAbsent := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
		if !isAbsent || !filepath.IsAbs(path) {
			paths = append(paths, path)
		}
	}
	return paths
}

// checkModuleExists returns an error if no candidate exists. Unlike findModule, it needs no data.
func (p *server) checkModuleExists(ctx context.Context) error {
	for _, path := range p.moduleCandidates() {
		if !filepath.IsAbs(path) {
			libDir, err := p.programs.Run(ctx, "", "pg_config", "--pkglibdir")
			if err != nil { // The installer needs pg_config too.
				continue
			}
			name := strings.TrimSuffix(strings.TrimPrefix(path, "$libdir/"), ".so") + ".so"
			path = filepath.Join(strings.TrimSpace(libDir), name)
		}
		if _, err := os.Stat(path); err == nil {
			return nil
		}
	}
	return p.moduleError(trial.ErrNotInstalled)
}

func (p *server) moduleError(cause error) error {
	return fmt.Errorf("could not load the module pghad_hold for PostgreSQL %d: %w", p.cfg.version/10000, cause)
}

// findModule returns the first candidate that the binaries can load, quoted for a list of libraries.
// It creates the scratch directory dir and removes it afterward.
func (p *server) findModule(ctx context.Context, dir string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, moduleTimeout)
	defer cancel()
	var failure error
	for _, path := range p.moduleCandidates() {
		err := p.trials.LoadModule(ctx, dir, p.cfg.DataDir, path)
		if err == nil {
			return pgquote.Identifier(path), nil
		}
		if !errors.Is(err, trial.ErrNotInstalled) {
			failure = cmp.Or(failure, err)
		}
	}
	return "", p.moduleError(cmp.Or(failure, trial.ErrNotInstalled))
}

var preloadOption = regexp.MustCompile(` "--shared_preload_libraries=.*`)

// forgetStartOptions removes the options from postmaster.opts that pg_ctl restart must not repeat.
// With the result of moduleOptions, it would ignore changes to the user's libraries, and fail once the
// module is removed. With -D, a restart of a copy of the data would start this data directory.
func (p *server) forgetStartOptions() {
	path := p.dataPath("postmaster.opts")
	text, _ := host.ReadIfExists(path) // PostgreSQL itself never reads the file.
	kept := strings.Replace(preloadOption.ReplaceAllString(text, ""), ` "-D" "`+p.cfg.DataDir+`"`, "", 1)
	if kept == text {
		return
	}
	if err := os.WriteFile(path, []byte(kept), 0o600); err != nil {
		p.log.Warn("could not update postmaster.opts", "error", err.Error())
	}
}
