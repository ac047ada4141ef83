package clusterview

import (
	"context"
	"errors"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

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
