package daemon

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/metrics"
)

// withMetrics adds GET /metrics to the REST API.
func withMetrics(logger *slog.Logger, own ...prometheus.Collector) func(*api.HandlerConfig) error {
	return func(cfg *api.HandlerConfig) error {
		cfg.Metrics = metrics.Handler(logger, own...)
		return nil
	}
}
