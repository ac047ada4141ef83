package clusterview

import (
	"context"
	"errors"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
)

// NewReading combines the records with the current time and the settings that are needed to
// determine whether the cluster accepts writes.
func NewReading(cfg *config.Config, records stored.Cluster) clusterstate.Reading {
	if set, err := config.DecodeRecord(records.Config.Value); err == nil {
		if merged, err := cfg.WithRecord(set); err == nil {
			cfg = merged
		}
	}
	return clusterstate.Reading{Cluster: records, At: time.Now(), MaxLag: uint64(max(cfg.MaximumLagOnFailover, 0))}
}

// Inspect is like NewReading, but also checks the store's servers and the local disks.
func Inspect(ctx context.Context, cfg *config.Config, store dcs.Store, records stored.Cluster) clusterstate.Reading {
	reading := NewReading(cfg, records)
	reading.Store = inspectMembers(ctx, cfg, store, records)
	reading.Abandoned = IsAbandoned(ctx, cfg, store)
	embedded := reading.Store != nil
	reported, _ := StoreWarnings(ctx, cfg, store, embedded) // The command's other requests report the error.
	reading.StoreWarnings = WithoutRepeatedRefusal(append(reported, deniedWrites(ctx, cfg, store, records)...))
	reading.Problems = StoreProblems(reading.StoreWarnings, embedded)
	own, _ := records.Member(cfg.Node)
	if full := localnode.FullDisk(cfg); full != "" && !own.NoRoom {
		reading.Problems = append(reading.Problems, warn.DiskSpace.Newf("%s", full))
	}
	return reading
}

// IsAbandoned returns the value of clusterstate.Reading.Abandoned. Only a store whose sessions are
// expired by its clients can be in that state.
func IsAbandoned(ctx context.Context, cfg *config.Config, store dcs.Store) bool {
	checker, ok := store.(interface {
		Abandoned(ctx context.Context) (bool, error)
	})
	if !ok {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*cfg.Timing.TTL)
	defer cancel()
	abandoned, err := checker.Abandoned(ctx)
	return abandoned || err != nil // An error is no evidence that the records are current.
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
