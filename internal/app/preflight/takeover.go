package preflight

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/migrate"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/pg/pgctl"
)

// checkTakeOver reports whether this start must take over a server from Patroni. It returns an
// error if that would harm the cluster. Patroni is queried last, because each query takes about a
// second.
func checkTakeOver(ctx context.Context, cfg *config.Config, at localnode.Address, stored storeView, logger *slog.Logger) (bool, error) {
	const key = "existing.patroni"
	file := cfg.Existing.Patroni
	if file == "" || !localnode.HoldsData(cfg) {
		return false, nil
	}
	// A node that has run before needs another takeover only if Patroni has started the server since.
	abandoned := statedir.HasState(cfg)
	if abandoned && !startedByPatroni(cfg.Postgres.DataDir) {
		return false, nil
	}
	if stored.err != nil {
		return false, cfg.Problem(key, "cannot take over the server while the store is unavailable: "+stored.err.Error())
	}
	if err := pgctl.Inspect(localnode.ControllerConfig(cfg, at, "", logger)).CheckTakeOver(cfg.Existing.ConfigFile); err != nil {
		return false, cfg.Problem(key, configkey.InKeys(err.Error()))
	}
	view, err := migrate.Inspect(ctx, file)
	if err != nil {
		return false, cfg.Problem(key, err.Error())
	}
	_, err = os.Stat(filepath.Join(cfg.Postgres.DataDir, datadir.SignalFile))
	view.Standby = err == nil
	view.Created = stored.created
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
