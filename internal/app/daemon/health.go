package daemon

import (
	"context"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// storeWarnings returns the problems that the store's servers report, if they support health checks.
func storeWarnings(ctx context.Context, cfg *config.Config, store dcs.Store) (warnings []pg.Warning, _ error) {
	reporter, ok := store.(dcs.HealthReporter)
	if !ok {
		return nil, nil
	}
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return nil, err
	}
	requestCtx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	found, err := reporter.Health(requestCtx, keys.Prefix())
	for _, warning := range found {
		code := warn.Store
		if strings.HasPrefix(warning.Code, "silent ") {
			code = warn.StoreMemberDown
		}
		warnings = append(warnings, code.Newf("%s", warning.Text))
	}
	return warnings, err
}

// storeProblems is storeWarnings for a command. It omits the unresponsive members of an embedded
// store, which the cluster's health lists.
func storeProblems(ctx context.Context, cfg *config.Config, store dcs.Store, embedded bool) []pg.Warning {
	warnings, _ := storeWarnings(ctx, cfg, store) // The command's other requests report the error.
	return slices.DeleteFunc(warnings, func(w pg.Warning) bool { return embedded && warn.Code(w.Code) == warn.StoreMemberDown })
}
