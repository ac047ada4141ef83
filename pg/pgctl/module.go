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
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// This file preloads the module in pg/module. Only the command line names it, so that a copy of the data
// starts on any host, and so that the user's files cannot displace it.

// moduleTimeout limits the test of the module. The server then starts without it.
const moduleTimeout = 10 * time.Second

// CheckCommitModule returns the reason why a server would start without Config.CommitModule, or nil. It
// makes no changes. The data directory must hold data of the version of the binaries.
func CheckCommitModule(ctx context.Context, config Config) error {
	c, err := config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	return withTempDir("test the module", func(dir string) error {
		_, err := c.server.findModule(ctx, filepath.Join(dir, "data"))
		return err
	})
}

// moduleOptions returns the command-line options that preload the module after the user's libraries.
// Nothing about the module may keep the server from starting, so a failure is only logged.
func (p *server) moduleOptions(ctx context.Context) []string {
	if len(*p.commitModule.Load()) == 0 {
		return nil
	}
	// The protection must not depend on a file system that the server does not need, such as /tmp.
	module, err := p.findModule(ctx, p.statePath("try-module"))
	libraries := ""
	if err == nil {
		libraries, err = p.configuredValue(ctx, "shared_preload_libraries")
	}
	switch {
	case err != nil:
		p.log.Warn("starting PostgreSQL without protection for canceled commits", "error", err.Error())
		return nil
	case strings.Contains(libraries, "pghad_hold"): // A second build would fail to define its parameter.
		return nil
	case strings.TrimSpace(libraries) != "":
		module = libraries + "," + module
	}
	return []string{"--shared_preload_libraries=" + module}
}

// findModule returns the first candidate that the binaries can load, quoted for a list of libraries.
// It creates the scratch directory dir and removes it afterward.
func (p *server) findModule(ctx context.Context, dir string) (string, error) {
	if p.cfg.Commands != nil {
		return "", errors.New("a service starts PostgreSQL, so add pghad_hold to shared_preload_libraries yourself")
	}
	ctx, cancel := context.WithTimeout(ctx, moduleTimeout)
	defer cancel()
	defer os.RemoveAll(dir) //nolint:errcheck // the next call reuses the directory
	var failure error
	major := strconv.Itoa(p.cfg.version / 10000)
	for _, path := range *p.commitModule.Load() {
		path = strings.ReplaceAll(path, "{major}", major)
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) && filepath.IsAbs(path) {
			continue
		}
		err := p.tryModule(ctx, dir, path)
		if err == nil {
			return pg.QuoteIdentifier(path), nil
		}
		if !errors.Is(err, errNotInstalled) {
			failure = cmp.Or(failure, err)
		}
	}
	return "", fmt.Errorf("could not load the module pghad_hold for PostgreSQL %s: %w", major, cmp.Or(failure, fs.ErrNotExist))
}

// errNotInstalled indicates a missing candidate whose path only PostgreSQL can resolve.
var errNotInstalled = errors.New("the module is not installed")

// tryModule loads a module in a scratch postmaster, which then exits because it has nothing to listen on.
func (p *server) tryModule(ctx context.Context, dir, path string) error {
	if strings.Contains(path, ",") { // The module finds its own entry after the last comma.
		return fmt.Errorf("its path %q contains a comma", path)
	}
	if err := makeScratchData(p.cfg.account, dir, p.cfg.DataDir); err != nil {
		return err
	}
	args := []string{
		"-D", dir, "--config_file=" + os.DevNull, "--shared_preload_libraries=" + pg.QuoteIdentifier(path),
		"--listen_addresses=", "--unix_socket_directories=", "--shared_buffers=1MB", "--max_connections=10", "--huge_pages=off",
	}
	for name, value := range anySegmentSize {
		args = append(args, "--"+name+"="+value)
	}
	output, err := p.programs.Run(ctx, "", "postgres", args...)
	if strings.Contains(output, "no socket created for listening") {
		return nil
	}
	if strings.Contains(output, `could not access file "`+path+`": No such file`) {
		return errNotInstalled
	}
	if _, message, found := strings.Cut(output, "FATAL:  "); found {
		message, _, _ = strings.Cut(message, "\n")
		return errors.New(message)
	}
	return cmp.Or(err, errors.New("the test server has exited without a message"))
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
