package daemon

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/clusterstate"
)

// withExplain adds GET /why and the web UI to the node's REST API.
func withExplain(namespace string, node interface{ Status() ha.NodeStatus }) func(*api.HandlerConfig) error {
	return func(h *api.HandlerConfig) error {
		cache := &pingCache{}
		h.Ping = cache.ping
		h.Explain = explainer(namespace, node, cache.ping)
		return nil
	}
}

// explainer returns a function that explains the cluster's state like pghad why, based on the
// records that the node read last.
func explainer(namespace string, node interface{ Status() ha.NodeStatus }, ping clusterstate.Ping) api.Explainer {
	return func() (explanation any, text string) {
		status := node.Status()
		if status.Records == nil {
			return nil, ""
		}
		now := time.Now()
		reading := clusterstate.Reading{Cluster: *status.Records, At: now, MaxLag: cmp.Or(status.Settings.MaxLag, leadership.DefaultMaxLag)}
		if now.Sub(status.ReadAt) >= status.Timing.TTL {
			reading.Stale = status.ReadAt
		}
		if status.Admitted && status.WritableUntil.After(now) {
			reading.ServingPrimary = status.Name
		}
		reading.Probe(context.Background(), status.Name, ping)
		found := clusterview.Explain(namespace, status.Cluster, reading)
		if status.StoreErr != "" {
			found.Problems = append(found.Problems, "this node cannot read the store and is showing the last known state: "+status.StoreErr)
		}
		var builder strings.Builder
		_ = clusterview.WriteExplanation(&builder, found) // Writing to memory cannot fail.
		return found, builder.String()
	}
}
