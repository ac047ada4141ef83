package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/conf"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
	"github.com/pghad/pghad/pg/pgctl/internal/diagnose"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
	"github.com/pghad/pghad/pg/pgctl/internal/swap"
)

// founder makes the first data of a cluster: by initdb, from a backup, or from an existing server.
type founder struct {
	*base
	settings *settingsRecord
	files    *conf.Files
	config   *configuration
	server   *server
	sessions *sessions
	launcher *launcher
	peers    *peers
	role     *replicationRole
	data     *data
	swap     *swap.Replacement
	roles    bool // takeOver has made them
}

func (f *founder) init(ctx context.Context) error {
	if err := f.beginInit(ctx, swap.UnfinishedInit); err != nil {
		return err
	}
	if err := f.initdb(ctx); err != nil {
		return err
	}
	return f.data.unfinishedNote().Remove()
}

func (f *founder) initdb(ctx context.Context) error {
	if _, err := f.programs.Run(ctx, "", "initdb", f.initArgs(f.cfg.DataDir)...); err != nil {
		return diagnose.ToolFault(f.cfg.DataDir, "", err)
	}
	// The managed settings come before the first start already, so that the
	// control file has the sizes that a standby is checked against.
	if _, err := f.config.prepare(func(s *conf.State) { s.Upstream, s.GateOpen = pg.Upstream{}, false }); err != nil {
		return err
	}
	if err := f.role.createRole(ctx, true); err != nil {
		return fmt.Errorf("create the replication role: %w", err)
	}
	control, err := datadir.ReadControl(f.cfg.DataDir)
	if err != nil {
		return err
	}
	if control.State != datadir.StateShutDown {
		return errors.New("the standalone server that creates the replication role was not shut down cleanly")
	}
	return f.data.belong(control.SystemID())
}

// initArgs are all arguments of initdb for a data directory.
func (f *founder) initArgs(dir string) []string {
	args := []string{"-D", dir, "-U", f.cfg.Superuser, "--auth=reject"}
	for _, argument := range f.cfg.InitArgs {
		if argument == noChecksums && f.cfg.version < noChecksumsVersion {
			continue // there are none without being asked for
		}
		args = append(args, argument)
	}
	return args
}

const (
	noChecksums        = "--no-data-checksums"
	noChecksumsVersion = 180000
)

// beginInit prepares an empty data directory, or one that an interrupted call of the
// same kind has begun to fill, and notes that it is not to be started.
func (f *founder) beginInit(ctx context.Context, kind string) error {
	if err := f.mustBeIdle(ctx); err != nil {
		return err
	}
	left, interrupted, err := f.data.unfinished()
	if err != nil {
		return err
	}
	if interrupted && (left.Kind == swap.UnfinishedInit || left.Kind == swap.UnfinishedRestore) {
		f.log.Warn("repeating an interrupted operation", "what", left.Kind)
		if err := f.cfg.account.EmptyDir(f.cfg.DataDir); err != nil {
			return err
		}
	}
	empty, err := host.IsEmptyDir(f.cfg.DataDir)
	if err != nil {
		return host.FileFault(f.cfg.DataDir, err)
	}
	if !empty {
		return &pg.FaultError{Kind: pg.ErrNotEmpty, Path: f.cfg.DataDir, Remedy: "move its content away if it is not needed"}
	}
	if err := f.cfg.account.MakeDir(f.cfg.DataDir, 0o700); err != nil {
		return err
	}
	return f.data.unfinishedNote().Write(swap.Unfinished{Kind: kind})
}

// mustBeIdle refuses where a server runs, and waits for what a killed controller has left.
func (f *founder) mustBeIdle(ctx context.Context) error {
	if server, err := f.server.adopt(); err != nil || server != nil {
		return cmp.Or(err, errors.New("a server runs on it"))
	}
	// What is left of an initdb whose controller was killed ends without it.
	if err := f.server.drain(ctx); err != nil {
		return err
	}
	return f.swap.Repair()
}

func (f *founder) adoptData(ctx context.Context, existing Existing) error {
	if err := f.server.requireUnused(ctx, "stop it first, fast, and make sure that nothing starts it again"); err != nil {
		return err
	}
	if err := f.swap.Repair(); err != nil {
		return err
	}
	disk, err := f.data.checkAdoptable()
	if err != nil {
		return err
	}
	if err := f.keepFormer(existing); err != nil {
		return err
	}
	if _, err := f.config.prepare(func(s *conf.State) { s.Upstream, s.GateOpen = pg.Upstream{}, false }); err != nil {
		return err
	}
	if !f.roles {
		if err := f.role.createRole(ctx, false); err != nil {
			return fmt.Errorf("create the replication role: %w", err)
		}
	}
	return f.data.belong(disk.SystemID)
}

// keepFormer keeps the configuration that a server has been run with.
func (f *founder) keepFormer(existing Existing) error {
	var others []string
	if f.cfg.Commands != nil { // the service that runs the server on each machine has a file of its own
		others = append(others, "external_pid_file")
	}
	return f.files.KeepFormer(existing.ConfigFile, others...)
}

// CheckInit finds what initdb would refuse of InitArgs, such as a locale that this machine
// does not have, and changes nothing.
func CheckInit(config Config) error {
	config.Effects = Effects{}
	cfg, err := config.complete()
	if err != nil {
		return err
	}
	return withTempDir("try the arguments of initdb", func(dir string) error {
		c := assemble(cfg, nil)
		defer c.end()
		// A directory that is not empty is what initdb refuses last, before it writes anything.
		full := filepath.Join(dir, "full")
		if err := errors.Join(cfg.account.MakeDir(full, 0o700), cfg.account.WriteFile(filepath.Join(full, "file"), nil)); err != nil {
			return err
		}
		_, err := c.programs.Run(c.lifetime, "", "initdb", c.founder.initArgs(full)...)
		failed, ok := errors.AsType[*process.ToolError](err)
		if !ok || strings.Contains(failed.Output, "exists but is not empty") {
			return nil
		}
		return &pg.FaultError{Kind: pg.ErrParameter, Path: cfg.BinDir, Err: errors.New(initComplaint(failed.Output)), Remedy: "correct InitArgs"}
	})
}

// initComplaint is what initdb says of its arguments, without its name.
func initComplaint(output string) string {
	for line := range strings.Lines(output) {
		if _, said, found := strings.Cut(line, "initdb: "); found {
			return strings.TrimPrefix(strings.TrimSpace(said), "error: ")
		}
	}
	return process.LastLine(output)
}

// Existing is a server that was not made and run by a controller.
type Existing struct {
	// ConfigFile is its postgresql.conf, where that is not in the data directory
	// (Debian has it in /etc/postgresql). Default: the one in DataDir. Files that it
	// includes are taken in with it.
	ConfigFile string
}

// CheckExisting finds what Adopt would refuse, and changes nothing.
func CheckExisting(config Config, existing Existing) error {
	config.Effects = Effects{}
	cfg, err := config.complete()
	if err != nil {
		return err
	}
	if err := cfg.checkData(); err != nil {
		return err
	}
	c := assemble(cfg, nil)
	defer c.end()
	if _, err := c.data.checkAdoptable(); err != nil {
		return fmt.Errorf("take over the data in %s: %w", cfg.DataDir, err)
	}
	_, err = c.files.Former(existing.ConfigFile)
	return err
}
