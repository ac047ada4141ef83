package clusterview

import (
	"context"
	"errors"
	"sync"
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
	// A dead host makes each check wait for its timeout, so they run at once, and none waits for long.
	brief := *cfg
	brief.Timing.Request /= 2
	members := make(chan *clusterstate.EmbeddedStore, 1)
	go func() { members <- InspectEmbeddedStore(ctx, &brief, records) }()
	if UsesEmbeddedStore(cfg, records) {
		reading.Store = &clusterstate.EmbeddedStore{} // Check only needs to know the kind of store.
	}
	Checker(cfg, store).Check(ctx, &reading, deniedWrites(ctx, cfg, store, records)...)
	reading.Store = <-members
	own, _ := records.Member(cfg.Node)
	if full := localnode.FullDisk(cfg); full != "" && !own.NoRoom {
		reading.Problems = append(reading.Problems, warn.DiskSpace.Newf("%s", full))
	}
	return reading
}

// InspectAndProbe is like Inspect, but also probes the PostgreSQL servers.
func InspectAndProbe(ctx context.Context, cfg *config.Config, store dcs.Store, records stored.Cluster) clusterstate.Reading {
	probed := NewReading(cfg, records)
	var probing sync.WaitGroup
	probing.Go(func() { probed.Probe(ctx, "", Ping) })
	reading := Inspect(ctx, cfg, store, records)
	probing.Wait()
	if reading.Judge().Code == clusterstate.Accepting { // Otherwise the store's state explains more.
		reading.Probes = probed.Probes
	}
	return reading
}

// Outage returns an error if the cluster accepts no writes, or if a node or store member is down.
func Outage(ctx context.Context, cfg *config.Config, store dcs.Store, records stored.Cluster) error {
	reading := InspectAndProbe(ctx, cfg, store, records)
	reading.StoreWarnings = nil // The servers of an external store are no part of the cluster.
	for _, warning := range reading.Health().Warnings {
		if warn.IsOutage(warning) {
			return errors.New(warning.Text)
		}
	}
	return nil
}
