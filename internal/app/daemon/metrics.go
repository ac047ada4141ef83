package daemon

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/pghad/pghad/ha/api"
)

// withMetrics adds GET /metrics to the REST API. It serves the given collectors and the process and
// Go runtime metrics.
func withMetrics(logger *slog.Logger, node ...prometheus.Collector) func(*api.HandlerConfig) error {
	return func(cfg *api.HandlerConfig) error {
		registry := prometheus.NewRegistry()
		process := collectors.NewProcessCollector(collectors.ProcessCollectorOpts{})
		for _, collector := range append(node, process, collectors.NewGoCollector()) {
			if err := registry.Register(collector); err != nil {
				return err
			}
		}
		cfg.Metrics = promhttp.HandlerFor(registry, promhttp.HandlerOpts{
			ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelWarn), ErrorHandling: promhttp.ContinueOnError,
		})
		return nil
	}
}
