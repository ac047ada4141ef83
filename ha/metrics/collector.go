package metrics

import (
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/healthmetrics"
)

// Collector is a prometheus.Collector for one node. It also serves its metrics over HTTP, so that
// it can be the Metrics of an api.Config.
type Collector struct {
	clock   clock.Clock
	gauges  []gauge
	counts  *counts
	handler http.Handler

	mu     sync.Mutex           // protects status
	status func() ha.NodeStatus // nil until Attach is called
}

var (
	_ prometheus.Collector = (*Collector)(nil)
	_ api.Metrics          = (*Collector)(nil)
)

// NewCollector returns a Collector for the node with the given cluster and name.
func NewCollector(cluster, name string) *Collector { return newCollector(cluster, name, clock.New()) }

func newCollector(cluster, name string, clk clock.Clock) *Collector {
	labels := prometheus.Labels{"scope": cluster, "name": name}
	c := &Collector{clock: clk, counts: newCounts(clk, labels)}
	c.counts.status = c.nodeStatus
	for _, list := range [][]gauge{patroniGauges(), stateGauges()} {
		for _, g := range list {
			g.desc = prometheus.NewDesc(g.name, g.help, g.labels, labels)
			c.gauges = append(c.gauges, g)
		}
	}
	read := func(status ha.NodeStatus) clusterstate.Reading { return healthmetrics.Reading(status, clk.Now()) }
	c.handler = Handler(nil, c, healthmetrics.New(cluster, name, c.nodeStatus, read))
	return c
}

// NewNode calls ha.NewNode, and also returns a Collector that is attached to the node and measures its
// store. The callbacks in cfg.Events are still called.
func NewNode(cfg ha.NodeConfig) (*ha.Node, *Collector, error) {
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	c := newCollector(cfg.Cluster, cfg.Name, cfg.Clock)
	cfg.Events = c.counts.events(cfg.Events)
	if cfg.Store != nil { // ha.NewNode rejects a nil Store
		cfg.Store = c.Measure(cfg.Store)
	}
	node, err := ha.NewNode(cfg)
	if err != nil {
		return nil, nil, err
	}
	c.Attach(node)
	return node, c, nil
}

// Measure returns a store that reports the latency and the errors of its requests to the Collector.
// Give it to the node, or to all of its pieces.
func (c *Collector) Measure(store dcs.Store) dcs.Store { return measuredStore{store, c.counts} }

// Attach implements api.Metrics.
func (c *Collector) Attach(node *ha.Node) ha.Events {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.status = node.Status
	return c.counts.events(ha.Events{})
}

// nodeStatus returns the zero value until a node is attached.
func (c *Collector) nodeStatus() ha.NodeStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.status == nil {
		return ha.NodeStatus{}
	}
	return c.status()
}

// ServeHTTP serves the metrics as [Handler] does, and adds those of the cluster's health.
func (c *Collector) ServeHTTP(w http.ResponseWriter, r *http.Request) { c.handler.ServeHTTP(w, r) }

// Handler serves the metrics of the given collectors, of the process and of the Go runtime. The logger
// receives the errors of collectors, and may be nil. Handler panics if two collectors conflict.
func Handler(logger *slog.Logger, own ...prometheus.Collector) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(own...)
	registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), collectors.NewGoCollector())
	opts := promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}
	if logger != nil {
		opts.ErrorLog = slog.NewLogLogger(logger.Handler(), slog.LevelWarn)
	}
	return promhttp.HandlerFor(registry, opts)
}

// Describe implements prometheus.Collector.
func (c *Collector) Describe(to chan<- *prometheus.Desc) {
	for _, g := range c.gauges {
		to <- g.desc
	}
	for _, counted := range c.counts.all() {
		counted.Describe(to)
	}
}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(to chan<- prometheus.Metric) {
	seen := newView(c.nodeStatus(), c.clock.Now())
	for _, g := range c.gauges {
		kind := prometheus.GaugeValue
		if g.counter {
			kind = prometheus.CounterValue
		}
		g.read(seen, func(value float64, labels ...string) {
			to <- prometheus.MustNewConstMetric(g.desc, kind, value, labels...)
		})
	}
	for _, counted := range c.counts.all() {
		counted.Collect(to)
	}
}

// gauge is a metric that is computed from the node's status at scrape time.
type gauge struct {
	name, help string
	labels     []string
	counter    bool
	// read calls emit once for each combination of labels.
	read func(v view, emit func(value float64, labels ...string))

	desc *prometheus.Desc
}

// view is the status of a node at the time of a scrape.
type view struct {
	ha.NodeStatus
	now     time.Time
	health  api.Health
	summary api.Summary
}

func newView(status ha.NodeStatus, now time.Time) view {
	health := api.NodeHealth(fixedStatus{status}).Health()
	return view{NodeStatus: status, now: now, health: health, summary: health.Summary(now)}
}

// fixedStatus adapts a NodeStatus to the Status method of a node.
type fixedStatus struct{ status ha.NodeStatus }

func (k fixedStatus) Status() ha.NodeStatus { return k.status }

// isPrimary reports whether the node is the primary and its server is responding.
func (v view) isPrimary() bool { return v.summary.Role == "primary" && v.summary.State == "running" }

// number converts a boolean to 0 or 1.
func number(flag bool) float64 {
	if flag {
		return 1
	}
	return 0
}

// epoch converts a time to seconds since the Unix epoch. The zero time becomes 0.
func epoch(at time.Time) float64 {
	if at.IsZero() {
		return 0
	}
	return float64(at.UnixMilli()) / 1000
}
