package replace

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/postgres/pitr"
)

// RestoreNewCluster restores a backup on the first node of a cluster that does not exist yet. The
// agent creates the cluster when it starts. After an error, the data directory is empty again.
//
// The configuration is in the backup, so configure is called between the copy and its recovery. It
// returns the node's final configuration, whose record becomes the cluster-wide configuration.
func RestoreNewCluster(ctx context.Context, cfg *config.Config, request RestoreRequest, commands config.Backup, configure func() (*config.Config, error)) error {
	withCommands := *cfg
	withCommands.Backup = commands
	backup, err := request.backupFrom(&withCommands)
	if err != nil {
		return err
	}
	r, err := openReplacer(ctx, cfg, request.Replacing)
	if err != nil {
		return err
	}
	defer r.close()
	work, err := newWork(r.cfg, r.node, record.GenerationRestored, "restored to "+describeTarget(backup), r.By)
	if err != nil {
		return err
	}
	if err := r.requireNoCluster(ctx, work); err != nil {
		return err
	}
	restore := &journal.Restore{Backup: backup, NewCluster: true}
	if err := restore.Prepare(r.node); err != nil {
		return err
	}
	if !restore.Empty {
		return refused("restore", cfg.Postgres.DataDir+" is not empty; rename it, or choose another directory with --data-dir")
	}
	work.Operation = restore
	work.Replacement.SingleCopy = r.AllowSingleCopy
	if err := r.node.StartWithoutStore(work); err != nil {
		return err
	}
	if err := r.copyAndRecover(ctx, work, restore, configure); err != nil {
		return errors.Join(err, r.node.Abandon(context.WithoutCancel(ctx), work))
	}
	return nil
}

// requireNoCluster returns an error if the store has a cluster of this name, which may be the one that
// the backup came from. The embedded store of a new cluster is empty.
func (r *replacer) requireNoCluster(ctx context.Context, work journal.Work) error {
	if r.cfg.DCS.Type == config.StoreEmbedded {
		return nil
	}
	now, err := stores.ReadRecords(ctx, r.cfg, r.store)
	if err != nil {
		return fmt.Errorf("could not read the records of cluster %s: %w", r.cfg.Cluster, err)
	}
	if !r.node.MayCreate(now, work) || len(now.Members) > 0 || now.Config.Exists() {
		return refused("restore", "the store already has a cluster "+r.cfg.Cluster+
			"; choose another name, or, if that cluster is lost, delete its records with pghad forget")
	}
	return nil
}

func (r *replacer) copyAndRecover(ctx context.Context, work journal.Work, restore *journal.Restore, configure func() (*config.Config, error)) error {
	restore.Backup.CopyOnly = true
	work, err := r.node.Proceed(ctx, work)
	if !errors.Is(err, pitr.ErrCopied) {
		return err
	}
	restore.Backup.CopyOnly = false
	if r.cfg, err = configure(); err != nil {
		return err
	}
	r.node.Reconfigure(r.cfg, controllerOpener(r.cfg, r.host, r.Logger))
	restore.Config = r.cfg.Record().Values()
	if err := r.node.StartWithoutStore(work); err != nil {
		return err
	}
	_, err = r.node.Proceed(ctx, work)
	return err
}
