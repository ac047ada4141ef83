package daemon

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/testbed"
	"github.com/pghad/pghad/internal/testlog"
)

// openStore opens the store that a configuration names.
func openStore(t *testing.T, cfg *config.Config) dcs.Store {
	t.Helper()
	store, err := OpenStore(t.Context(), cfg, quiet)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return store
}

// look looks at the store as a node does that starts.
func look(t *testing.T, cfg *config.Config) (remarks []config.Problem, storeErr string, err error) {
	t.Helper()
	seen, err := checkStore(t.Context(), cfg, address{host: "127.0.0.1"}, openStore(t, cfg), true)
	return seen.remarks, seen.err, err
}

// patient are requests that outlast a loaded machine.
const patient = "PGHAD_TIMING_REQUEST=3s"

// TestStoreThatCannotBeUsed: one sentence says what is wrong, of a kind that a
// person can act on.
func TestStoreThatCannotBeUsed(t *testing.T) {
	t.Parallel()
	zookeeper := testbed.StartZooKeeper(t)
	etcd := testbed.StartEtcd(t)
	protect(t, etcd)
	at := func(s *testbed.ZooKeeperServer) []string {
		return []string{"PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS=" + s.Address()}
	}
	user := func(name, password string) []string {
		return []string{"PGHAD_DCS_USERNAME=" + name, "PGHAD_DCS_PASSWORD=" + password}
	}
	right := load(t, t.TempDir(), append(append(at(zookeeper), user("pghad", "secret")...), "PGHAD_DCS_CHROOT=/ours", patient)...)
	remarks, storeErr, err := look(t, right)
	require.NoError(t, err)
	require.Empty(t, storeErr)
	require.Empty(t, remarks)

	tests := []struct {
		name string
		env  []string
		want string
	}{
		{"etcd that nobody runs", nil, "connect: connection refused"},
		{"etcd with a wrong password", append(user("root", "wrong"), "PGHAD_DCS_ENDPOINTS="+etcd.Endpoints()[0]), "check the user name"},
		{"etcd without a user", []string{"PGHAD_DCS_ENDPOINTS=" + etcd.Endpoints()[0]}, "configure a user name and password"},
		{"ZooKeeper that nobody runs", []string{"PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS=127.0.0.1:1"}, "connect: connection refused"},
		{
			"ZooKeeper with a wrong password", append(append(at(zookeeper), user("pghad", "wrong")...), "PGHAD_DCS_CHROOT=/ours"),
			"check the user name, the password and the ACLs",
		},
		{"ZooKeeper without a user", append(at(zookeeper), "PGHAD_DCS_CHROOT=/ours"), "check the user name"},
		{"etcd in place of ZooKeeper", []string{"PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS=" + etcd.Address()}, "not connected to ZooKeeper"},
		{"ZooKeeper in place of etcd", []string{"PGHAD_DCS_ENDPOINTS=http://" + zookeeper.Address()}, "error reading server preface"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			_, storeErr, err := look(t, load(t, t.TempDir(), append(tt.env, patient)...))
			require.NoError(t, err, "it is tried again")
			require.Contains(t, storeErr, tt.want)
			require.NotContains(t, storeErr, "\n")
			require.NotContains(t, storeErr, "wrong", "the password")
		})
	}
}

// reader gives etcd a user pghad that may only read, and a cluster.
func reader(t *testing.T, server *testbed.EtcdServer) *clientv3.Client {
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

// TestStoreThatRefusesWrites: a user that may only read is found by a check, and the log of
// a node does not say that the store is reached before the node may write.
func TestStoreThatRefusesWrites(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	etcd := testbed.StartEtcd(t)
	client := reader(t, etcd)
	env := []string{"PGHAD_DCS_USERNAME=pghad", "PGHAD_DCS_PASSWORD=secret", "PGHAD_BOOTSTRAP=false", patient}
	cfg, _ := nodeConfig(t, etcd.Endpoints()[0], env...)
	_, err := Check(t.Context(), cfg, quiet)
	require.NoError(t, err, "authentication is off")
	kept, err := client.Get(t.Context(), "/service/orders/", clientv3.WithPrefix())
	require.NoError(t, err)
	require.Len(t, kept.Kvs, 1, "what is written for a moment goes")

	protect(t, etcd)
	remarks, err := Check(t.Context(), cfg, quiet)
	require.ErrorIs(t, err, ErrStoreAway)
	refused := remarks[len(remarks)-1].String()
	require.Contains(t, refused, "refuses this node: ")
	require.Contains(t, refused, "grant the user read and write access")

	var log testlog.Buffer
	running, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- Run(running, cfg, Options{Logger: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})), Version: "test"})
	}()
	says := func(text string) func() bool { return func() bool { return strings.Contains(log.String(), text) } }
	require.Eventually(t, says("store refuses this node"), patience, 10*time.Millisecond)
	tried := func() bool { return strings.Count(log.String(), "own record not published") > 3 }
	require.Eventually(t, tried, patience, 10*time.Millisecond, "it reads, and goes on")
	require.NotContains(t, log.String(), "store is reached again")
	admin, err := clientv3.New(clientv3.Config{Endpoints: etcd.Endpoints(), DialTimeout: time.Minute, Username: "root", Password: "secret"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, admin.Close()) })
	grant(t, admin, clientv3.PermReadWrite)
	require.Eventually(t, says("store is reached again"), patience, 10*time.Millisecond)
	stop()
	require.NoError(t, <-ended)
}

// protect makes etcd demand a login.
func protect(t *testing.T, server *testbed.EtcdServer) {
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

// TestSessionThatTheStoreDoesNotGrant: ZooKeeper's limits are compared with the
// configured time while nothing has been written.
func TestSessionThatTheStoreDoesNotGrant(t *testing.T) {
	t.Parallel()
	short := testbed.StartZooKeeper(t, "maxSessionTimeout=8000")
	long := testbed.StartZooKeeper(t, "minSessionTimeout=20000")
	env := func(s *testbed.ZooKeeperServer) []string {
		return []string{"PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS=" + s.Address(), "PGHAD_TIMING_TTL=10s", patient}
	}
	_, _, err := look(t, load(t, t.TempDir(), env(short)...))
	require.EqualError(t, err, "PGHAD_TIMING_TTL: timing.ttl: the store refuses it: session ttl 10s is too long: the ensemble grants at most 8s "+
		"(maxSessionTimeout); lower it, or raise the limit on every server")
	remarks, storeErr, err := look(t, load(t, t.TempDir(), env(long)...))
	require.NoError(t, err)
	require.Empty(t, storeErr)
	require.Len(t, remarks, 1)
	require.Equal(t, "PGHAD_TIMING_TTL: timing.ttl: 10s is less than the store grants at least, 20s: "+
		"the locks of a silent node end after that; write that, or lower the store's limit", remarks[0].String())
}

// TestZooKeeperAsConfigured: TLS with certificates on both sides, user, chroot and
// ACL all take the way from the configuration to the servers.
func TestZooKeeperAsConfigured(t *testing.T) {
	t.Parallel()
	files, err := testbed.NewCertificate(t.TempDir())
	require.NoError(t, err)
	server := testbed.StartZooKeeper(t,
		"secureClientPort=${secure}",
		"serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
		"ssl.keyStore.location="+files.Both, "ssl.trustStore.location="+files.CA,
		"ssl.clientAuth=need",
	)
	env := []string{
		"PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS=" + server.SecureAddress(), "PGHAD_DCS_CHROOT=/ours",
		"PGHAD_DCS_USERNAME=pghad", "PGHAD_DCS_PASSWORD=secret", "PGHAD_DCS_ACL=auth::cdrwa,world:anyone:r",
		"PGHAD_DCS_TLS_CA_FILE=" + files.CA, "PGHAD_DCS_TLS_CERT_FILE=" + files.Cert, "PGHAD_DCS_TLS_KEY_FILE=" + files.Key,
		patient,
	}
	cfg := load(t, t.TempDir(), env...)
	store := openStore(t, cfg)
	_, err = dcs.Put(t.Context(), store, "/service/orders/leader", []byte("a"))
	require.NoError(t, err)

	stranger := openStore(t, load(t, t.TempDir(), "PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS="+server.Address(), "PGHAD_DCS_CHROOT=/ours"))
	kv, err := stranger.Get(t.Context(), "/service/orders/leader")
	require.NoError(t, err, "anyone may read")
	require.Equal(t, "a", string(kv.Value))
	_, err = dcs.Put(t.Context(), stranger, "/service/orders/leader", []byte("b"))
	require.ErrorIs(t, err, dcs.ErrUnavailable)

	_, storeErr, err := look(t, load(t, t.TempDir(), append(env, "PGHAD_DCS_TLS_SERVER_NAME=other.test")...))
	require.NoError(t, err)
	require.Contains(t, storeErr, "other.test")
	require.Equal(t, 0, strings.Count(storeErr, "\n"))
}

// TestCertificateIsReadAnew: for each connection; and the last one serves while the
// files do not fit each other.
func TestCertificateIsReadAnew(t *testing.T) {
	t.Parallel()
	files, err := testbed.NewCertificate(t.TempDir())
	require.NoError(t, err)
	security, err := tlsConfig(load(t, t.TempDir(), "PGHAD_DCS_ENDPOINTS=https://127.0.0.1:1",
		"PGHAD_DCS_TLS_CERT_FILE="+files.Cert, "PGHAD_DCS_TLS_KEY_FILE="+files.Key))
	require.NoError(t, err)
	shown := func() []byte {
		pair, err := security.GetClientCertificate(nil)
		require.NoError(t, err)
		return pair.Certificate[0]
	}
	first := shown()
	others, err := testbed.NewCertificate(t.TempDir())
	require.NoError(t, err)
	require.NoError(t, os.Rename(others.Cert, files.Cert))
	require.Equal(t, first, shown(), "the key is still the old one")
	require.NoError(t, os.Rename(others.Key, files.Key))
	require.NotEqual(t, first, shown())

	_, err = tlsConfig(load(t, t.TempDir(), "PGHAD_DCS_ENDPOINTS=https://127.0.0.1:1",
		"PGHAD_DCS_TLS_CERT_FILE="+files.Cert, "PGHAD_DCS_TLS_KEY_FILE="+files.CA))
	require.ErrorContains(t, err, "PGHAD_DCS_TLS_CERT_FILE: dcs.tls.cert_file: tls: ")
	require.ErrorContains(t, err, "must hold a certificate and its key in PEM form")
}

// TestStoreOfAConfigurationThatIsRefused: what only the client of the store finds.
func TestStoreOfAConfigurationThatIsRefused(t *testing.T) {
	t.Parallel()
	cfg := load(t, t.TempDir(), "PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS=127.0.0.1:1", "PGHAD_DCS_CHROOT=/\U0001f600")
	_, err := OpenStore(t.Context(), cfg, quiet)
	require.EqualError(t, err, "dcs: chroot \"/\U0001f600\" has a character at byte 1 that ZooKeeper does not allow in a path")
}
