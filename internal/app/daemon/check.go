package daemon

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/pg/pgctl"
)

// ErrStoreUnavailable is returned by Check if it found no problem except that the store is
// unavailable.
var ErrStoreUnavailable = errors.New("the store is unavailable, so the cluster's state and this node's permissions could not be checked")

// Check runs the startup checks of Run and returns warnings about risky settings. It changes
// nothing, apart from briefly opening a store session. It is not an error if the node is already
// running with this configuration, or if the embedded etcd has not been started yet.
func Check(ctx context.Context, cfg *config.Config, logger *slog.Logger) ([]config.Problem, error) {
	store, err := stores.Open(ctx, cfg, logger)
	if err != nil {
		return nil, err
	}
	defer store.Close() //nolint:errcheck // the store is no longer needed
	if err := checkHost(cfg); err != nil {
		return nil, err
	}
	at, warnings, err := findAddress(ctx, cfg)
	if err != nil {
		return nil, err
	}
	start := newStart(ctx, cfg, store, slog.New(slog.DiscardHandler)) // merges the cluster-wide settings
	cfg = start.config
	if start.problem != "" {
		warnings = append(warnings, cfg.Remark("", "the cluster-wide configuration was rejected, and this node would start without it: "+start.problem))
	}
	seen, err := checkStore(ctx, cfg, at, store, true)
	if err != nil {
		return nil, err
	}
	if err := checkServer(cfg, at, seen.binDir, logger); err != nil {
		return nil, err
	}
	if err := checkBootstrap(cfg, at, seen, logger); err != nil {
		return nil, err
	}
	warnings = slices.Concat(warnings, seen.warnings, permitWarnings(cfg, seen), bootstrapWarnings(cfg, seen, debianConfigurations), guardWarnings(cfg), watchdogWarnings(cfg, watchdogClass), passwordFileWarnings(cfg), apiWarnings(ctx, cfg, at.host),
		certificateWarnings(cfg, serverCertificate(cfg, at, seen.binDir, logger)), privilegeWarnings(cfg, controllerConfig(cfg, at, seen.binDir, logger), seen.witness))
	warnings = append(warnings, adoptionWarnings(cfg, at, seen)...)
	if running, is := errors.AsType[*config.Error](checkStopped(cfg)); is { // The operator stops it after the check.
		warnings = append(warnings, running.Problems...)
	}
	if err := checkArchivePrograms(ctx, cfg); err != nil {
		return warnings, err
	}
	more, err := checkViability(ctx, cfg, at, seen, logger)
	warnings = append(warnings, more...)
	if err != nil {
		return warnings, err
	}
	if err := checkCertificate(cfg, at.host, logger); err != nil {
		return warnings, err
	}
	if _, err := checkTakeOver(ctx, cfg, at, seen, logger); err != nil {
		return warnings, err
	}
	if seen.err == nil {
		broken, err := checkPeers(ctx, cfg, at.host, store, logger)
		warnings = slices.Concat(warnings, broken, toleranceWarnings(ctx, cfg, store), protectionWarnings(ctx, cfg, store))
		if err != nil {
			return warnings, err
		}
	}
	for _, problem := range storeProblems(ctx, cfg, store, cfg.DCS.Type == config.StoreEmbedded) {
		warnings = append(warnings, cfg.Remark("dcs", problem.Text))
	}
	wrong, _ := PasswordWarnings(ctx, cfg) // PostgreSQL need not be running.
	for _, warning := range wrong {
		warnings = append(warnings, cfg.Remark("initdb.password_file", warning))
	}
	var storeErr error
	if seen.err != nil {
		how := "could not reach the store: "
		switch {
		case errors.Is(seen.err, dcs.ErrDenied):
			how = "the store denied access to this node: "
		case cfg.DCS.Type == config.StoreEmbedded:
			how = "embedded etcd is not responding, which is expected until pghad runs on a majority of its members: "
		}
		warnings = append(warnings, cfg.Remark("dcs.endpoints", how+seen.err.Error()))
		if cfg.DCS.Type != config.StoreEmbedded || errors.Is(seen.err, dcs.ErrDenied) {
			storeErr = ErrStoreUnavailable
		}
	}
	if runs, err := serverRunning(cfg); err != nil || runs || seen.agent { // The running agent holds the API port.
		return warnings, cmp.Or(err, storeErr)
	}
	peerAPI, err := openPeerAPI(ctx, cfg, at.host, logger)
	if err != nil {
		return nil, err
	}
	peerAPI.close()
	return warnings, storeErr
}

// checkServer checks the binaries and the settings of PostgreSQL, or the settings and the
// directory of a witness.
func checkServer(cfg *config.Config, at address, binDir string, logger *slog.Logger) error {
	if cfg.Witness.Enabled {
		if err := pgctl.CheckWitness(witnessConfig(cfg, at, logger)); err != nil {
			return cfg.Problem("witness", config.InKeys(err.Error()))
		}
		return nil
	}
	if err := pgctl.Check(controllerConfig(cfg, at, binDir, logger)); err != nil {
		return cfg.Problem("postgres", config.InKeys(err.Error()))
	}
	if err := pgctl.CheckTLS(controllerConfig(cfg, at, binDir, logger), at.host); err != nil {
		return cfg.Problem("postgres.replication.sslmode", config.InKeys(err.Error()))
	}
	return nil
}
