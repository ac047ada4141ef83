package metrics

import (
	"cmp"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// These are the causes of the outages that end without an election or a switchover.
const (
	causeRestart = "restart" // the primary has opened client access again
	causeStall   = "stall"   // client access has stayed open
)

// counts holds the counters and histograms of a node.
type counts struct {
	clock  clock.Clock
	status func() ha.NodeStatus

	elections          prometheus.Counter
	electionSeconds    prometheus.Histogram
	outageSeconds      *prometheus.HistogramVec
	switchoverFailures prometheus.Counter
	starts             prometheus.Counter
	copies             *prometheus.CounterVec
	storeSeconds       *prometheus.HistogramVec
	storeErrors        *prometheus.CounterVec

	// The remaining fields are used only by the node's goroutine, which calls the Events callbacks.
	election uint64    // the last election that this node took part in
	began    time.Time // when it joined that election
	won      uint64    // the last term that this node won
	cause    string    // the cause of that term or of a later opening of client access; "" once clients commit
}

func newCounts(clk clock.Clock, labels prometheus.Labels) *counts {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help, ConstLabels: labels})
	}
	histogram := func(name, help string, buckets ...float64) prometheus.HistogramOpts {
		return prometheus.HistogramOpts{Name: name, Help: help, ConstLabels: labels, Buckets: buckets}
	}
	c := &counts{
		clock:     clk,
		status:    func() ha.NodeStatus { return ha.NodeStatus{} },
		elections: counter("pghad_elections_total", "Number of elections started by this node."),
		electionSeconds: prometheus.NewHistogram(histogram("pghad_election_duration_seconds",
			"Time from when this node joined an election until it won.", 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60)),
		outageSeconds: prometheus.NewHistogramVec(histogram("pghad_outage_duration_seconds",
			"Time from the last known write until writes resumed, measured by the primary that ended the outage.",
			0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300), []string{"cause"}),
		switchoverFailures: counter("pghad_switchover_failures_total", "Number of switchovers from this node that were refused or failed."),
		starts:             counter("pghad_postgres_starts_total", "Number of attempts to start PostgreSQL on this node."),
		copies: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "pghad_data_copies_total", Help: "Number of rewinds and clones of this node's data directory, by method and result.", ConstLabels: labels,
		}, []string{"method", "result"}),
		storeSeconds: prometheus.NewHistogramVec(histogram("pghad_store_request_duration_seconds",
			"Latency of requests to the store.", 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5), []string{"operation"}),
		storeErrors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "pghad_store_errors_total", Help: "Number of store requests that failed or timed out.", ConstLabels: labels,
		}, []string{"operation"}),
	}
	// Initialize every series to zero. Otherwise increase() would miss its first event.
	causes := []string{
		string(stored.CauseFailover),
		string(stored.CauseOperator),
		string(stored.CausePromoted),
		string(stored.CauseSwitchover),
		causeRestart,
		causeStall,
	}
	for _, cause := range causes {
		c.outageSeconds.WithLabelValues(cause)
	}
	for _, method := range []string{string(rejoin.Rewind), string(rejoin.Clone)} {
		c.copies.WithLabelValues(method, "ok")
		c.copies.WithLabelValues(method, "failed")
	}
	for _, operation := range operations {
		c.storeSeconds.WithLabelValues(operation)
		c.storeErrors.WithLabelValues(operation)
	}
	return c
}

func (c *counts) all() []prometheus.Collector {
	return []prometheus.Collector{
		c.elections,
		c.electionSeconds,
		c.outageSeconds,
		c.switchoverFailures,
		c.starts,
		c.copies,
		c.storeSeconds,
		c.storeErrors,
	}
}

// events returns callbacks that update the counters and also call the callbacks in the next
// argument.
func (c *counts) events(next ha.Events) ha.Events {
	all := next
	all.Election = both(c.onElection, next.Election)
	all.Gate = both(c.onGate, next.Gate)
	all.Outage = both(c.onOutage, next.Outage)
	all.Status = both(c.onStatus, next.Status)
	all.Switchover = both(c.onSwitchover, next.Switchover)
	all.Rejoin = both(c.onRejoin, next.Rejoin)
	all.Start = both(func(pg.Role) { c.starts.Inc() }, next.Start)
	return all
}

func both[T any](count, next func(T)) func(T) {
	if next == nil {
		return count
	}
	return func(info T) {
		count(info)
		next(info)
	}
}

func (c *counts) onElection(info ha.ElectionInfo) {
	switch info.Step {
	case "opened", "voted":
		if info.ID != c.election {
			c.election = info.ID
			c.began = c.clock.Now()
		}
		if info.Step == "opened" {
			c.elections.Inc()
		}
	case "taken":
		c.won = info.ID
		hasServed := c.cause == "" // since the last election that this node won
		c.cause = string(stored.CauseFailover)
		switch records := c.status().Records; {
		case info.Report == nil: // a switchover has no votes
			c.cause = string(stored.CauseSwitchover)
			return
		case info.Report.By != "":
			c.cause = string(stored.CauseOperator)
		case records != nil && awaitsFirstPrimary(records.History.Value):
			c.cause = string(stored.CausePromoted)
		case records != nil && hasServed && c.wasPrimary(records.History.Value):
			c.cause = causeRestart // as in pghad history
		}
		if info.ID == c.election {
			c.electionSeconds.Observe(c.clock.Since(c.began).Seconds())
		}
	}
}

func (c *counts) wasPrimary(history stored.History) bool {
	return len(history) > 0 && history[len(history)-1].Primary == c.status().Name
}

func (c *counts) onGate(info ha.GateInfo) {
	if c.won != info.Term || c.cause == "" {
		c.cause = causeRestart
	}
}

func (c *counts) onOutage(outage ha.Outage) {
	c.outageSeconds.WithLabelValues(cmp.Or(c.cause, causeStall)).Observe(outage.To.Sub(outage.From).Seconds())
	c.cause = ""
}

// onStatus forgets an opening of client access that ended no outage, as in a new cluster.
func (c *counts) onStatus(status ha.NodeStatus) {
	if status.Admitted && !status.Outage.Lasts() {
		c.cause = ""
	}
}

func (c *counts) onSwitchover(info ha.SwitchoverInfo) {
	if info.Phase == string(record.SwitchoverFailed) {
		c.switchoverFailures.Inc()
	}
}

func (c *counts) onRejoin(info ha.RejoinInfo) {
	method := string(rejoin.Clone)
	result := "ok"
	switch info.Action {
	case string(rejoin.Follow):
		return
	case string(rejoin.Rewind):
		method = info.Action
	}
	if info.Err != nil {
		result = "failed"
	}
	c.copies.WithLabelValues(method, result).Inc()
}
