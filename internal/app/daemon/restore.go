package daemon

import (
	"cmp"
	"context"
	"strings"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/pg/pgctl"
)

// RestoreRequest holds the options of a point-in-time recovery.
type RestoreRequest struct {
	Replacing
	// Backup has the recovery target. Restore takes the commands from the configuration.
	Backup pgctl.Backup
}

// Restore replaces the data of this node by a backup, recovered to a moment, while pghad is off on every node. The data takes effect
// when pghad is started here. The data before stays beside it.
func Restore(ctx context.Context, cfg *config.Config, r RestoreRequest) error {
	if len(cfg.Backup.Command) == 0 {
		return cfg.Problem("backup.command", "is missing; write the program and its arguments that fill {dir} from the backup")
	}
	store, err := OpenStore(ctx, cfg, r.Logger)
	if err != nil {
		return err
	}
	defer store.Close() //nolint:errcheck // nothing depends on it any more
	if err := mustBeAlone(ctx, cfg, store); err != nil {
		return err
	}
	at, err := addressOf(ctx, cfg)
	if err != nil {
		return err
	}
	node, err := openSuccession(cfg, at, r.Logger)
	if err != nil {
		return err
	}
	defer node.Close()
	work, begun, err := node.Work()
	switch {
	case err != nil:
		return err
	case begun:
		return refused("restore", "this has begun and not ended: "+work.Replacement.What+"; start pghad, which goes on with it, or run pghad "+commandOf(work)+" --undo")
	}
	backup := r.Backup
	target := cmp.Or(strings.TrimSpace(backup.Target+" "+backup.Value), "the end of the archive")
	r.Say("The cluster will be restored to " + target + ". Every node retains its current data until pghad restore --finish.")
	if err := r.Confirm("Restore the cluster " + cfg.Cluster + "?"); err != nil {
		return err
	}
	if work, err = newWork(cfg, node, record.GenerationRestored, "restored to "+target, r.By); err != nil {
		return err
	}
	backup.Command, backup.RestoreCommand, backup.Progress = fillTarget(cfg.Backup.Command, backup.Target, backup.Value), cfg.Backup.RestoreCommand, r.Say
	work.Backup = &backup
	return begin(ctx, cfg, store, node, work, r.Replacing)
}
