package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg/pgctl"
)

// GiveBack reverts a takeover on this node, so that Patroni can manage the server again. It reports
// whether the server is running. If no other agent is alive, it also deletes the cluster's records,
// so that the next migration starts from scratch.
func GiveBack(ctx context.Context, cfg *config.Config, logger *slog.Logger) (runs bool, err error) {
	const key = "existing.patroni"
	if cfg.Existing.Patroni == "" {
		return false, cfg.Problem(key, "is not set, so this node was not taken over from Patroni")
	}
	at, err := localnode.AddressOf(ctx, cfg)
	if err != nil {
		return false, err
	}
	store, err := stores.Open(ctx, cfg, logger)
	if err != nil {
		return false, err
	}
	defer store.Close() //nolint:errcheck // the store is no longer needed
	now, err := stores.ReadRecords(ctx, cfg, store)
	if err != nil {
		return false, fmt.Errorf("could not read the records of cluster %s: %w", cfg.Cluster, err)
	}
	if now.Initialize.Exists() && !now.Maintenance.On() {
		return false, cfg.Problem(key, "maintenance mode is off, so stopping pghad would stop PostgreSQL and cause a failover; "+
			"with pghad running, run pghad maintenance enable --wait, and then stop pghad on this node (PostgreSQL keeps running)")
	}
	if err := pgctl.GiveBack(localnode.ControllerConfig(cfg, at, "", logger), cfg.Existing.ConfigFile); err != nil {
		return false, fmt.Errorf("%w; make sure that pghad is stopped on this node: systemctl disable --now pghad", err)
	}
	if err := deleteRecordsIfLast(ctx, cfg, store, now); err != nil {
		return false, err
	}
	return localnode.ServerRunning(cfg)
}

// deleteRecordsIfLast deletes the cluster's records unless another agent is alive.
func deleteRecordsIfLast(ctx context.Context, cfg *config.Config, store dcs.Store, now stored.Cluster) error {
	if slices.ContainsFunc(now.Alive, func(node string) bool { return node != cfg.Node }) {
		return nil
	}
	requestCtx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	kvs, err := store.List(requestCtx, now.Keys.Prefix())
	for _, kv := range kvs {
		_, deleted := store.Commit(requestCtx, dcs.Txn{Then: []dcs.Op{{Key: kv.Key, Delete: true}}})
		err = errors.Join(err, deleted)
	}
	if err != nil {
		return fmt.Errorf("could not delete the records of cluster %s: %w", cfg.Cluster, err)
	}
	return nil
}
