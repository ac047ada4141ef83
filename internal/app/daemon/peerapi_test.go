package daemon

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

// eventTimeout limits waits for events. A healthy run needs only seconds.
const eventTimeout = time.Minute

var quiet = slog.New(slog.DiscardHandler)

func openTestAPI(t *testing.T, host string, env ...string) *peerAPI {
	t.Helper()
	l, err := openPeerAPI(t.Context(), load(t, t.TempDir(), env...), host, quiet)
	require.NoError(t, err)
	t.Cleanup(l.close)
	return l
}

// follower is a fake node that grants every request to promise not to vote.
type follower struct{}

func (follower) Promise(_ context.Context, ask ha.PromiseRequest) (ha.Promise, error) {
	return ha.Promise{Given: true, Member: ask.Member}, nil
}

func (follower) Status() ha.NodeStatus { return ha.NodeStatus{Name: "a"} }

func promiseRequest() ha.PromiseRequest {
	return ha.PromiseRequest{
		Cluster: "/service/orders/", Term: 1, Nonce: "n", For: time.Second,
		Primary: quorum.Member{Node: "b", Incarnation: "1"}, Member: quorum.Member{Node: "a", Incarnation: "1"},
	}
}

// TestAPIWithoutConfiguration verifies that without an api section, any number of nodes on one host
// can reach each other, and that the API is disabled for an external address.
func TestAPIWithoutConfiguration(t *testing.T) {
	t.Parallel()
	a, b := openTestAPI(t, "127.0.0.1"), openTestAPI(t, "127.0.0.1")
	require.Regexp(t, `^http://127\.0\.0\.1:[1-9]\d*$`, a.address())
	require.NotEqual(t, a.address(), b.address())
	require.NoError(t, a.serve(follower{}))
	promise, err := b.AskPromise(t.Context(), ha.Peer{Name: "a", APIURL: a.address()}, promiseRequest())
	require.NoError(t, err)
	require.True(t, promise.Given)

	none := openTestAPI(t, "10.0.0.11")
	require.Nil(t, none)
	require.Empty(t, none.address())
	require.Nil(t, none.forNode(), "must be a nil interface, not a typed nil")
	require.NoError(t, none.serve(follower{}))
}

// TestAPIWithPassword verifies that nodes accept each other's requests only with the same password.
func TestAPIWithPassword(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "password")
	require.NoError(t, os.WriteFile(file, []byte("hunter2\n"), 0o600))
	a := openTestAPI(t, "127.0.0.1", "PGHAD_API_LISTEN=0.0.0.0:0", "PGHAD_API_USERNAME=pghad", "PGHAD_API_PASSWORD_FILE="+file)
	require.Regexp(t, `^http://127\.0\.0\.1:[1-9]\d*$`, a.address(), "the wildcard address must not be advertised")
	require.NoError(t, a.serve(follower{}))
	ask := func(password string) error {
		b := openTestAPI(t, "127.0.0.1", "PGHAD_API_LISTEN=127.0.0.1:0", "PGHAD_API_USERNAME=pghad", "PGHAD_API_PASSWORD="+password)
		_, err := b.AskPromise(t.Context(), ha.Peer{Name: "a", APIURL: a.address()}, promiseRequest())
		return err
	}
	require.NoError(t, ask("hunter2"))
	require.ErrorContains(t, ask("hunter3"), "status 401")
}

func TestAPIConfigurationErrors(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, taken.Close()) })
	dir := t.TempDir()
	junk := filepath.Join(dir, "junk")
	require.NoError(t, os.WriteFile(junk, []byte("junk"), 0o600))
	tests := []struct {
		name, host string
		env        []string
		want       string
	}{
		{
			"port in use", "127.0.0.1",
			[]string{"PGHAD_API_LISTEN=" + taken.Addr().String()},
			"PGHAD_API_LISTEN: api.listen: " + taken.Addr().String() + " is already in use; stop the program that uses it, or choose another port",
		},
		{
			"address of another host", "127.0.0.1",
			[]string{"PGHAD_API_LISTEN=192.0.2.1:8008", "PGHAD_API_USERNAME=u", "PGHAD_API_PASSWORD=x"},
			"PGHAD_API_LISTEN: api.listen: 192.0.2.1:8008 is not an address of this host; use a local address",
		},
		{
			"no authentication", "0.0.0.0", // detected only here, because postgres.listen is not set
			[]string{"PGHAD_API_ADVERTISE=db1:1"},
			"api.listen: " + config.OpenAPISentence("0.0.0.0:8008"),
		},
		{
			"no certificate", "127.0.0.1",
			[]string{"PGHAD_API_TLS_CERT_FILE=/nowhere", "PGHAD_API_TLS_KEY_FILE=/nowhere"},
			"PGHAD_API_TLS_CERT_FILE: api.tls.cert_file: open /nowhere: no such file or directory; " +
				"cert_file and key_file must contain a PEM certificate and its key, and be readable by the user that runs pghad",
		},
		{
			"junk", "127.0.0.1",
			[]string{"PGHAD_API_TLS_CERT_FILE=" + junk, "PGHAD_API_TLS_KEY_FILE=" + junk},
			"PGHAD_API_TLS_CERT_FILE: api.tls.cert_file: " + junk + " and " + junk + ": tls: failed to find any PEM data in certificate input; " +
				"cert_file and key_file must contain a PEM certificate and its key, and be readable by the user that runs pghad",
		},
		{
			"no key", "127.0.0.1",
			[]string{"PGHAD_API_TLS_CERT_FILE=" + junk, "PGHAD_API_TLS_KEY_FILE=/nowhere"},
			"PGHAD_API_TLS_KEY_FILE: api.tls.key_file: open /nowhere: no such file or directory; " +
				"cert_file and key_file must contain a PEM certificate and its key, and be readable by the user that runs pghad",
		},
		{
			"no CA file", "127.0.0.1",
			[]string{"PGHAD_API_TLS_CERT_FILE=" + junk, "PGHAD_API_TLS_KEY_FILE=" + junk, "PGHAD_API_TLS_CA_FILE=/nowhere"},
			"PGHAD_API_TLS_CA_FILE: api.tls.ca_file: open /nowhere: no such file or directory; specify a readable file of PEM certificates",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			_, err := openPeerAPI(t.Context(), load(t, dir, tt.env...), tt.host, quiet)
			require.EqualError(t, err, tt.want)
			var problem *config.Error
			require.ErrorAs(t, err, &problem)
		})
	}
}

// nodeConfig returns the configuration of a node with its own directory and port.
func nodeConfig(t *testing.T, endpoint string, env ...string) (cfg *config.Config, dir string) {
	t.Helper()
	testbed.ProvideModule(t)
	ports, err := testbed.FreePorts(1)
	require.NoError(t, err)
	dir = testbed.Dir(t)
	return load(t, dir, append([]string{
		"PGHAD_DCS_ENDPOINTS=" + endpoint, "PGHAD_BOOTSTRAP=true", "PGHAD_SINGLE_NODE=true",
		"PGHAD_POSTGRES_LISTEN=127.0.0.1", fmt.Sprintf("PGHAD_POSTGRES_PORT=%d", ports[0]),
	}, env...)...), dir
}

// tree lists a directory recursively.
func tree(t *testing.T, dir string) []string {
	t.Helper()
	var paths []string
	require.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		paths = append(paths, path)
		return err
	}))
	return paths
}

// TestAPIPortInUse verifies that Run and Check detect an occupied API port before they change
// anything.
func TestAPIPortInUse(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, taken.Close()) })
	cfg, dir := nodeConfig(t, "http://127.0.0.1:1", "PGHAD_API_LISTEN="+taken.Addr().String(), "PGHAD_TIMING_REQUEST=200ms")
	before := tree(t, dir)
	for _, run := range []func() error{
		func() error { return Run(t.Context(), cfg, Options{Logger: quiet, Version: "test"}) },
		func() error { _, err := preflight.Check(t.Context(), cfg, quiet); return err },
	} {
		err := run()
		require.EqualError(t, err, "PGHAD_API_LISTEN: api.listen: "+taken.Addr().String()+" is already in use; stop the program that uses it, or choose another port")
		var problem *config.Error
		require.ErrorAs(t, err, &problem)
		require.Equal(t, before, tree(t, dir))
	}
}

func TestCheck(t *testing.T) {
	t.Parallel()
	cfg, dir := nodeConfig(t, "http://127.0.0.1:1", "PGHAD_TIMING_REQUEST=200ms", "PGHAD_GUARD_USE=never")
	before := tree(t, dir)
	warnings, err := preflight.Check(t.Context(), cfg, quiet)
	require.ErrorIs(t, err, preflight.ErrStoreUnavailable)
	require.Len(t, warnings, 2)
	require.Contains(t, warnings[0].String(), "guard.use: PostgreSQL runs without a guard")
	require.Equal(t, before, tree(t, dir))
}

// TestNodeServesAPI verifies that a running node publishes its API address, serves requests there,
// and releases the port when it stops.
func TestNodeServesAPI(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	server := testbed.StartEtcd(t)
	store, err := etcd.Open(t.Context(), etcd.Config{Endpoints: server.Endpoints()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	cfg, _ := nodeConfig(t, server.Endpoints()[0], "PGHAD_API_LISTEN=127.0.0.1:0", "PGHAD_API_USERNAME=pghad", "PGHAD_API_PASSWORD=hunter2")

	running, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- Run(running, cfg, Options{Logger: quiet, Version: "test"}) }()
	member := awaitPublished(t, store, ended)
	require.Regexp(t, `^http://127\.0\.0\.1:[1-9]\d*$`, member.APIURL)

	credentials, err := api.OpenCredentials(api.CredentialsConfig{Username: "pghad", Password: "hunter2"})
	require.NoError(t, err)
	t.Cleanup(credentials.Close)
	client := api.NewClient(api.ClientConfig{Credentials: credentials})
	t.Cleanup(client.Close)
	peer := ha.Peer{Name: "a", APIURL: member.APIURL}
	ask := promiseRequest()
	promise, err := client.AskPromise(t.Context(), peer, ask)
	require.False(t, err == nil && promise.Given, "the node is not a replica of that primary")
	require.NotContains(t, fmt.Sprint(err), "no answer", "the request must reach the node")
	ask.Cluster = "/service/invoices/"
	_, err = client.AskPromise(t.Context(), peer, ask)
	require.ErrorContains(t, err, `status 503: "could not process promise request: promise: this node belongs to cluster /service/orders/`)

	stop()
	require.NoError(t, <-ended)
	require.Eventually(t, func() bool { // a process that is being started holds a copy of the socket
		conn, err := net.Dial("tcp", strings.TrimPrefix(member.APIURL, "http://"))
		return err != nil || conn.Close() != nil
	}, time.Minute, 10*time.Millisecond)
}

// awaitPublished waits for the node to publish its member record.
func awaitPublished(t *testing.T, store dcs.Store, ended <-chan error) stored.Member {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), eventTimeout)
	defer cancel()
	news := store.Watch(ctx, "/service/orders/members/")
	for {
		kv, err := store.Get(ctx, "/service/orders/members/a")
		if err == nil {
			var member stored.Member
			require.NoError(t, json.Unmarshal(kv.Value, &member))
			return member
		}
		require.ErrorIs(t, err, dcs.ErrNotFound)
		select {
		case _, open := <-news:
			require.True(t, open, "timed out")
		case err := <-ended:
			require.FailNow(t, "the node exited", "%v", err)
		}
	}
}
