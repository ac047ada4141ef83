package daemon

import (
	"maps"
	"slices"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
)

// storeHosts returns ha.NodeConfig.StoreHosts: the nodes that run a member of the embedded store.
func storeHosts(cfg *config.Config) func() []string {
	if cfg.DCS.Type != config.StoreEmbedded {
		return nil
	}
	return func() []string { return slices.Sorted(maps.Keys(embedded.Current(cfg).DCS.Embedded.Members)) }
}
