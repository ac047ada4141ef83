package proxy

import (
	"net/http"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/pghad/pghad/internal/watch"
)

// Metrics returns a handler that serves the metrics in docs/metrics.md.
func (p *Proxy) Metrics() http.Handler {
	const prefix = "pghad_proxy_"
	registry := prometheus.NewRegistry()
	truth := map[bool]float64{true: 1}
	gauge := func(name, help string, value func() float64) {
		promauto.With(registry).NewGaugeFunc(prometheus.GaugeOpts{Name: prefix + name, Help: help}, value)
	}
	counter := func(name, help string, value *atomic.Int64) {
		load := func() float64 { return float64(value.Load()) }
		promauto.With(registry).NewCounterFunc(prometheus.CounterOpts{Name: prefix + name, Help: help}, load)
	}
	gauge("agents_reachable", "1 if at least one agent responds.", func() float64 { return truth[p.Cluster.View().Err == nil] })
	gauge("primary_open", "1 if a primary accepts new connections.", func() float64 { return truth[p.Cluster.View().Primary.State == watch.Open] })
	gauge("primary_unverified", "1 if the primary is in use although its agent does not confirm its role.", func() float64 { return truth[p.Cluster.View().Unverified] })
	gauge("open_connections", "Connections that are being forwarded.", func() float64 { return float64(p.open.Load()) })
	gauge("waiting_connections", "Connections that have no server yet.", func() float64 { return float64(p.waiting.Load()) })
	counter("accepted_total", "Connections from clients.", &p.accepted)
	counter("rejected_total", "Connections that exceeded --max-wait or --max-waiting.", &p.rejected)
	counter("replaced_total", "Connections that were closed because their primary was replaced.", &p.replaced)
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
}
