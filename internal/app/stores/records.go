package stores

import (
	"context"
	"errors"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// ReadRecords reads the cluster's records from the store.
func ReadRecords(ctx context.Context, cfg *config.Config, store dcs.Store) (stored.Cluster, error) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return stored.Cluster{}, err
	}
	requestCtx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	return ha.ReadRecords(requestCtx, store, keys)
}

// attemptInterval is the minimum time between two attempts of ReadFromAnyEndpoint. A new etcd client
// uses only the members that it has connected to, so a nearby member without a leader could
// otherwise fail all attempts before another member is connected.
const attemptInterval = 500 * time.Millisecond

// ReadFromAnyEndpoint reads the cluster's records for a client. It makes up to one attempt per store
// endpoint, because the store client moves to the next endpoint after a timeout or a failure. The
// request timeout applies to each attempt.
func ReadFromAnyEndpoint(ctx context.Context, cfg *config.Config, store dcs.Store) (stored.Cluster, error) {
	for left := endpointCount(cfg); ; left-- {
		next := time.Now().Add(attemptInterval)
		records, err := ReadRecords(ctx, cfg, store)
		unavailable := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, dcs.ErrUnavailable)
		if !unavailable || left <= 1 {
			return records, err
		}
		if timectx.Pause(ctx, time.Until(next)) != nil {
			return records, err
		}
	}
}

// SelectEndpoint moves a new store client to an endpoint that works, if there are several. A command
// calls it before requests that are not retried. It reports no failure, because some commands wait
// for an unavailable store or work without it, and the next request of any other will fail.
func SelectEndpoint(ctx context.Context, cfg *config.Config, store dcs.Store) {
	if endpointCount(cfg) > 1 {
		_, _ = ReadFromAnyEndpoint(ctx, cfg, store)
	}
}

func endpointCount(cfg *config.Config) int { return len(embedded.Current(cfg).DCS.Endpoints) }
