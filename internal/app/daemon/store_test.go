package daemon

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/testlog"
)

// openStore opens the configured store for the duration of the test.
func openStore(t *testing.T, cfg *config.Config) dcs.Store {
	t.Helper()
	store, err := stores.Open(t.Context(), cfg, quiet)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return store
}

// longTimeouts appends a timing to env whose request timeout does not expire on a busy host.
func longTimeouts(env ...string) []string {
	return append(env, "PGHAD_TIMING_TTL=1m", "PGHAD_TIMING_RENEW=20s", "PGHAD_TIMING_REQUEST=20s", "PGHAD_TIMING_ELECTION_TIMEOUT=1m")
}

// addReadOnlyUser creates a cluster record and a read-only etcd user named pghad.
func addReadOnlyUser(t *testing.T, server *testbed.EtcdServer) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: server.Endpoints(), DialTimeout: time.Minute})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	_, err = client.Put(t.Context(), "/service/orders/initialize", "7301234567890123456")
	require.NoError(t, err)
	_, err = client.RoleAdd(t.Context(), "nodes")
	require.NoError(t, err)
	grant(t, client, clientv3.PermRead)
	_, err = client.UserAdd(t.Context(), "pghad", "secret")
	require.NoError(t, err)
	_, err = client.UserGrantRole(t.Context(), "pghad", "nodes")
	require.NoError(t, err)
	return client
}

func grant(t *testing.T, client *clientv3.Client, what authpb.Permission_Type) {
	t.Helper()
	_, err := client.RoleGrantPermission(t.Context(), "nodes", "/service/", clientv3.GetPrefixRangeEnd("/service/"), clientv3.PermissionType(what))
	require.NoError(t, err)
}

// TestStoreThatRefusesWrites verifies that Check detects a read-only user, and that a node does not
// log the store as available until it can write.
func TestStoreThatRefusesWrites(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	etcd := testbed.StartEtcd(t)
	client := addReadOnlyUser(t, etcd)
	env := longTimeouts("PGHAD_DCS_USERNAME=pghad", "PGHAD_DCS_PASSWORD=secret", "PGHAD_BOOTSTRAP=false")
	cfg, _ := nodeConfig(t, etcd.Endpoints()[0], env...)
	_, err := preflight.Check(t.Context(), cfg, quiet)
	require.NoError(t, err, "authentication is off")
	cached, err := client.Get(t.Context(), "/service/orders/", clientv3.WithPrefix())
	require.NoError(t, err)
	require.Len(t, cached.Kvs, 1, "the probe key must be deleted")

	enableAuth(t, etcd)
	warnings, err := preflight.Check(t.Context(), cfg, quiet)
	require.ErrorIs(t, err, preflight.ErrStoreUnavailable)
	refused := warnings[len(warnings)-1].String()
	require.Contains(t, refused, "denied access to this node: ")
	require.Contains(t, refused, "grant the user read and write access")

	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	require.NoError(t, err)
	here := stored.Cluster{Keys: keys, Members: []stored.Host{{Name: cfg.Node}}}
	reader := openStore(t, cfg)
	inspect := func() []string {
		return codesOf(clusterview.Inspect(t.Context(), cfg, reader, here).StoreWarnings)
	}
	require.NotContains(t, inspect(), "store_read_only", "these may not be the agent's credentials")
	here.Members[0].Value.Place = statedir.Place(cfg)
	require.Contains(t, inspect(), "store_read_only")

	var log testlog.Buffer
	running, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- Run(running, cfg, Options{Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})), Version: "test"})
	}()
	logged := func(text string) func() bool { return func() bool { return strings.Contains(log.String(), text) } }
	require.Eventually(t, logged("store denied access to this node"), eventTimeout, 10*time.Millisecond)
	tried := func() bool { return strings.Count(log.String(), "could not publish the member record") > 3 }
	require.Eventually(t, tried, eventTimeout, 10*time.Millisecond, "the node can read and keeps retrying")
	require.NotContains(t, log.String(), "store is available again")
	admin, err := clientv3.New(clientv3.Config{Endpoints: etcd.Endpoints(), DialTimeout: time.Minute, Username: "root", Password: "secret"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, admin.Close()) })
	grant(t, admin, clientv3.PermReadWrite)
	require.Eventually(t, logged("store is available again"), eventTimeout, 10*time.Millisecond)
	require.NotContains(t, inspect(), "store_read_only")
	stop()
	require.NoError(t, <-ended)
}

// enableAuth turns on authentication in etcd.
func enableAuth(t *testing.T, server *testbed.EtcdServer) {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: server.Endpoints(), DialTimeout: time.Minute})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	_, err = client.UserAdd(t.Context(), "root", "secret")
	require.NoError(t, err)
	_, err = client.UserGrantRole(t.Context(), "root", "root")
	require.NoError(t, err)
	_, err = client.AuthEnable(t.Context())
	require.NoError(t, err)
}
