package proxy

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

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
	gauge("primary_open", "1 if a primary accepts new connections, and this host can reach its port.", func() float64 { return truth[p.reachesPrimary()] })
	gauge("primary_unverified", "1 if the primary is in use although its agent does not confirm its role.", func() float64 { return truth[p.Cluster.View().Unverified] })
	gauge("open_connections", "Connections that are being forwarded.", func() float64 { return float64(p.open.Load()) })
	gauge("waiting_connections", "Connections that have no server yet.", func() float64 { return float64(p.waiting.Load()) })
	counter("accepted_total", "Connections from clients.", &p.accepted)
	counter("rejected_total", "Connections that exceeded --max-wait or --max-waiting.", &p.rejected)
	counter("replaced_total", "Connections that were closed because their primary was replaced.", &p.replaced)
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
}

// probeTimeout allows for one lost packet, and is well below Prometheus's default scrape timeout.
const probeTimeout = 2 * time.Second

// reachesPrimary reports whether a new client would get a server. The agents cannot know whether a
// firewall blocks this host, so it opens a connection. PostgreSQL does not log one that sends nothing.
func (p *Proxy) reachesPrimary() bool {
	primary := p.Cluster.View().Primary
	if primary.State != watch.Open {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	conn, err := dialer.DialContext(ctx, "tcp", primary.Address)
	if err != nil {
		return false
	}
	_ = conn.Close() // Nothing was sent.
	return true
}
