package daemon

import (
	"context"
	"strings"

	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/warn"
)

// withExplain adds GET /why and the web UI to the node's REST API.
func withExplain(namespace string, cluster *clusterWatch) func(*api.HandlerConfig) error {
	return func(h *api.HandlerConfig) error {
		cache := &pingCache{}
		h.Ping = cache.ping
		h.Explain = explainer(namespace, cluster, cache.ping)
		return nil
	}
}

// explainer returns a function that explains the cluster's state like pghad why, based on the
// records that the node read last.
func explainer(namespace string, cluster *clusterWatch, ping clusterstate.Ping) api.Explainer {
	return func() (explanation any, text string) {
		status := cluster.node.Status()
		if status.Records == nil {
			return nil, ""
		}
		reading := cluster.reading(status)
		reading.Probe(context.Background(), status.Name, ping)
		if status.StoreErr != "" {
			reading.Problems = warn.StoreMemberDown.Each("this node cannot read the store and is showing the last known state: " + status.StoreErr)
		}
		found := inspect.Explain(namespace, status.Cluster, reading)
		var builder strings.Builder
		_ = clusterview.WriteExplanation(&builder, found) // Writing to memory cannot fail.
		return found, builder.String()
	}
}
