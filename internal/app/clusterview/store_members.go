package clusterview

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

// UsesEmbeddedStore reports whether the cluster's store is the embedded etcd. On a host that runs
// no member, only the records show that.
func UsesEmbeddedStore(cfg *config.Config, records stored.Cluster) bool {
	if cfg.DCS.Type == config.StoreEmbedded {
		return true
	}
	return cfg.DCS.Type == config.StoreEtcd && clusterstate.HasEmbeddedStore(records)
}

// InspectEmbeddedStore returns the state of the embedded etcd, or nil for other stores.
func InspectEmbeddedStore(ctx context.Context, cfg *config.Config, records stored.Cluster) *clusterstate.EmbeddedStore {
	if !UsesEmbeddedStore(cfg, records) {
		return nil
	}
	return EmbeddedStore(embedded.Members(ctx, cfg))
}

// EmbeddedStore converts the result of embedded.Members.
func EmbeddedStore(members []embedded.Info, err error) *clusterstate.EmbeddedStore {
	if err != nil {
		return &clusterstate.EmbeddedStore{Err: fmt.Errorf("%w; %s", err, embedded.RecoveryHint)}
	}
	store := &clusterstate.EmbeddedStore{}
	for _, m := range members {
		store.Members = append(store.Members, clusterstate.StoreMember{
			Node:     m.Name(),
			Votes:    m.Votes(),
			Responds: m.Responds(),
		})
	}
	return store
}
