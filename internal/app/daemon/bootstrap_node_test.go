package daemon

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// readView reads the records of the cluster orders once.
func readView(ctx context.Context, store dcs.Store) (clusterview.View, error) {
	keys, err := record.NewKeys("service", "orders")
	if err != nil {
		return clusterview.View{}, err
	}
	records, err := clusterstate.Read(ctx, store, keys)
	if err != nil {
		return clusterview.View{}, err
	}
	return clusterview.Build("service", "orders", clusterstate.Reading{Cluster: records, At: time.Now()}), nil
}

// runNodeOf runs a node until stop is called or the test ends. It returns once the good function
// returns true for the cluster's records.
func runNodeOf(t *testing.T, cfg *config.Config, store dcs.Store, good func(clusterview.View) bool) (stop func()) {
	t.Helper()
	running, cancelRun := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- Run(running, cfg, Options{Logger: quiet, Version: "test"}) }()
	stop = sync.OnceFunc(func() {
		cancelRun()
		require.NoError(t, <-ended)
	})
	t.Cleanup(stop)
	ctx, cancel := context.WithTimeout(t.Context(), eventTimeout)
	defer cancel()
	news := store.Watch(ctx, "/service/orders/")
	for {
		view, err := readView(ctx, store)
		if err == nil && good(view) {
			return stop
		}
		select {
		case _, open := <-news:
			require.True(t, open, "timed out: %+v", view)
		case err := <-ended:
			ended <- nil
			require.FailNow(t, "the node exited", "%v", err)
		}
	}
}

// startUnmanagedServer starts a PostgreSQL server without pghad.
func startUnmanagedServer(t *testing.T) (server *testbed.PostgresServer, data string) {
	t.Helper()
	server = testbed.StartPostgres(t, nil)
	return server, filepath.Join(filepath.Dir(server.LogFile()), "data")
}

func startedStore(t *testing.T) (endpoint string, store dcs.Store) {
	t.Helper()
	server := testbed.StartEtcd(t)
	store, err := etcd.Open(t.Context(), etcd.Config{Endpoints: server.Endpoints()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return server.Endpoints()[0], store
}

func open(timeline uint32) func(clusterview.View) bool {
	return func(v clusterview.View) bool {
		return v.Term == 1 && v.Gate == "open" && uint32(v.Timeline) == timeline
	}
}

// TestBootstrapFromExistingData verifies that an unmanaged server is adopted once it has been shut
// down, and is left untouched while it is running.
func TestBootstrapFromExistingData(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	testbed.NeedPostgres(t)
	endpoint, store := startedStore(t)
	server, data := startUnmanagedServer(t)
	cfg, _ := nodeConfig(t, endpoint, "PGHAD_POSTGRES_DATA_DIR="+data, "PGHAD_BOOTSTRAP_FROM=existing")
	before := tree(t, filepath.Dir(data))
	err := Run(t.Context(), cfg, Options{Logger: quiet, Version: "test"})
	require.EqualError(t, err, "PGHAD_BOOTSTRAP_FROM: bootstrap_from: existing requires a stopped server, but PostgreSQL is running in "+data+
		"; stop it (in fast mode, not immediate), and disable its systemd unit")
	require.Subset(t, tree(t, filepath.Dir(data)), before)
	require.NoError(t, server.Stop())

	runNodeOf(t, cfg, store, open(1))
	base, err := os.ReadFile(filepath.Join(data, "postgresql.conf"))
	require.NoError(t, err)
	require.Contains(t, string(base), "max_connections = 100", "the server's settings must be preserved")
	require.FileExists(t, filepath.Join(data, "pg_hba.conf.old"))
}

// TestBootstrapFromBackup verifies that a cluster starts on the new timeline of a recovered backup,
// and that other nodes can clone it.
func TestBootstrapFromBackup(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	testbed.NeedPostgres(t)
	endpoint, store := startedStore(t)
	server, data := startUnmanagedServer(t)
	require.NoError(t, server.Stop())
	cfg, dir := nodeConfig(t, endpoint, "PGHAD_BOOTSTRAP_FROM=backup", `PGHAD_BACKUP_COMMAND=["/bin/cp", "-R", "`+data+`/.", "{dir}"]`)
	runNodeOf(t, cfg, store, open(2))
	require.FileExists(t, filepath.Join(dir, "data", "pg_wal", "00000002.history"))

	second, _ := nodeConfig(t, endpoint, "PGHAD_NODE=b", "PGHAD_BOOTSTRAP=false")
	runNodeOf(t, second, store, func(v clusterview.View) bool {
		return v.Quorum != nil && len(v.Quorum.Members) == 1 && v.Quorum.K == 1 && v.Timeline == 2
	})
}
