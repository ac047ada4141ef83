package clusterview

import (
	"context"
	"errors"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
)

// NewReading combines the records with the current time and the settings that are needed to
// determine whether the cluster accepts writes.
func NewReading(cfg *config.Config, records stored.Cluster) clusterstate.Reading {
	return inspect.NewReading(records, time.Now(), uint64(max(cfg.MaximumLagOnFailover, 0)))
}

// Checker returns the checker for the store of the configured cluster.
func Checker(cfg *config.Config, store dcs.Store) inspect.Checker {
	keys, _ := record.NewKeys(cfg.Namespace, cfg.Cluster) // The configuration has been validated.
	return inspect.Checker{Store: store, Keys: keys, Timing: cfg.Timing.HA(), Clock: clock.New()}
}

// Inspect is like NewReading, but also checks the store's servers and the local disks.
func Inspect(ctx context.Context, cfg *config.Config, store dcs.Store, records stored.Cluster) clusterstate.Reading {
	reading := NewReading(cfg, records)
	reading.Store = InspectEmbeddedStore(ctx, cfg, records)
	Checker(cfg, store).Check(ctx, &reading, deniedWrites(ctx, cfg, store, records)...)
	own, _ := records.Member(cfg.Node)
	if full := localnode.FullDisk(cfg); full != "" && !own.NoRoom {
		reading.Problems = append(reading.Problems, warn.DiskSpace.Newf("%s", full))
	}
	return reading
}

// Outage returns an error if the cluster accepts no writes, or if a node or store member is down.
func Outage(ctx context.Context, cfg *config.Config, store dcs.Store, records stored.Cluster) error {
	reading := Inspect(ctx, cfg, store, records)
	reading.StoreWarnings = nil // The servers of an external store are no part of the cluster.
	reading.Probe(ctx, "", Ping)
	for _, warning := range reading.Health().Warnings {
		if warn.IsOutage(warning) {
			return errors.New(warning.Text)
		}
	}
	return nil
}
