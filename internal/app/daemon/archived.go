package daemon

import (
	"context"
	"log/slog"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// archivedInterval is the interval between the queries of an archivedWatch.
const archivedInterval = 30 * time.Second

// archivedWatch exports the time at which the primary last archived WAL. The status query cannot read
// it, because pg_stat_archiver can block before PostgreSQL 15.
type archivedWatch struct {
	status func() ha.NodeStatus
	server client.Server
	logger *slog.Logger
	desc   *prometheus.Desc

	last atomic.Int64 // Unix time, or zero if it is unknown
}

func newArchivedWatch(cfg *config.Config, status func() ha.NodeStatus, server client.Server, logger *slog.Logger) *archivedWatch {
	desc := prometheus.NewDesc("pghad_last_archived_timestamp_seconds",
		"Time at which this primary last archived a WAL file, in seconds since the Unix epoch.",
		nil, prometheus.Labels{"scope": cfg.Cluster, "name": cfg.Node})
	return &archivedWatch{status: status, server: server, logger: logger, desc: desc}
}

// archives reports whether the node is a primary that archives WAL.
func (w *archivedWatch) archives() bool {
	server := w.status().Server
	_, hasSlot := server.SlotsFrom[pg.ArchiveSlot]
	return server.IsPrimary() && hasSlot
}

func (w *archivedWatch) run(ctx context.Context) {
	for timectx.Pause(ctx, archivedInterval) == nil {
		if !w.archives() {
			w.last.Store(0) // Another primary may archive in the meantime.
		} else if err := w.refresh(ctx); err != nil {
			w.logger.DebugContext(ctx, "could not query the archiver's statistics", "error", err)
		}
	}
}

func (w *archivedWatch) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, archivedInterval)
	defer cancel()
	rows, err := w.server.Query(ctx, "", "SELECT coalesce(extract(epoch FROM last_archived_time)::bigint, 0) FROM pg_stat_archiver")
	if err != nil {
		return err
	}
	last, err := strconv.ParseInt(rows[0][0], 10, 64)
	w.last.Store(last)
	return err
}

// Describe implements prometheus.Collector.
func (w *archivedWatch) Describe(out chan<- *prometheus.Desc) { out <- w.desc }

// Collect implements prometheus.Collector.
func (w *archivedWatch) Collect(out chan<- prometheus.Metric) {
	if last := w.last.Load(); last != 0 && w.archives() {
		out <- prometheus.MustNewConstMetric(w.desc, prometheus.GaugeValue, float64(last))
	}
}
