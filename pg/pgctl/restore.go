package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/conf"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
	"github.com/pghad/pghad/pg/pgctl/internal/diagnose"
	"github.com/pghad/pghad/pg/pgctl/internal/host"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
	"github.com/pghad/pghad/pg/pgctl/internal/swap"
)

// Backup is what a new cluster begins with instead of initdb.
type Backup struct {
	// Command fills the data directory: a program and its arguments, run as
	// Config.User. In each argument {dir} is the directory, which exists and is empty.
	// What it leaves is a base backup, or the data of a server that was shut down.
	Command []string
	// RestoreCommand is restore_command, with %f and %p, by which recovery gets WAL.
	// Without it recovery has what Command has left.
	RestoreCommand string
	// Target is where recovery ends, by the name of the setting without
	// "recovery_target_": time, lsn, name, xid; or immediate. Default: the end of the
	// WAL that there is.
	Target string
	// Value is the target's value, as PostgreSQL reads it.
	Value string
	// Exclusive stops right before the target, not behind it.
	Exclusive bool
	// Timeline is recovery_target_timeline. Default: latest.
	Timeline string
}

func (b Backup) settings() ([]conf.Setting, error) {
	lines := []conf.Setting{
		{Name: "restore_command", Value: b.RestoreCommand},
		{Name: "recovery_target_timeline", Value: b.Timeline},
		{Name: "recovery_target_action", Value: "promote"},
		{Name: "recovery_target_inclusive", Value: "on"},
		{Name: "listen_addresses", Value: ""},
		{Name: "hot_standby", Value: "off"}, // whatever sizes the former server had
		{Name: "archive_mode", Value: "off"},
		{Name: "synchronous_standby_names", Value: ""},
	}
	if b.RestoreCommand == "" {
		lines[0].Value = "false" // there must be one
	}
	if b.Timeline == "" {
		lines[1].Value = "latest"
	}
	if b.Exclusive {
		lines[3].Value = "off"
	}
	switch {
	case b.Target == "" && b.Value == "":
	case b.Target == "immediate" && b.Value == "":
		lines = append(lines, conf.Setting{Name: "recovery_target", Value: "immediate"})
	default:
		for _, target := range targets {
			if b.Target == target && b.Value != "" {
				return append(lines, conf.Setting{Name: "recovery_target_" + target, Value: b.Value}), nil
			}
		}
		return nil, fmt.Errorf("recovery target %q with value %q: want time, lsn, name or xid and a value, or immediate without one", b.Target, b.Value)
	}
	return lines, nil
}

// targets are the kinds of target that have a value.
var targets = []string{"time", "lsn", "name", "xid"}

func (f *founder) restore(ctx context.Context, backup Backup) error {
	flags, err := backup.settings()
	if err != nil {
		return err
	}
	if len(backup.Command) == 0 {
		return errors.New("there is no command that fills the directory: set Command")
	}
	filled, err := f.holds(ctx, backup)
	if err != nil {
		return err
	}
	if filled {
		f.log.Info("recovery goes on with the backup that is already restored")
	} else if err := f.fill(ctx, backup); err != nil {
		return err
	}
	control, err := datadir.ReadControl(f.cfg.DataDir)
	if err != nil {
		return err
	}
	if _, err := f.config.prepare(func(s *conf.State) { *s = conf.State{Revision: s.Revision} }); err != nil {
		return err
	}
	if err := f.recover(ctx, backup, flags); err != nil {
		if errors.Is(err, pg.ErrCorrupt) || errors.Is(err, pg.ErrDiverged) || errors.Is(err, pg.ErrNotStarted) { // another copy may do better
			err = errors.Join(err, f.data.unfinishedNote().Write(swap.Unfinished{Kind: swap.UnfinishedRestore}))
		}
		return err
	}
	if err := f.data.belong(control.SystemID()); err != nil {
		return err
	}
	return f.data.unfinishedNote().Remove()
}

// source names what fills the directory and where recovery ends. RestoreCommand may change while recovery is under way.
func (b Backup) source() string {
	return fmt.Sprintf("%q until %q %q exclusive %t on %q", b.Command, b.Target, b.Value, b.Exclusive, b.Timeline)
}

// holds reports whether the directory has been filled from this backup, and recovery has not ended: PostgreSQL removes
// recovery.signal when it does.
func (f *founder) holds(ctx context.Context, backup Backup) (bool, error) {
	left, found, err := f.data.unfinished()
	if err != nil || !found || left.Kind != swap.UnfinishedRestore || left.From != backup.source() {
		return false, err
	}
	if err := f.mustBeIdle(ctx); err != nil {
		return false, err
	}
	return host.Exists(f.dataPath(recoverySignal))
}

// recoverySignal makes a server recover from the archive when it starts.
const recoverySignal = "recovery.signal"

// fill runs the command that restores the backup, and notes that recovery may begin.
func (f *founder) fill(ctx context.Context, backup Backup) error {
	if err := f.beginInit(ctx, swap.UnfinishedRestore); err != nil {
		return err
	}
	argv := make([]string, len(backup.Command))
	for i, argument := range backup.Command {
		argv[i] = strings.ReplaceAll(argument, "{dir}", f.cfg.DataDir)
	}
	if _, err := f.programs.Execute(ctx, process.Tool{Argv: argv}); err != nil {
		return diagnose.ToolFault(f.cfg.DataDir, "", err)
	}
	if err := f.cfg.checkVersion(f.cfg.DataDir); err != nil {
		return err
	}
	if err := f.cfg.account.RemoveDurably(f.cfg.signalFile()); err != nil {
		return err
	}
	if err := f.cfg.account.WriteFile(f.dataPath(recoverySignal), nil); err != nil {
		return err
	}
	return f.data.unfinishedNote().Write(swap.Unfinished{Kind: swap.UnfinishedRestore, From: backup.source()})
}

// recover runs recovery to its end on a server that only the controller can reach,
// and makes the roles.
func (f *founder) recover(ctx context.Context, backup Backup, flags []conf.Setting) (err error) {
	user, err := f.files.KeepUserFile()
	if err != nil {
		return err
	}
	if err := f.cfg.account.WriteFile(f.dataPath(conf.ManagedFile), []byte(f.files.RecoveryConf(f.settings.current(), user, flags))); err != nil {
		return err
	}
	server, err := f.server.spawnWith(ctx, process.NewChild(f.cfg.runner()), false)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.server.stop(context.WithoutCancel(ctx), pg.StopImmediate))
		}
	}()
	if err := f.awaitRecovered(ctx, server, backup); err != nil {
		return err
	}
	session, err := f.sessions.connect(ctx)
	if err != nil {
		return err
	}
	defer session.Close()
	for _, statement := range append(f.role.roleStatements(), "CHECKPOINT") {
		if err := session.Exec(ctx, statement); err != nil {
			return fmt.Errorf("make the roles: %w", err)
		}
	}
	session.Close()
	if err := f.server.stop(ctx, pg.StopFast); err != nil {
		return err
	}
	disk, err := datadir.ReadControl(f.cfg.DataDir)
	if err == nil && disk.State != datadir.StateShutDown {
		err = fmt.Errorf("the recovered server was not shut down cleanly: %s", disk.StateName())
	}
	return err
}

// awaitRecovered waits until a server is a primary.
func (f *founder) awaitRecovered(ctx context.Context, server *postmaster, backup Backup) error {
	for {
		if err := f.launcher.admits(ctx, true); err == nil {
			return nil
		} else if cause := context.Cause(ctx); cause != nil {
			return fmt.Errorf("recovery has not ended: %w (%w)", cause, err)
		}
		select {
		case <-server.gone:
			return cmp.Or(diagnose.MissingWAL(f.cfg.DataDir, backup.RestoreCommand, f.server.lastMessage(server), f.server.messages(server)), f.server.exitError(server))
		default:
		}
		if err := timectx.Sleep(ctx, f.clock, 4*f.cfg.Poll); err != nil {
			return fmt.Errorf("recovery has not ended: %w", err)
		}
	}
}

// endRecovery stops a server that a killed controller has left in the recovery of a
// backup: it runs with other settings than those in its files.
func (f *founder) endRecovery() error {
	left, found, err := f.data.unfinished()
	if err != nil || !found || left.Kind != swap.UnfinishedRestore || f.server.running() == nil {
		return err
	}
	f.log.Warn("stopping an interrupted recovery")
	return f.server.stop(f.lifetime, pg.StopImmediate)
}
