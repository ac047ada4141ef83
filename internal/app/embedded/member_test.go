package embedded_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/reaper"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/testlog"
)

// eventTimeout limits waits for events that normally take seconds.
const eventTimeout = time.Minute

// threeNodes returns the configurations of three nodes on this host.
func threeNodes(t *testing.T, scheme string, more ...string) []*config.Config {
	t.Helper()
	ports, err := testbed.FreePorts(6)
	require.NoError(t, err)
	return nodeConfigs(t, scheme, ports, []string{"a", "b", "c"}, more...)
}

// nodeConfigs returns the configurations of the named nodes on this host. Each node uses two ports.
func nodeConfigs(t *testing.T, scheme string, ports []int, names []string, more ...string) []*config.Config {
	t.Helper()
	testbed.SkipIfShort(t)
	var endpoints, peers []string
	for i, name := range names {
		endpoints = append(endpoints, fmt.Sprintf("%s://127.0.0.1:%d", scheme, ports[2*i]))
		peers = append(peers, fmt.Sprintf("%s: '%s://127.0.0.1:%d'", name, scheme, ports[2*i+1]))
	}
	var all []*config.Config
	for i, name := range names {
		cfg, err := config.Load(config.Options{Env: append([]string{
			"PGHAD_CLUSTER=orders", "PGHAD_NODE=" + name, "PGHAD_POSTGRES_DATA_DIR=" + t.TempDir() + "/data", "PGHAD_POSTGRES_REPLICATION_PASSWORD=x",
			"PGHAD_DCS_TYPE=embedded", "PGHAD_DCS_ENDPOINTS=" + strings.Join(endpoints, ","),
			"PGHAD_DCS_EMBEDDED_LISTEN=" + endpoints[i], "PGHAD_DCS_EMBEDDED_MEMBERS={" + strings.Join(peers, ", ") + "}",
		}, more...)})
		require.NoError(t, err)
		all = append(all, cfg)
	}
	return all
}

// runMember waits for the ports, as an agent does, and then runs a member. The previous member may
// still be closing them, because it leaves a slow shutdown to the exit of its process.
func runMember(ctx context.Context, cfg *config.Config, parent io.Reader, logger *slog.Logger) error {
	if err := embedded.CheckPorts(ctx, cfg); err != nil {
		return err
	}
	return embedded.Run(ctx, cfg, parent, logger)
}

// run runs a member until stop is called.
func run(t *testing.T, cfg *config.Config) (stop func()) {
	t.Helper()
	parent, child := io.Pipe()
	done := make(chan error, 1)
	go func() { done <- runMember(context.Background(), cfg, parent, slog.New(slog.DiscardHandler)) }()
	stopped := false
	stop = func() {
		if !stopped {
			stopped = true
			require.NoError(t, child.Close())
			require.NoError(t, <-done)
		}
	}
	t.Cleanup(stop)
	return stop
}

// runLogged runs a member. It returns functions to stop the member and to read its log.
func runLogged(t *testing.T, cfg *config.Config) (stop func(), output func() string) {
	t.Helper()
	var log testlog.Buffer
	parent, child := io.Pipe()
	done := make(chan error, 1)
	go func() {
		done <- runMember(context.Background(), cfg, parent, slog.New(slog.NewTextHandler(&log, nil)))
	}()
	return func() {
		require.NoError(t, child.Close())
		require.NoError(t, <-done)
	}, log.String
}

// runOnce runs a member that is expected to exit by itself.
func runOnce(t *testing.T, cfg *config.Config) error {
	t.Helper()
	parent, child := io.Pipe()
	defer child.Close() //nolint:errcheck // closing a pipe cannot fail
	return runMember(t.Context(), cfg, parent, slog.New(slog.DiscardHandler))
}

// TestMembers verifies that three members form a cluster with mutual TLS and tolerate the loss of
// any one.
func TestMembers(t *testing.T) {
	t.Parallel()
	files, err := testbed.NewCertificate(t.TempDir())
	require.NoError(t, err)
	all := threeNodes(t, "https", "PGHAD_DCS_TLS_CA_FILE="+files.CA, "PGHAD_DCS_TLS_CERT_FILE="+files.Cert, "PGHAD_DCS_TLS_KEY_FILE="+files.Key)
	var stops []func()
	for _, cfg := range all {
		stops = append(stops, run(t, cfg))
	}
	store, err := stores.Open(t.Context(), all[0], slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	put := func(value string) func() bool {
		return func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			_, err := dcs.Put(ctx, store, "/k", []byte(value))
			return err == nil
		}
	}
	require.Eventually(t, put("three"), eventTimeout, 10*time.Millisecond)
	stops[0]()
	require.Eventually(t, put("two"), eventTimeout, 10*time.Millisecond)
	run(t, all[0])
	stops[1]()
	require.Eventually(t, put("two others"), eventTimeout, 10*time.Millisecond, "the restarted member must rejoin with its data")
	openStore(t, all[0]).has("two others")
}

// TestMemberStopsWhileWatched verifies that open watches do not delay a member's shutdown, because
// the next member on the node needs its ports.
func TestMemberStopsWhileWatched(t *testing.T) {
	t.Parallel()
	all := threeNodes(t, "http")
	stop := run(t, all[0])
	run(t, all[1])
	run(t, all[2])
	other := *all[0]
	other.DCS.Endpoints = other.DCS.Endpoints[:1]
	store, err := stores.Open(t.Context(), &other, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	ctx, cancel := context.WithTimeout(t.Context(), eventTimeout)
	defer cancel()
	news := store.Watch(ctx, "/")
	for update := range news {
		if update.Err == nil {
			break // The watch is established.
		}
	}
	ended := make(chan struct{})
	go func() {
		stop()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(embedded.PortTimeout):
		require.Fail(t, "shutdown took longer than a new agent waits for the ports")
	}
}

// TestRequestsDuringShutdown verifies that requests do not crash a member that is stopping.
func TestRequestsDuringShutdown(t *testing.T) {
	t.Parallel()
	ports, err := testbed.FreePorts(2)
	require.NoError(t, err)
	cfg := nodeConfigs(t, "http", ports, []string{"a"})[0]
	conn, err := grpc.NewClient(cfg.DCS.Addresses()[0], grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 10 * time.Millisecond, MaxDelay: 10 * time.Millisecond}, MinConnectTimeout: eventTimeout}))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, conn.Close()) })
	status := func() bool {
		_, err := pb.NewMaintenanceClient(conn).Status(t.Context(), &pb.StatusRequest{})
		return err == nil
	}
	for range 3 {
		stop := run(t, cfg)
		require.Eventually(t, status, eventTimeout, 10*time.Millisecond)
		var clients sync.WaitGroup
		for range 16 {
			clients.Go(func() {
				for answered := true; answered; {
					answered = status()
				}
			})
		}
		stop()
		clients.Wait()
	}
}

func TestStartRefusesAPortThatIsTaken(t *testing.T) {
	t.Parallel()
	cfg := threeNodes(t, "http")[0]
	taken, err := net.Listen("tcp", cfg.DCS.Addresses()[0])
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, taken.Close()) })
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	_, err = embedded.Start(ctx, cfg, slog.New(slog.DiscardHandler))
	require.EqualError(t, err, "PGHAD_DCS_EMBEDDED_LISTEN: dcs.embedded.listen: "+cfg.DCS.Addresses()[0]+
		" is already in use; stop the program that uses it, or choose another port")
}

func TestOtherStoresHaveNoMember(t *testing.T) {
	t.Parallel()
	cfg, err := config.Load(config.Options{Client: true, Env: []string{"PGHAD_CLUSTER=orders", "PGHAD_DCS_ENDPOINTS=http://127.0.0.1:1"}})
	require.NoError(t, err)
	m, err := embedded.Start(t.Context(), cfg, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.Nil(t, m)
	m.Close()
	require.ErrorContains(t, embedded.Run(t.Context(), cfg, strings.NewReader(""), slog.New(slog.DiscardHandler)), "requires dcs.type embedded")
}

// TestClusterWithEmbeddedStore verifies that a cluster without an external store fails over when a
// node and its member are killed, and that both rejoin.
func TestClusterWithEmbeddedStore(t *testing.T) {
	testbed.NeedPostgres(t)
	orphans, err := reaper.Start(reaper.Config{})
	require.NoError(t, err)
	t.Cleanup(orphans.Stop)
	dir := testbed.Dir(t)
	c, first := testbed.StartCluster(t, testbed.ClusterConfig{
		Dir: dir, Store: &testbed.Store{Kind: testbed.StoreEmbedded}, Timing: testbed.TolerantTiming(),
		Parameters: map[string]string{"shared_buffers": "32MB"},
	})
	ctx, cancel := context.WithTimeout(t.Context(), 3*eventTimeout)
	defer cancel()
	require.NoError(t, c.AwaitFastFailover(ctx))
	require.NoError(t, c.KillNode(first))
	second, err := c.AwaitLeader(ctx, first)
	require.NoError(t, err)
	require.NoError(t, c.StartNode(first))
	whole, err := c.AwaitReady(ctx, quorum.ModeQuorum)
	require.NoError(t, err)
	require.Equal(t, second, whole.Leader.Holder)

	// Each agent stops its member when it shuts down. The replicas stop first, so that the primary
	// does not start a switchover to a node that is stopping too.
	for _, name := range c.Names() {
		if name != second {
			require.NoError(t, c.StopAgent(ctx, name))
		}
	}
	require.NoError(t, c.Stop(ctx))
	require.Empty(t, testbed.Running(dir))
}
