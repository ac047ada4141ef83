package fleet_test

import (
	"context"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/zk"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	fleetSize = 200
	loadTime  = 10 * time.Second
)

// BenchmarkFleet measures the figures in docs/benchmarks.md. Run it with -benchtime 1x.
func BenchmarkFleet(b *testing.B) {
	c, _ := testbed.StartCluster(b, testbed.ClusterConfig{NoCommitModule: true})
	source, err := c.Client(b.Context())
	require.NoError(b, err)
	kvs, err := source.List(b.Context(), c.Keys().Prefix())
	require.NoError(b, err)
	records := stored.Parse(c.Keys(), kvs)

	b.Run("etcd", func(b *testing.B) {
		measure(b, records, kvs, testbed.StartEtcd(b).Address(), func(address string) dcs.Store { return openEtcd(b, address) })
	})
	b.Run("zookeeper", func(b *testing.B) {
		measure(b, records, kvs, testbed.StartZooKeeper(b).Address(), func(address string) dcs.Store {
			store, err := zk.Open(b.Context(), zk.Config{Servers: []string{address}})
			require.NoError(b, err)
			b.Cleanup(func() { require.NoError(b, store.Close()) })
			return store
		})
	})
}

func measure(b *testing.B, records stored.Cluster, kvs []dcs.KV, address string, open func(address string) dcs.Store) {
	b.Helper()
	writer := open(address)
	writeCopies(b, writer, records.Keys.Prefix(), kvs, fleetSize)
	b.ReportMetric(float64(fleetSize*len(kvs)), "keys")
	server := startMeter(b, address)
	target := admin.Target{Store: open(server.Address()), Namespace: "fleet"}
	timed := func(name string, run func()) {
		start, received := time.Now(), server.received.Load()
		run()
		b.ReportMetric(time.Since(start).Seconds(), name+"-s")
		b.ReportMetric(float64(server.received.Load()-received)/(1<<10), name+"-KiB")
	}
	timed("list", func() {
		names, err := admin.Clusters(b.Context(), target.Store, target.Namespace)
		require.NoError(b, err)
		require.Len(b, names, fleetSize)
	})
	timed("inspect", func() {
		for i := range fleetSize {
			_, _, err := admin.Inspect(b.Context(), admin.Target{Store: target.Store, Namespace: target.Namespace, Cluster: copyName(i)})
			require.NoError(b, err)
		}
	})

	advancePositions(b, writer, records) // It warms up the server.
	cpuOfWriter := advancePositions(b, writer, records)
	heap, goroutines := liveHeap(), runtime.NumGoroutine()
	ctx, cancel := context.WithCancel(b.Context())
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	timed("sync", func() {
		synced := make(chan struct{})
		signal := sync.OnceFunc(func() { close(synced) })
		watching.Go(func() {
			for event := range admin.Watch(ctx, target) {
				if event.Kind == admin.EventSynced {
					signal()
				}
			}
		})
		<-synced
	})
	b.ReportMetric(float64(runtime.NumGoroutine()-goroutines), "goroutines")
	timed("load", func() {
		b.ReportMetric((advancePositions(b, writer, records) - cpuOfWriter).Seconds(), "load-cpu-s")
	})
	b.ReportMetric((liveHeap()-heap)/(1<<20), "heap-MiB")
	b.ReportMetric(float64(server.connections.Load()), "connections")
}

// advancePositions writes the status of every cluster once a second for loadTime, and returns the
// CPU time that the process has used.
func advancePositions(b *testing.B, store dcs.Store, records stored.Cluster) time.Duration {
	b.Helper()
	const writers = 10
	start, before := time.Now(), cpuTime(b)
	var all sync.WaitGroup
	for first := range writers {
		all.Go(func() {
			status := records.Status.Value
			for n := first; n < fleetSize*int(loadTime.Seconds()); n += writers {
				_ = timectx.Pause(b.Context(), time.Until(start.Add(time.Duration(n)*time.Second/fleetSize))) // Put reports a cancellation.
				status.Flushed++
				if _, err := dcs.Put(b.Context(), store, "/fleet/"+copyName(n%fleetSize)+"/status", stored.Encode(status)); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	return cpuTime(b) - before
}

func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func liveHeap() float64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}
