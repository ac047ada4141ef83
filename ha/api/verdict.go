package api

import (
	"cmp"
	"context"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// pingTimeout limits how long GET /cluster waits for a PostgreSQL server that may be down.
const pingTimeout = 2 * time.Second

// verdict determines whether clients can write, from the most recently read records and this node's
// own state.
func (h *Handler) verdict(ctx context.Context, records *stored.Cluster, read time.Time) clusterstate.Verdict {
	now := h.cfg.Clock.Now()
	health := Health{}
	if h.cfg.Health != nil {
		health = h.cfg.Health.Health()
	}
	reading := clusterstate.Reading{Cluster: *records, At: now, Outage: health.outage, MaxLag: cmp.Or(health.maxLag, ha.DefaultMaxLag)}
	if now.Sub(read) >= cmp.Or(health.ttl, ha.DefaultTTL) || health.outage.Lasts() {
		reading.Stale = read
	}
	if health.evaluate(now, limits{}).primary {
		reading.ServingPrimary = health.name
		reading.WritesRefused = health.server.WritesRefused
	}
	ctx, cancel := timectx.With(ctx, h.cfg.Clock, pingTimeout, "probing the PostgreSQL servers")
	defer cancel()
	reading.Probe(ctx, health.name, h.cfg.Ping)
	return reading.Judge()
}
