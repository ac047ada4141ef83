package stores

import (
	"context"
	"errors"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/clusterstate"
)

// ReadRecords reads the cluster's records from the store.
func ReadRecords(ctx context.Context, cfg *config.Config, store dcs.Store) (record.Cluster, error) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return record.Cluster{}, err
	}
	requestCtx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	return ha.ReadRecords(requestCtx, store, keys)
}

// ReadFromAnyEndpoint reads the cluster's records for a client. It makes up to one attempt per store
// endpoint, because the store client moves to the next endpoint after a timeout or a connection
// failure. The request timeout applies to each attempt.
func ReadFromAnyEndpoint(ctx context.Context, cfg *config.Config, store dcs.Store) (record.Cluster, error) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return record.Cluster{}, err
	}
	for servers := len(embedded.Current(cfg).DCS.Endpoints); ; servers-- {
		request, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
		records, err := clusterstate.Read(request, store, keys)
		unavailable := request.Err() != nil || errors.Is(err, dcs.ErrUnavailable)
		cancel()
		hasNextEndpoint := servers > 1 && ctx.Err() == nil
		if err == nil || !unavailable || !hasNextEndpoint {
			return records, err
		}
	}
}
