// Package metrics exports Prometheus metrics for an ha.Node.
//
// NewNode is like ha.NewNode, but also returns a Collector:
//
//	node, collector, err := metrics.NewNode(cfg)
//	...
//	registry := prometheus.NewRegistry()
//	registry.MustRegister(collector)
//	handler := promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
//
// Set the handler as api.HandlerConfig.Metrics to serve GET /metrics to authorized clients.
//
// The Collector reads only from memory, so it works while the store or PostgreSQL is unresponsive.
// As in Patroni, all metrics have the labels scope (the cluster) and name (the node), so the
// collectors of several nodes can share a registry. The patroni_* metrics have the same names and
// meanings as in Patroni. All metrics are described in docs/metrics.md, and their names, labels
// and meanings are stable.
//
// Programs that do not import this package do not link the Prometheus client.
package metrics
