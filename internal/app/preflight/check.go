package preflight

import (
	"context"
	"errors"
	"log/slog"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/certs"
)

// ErrStoreUnavailable is returned by Check if it found no problem except that the store is
// unavailable.
var ErrStoreUnavailable = errors.New("the store is unavailable, so the cluster's state and this node's permissions could not be checked")

// Check runs all checks in checklist.go and returns warnings about risky settings. It changes
// nothing, apart from briefly opening a store session. It is not an error if the node is already
// running with this configuration, or if the embedded etcd has not been started yet.
func Check(ctx context.Context, cfg *config.Config, logger *slog.Logger) ([]config.Problem, error) {
	store, err := stores.Open(ctx, cfg, logger)
	if err != nil {
		return nil, err
	}
	defer store.Close() //nolint:errcheck // the store is no longer needed
	// An embedded etcd has often not started yet, and the attempts would only delay the checks.
	if cfg.DCS.Type != config.StoreEmbedded {
		stores.SelectEndpoint(ctx, cfg, store)
	}
	in := &inspection{occasion: forCommand, cfg: cfg, store: store, logger: logger}
	warnings, err := in.runAll(ctx, hostChecks)
	if err != nil {
		return warnings, err
	}
	start := localnode.ChooseConfig(ctx, cfg, store, slog.New(slog.DiscardHandler)) // merges the cluster-wide settings
	in.cfg = start.Config
	if start.Problem != "" {
		warnings = append(warnings, in.cfg.Remark("", "the cluster-wide configuration was rejected, and this node would start without it: "+start.Problem))
	}
	more, err := in.runAll(ctx, nodeChecks)
	warnings = append(warnings, more...)
	if err != nil || in.stored.err == nil {
		return warnings, err
	}
	warning, err := describeStoreFailure(in.cfg, in.stored.err)
	return append(warnings, warning), err
}

// describeStoreFailure returns the warning and the error of Check for a store that it cannot use.
func describeStoreFailure(cfg *config.Config, cause error) (config.Problem, error) {
	const key = "dcs.endpoints"
	switch {
	case errors.Is(cause, dcs.ErrDenied), strings.Contains(cause.Error(), certs.ErrRevoked.Error()): // etcd passes on only the text
		return cfg.Remark(key, "the store denied access to this node: "+cause.Error()), ErrStoreUnavailable
	case cfg.DCS.Type == config.StoreEmbedded:
		return cfg.Remark(key, "embedded etcd is not responding, which is expected until pghad runs on a majority of its members: "+cause.Error()), nil
	}
	return cfg.Remark(key, "could not reach the store: "+cause.Error()), ErrStoreUnavailable
}
