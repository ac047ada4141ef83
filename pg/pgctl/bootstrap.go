package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/swap"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
)

// bootstrapper creates a cluster's initial data with initdb, from a backup, or from an existing
// server.
type bootstrapper struct {
	*base
	settings *settingsRecord
	files    *conf.Files
	config   *configuration
	server   *server
	sessions *sessions
	launcher *launcher
	peers    *peer.Client
	role     *replicationRole
	data     *data
	swap     *swap.Directory
	roles    bool // takeOver has already created the roles
}

func (f *bootstrapper) init(ctx context.Context) error {
	if err := f.server.requireProtections(ctx, false); err != nil {
		return err
	}
	if err := f.beginInit(ctx, swap.Unfinished{Kind: swap.UnfinishedInit}); err != nil {
		return err
	}
	if err := f.initdb(ctx); err != nil {
		return err
	}
	return f.data.unfinishedFile().Remove()
}

func (f *bootstrapper) initdb(ctx context.Context) error {
	if _, err := f.programs.Run(ctx, "", "initdb", f.initArgs(ctx, f.cfg.DataDir)...); err != nil {
		return diagnose.ToolFault(f.cfg.DataDir, "", err)
	}
	if err := f.server.requireProtections(ctx, true); err != nil {
		return err
	}
	// Write the managed settings before the first start, so that the control file records the
	// parameter values that standbys are checked against.
	if err := f.config.prepareIsolated(); err != nil {
		return err
	}
	if err := f.role.createRole(ctx, true); err != nil {
		return fmt.Errorf("could not create replication role: %w", err)
	}
	control, err := datadir.ReadControl(f.cfg.DataDir)
	if err != nil {
		return err
	}
	if control.State != datadir.StateShutDown {
		return errors.New("the single-user backend that created the replication role did not shut down cleanly")
	}
	return f.data.identityFile().Write(identity{SystemID: control.SystemID(), InitialCheckpoint: control.Checkpoint()})
}

// beginInit prepares an empty data directory and marks it as unfinished, so that it cannot be
// started. It first clears anything that an interrupted initdb or restore left behind.
func (f *bootstrapper) beginInit(ctx context.Context, marker swap.Unfinished) error {
	if err := f.requireIdle(ctx); err != nil {
		return err
	}
	left, interrupted, err := f.data.unfinished()
	if err != nil {
		return err
	}
	if interrupted && (left.Kind == swap.UnfinishedInit || left.Kind == swap.UnfinishedRestore) {
		f.log.Warn("repeating interrupted operation", "what", left.Kind)
		if err := f.cfg.account.EmptyDir(f.cfg.DataDir); err != nil {
			return err
		}
	}
	empty, err := host.IsEmptyDir(f.cfg.DataDir)
	if err != nil {
		return host.FileFault(f.cfg.DataDir, err)
	}
	if !empty {
		return &pg.FaultError{Kind: pg.ErrNotEmpty, Path: f.cfg.DataDir, Remedy: "move its contents elsewhere, or remove them if they are not needed"}
	}
	if err := f.cfg.account.MakeDir(f.cfg.DataDir, 0o700); err != nil {
		return err
	}
	return f.data.unfinishedFile().Write(marker)
}

// requireIdle returns an error if a server is running, and waits for the processes left by a killed
// controller to exit.
func (f *bootstrapper) requireIdle(ctx context.Context) error {
	if server, err := f.server.adopt(); err != nil || server != nil {
		return cmp.Or(err, errors.New("a server is running on this directory"))
	}
	// The backends of an initdb whose controller was killed exit by themselves.
	if err := f.server.drain(ctx); err != nil {
		return err
	}
	return f.swap.Repair()
}

func (f *bootstrapper) adoptData(ctx context.Context, configFile string) error {
	if err := f.server.requireUnused(ctx, "stop it with a fast shutdown, and make sure that nothing restarts it"); err != nil {
		return err
	}
	if err := f.swap.Repair(); err != nil {
		return err
	}
	disk, err := f.data.checkAdoptable()
	if err != nil {
		return err
	}
	if f.settings.isNewNode() {
		if err := f.server.requireProtections(ctx, true); err != nil {
			return err
		}
	}
	if err := f.keepFormer(configFile); err != nil {
		return err
	}
	if err := f.config.prepareIsolated(); err != nil {
		return err
	}
	if !f.roles {
		if err := f.role.createRole(ctx, false); err != nil {
			return fmt.Errorf("could not create replication role: %w", err)
		}
	}
	return f.data.recordSystemID(disk.SystemID)
}

// keepFormer preserves the configuration that the server used before pghad managed it.
func (f *bootstrapper) keepFormer(configFile string) error {
	var others []string
	if f.cfg.Commands != nil { // each host's service has its own PID file
		others = append(others, "external_pid_file")
	}
	former, unmanaged, err := f.files.FormerSync(configFile)
	if err != nil {
		return err
	}
	// This is saved first, because writing the managed settings discards the value.
	if unmanaged {
		if err := f.data.formerSyncFile().Write(former); err != nil {
			return err
		}
	}
	return f.files.KeepFormer(configFile, others...)
}
