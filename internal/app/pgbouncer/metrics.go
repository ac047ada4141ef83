package pgbouncer

import (
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/pghad/pghad/internal/watch"
)

// metrics holds the metrics that docs/metrics.md lists.
type metrics struct {
	registry *prometheus.Registry

	current, agents, unverified, paused prometheus.Gauge
	primary                             *prometheus.GaugeVec
	pauses, disconnects, errors         prometheus.Counter

	shown watch.Server // the labels of primary
}

func newMetrics() *metrics {
	const prefix = "pghad_pgbouncer_"
	registry := prometheus.NewRegistry()
	with := promauto.With(registry)
	gauge := func(name, help string) prometheus.Gauge {
		return with.NewGauge(prometheus.GaugeOpts{Name: prefix + name, Help: help})
	}
	counter := func(name, help string) prometheus.Counter {
		return with.NewCounter(prometheus.CounterOpts{Name: prefix + name, Help: help})
	}
	return &metrics{
		registry:   registry,
		current:    gauge("up_to_date", "1 if the last attempt to update PgBouncer succeeded."),
		agents:     gauge("agents_reachable", "1 if at least one agent responds."),
		unverified: gauge("primary_unverified", "1 if the primary is in use although neither its agent nor a login confirms its role."),
		paused:     gauge("paused_databases", "The number of managed databases that are paused."),
		primary: with.NewGaugeVec(prometheus.GaugeOpts{Name: prefix + "primary_info", Help: "The current or last known primary."},
			[]string{"node", "address", "state"}),
		pauses:      counter("pauses_total", "The number of times that databases were paused."),
		disconnects: counter("stuck_clients_total", "Clients that were disconnected because they were stuck on a former primary."),
		errors:      counter("errors_total", "Failed attempts to update PgBouncer."),
	}
}

// observe records the view and the result of a pass.
func (m *metrics) observe(view watch.View, err error) {
	value := map[bool]float64{true: 1}
	m.current.Set(value[err == nil])
	m.errors.Add(value[err != nil])
	m.agents.Set(value[view.Err == nil])
	m.unverified.Set(value[view.Unverified])
	if p := view.Primary; p != m.shown && p.Address != "" {
		m.shown = p
		m.primary.Reset()
		m.primary.WithLabelValues(p.Node, p.Address, string(p.State)).Set(1)
	}
}

// Metrics returns a handler that serves the driver's metrics in the Prometheus format.
func (d *Driver) Metrics() http.Handler {
	return promhttp.HandlerFor(d.metrics.registry, promhttp.HandlerOpts{})
}
