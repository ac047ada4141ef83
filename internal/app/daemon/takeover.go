package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/migrate"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/pg/pgctl"
)

// checkTakeOver reports whether this start must take over a server from Patroni. It returns an
// error if that would harm the cluster. Patroni is queried last, because each query takes about a
// second.
func checkTakeOver(ctx context.Context, cfg *config.Config, at address, seen storeView, logger *slog.Logger) (bool, error) {
	const key = "existing.patroni"
	file, abandoned := cfg.Existing.Patroni, statedir.HasState(cfg) && startedByPatroni(cfg.Postgres.DataDir)
	if file == "" || !holdsData(cfg) || statedir.HasState(cfg) && !abandoned {
		return false, nil
	}
	if seen.err != nil {
		return false, cfg.Problem(key, "cannot take over the server while the store is unavailable: "+seen.err.Error())
	}
	if err := pgctl.CheckTakeOver(controllerConfig(cfg, at, "", logger), adoptionConfig(cfg)); err != nil {
		return false, cfg.Problem(key, config.InKeys(err.Error()))
	}
	view, err := migrate.Inspect(ctx, file)
	if err != nil {
		return false, cfg.Problem(key, err.Error())
	}
	_, err = os.Stat(filepath.Join(cfg.Postgres.DataDir, "standby.signal"))
	view.Standby = err == nil
	view.Created = seen.created
	view.Cluster = cfg.Cluster
	view.Abandoned = abandoned
	if why := view.Refusal(); why != "" {
		return false, cfg.Problem(key, why)
	}
	return true, nil
}

// startedByPatroni reports whether the server was last started by Patroni, which passes
// --cluster_name on the command line.
func startedByPatroni(dataDir string) bool {
	text, err := os.ReadFile(filepath.Join(dataDir, "postmaster.opts")) //nolint:gosec // a file in the data directory
	return err == nil && strings.Contains(string(text), "--cluster_name=")
}

// GiveBack reverts a takeover on this node, so that Patroni can manage the server again. It reports
// whether the server is running. If no other agent is alive, it also deletes the cluster's records,
// so that the next migration starts from scratch.
func GiveBack(ctx context.Context, cfg *config.Config, logger *slog.Logger) (runs bool, err error) {
	const key = "existing.patroni"
	if cfg.Existing.Patroni == "" {
		return false, cfg.Problem(key, "is not set, so this node was not taken over from Patroni")
	}
	at, err := addressOf(ctx, cfg)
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
	if err := pgctl.GiveBack(controllerConfig(cfg, at, "", logger), adoptionConfig(cfg)); err != nil {
		return false, fmt.Errorf("%w; make sure that pghad is stopped on this node: systemctl disable --now pghad", err)
	}
	if err := deleteRecordsIfLast(ctx, cfg, store, now); err != nil {
		return false, err
	}
	return serverRunning(cfg)
}

// deleteRecordsIfLast deletes the cluster's records unless another agent is alive.
func deleteRecordsIfLast(ctx context.Context, cfg *config.Config, store dcs.Store, now record.Cluster) error {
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
