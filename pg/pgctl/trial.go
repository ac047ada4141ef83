package pgctl

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/conf"
	"github.com/pghad/pghad/pg/pgctl/internal/diagnose"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
)

// trialVersion is the first PostgreSQL version that supports postgres -C shared_memory_size. That
// command performs most of a start, including reading the control file and loading libraries,
// without starting the server.
const trialVersion = 150000

// tryStart returns pg.ErrParameter if parameters that are individually valid would still prevent
// the server from starting. It creates the scratch directory dir, copies the control file into it
// from the data directory in the second argument, and does not remove it afterward. It ignores
// failures that the trial itself may have caused.
func (c *configuration) tryStart(dir, like string, parameters map[string]string) error {
	control, err := os.ReadFile(filepath.Join(like, "global", "pg_control")) //nolint:gosec // the path is in a configured directory
	if c.cfg.version < trialVersion || errors.Is(err, os.ErrNotExist) {
		return nil
	}
	version, errVersion := host.ReadIfExists(filepath.Join(like, "PG_VERSION"))
	account := c.cfg.account
	if err := errors.Join(
		err, errVersion, account.MakeDir(dir, 0o700), account.MakeDir(filepath.Join(dir, "global"), 0o700),
		account.WriteFile(filepath.Join(dir, "PG_VERSION"), []byte(version)),
		account.WriteFile(filepath.Join(dir, "global", "pg_control"), control),
		account.WriteFile(filepath.Join(dir, conf.MainFile), []byte(conf.Lines(parameters)+conf.Setting{Name: "shared_preload_libraries", Value: conf.Libraries(parameters)}.String())),
	); err != nil {
		return err
	}
	_, err = c.programs.Run(c.lifetime, "", "postgres", "-D", dir, "-C", "shared_memory_size")
	failed, ok := errors.AsType[*process.ToolError](err)
	if !ok {
		return err
	}
	message := process.LastLine(failed.Output)
	if _, text, ok := strings.Cut(message, "FATAL:  "); ok {
		message = text
	}
	s, known := diagnose.Trial(message)
	if !known {
		return nil
	}
	return &pg.FaultError{Kind: pg.ErrParameter, Path: c.cfg.BinDir, Err: errors.New("PostgreSQL would not start: " + strings.TrimPrefix(message, "postgres: ")), Remedy: s.Remedy}
}

// tryNewServer is like tryStart for a node without data. It runs initdb in a temporary directory
// first.
func (f *bootstrapper) tryNewServer(dir string, parameters map[string]string) error {
	data := filepath.Join(dir, "data")
	if err := f.cfg.account.MakeDir(data, 0o700); err != nil {
		return err
	}
	if _, err := f.programs.Run(f.lifetime, "", "initdb", append(f.initArgs(data), "--no-sync")...); err != nil {
		return nil //nolint:nilerr // CheckInit reports this error
	}
	return f.config.tryStart(filepath.Join(dir, "start"), data, parameters)
}
