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

// explained adds GET /why and the page to what a node answers.
func explained(namespace string, node interface{ Status() ha.NodeStatus }) func(*api.HandlerConfig) error {
	return func(h *api.HandlerConfig) error {
		asked := &pings{}
		h.Ping = asked.ask
		h.Explain = explainer(namespace, node, asked.ask)
		return nil
	}
}

// explainer explains the cluster by what a node has read last, as pghad why does.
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
			found.Problems = append(found.Problems, "this node cannot read the store, and shows what it has read last: "+status.StoreErr)
		}
		var said strings.Builder
		_ = clusterview.WriteExplanation(&said, found) // into memory
		return found, said.String()
	}
}
