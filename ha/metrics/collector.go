package metrics

import (
	"time"

	"github.com/benbjohnson/clock"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
)

// Collector is a prometheus.Collector for a node. Create it with NewNode.
type Collector struct {
	node   interface{ Status() ha.NodeStatus }
	clock  clock.Clock
	gauges []gauge
	counts *counts
}

var _ prometheus.Collector = (*Collector)(nil)

// NewNode calls ha.NewNode and also returns a Collector for the node. The callbacks in cfg.Events
// and cfg.Effects are still called.
func NewNode(cfg ha.NodeConfig) (*ha.Node, *Collector, error) {
	collector := newCollector(&cfg)
	node, err := ha.NewNode(cfg)
	if err != nil {
		return nil, nil, err
	}
	collector.node = node
	return node, collector, nil
}

// newCollector returns a Collector and modifies cfg so that the node reports to it.
func newCollector(cfg *ha.NodeConfig) *Collector {
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	labels := prometheus.Labels{"scope": cfg.Cluster, "name": cfg.Name}
	c := &Collector{clock: cfg.Clock, counts: newCounts(cfg.Clock, labels)}
	for _, list := range [][]gauge{patroniGauges(), stateGauges()} {
		for _, g := range list {
			g.desc = prometheus.NewDesc(g.name, g.help, g.labels, labels)
			c.gauges = append(c.gauges, g)
		}
	}
	cfg.Events = c.counts.events(cfg.Events)
	cfg.Effects = c.counts.effects(cfg.Effects)
	if cfg.Store != nil { // ha.NewNode rejects a nil Store
		cfg.Store = measuredStore{cfg.Store, c.counts}
	}
	return c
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
	seen := newView(c.node.Status(), c.clock.Now())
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
