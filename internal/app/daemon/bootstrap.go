package daemon

import (
	"context"
	"log/slog"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg/pgctl"
)

// bootstrapController is a controller whose Init creates a cluster from the source that
// bootstrap_from specifies.
type bootstrapController struct {
	*pgctl.Controller
	cfg *config.Config
}

// Init implements pg.Controller.
func (f bootstrapController) Init(ctx context.Context) error {
	switch f.cfg.BootstrapFrom {
	case config.FromBackup:
		b := f.cfg.Backup
		backup := pitr.Backup{Target: b.Target, Value: b.Value, Exclusive: b.Exclusive, Timeline: b.Timeline}
		if normal, err := backup.Normalize(); err == nil { // otherwise PostgreSQL may still accept the value
			backup = normal
		}
		backup.Command = replace.FillTarget(b.Command, backup.Target, backup.Value)
		backup.RestoreCommand = b.RestoreCommand
		return f.Restore(ctx, backup)
	case config.FromExisting:
		return f.Adopt(ctx, f.cfg.Existing.ConfigFile)
	}
	return f.Controller.Init(ctx)
}

// revokePermit deletes the node's permit to create the cluster as soon as the cluster exists,
// whichever node has created it.
func revokePermit(ctx context.Context, cfg *config.Config, store dcs.Store, logger *slog.Logger) {
	permits := setup.Permits(cfg)
	if len(permits) == 0 {
		return
	}
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return // The names were validated at startup.
	}
	for update := range store.Watch(ctx, keys.Initialize()) {
		if update.Err != nil || !stored.Parse(keys, update.KVs).Initialize.Exists() {
			continue
		}
		for _, permit := range permits {
			if err := durable.Remove(permit); err != nil {
				logger.WarnContext(ctx, "could not delete the permit to create the cluster", "error", err)
			}
		}
		return
	}
}
