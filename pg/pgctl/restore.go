package pgctl

import (
	"context"
	"errors"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/restore"
)

// restore runs the steps of a restore, and keeps the data marked as unfinished until all have succeeded.
func (f *bootstrapper) restore(ctx context.Context, backup pitr.Backup) error {
	if err := backup.Check(); err != nil {
		return err
	}
	if len(backup.Command) == 0 {
		return errors.New("no command to restore the backup: set Command")
	}
	r := &restore.Restore{
		Backup:         backup,
		Server:         &recoveryServer{launcher: f.launcher},
		RoleStatements: f.role.roleStatements(),
		Shell:          f.server.archiver.Shell(),
		Programs:       f.programs,
		Files:          f.files,
		Swap:           f.swap,
		StateDir:       f.cfg.StateDir,
		SocketDir:      f.cfg.SocketDir,
		Version:        f.cfg.version,
		Limits:         f.cfg.restoreLimits,
		Poll:           4 * f.cfg.timeouts.Poll,
		Clock:          f.clock,
		Logger:         f.log,
	}
	if err := f.copyBackup(ctx, r); err != nil {
		return err
	}
	if backup.CopyOnly {
		return pitr.ErrCopied
	}
	control, err := datadir.ReadControl(f.cfg.DataDir)
	if err != nil {
		return err
	}
	state, err := f.config.prepare(func(s *conf.State) { *s = conf.State{Revision: s.Revision} })
	if err != nil {
		return err
	}
	if err := r.Recover(ctx, state); err != nil {
		if errors.Is(err, pg.ErrCorrupt) || errors.Is(err, pg.ErrDiverged) || errors.Is(err, pg.ErrNotStarted) {
			// The next attempt starts with a fresh copy.
			err = errors.Join(err, f.data.unfinishedFile().Write(swap.Unfinished{Kind: swap.UnfinishedRestore}))
		}
		return err
	}
	if err := r.Review(ctx); err != nil {
		return err
	}
	if err := f.data.recordSystemID(control.SystemID()); err != nil {
		return err
	}
	return f.data.unfinishedFile().Remove()
}

// copyBackup copies the base backup, unless an earlier attempt has, and records that recovery can start.
func (f *bootstrapper) copyBackup(ctx context.Context, r *restore.Restore) error {
	resume, err := f.canResume(ctx, r.Backup)
	if err != nil {
		return err
	}
	if resume {
		f.log.Info("resuming recovery of the restored backup")
		r.Backup.Reportf("recovering the backup that was already copied")
		return nil
	}
	began := time.Now() // to compare with the times of files
	if err := f.beginInit(ctx, swap.Unfinished{Kind: swap.UnfinishedRestore, CopyBegan: began}); err != nil {
		return err
	}
	if err := r.Copy(ctx); err != nil {
		return err
	}
	return f.data.unfinishedFile().Write(swap.Unfinished{Kind: swap.UnfinishedRestore, From: r.Backup.Source()})
}

// canResume reports whether the data directory contains an unfinished recovery of this backup.
func (f *bootstrapper) canResume(ctx context.Context, backup pitr.Backup) (bool, error) {
	left, found, err := f.data.unfinished()
	if err != nil || !found {
		return false, err
	}
	if left.Kind != swap.UnfinishedRestore || left.From != backup.Source() {
		return false, nil
	}
	if err := f.requireIdle(ctx); err != nil {
		return false, err
	}
	return restore.InRecovery(f.cfg.DataDir)
}

// endRecovery stops a server that a killed controller left in the middle of a restore. That server
// runs with settings that differ from those in its files.
func (f *bootstrapper) endRecovery() error {
	left, found, err := f.data.unfinished()
	if err != nil || !found {
		return err
	}
	if left.Kind != swap.UnfinishedRestore || f.server.running() == nil {
		return nil
	}
	f.log.Warn("stopping an interrupted recovery")
	return f.server.stop(f.lifetime, pg.StopImmediate)
}

// recoveryServer implements restore.Server. The server is a child process without a guard or a service.
type recoveryServer struct {
	*launcher
	started *postmaster
}

func (s *recoveryServer) Start(ctx context.Context, options []string) (err error) {
	s.started, err = s.server.spawnWith(ctx, process.NewChild(s.cfg.runner()), false, options...)
	return err
}

func (s *recoveryServer) CheckPrimary(ctx context.Context) error { return s.checkReady(ctx, true) }

func (s *recoveryServer) Exited() error {
	if !s.started.hasExited() {
		return nil
	}
	return s.server.exitError(s.started)
}

func (s *recoveryServer) Log() string { return s.server.messages(s.started) }

func (s *recoveryServer) Connect(ctx context.Context) (*client.Session, error) {
	return s.sessions.connect(ctx)
}

func (s *recoveryServer) Stop(ctx context.Context, mode pg.StopMode) error {
	return s.server.stop(ctx, mode)
}
