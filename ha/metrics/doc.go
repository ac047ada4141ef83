// Package metrics exports Prometheus metrics for an ha.Node or an ha.Instance.
//
// To serve them at GET /metrics, give a [Collector] to the node's API:
//
//	collector := metrics.NewCollector("orders", "db1")
//	service, err := api.Open(ctx, api.Config{Listen: "127.0.0.1:8008", Metrics: collector})
//
// For the metrics of store requests, also pass the store through [Collector.Measure]. A Node
// without such an API gets its Collector from [NewNode]. You can register a Collector in a registry
// of your own.
//
// The Collector reads only from memory, so it works while the store or PostgreSQL is unresponsive.
// As in Patroni, all metrics have the labels scope (the cluster) and name (the node), so the
// collectors of several nodes can share a registry. The patroni_* metrics have the same names and
// meanings as in Patroni. All metrics are described in docs/metrics.md, and their names, labels
// and meanings are stable.
//
// Programs that do not import this package do not link the Prometheus client.
package metrics
