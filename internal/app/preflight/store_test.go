package preflight

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// openStore opens the configured store for the duration of the test.
func openStore(t *testing.T, cfg *config.Config) dcs.Store {
	t.Helper()
	store, err := stores.Open(t.Context(), cfg, quiet)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return store
}

// probeStore runs the store checks of a starting node.
func probeStore(t *testing.T, cfg *config.Config) (warnings []config.Problem, storeErr string, err error) {
	t.Helper()
	stored, err := checkStore(t.Context(), cfg, openStore(t, cfg), true)
	if stored.err != nil {
		storeErr = stored.err.Error()
	}
	return stored.warnings, storeErr, err
}

// longTimeouts appends a timing to env whose request timeout does not expire on a busy host.
func longTimeouts(env ...string) []string {
	return append(env, "PGHAD_TIMING_TTL=1m", "PGHAD_TIMING_RENEW=20s", "PGHAD_TIMING_REQUEST=20s", "PGHAD_TIMING_ELECTION_TIMEOUT=1m")
}

// TestUnusableStore verifies that each connection problem produces a one-line, actionable message.
func TestUnusableStore(t *testing.T) {
	t.Parallel()
	zookeeper := testbed.StartZooKeeper(t)
	etcd := testbed.StartEtcd(t)
	enableAuth(t, etcd)
	at := func(s *testbed.ZooKeeperServer) []string {
		return []string{"PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS=" + s.Address()}
	}
	user := func(name, password string) []string {
		return []string{"PGHAD_DCS_USERNAME=" + name, "PGHAD_DCS_PASSWORD=" + password}
	}
	right := load(t, t.TempDir(), longTimeouts(append(append(at(zookeeper), user("pghad", "secret")...), "PGHAD_DCS_CHROOT=/ours")...)...)
	warnings, storeErr, err := probeStore(t, right)
	require.NoError(t, err)
	require.Empty(t, storeErr)
	require.Empty(t, warnings)

	tests := []struct {
		name     string
		env      []string
		want     string // a regular expression
		timesOut bool   // the client keeps reconnecting until the request times out
	}{
		{"etcd not running", nil, "connect: connection refused", true},
		{"etcd with a wrong password", append(user("root", "wrong"), "PGHAD_DCS_ENDPOINTS="+etcd.Endpoints()[0]), "check the user name", false},
		{"etcd without a user", []string{"PGHAD_DCS_ENDPOINTS=" + etcd.Endpoints()[0]}, "configure a user name and password", false},
		{"ZooKeeper not running", []string{"PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS=127.0.0.1:1"}, "connect: connection refused", true},
		{
			"ZooKeeper with a wrong password", append(append(at(zookeeper), user("pghad", "wrong")...), "PGHAD_DCS_CHROOT=/ours"),
			"check the user name, the password and the ACLs", false,
		},
		{"ZooKeeper without a user", append(at(zookeeper), "PGHAD_DCS_CHROOT=/ours"), "check the user name", false},
		{"etcd in place of ZooKeeper", []string{"PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS=" + etcd.Address()}, "not connected to ZooKeeper", true},
		{ // ZooKeeper closes the connection, which the client notices in a read or a write
			"ZooKeeper in place of etcd",
			[]string{"PGHAD_DCS_ENDPOINTS=http://" + zookeeper.Address()},
			"server preface|broken pipe|connection reset|closed network connection", true,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			env := longTimeouts(tt.env...)
			if tt.timesOut {
				env = slices.Concat(tt.env, []string{"PGHAD_TIMING_REQUEST=3s"})
			}
			_, storeErr, err := probeStore(t, load(t, t.TempDir(), env...))
			require.NoError(t, err, "the node retries, so this is not fatal")
			require.Regexp(t, tt.want, storeErr)
			require.NotContains(t, storeErr, "\n")
			require.NotContains(t, storeErr, "wrong", "the message must not contain the password")
		})
	}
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

// TestSessionTTLLimits verifies that timing.ttl is compared with ZooKeeper's session limits before
// anything is written.
func TestSessionTTLLimits(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	short := testbed.StartZooKeeper(t, "maxSessionTimeout=50000")
	long := testbed.StartZooKeeper(t, "minSessionTimeout=120000")
	env := func(s *testbed.ZooKeeperServer) []string {
		return longTimeouts("PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS="+s.Address())
	}
	_, _, err := probeStore(t, load(t, t.TempDir(), env(short)...))
	require.EqualError(t, err, "PGHAD_TIMING_TTL: timing.ttl: rejected by the store: session ttl 1m0s is too long: the ensemble grants at most 50s "+
		"(maxSessionTimeout); lower it, or raise the limit on every store server")
	warnings, storeErr, err := probeStore(t, load(t, t.TempDir(), env(long)...))
	require.NoError(t, err)
	require.Empty(t, storeErr)
	require.Len(t, warnings, 1)
	require.Equal(t, "PGHAD_TIMING_TTL: timing.ttl: 1m0s is below the store's minimum of 2m0s, "+
		"so the locks of a failed node expire later than configured; raise it, or lower the store's minimum", warnings[0].String())
}

// TestZooKeeperAsConfigured verifies that mutual TLS, the user, the chroot and the ACL from the
// configuration take effect.
func TestZooKeeperAsConfigured(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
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
	}
	cfg := load(t, t.TempDir(), longTimeouts(env...)...)
	store := openStore(t, cfg)
	_, err = dcs.Put(t.Context(), store, "/service/orders/leader", []byte("a"))
	require.NoError(t, err)

	anonymous := openStore(t, load(t, t.TempDir(), "PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS="+server.Address(), "PGHAD_DCS_CHROOT=/ours"))
	kv, err := anonymous.Get(t.Context(), "/service/orders/leader")
	require.NoError(t, err, "anyone may read")
	require.Equal(t, "a", string(kv.Value))
	_, err = dcs.Put(t.Context(), anonymous, "/service/orders/leader", []byte("b"))
	require.ErrorIs(t, err, dcs.ErrUnavailable)

	_, storeErr, err := probeStore(t, load(t, t.TempDir(), append(env, "PGHAD_DCS_TLS_SERVER_NAME=other.test", "PGHAD_TIMING_REQUEST=3s")...))
	require.NoError(t, err)
	require.Contains(t, storeErr, "other.test")
	require.Equal(t, 0, strings.Count(storeErr, "\n"))
}

// TestStoreClientRejectsConfiguration covers an error that only the store's client library detects.
func TestStoreClientRejectsConfiguration(t *testing.T) {
	t.Parallel()
	cfg := load(t, t.TempDir(), "PGHAD_DCS_TYPE=zookeeper", "PGHAD_DCS_ENDPOINTS=127.0.0.1:1", "PGHAD_DCS_CHROOT=/\U0001f600")
	_, err := stores.Open(t.Context(), cfg, quiet)
	require.EqualError(t, err, "dcs: chroot \"/\U0001f600\" has a character at byte 1 that ZooKeeper does not allow in a path")
}

// TestCheckOthers verifies the warnings about a duplicate node name and mismatched TTLs.
func TestCheckOthers(t *testing.T) {
	t.Parallel()
	cfg := load(t, t.TempDir())
	cluster := memory.New(memory.Config{})
	t.Cleanup(cluster.Close)
	store := cluster.Client("test")
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	require.NoError(t, err)
	write := func(node string, member stored.Member) {
		member.Format = stored.Format
		_, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: keys.Member(node), Value: stored.Encode(member)}}})
		require.NoError(t, err)
	}
	write(cfg.Node, stored.Member{Place: statedir.Place(cfg), TTL: record.Duration(time.Hour)})
	write("other", stored.Member{Place: "db2:/var/lib/pghad", TTL: record.Duration(cfg.Timing.TTL)})
	write("older", stored.Member{})
	read := func() stored.Cluster {
		now, err := stores.ReadRecords(t.Context(), cfg, store)
		require.NoError(t, err)
		return now
	}
	require.Empty(t, checkOthers(cfg, read()))

	write(cfg.Node, stored.Member{Place: "db7:/var/lib/pghad"})
	write("other", stored.Member{TTL: record.Duration(time.Minute)})
	warnings := checkOthers(cfg, read())
	require.Len(t, warnings, 2)
	require.Contains(t, warnings[0].String()+warnings[1].String(), "already running on db7:/var/lib/pghad")
	require.Contains(t, warnings[0].String()+warnings[1].String(), "1m0s on other")
}

func TestRevokedNodeFailsTheCheck(t *testing.T) {
	t.Parallel()
	cfg := load(t, t.TempDir())
	cfg.DCS.Type = config.StoreEmbedded
	_, err := describeStoreFailure(cfg, dcs.ErrUnavailable)
	require.NoError(t, err, "the embedded etcd may not have been started yet")
	_, err = describeStoreFailure(cfg, fmt.Errorf("%w: %s", dcs.ErrUnavailable, certs.ErrRevoked.Error()))
	require.ErrorIs(t, err, ErrStoreUnavailable)
}
