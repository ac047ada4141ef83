// Package healthmetrics exports the health of a cluster as one node sees it. The daemon adds what it
// knows about the store, and package ha/metrics uses only the node's status.
package healthmetrics

import (
	"cmp"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/warn"
)

// Reading returns the records that a node read last. The status must contain records.
func Reading(status ha.NodeStatus, now time.Time) clusterstate.Reading {
	reading := clusterstate.Reading{
		Cluster: *status.Records,
		At:      now,
		Outage:  status.Outage,
		MaxLag:  cmp.Or(status.Settings.MaxLag, ha.DefaultMaxLag),
	}
	knowsBetter := status.StoreErr != "" && status.Outage.Lasts()
	if now.Sub(status.ReadAt) >= status.Timing.TTL || knowsBetter {
		reading.Stale = status.ReadAt
	}
	if status.Admitted && status.WritableUntil.After(now) {
		reading.ServingPrimary = status.Name
		reading.WritesRefused = status.Server.WritesRefused
	}
	return reading
}

type collector struct {
	status func() ha.NodeStatus
	read   func(ha.NodeStatus) clusterstate.Reading

	tolerated, warnings, zone *prometheus.Desc
}

// New returns the collector for a node. It calls read only with a status that contains records.
func New(cluster, name string, status func() ha.NodeStatus, read func(ha.NodeStatus) clusterstate.Reading) prometheus.Collector {
	labels := prometheus.Labels{"scope": cluster, "name": name}
	return &collector{
		status: status,
		read:   read,
		tolerated: prometheus.NewDesc("pghad_tolerated_failures",
			"Number of arbitrary hosts that the cluster can lose and still resume writes automatically.", nil, labels),
		warnings: prometheus.NewDesc("pghad_health_warnings",
			"Number of warnings about reduced fault tolerance or differing configurations.", []string{"code"}, labels),
		zone: prometheus.NewDesc("pghad_survives_zone",
			"1 if the cluster keeps every commit and resumes writes after the loss of any one zone; absent without zones.", nil, labels),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	out <- c.tolerated
	out <- c.warnings
	out <- c.zone
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	status := c.status()
	if status.Records == nil {
		return
	}
	health := c.read(status).Health()
	out <- prometheus.MustNewConstMetric(c.tolerated, prometheus.GaugeValue, float64(health.Tolerated))
	if health.SurvivesZone != nil {
		out <- prometheus.MustNewConstMetric(c.zone, prometheus.GaugeValue, map[bool]float64{true: 1}[*health.SurvivesZone])
	}
	counts := map[string]float64{}
	for _, warning := range health.Warnings {
		counts[warning.Code]++
	}
	for _, code := range warn.HealthCodes() {
		out <- prometheus.MustNewConstMetric(c.warnings, prometheus.GaugeValue, counts[string(code)], string(code))
	}
}
