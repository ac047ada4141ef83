package replace

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/former"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg/pgctl"
)

// staging is the place in which an online restore recovers a backup alongside the running server. It
// has a lock of its own, because the recovery can take hours and the agent must be able to restart.
type staging struct {
	cfg    *config.Config
	node   *journal.Node // not locked
	server pgctl.Config
	walDir string // on the WAL volume, or ""
	lock   *os.File
}

func stagingStateDir(cfg *config.Config) string {
	return filepath.Join(cfg.Postgres.StateDir, "restore")
}

// lockStaging locks the staging directories until close is called.
func lockStaging(cfg *config.Config, host Host, logger *slog.Logger) (_ *staging, err error) {
	s := &staging{cfg: cfg}
	if s.node, err = journal.New(cfg, logger, nil); err != nil {
		return nil, err
	}
	made, err := s.node.NewDir()
	if err != nil {
		return nil, err
	}
	if s.walDir, err = s.node.NewWALDir(); err != nil {
		return nil, err
	}
	version, _ := major.Version(cfg.Postgres.DataDir)         // 0 while the node is being cloned
	binDir, _ := bindir.Resolve(cfg.Postgres.BinDir, version) // the controller reports missing binaries
	s.server = host.Controller(cfg, binDir, logger)
	s.server.DataDir = made + ".restore"
	s.server.StateDir = stagingStateDir(cfg)
	s.server.SocketDir = s.server.StateDir
	s.server.NoGuard = true
	s.server.Commands = nil
	s.server.Archive = pgctl.Archive{}
	if s.lock, err = os.OpenFile(s.server.StateDir+".lock", os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return nil, fmt.Errorf("could not lock the state directory: %w", err)
	}
	// Once the agent has journaled the restore, the recovered data belongs to the journal.
	if syscall.Flock(int(s.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil || journal.InProgress(cfg) {
		s.close()
		return nil, refused("restore", "another restore or an upgrade is in progress on this node")
	}
	return s, nil
}

func (s *staging) close() { _ = s.lock.Close() }

// discard stops the processes of a recovery and deletes its files.
func (s *staging) discard() error {
	dir := s.server.DataDir
	if _, err := os.Stat(dir); err == nil {
		if controller, err := pgctl.New(s.server); err == nil { // stops what a killed command has left running
			_ = controller.Close() // it was not used
		}
	}
	if pid, err := process.Running(dir); err != nil || pid != 0 {
		return errors.Join(fmt.Errorf("could not delete %s: stop the server that is running in it", dir), err)
	}
	if err := s.deleteTablespaces(); err != nil {
		return err // Only the links in dir lead a retry to the files in the tablespaces.
	}
	if err := errors.Join(os.RemoveAll(dir), os.RemoveAll(s.walDir)); err != nil {
		return err
	}
	return os.RemoveAll(s.server.StateDir)
}

// deleteTablespaces deletes the files that a recovery has written to tablespaces.
func (s *staging) deleteTablespaces() error {
	keeper, err := former.New(former.Config{
		DataDir:  s.server.DataDir,
		StateDir: s.server.StateDir,
		User:     s.server.User,
		Logger:   s.server.Logger,
	})
	if err != nil {
		return err
	}
	_, err = os.Stat(s.server.StateDir)
	hasState := err == nil
	if hasState && !hasTablespaces(s.cfg) { // A tablespace of the cluster may have the same location.
		return keeper.DeleteUnused()
	}
	return nil
}

// sweepStaging deletes what an online restore has left behind. The directories must be unlocked at
// two successive checks, because the command unlocks them just before it hands them to the agent.
func (a *Agent) sweepStaging(ctx context.Context, cfg *config.Config) {
	const interval = 10 * time.Second
	for unlocked := 0; timectx.Pause(ctx, interval) == nil; {
		var s *staging
		if _, err := os.Stat(stagingStateDir(cfg)); err == nil && !cfg.Witness.Enabled {
			s, _ = lockStaging(cfg, a.host, a.Logger) // nil while a restore is running
		}
		if s == nil {
			unlocked = 0
			continue
		}
		unlocked++
		if unlocked >= 2 {
			if err := s.discard(); err != nil && unlocked == 2 {
				a.Logger.WarnContext(ctx, "could not clean up after a restore", "error", err)
			}
		}
		s.close()
	}
}
