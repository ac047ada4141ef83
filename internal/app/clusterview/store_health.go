package clusterview

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/storeinfo"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// This file finds the problems of the store, which become clusterstate.Reading.StoreWarnings.

// StoreWarnings returns the problems that the store's servers report, if they support health
// checks.
func StoreWarnings(ctx context.Context, cfg *config.Config, store dcs.Store, embedded bool) (warnings []pg.Warning, _ error) {
	reporter, ok := store.(storeinfo.HealthReporter)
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
		text := warning.Text
		if advice, differs := embeddedAdvice[warning.Code]; embedded && differs {
			text = advice
		}
		if text != "" {
			warnings = append(warnings, storeCode(warning).Newf("%s", text))
		}
	}
	return warnings, err
}

// embeddedAdvice replaces the texts that advise flags or tools of an external etcd, by the code of
// the storeinfo.Warning. An empty text drops the warning.
var embeddedAdvice = map[string]string{
	"full": "the embedded etcd is full (alarm NOSPACE), so failover is not possible until pghad has freed space; " +
		"if this lasts, run pghad store members, and see the log of the member that leads",
	"size": "the embedded etcd is nearly full, and pghad has not been able to free space yet; " +
		"run pghad store members, and delete any keys that do not belong to the cluster",
	"compaction": "", // The first compaction takes place after an hour.
}

func storeCode(warning storeinfo.Warning) warn.Code {
	switch {
	case strings.HasPrefix(warning.Code, "silent "):
		return warn.StoreMemberDown
	case warning.Code == "full", warning.Code == "corrupt": // Both alarms make etcd refuse writes.
		return warn.StoreReadOnly
	}
	return warn.Store
}

// StoreProblems returns the store's warnings as a command lists them among the problems. Scripts
// know them there under the code store. The unresponsive members of an embedded store are omitted,
// because the cluster's health lists them.
func StoreProblems(warnings []pg.Warning, embedded bool) (problems []pg.Warning) {
	for _, warning := range warnings {
		switch code := warn.Code(warning.Code); {
		case code == warn.StoreReadOnly:
			problems = append(problems, warn.Store.Newf("%s", warning.Text))
		case code != warn.StoreMemberDown || !embedded:
			problems = append(problems, warning)
		}
	}
	return problems
}

// deniedWrites tests for a command whether etcd lets the local agent write, without changing
// anything. etcd checks the permissions for a transaction even if its condition fails.
func deniedWrites(ctx context.Context, cfg *config.Config, store dcs.Store, records stored.Cluster) []pg.Warning {
	if _, isEtcd := store.(*etcd.Store); !isEtcd {
		return nil
	}
	own, running := records.Member(cfg.Node)
	if !running || own.Place != statedir.Place(cfg) {
		return nil // The command may have other credentials than the agents, such as read-only ones.
	}
	ctx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	// The condition cannot hold, because revision 1 is that of an empty etcd.
	key := records.Keys.Prefix() + "checks/" + cfg.Node
	_, err := store.Commit(ctx, dcs.Txn{If: []dcs.Guard{dcs.At(key, 1)}, Then: []dcs.Op{{Key: key}}})
	if !errors.Is(err, dcs.ErrDenied) {
		return nil
	}
	return []pg.Warning{WritesRefused(cfg.Node, err)}
}

// WritesRefused returns the warning for a node that can read the store but cannot write to it.
func WritesRefused(node string, err error) pg.Warning {
	return warn.StoreReadOnly.Newf("node %s can read the store but cannot write to it, so failover is not possible: %v", node, err)
}

// WithoutRepeatedRefusal keeps only the first explanation of why the store refuses writes.
func WithoutRepeatedRefusal(warnings []pg.Warning) []pg.Warning {
	explained := false
	return slices.DeleteFunc(warnings, func(w pg.Warning) bool {
		isRefusal := warn.Code(w.Code) == warn.StoreReadOnly
		repeats := isRefusal && explained
		explained = explained || isRefusal
		return repeats
	})
}
