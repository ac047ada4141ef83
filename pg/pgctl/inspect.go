package pgctl

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/servercheck"
	"github.com/pghad/pghad/pg"
)

// This file has the checks, which may run while another controller manages the server.

// Check validates the configuration and the data directory as New does, but makes no changes. It
// can be used while another controller is running.
func Check(config Config) error {
	c, err := config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	if err := c.cfg.checkData(); err != nil {
		return err
	}
	_, errData := c.swap.DataSite()
	_, errLinked := c.swap.LinkedSites()
	if err := errors.Join(errData, errLinked); err != nil {
		return fmt.Errorf("data directory layout does not support re-cloning: %w", err)
	}
	c.cfg.Parameters = conf.Overlay(c.cfg.Defaults, c.cfg.Parameters)
	if len(c.cfg.Parameters) == 0 {
		return nil
	}
	return withTempDir("test parameters", func(dir string) error {
		if err := c.trials.Parse(filepath.Join(dir, "try"), c.cfg.Parameters); err != nil {
			return err
		}
		if _, err := datadir.Major(c.cfg.DataDir); err != nil {
			return c.tryNewServer(dir, c.cfg.Parameters)
		}
		return c.trials.Start(filepath.Join(dir, "start"), c.cfg.DataDir, c.cfg.Parameters)
	})
}

// tryNewServer is like trial.Runner.Start for a node without data. It runs initdb in a temporary directory
// first.
func (c *Controller) tryNewServer(dir string, parameters map[string]string) error {
	data := filepath.Join(dir, "data")
	if err := c.cfg.account.MakeDir(data, 0o700); err != nil {
		return err
	}
	if _, err := c.programs.Run(c.lifetime, "", "initdb", append(c.bootstrapper.initArgs(c.lifetime, data), "--no-sync")...); err != nil {
		return nil //nolint:nilerr // CheckInit reports this error
	}
	return c.trials.Start(filepath.Join(dir, "start"), data, parameters)
}

// forCheck validates the configuration and returns a controller that has not touched any file or
// process. The caller must call its end function.
func (cfg Config) forCheck() (*Controller, error) {
	cfg.effects = host.Effects{}
	completed, err := cfg.complete()
	if err != nil {
		return nil, err
	}
	return assemble(completed, nil), nil
}

// withTempDir calls the given function with a temporary directory that the server's user can
// access, and then removes the directory.
func withTempDir(what string, try func(dir string) error) error {
	dir, err := os.MkdirTemp("", "pghad-check-")
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	defer os.RemoveAll(dir)                      //nolint:errcheck // best-effort cleanup of a temporary directory
	if err := os.Chmod(dir, 0o755); err != nil { //nolint:gosec // the server's user must be able to enter the directory
		return fmt.Errorf("%s: %w", what, err)
	}
	return try(dir)
}

// Inspect returns the checks that pghad's own commands need in addition to [Check]. Its result is
// internal to this module and may change in any release.
func Inspect(config Config) servercheck.Inspector { return inspector{config} }

type inspector struct{ config Config }

// CheckStart implements servercheck.Inspector.
func (i inspector) CheckStart() error {
	c, err := i.config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	if err := c.cfg.checkData(); err != nil {
		return err
	}
	parameters := conf.Overlay(c.cfg.Defaults, c.cfg.Parameters)
	err = withTempDir("test parameters", func(dir string) error {
		if err := c.trials.Parse(filepath.Join(dir, "try"), parameters); err != nil {
			return err
		}
		return c.trials.Start(filepath.Join(dir, "start"), c.cfg.DataDir, parameters)
	})
	if errors.Is(err, pg.ErrParameter) {
		return err
	}
	return nil
}

// CheckInit implements servercheck.Inspector.
func (i inspector) CheckInit() error {
	c, err := i.config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	if err := c.server.requireProtections(c.lifetime, false); err != nil {
		return err
	}
	return withTempDir("test initdb arguments", func(dir string) error {
		// initdb checks that the directory is empty after it has validated its arguments and before
		// it writes anything.
		full := filepath.Join(dir, "full")
		if err := c.cfg.account.MakeDir(full, 0o700); err != nil {
			return err
		}
		if err := c.cfg.account.WriteFile(filepath.Join(full, "file"), nil); err != nil {
			return err
		}
		_, err := c.programs.Run(c.lifetime, "", "initdb", c.bootstrapper.initArgs(c.lifetime, full)...)
		failed, ok := errors.AsType[*process.ToolError](err)
		if !ok || strings.Contains(failed.Output, "exists but is not empty") {
			return nil
		}
		return &pg.FaultError{
			Kind:   pg.ErrParameter,
			Path:   c.cfg.BinDir,
			Err:    errors.New(initdbErrorMessage(failed.Output)),
			Remedy: "correct Config.InitArgs",
		}
	})
}

// initdbErrorMessage extracts initdb's error message from its output, without the program name.
func initdbErrorMessage(output string) string {
	for line := range strings.Lines(output) {
		if _, said, found := strings.Cut(line, "initdb: "); found {
			return strings.TrimPrefix(strings.TrimSpace(said), "error: ")
		}
	}
	return process.LastLine(output)
}

// CheckCommitModule implements servercheck.Inspector.
func (i inspector) CheckCommitModule(ctx context.Context) error {
	i.config.NoGuard = true
	c, err := i.config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	_, noData := datadir.ReadControl(c.cfg.DataDir)
	return c.server.requireProtections(ctx, noData == nil)
}

// CheckTLS implements servercheck.Inspector.
func (i inspector) CheckTLS(address string) error {
	c, err := i.config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	return c.files.CheckTLS(address, c.cfg.Clock.Now())
}

// CertificateFile implements servercheck.Inspector.
func (i inspector) CertificateFile() (string, error) {
	// An agent calls this periodically, so it skips the validation, which runs PostgreSQL's binaries.
	i.config.defaults()
	files := conf.Files{Config: i.config.files(""), Parameters: i.config.Parameters}
	path, _, err := files.Certificate()
	return path, err
}

// CheckUpstream implements servercheck.Inspector.
func (i inspector) CheckUpstream(ctx context.Context, up pg.Upstream) error {
	c, err := i.config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	c.peers.Passwords.SetForCheck(c.cfg.ReplicationPassword)
	if err := c.peers.TryRoles(ctx, up, true); err != nil {
		return err
	}
	if _, err := datadir.Major(c.cfg.DataDir); err != nil {
		if err := c.requireProtectionOf(ctx, up); err != nil {
			return err
		}
		plan, err := c.copier.plan(ctx, up)
		if err != nil {
			return err
		}
		return c.copier.checkSpace(ctx, plan)
	}
	return nil
}

// CheckReplicationRules implements servercheck.Inspector.
func (i inspector) CheckReplicationRules() (open, ignored []string) {
	i.config.defaults()
	return (&conf.Files{Config: i.config.files(""), HBA: i.config.HBA}).ReplicationRules()
}

// CheckExisting implements servercheck.Inspector.
func (i inspector) CheckExisting(configFile string) error {
	return i.checkFormer(configFile, (*data).checkAdoptable)
}

// CheckTakeOver implements servercheck.Inspector.
func (i inspector) CheckTakeOver(configFile string) error {
	return i.checkFormer(configFile, (*data).onDisk)
}

// checkFormer checks the data and the configuration files of a server that pghad has not managed yet.
func (i inspector) checkFormer(configFile string, checkData func(*data) (pg.OnDisk, error)) error {
	c, err := i.config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	if err := c.cfg.checkData(); err != nil {
		return err
	}
	if _, err := checkData(c.data); err != nil {
		return fmt.Errorf("could not take over data in %s: %w", c.cfg.DataDir, err)
	}
	if _, err := c.files.Former(configFile); err != nil {
		return err
	}
	return c.server.requireProtections(c.lifetime, true)
}

// PreviewTakeOver implements servercheck.Inspector.
func (i inspector) PreviewTakeOver(configFile string) (servercheck.TakeOverPreview, error) {
	i.config.Logger = slog.New(slog.DiscardHandler)
	i.config.version = bindir.MaxMajor * 10000
	if text, err := datadir.Major(i.config.DataDir); err == nil {
		major, _ := strconv.Atoi(text) // CheckTakeOver reports an invalid version
		i.config.version = major * 10000
	}
	files := conf.Files{
		Config:     i.config.files(i.config.Archive.Command),
		Parameters: i.config.Parameters,
		HBA:        i.config.HBA,
		SyncSlots:  i.config.SyncSlots,
	}
	var (
		preview servercheck.TakeOverPreview
		hba     string
		err     error
	)
	preview.Files, preview.Altered, preview.After, hba, err = files.Preview(configFile)
	for rule := range strings.SplitSeq(hba, "\n") {
		if rule != "" && !strings.HasPrefix(rule, "#") {
			preview.HBA = append(preview.HBA, rule)
		}
	}
	return preview, err
}

// Standalone implements servercheck.Inspector.
func (i inspector) Standalone(overrides map[string]string) (map[string]string, error) {
	cfg, err := i.config.complete()
	if err != nil {
		return nil, err
	}
	files := conf.Files{Config: cfg.files(cfg.Archive.Command), Parameters: cfg.Parameters, HBA: cfg.HBA}
	return files.Standalone(overrides)
}

// RepairArchiveTimelines implements servercheck.Inspector.
func (i inspector) RepairArchiveTimelines(ctx context.Context, segment string) ([]pg.Timeline, error) {
	c, err := i.config.forCheck()
	if err != nil {
		return nil, err
	}
	defer c.end()
	return c.archiver.RepairTimelines(ctx, segment)
}

// SurveyArchive implements servercheck.Inspector.
func (i inspector) SurveyArchive(ctx context.Context, position pg.Position) (servercheck.ArchiveSurvey, error) {
	c, err := i.config.forCheck()
	if err != nil {
		return servercheck.ArchiveSurvey{}, err
	}
	defer c.end()
	return c.archiver.Survey(ctx, position)
}

// CheckArchive implements servercheck.Inspector.
func (i inspector) CheckArchive(ctx context.Context) (result servercheck.ArchiveTest, err error) {
	err = withRunningServer(ctx, i.config, func(c *Controller, session *client.Session) error {
		result, err = c.archiver.Check(ctx, session, c.statePath(logName))
		return err
	})
	return result, err
}

// CheckPassword implements servercheck.Inspector.
func (i inspector) CheckPassword(ctx context.Context, role, password string) error {
	return withRunningServer(ctx, i.config, func(c *Controller, session *client.Session) error {
		ctx, cancel := c.withStatementTimeout(ctx, "password check")
		defer cancel()
		rows, err := session.Rows(ctx, "SELECT rolpassword, rolpassword LIKE 'SCRAM%' FROM pg_authid WHERE rolname ="+client.QuoteLiteral(role))
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			return pg.ErrPassword
		}
		verifier := rows[0][0]
		isSCRAM := rows[0][1] == "t"
		if isSCRAM && !client.IsVerifierOf(verifier, password) {
			return pg.ErrPassword
		}
		return nil
	})
}

// withRunningServer calls check with a superuser session on the local server.
func withRunningServer(ctx context.Context, config Config, check func(*Controller, *client.Session) error) error {
	c, err := config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	session, err := c.sessions.connectTo(ctx, c.cfg.Superuser, c.cfg.Database)
	if err != nil {
		return fmt.Errorf("could not connect to PostgreSQL on this node: %w", err)
	}
	defer session.Close()
	if err := c.requireOwnServer(ctx, session); err != nil {
		return err
	}
	return check(c, session)
}

// requireOwnServer returns an error unless the session's server runs on the data directory. While
// that server is down, another one on the host can take its socket.
func (c *Controller) requireOwnServer(ctx context.Context, session *client.Session) error {
	ctx, cancel := c.withStatementTimeout(ctx, "data directory query")
	defer cancel()
	row, err := session.Row(ctx, "SHOW data_directory")
	if err != nil {
		return fmt.Errorf("could not identify PostgreSQL on this node: %w", err)
	}
	own, err := os.Stat(c.cfg.DataDir)
	if err != nil {
		return fmt.Errorf("could not identify PostgreSQL on this node: %w", err)
	}
	if used, err := os.Stat(row[0]); err != nil || !os.SameFile(own, used) {
		return fmt.Errorf("%w: socket %s belongs to a server whose data directory is %s, not %s",
			pg.ErrNotRunning, c.cfg.socketPath(), row[0], c.cfg.DataDir)
	}
	return nil
}
