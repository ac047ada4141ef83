package daemon

import (
	"context"
	"strings"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/pg/pgctl"
)

// RestoreRequest asks for the cluster as it was at a moment.
type RestoreRequest struct {
	Replacing
	Target, Value string // as backup.target and backup.value
	Exclusive     bool
	Timeline      string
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
	moment := "the end of the backup's WAL"
	if r.Target != "" {
		moment = strings.TrimSpace(r.Target + " " + r.Value)
	}
	r.Say("The cluster goes back to " + moment + ". What was written since is set aside on each node, until pghad restore --finish.")
	if err := r.Confirm("Restore the cluster " + cfg.Cluster + "?"); err != nil {
		return err
	}
	if work, err = newWork(cfg, node, record.GenerationRestored, "restored to "+moment, r.By); err != nil {
		return err
	}
	b := cfg.Backup
	work.Backup = &pgctl.Backup{
		Command: fillTarget(b.Command, r.Target, r.Value), RestoreCommand: b.RestoreCommand, Target: r.Target, Value: r.Value, Exclusive: r.Exclusive, Timeline: r.Timeline,
	}
	return begin(ctx, cfg, store, node, work, r.Replacing)
}
