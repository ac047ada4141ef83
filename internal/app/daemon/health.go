package daemon

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// This file finds the problems of the store, which become clusterstate.Reading.StoreWarnings.

// storeWarnings returns the problems that the store's servers report, if they support health checks.
func storeWarnings(ctx context.Context, cfg *config.Config, store dcs.Store, embedded bool) (warnings []pg.Warning, _ error) {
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
// the dcs.Warning. An empty text drops the warning.
var embeddedAdvice = map[string]string{
	"full": "the embedded etcd is full (alarm NOSPACE), so failover is not possible until pghad has freed space; " +
		"if this lasts, run pghad store members, and see the log of the member that leads",
	"size": "the embedded etcd is nearly full, and pghad has not been able to free space yet; " +
		"run pghad store members, and delete any keys that do not belong to the cluster",
	"compaction": "", // The first compaction takes place after an hour.
}

func storeCode(warning dcs.Warning) warn.Code {
	switch {
	case strings.HasPrefix(warning.Code, "silent "):
		return warn.StoreMemberDown
	case warning.Code == "full", warning.Code == "corrupt": // Both alarms make etcd refuse writes.
		return warn.StoreReadOnly
	}
	return warn.Store
}

// storeProblems returns the store's warnings as a command lists them among the problems. Scripts
// know them there under the code store. The unresponsive members of an embedded store are omitted,
// because the cluster's health lists them.
func storeProblems(warnings []pg.Warning, embedded bool) (problems []pg.Warning) {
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
func deniedWrites(ctx context.Context, cfg *config.Config, store dcs.Store, records record.Cluster) []pg.Warning {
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
	return []pg.Warning{writesRefused(cfg.Node, err)}
}

func writesRefused(node string, err error) pg.Warning {
	return warn.StoreReadOnly.Newf("node %s can read the store but cannot write to it, so failover is not possible: %v", node, err)
}

// withoutRepeatedRefusal keeps only the first explanation of why the store refuses writes.
func withoutRepeatedRefusal(warnings []pg.Warning) []pg.Warning {
	explained := false
	return slices.DeleteFunc(warnings, func(w pg.Warning) bool {
		isRefusal := warn.Code(w.Code) == warn.StoreReadOnly
		repeats := isRefusal && explained
		explained = explained || isRefusal
		return repeats
	})
}

// writeWatch is the node's store. It notices when the node's writes keep failing, whatever the kind
// of store and the cause. The node writes its record regularly, so no test write is needed.
type writeWatch struct {
	dcs.Store
	now func() time.Time

	mu          sync.Mutex // protects the fields below; never held while blocking
	err         error      // of the last write; nil after a success
	first, last time.Time  // of the failures since the last success
}

// Commit implements dcs.Store.
func (w *writeWatch) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	revision, err := w.Store.Commit(ctx, txn)
	// Some stores detect a conflict without attempting the write, and a full one still deletes.
	stores := slices.ContainsFunc(txn.Then, func(op dcs.Op) bool { return !op.Delete })
	if stores && !errors.Is(err, dcs.ErrConflict) {
		w.note(err)
	}
	return revision, err
}

// NewSession implements dcs.Store. A node without a session attempts no other write. A success
// proves nothing, because etcd grants sessions to any user.
func (w *writeWatch) NewSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	session, err := w.Store.NewSession(ctx, ttl)
	if err != nil {
		w.note(err)
	}
	return session, err
}

func (w *writeWatch) note(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.last = w.now()
	if w.err == nil {
		w.first = w.last
	}
	w.err = err
}

// warnings reports writes that have failed for a TTL while the node could read the store.
func (w *writeWatch) warnings(status ha.NodeStatus) []pg.Warning {
	w.mu.Lock()
	defer w.mu.Unlock()
	lasts := w.err != nil && w.last.Sub(w.first) >= status.Timing.TTL
	reads := status.StoreErr == "" && w.now().Sub(status.ReadAt) < status.Timing.TTL
	if !lasts || !reads { // An outage has its own warning.
		return nil
	}
	return []pg.Warning{writesRefused(status.Name, w.err)}
}
