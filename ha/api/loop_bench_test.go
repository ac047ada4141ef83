package api

import (
	"bufio"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// timedServer records when the node requests the server's status, which is the first action of each
// reconcile step.
type timedServer struct {
	*pgctl.Controller

	asked atomic.Int64 // UnixNano; 0 until the first call in a step
}

func (s *timedServer) Status(ctx context.Context) (pg.Status, error) {
	s.asked.CompareAndSwap(0, time.Now().UnixNano())
	return s.Controller.Status(ctx)
}

// countingNode counts the health checks of a node.
type countingNode struct {
	*ha.Node

	times atomic.Int64
}

func (n *countingNode) Status() ha.NodeStatus {
	n.times.Add(1)
	return n.Node.Status()
}

// checksVariable names an environment variable. If it is set, BenchmarkLoop only sends health
// checks to the address in the variable, until the process is killed.
const checksVariable = "PGHAD_BENCH_CHECKS"

// BenchmarkLoop measures a reconcile step of an idle primary, alternately without health checks and
// with 1,000 per second. It reports both medians and their ratio. The node and the REST API share
// one processor, as in pghad, and the checks come from another process.
func BenchmarkLoop(b *testing.B) {
	if address := os.Getenv(checksVariable); address != "" {
		checkEvery(b, address, time.Millisecond)
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	const steps = 25 // per measurement
	took := make(chan time.Duration, steps)
	node := startPrimary(b, ha.Timing{Observe: 100 * time.Millisecond}, func(d time.Duration) {
		select {
		case took <- d:
		default: // no measurement is running
		}
	})
	server, err := Listen(b.Context(), ServerConfig{Address: "127.0.0.1:0"})
	require.NoError(b, err)
	asked := &countingNode{Node: node}
	handler, err := NewHandler(HandlerConfig{Promiser: node, Health: NodeHealth(asked)})
	require.NoError(b, err)
	handler.checked = newLimiter(clock.New(), rate{1e9, 1e9}, rate{1e9, 1e9}) // disable rate limiting
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(handler) })
	defer func() {
		_ = server.Close(context.Background())
		serving.Wait()
	}()

	measure := func(into []time.Duration) []time.Duration {
		for len(took) > 0 {
			<-took
		}
		<-took // this step may have started earlier
		for range steps {
			into = append(into, <-took)
		}
		return into
	}
	var quiet, busy []time.Duration
	var checks int64
	var asking time.Duration
	for b.Loop() {
		quiet = measure(quiet)

		client := exec.Command(os.Args[0], "-test.run", "^$", "-test.bench", "^BenchmarkLoop$")
		client.Env = append(os.Environ(), checksVariable+"="+server.Addr().String())
		client.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Linux schedules each session as a group
		require.NoError(b, client.Start())
		before := asked.times.Load()
		require.Eventually(b, func() bool { return asked.times.Load() > before }, time.Minute, time.Millisecond, "no health check arrived")
		before, began := asked.times.Load(), time.Now()
		busy = measure(busy)
		checks, asking = checks+asked.times.Load()-before, asking+time.Since(began)
		require.NoError(b, client.Process.Kill())
		_ = client.Wait() // killed
	}
	median := func(all []time.Duration) float64 {
		slices.Sort(all)
		return float64(all[len(all)/2].Nanoseconds()) / 1e6
	}
	b.ReportMetric(0, "ns/op") // would mostly measure the pause between steps
	b.ReportMetric(median(quiet), "ms-without")
	b.ReportMetric(median(busy), "ms-with-checks")
	b.ReportMetric(median(busy)/median(quiet), "ratio")
	b.ReportMetric(float64(checks)/asking.Seconds(), "checks/s")
}

// startPrimary starts a node with a real server and returns once it is the primary. It calls step
// with the duration of each reconcile step.
func startPrimary(b *testing.B, timing ha.Timing, step func(time.Duration)) *ha.Node {
	b.Helper()
	bin := testbed.NeedPostgres(b)
	account, err := testbed.ServerAccount()
	require.NoError(b, err)
	home := filepath.Join(testbed.Dir(b), "a")
	require.NoError(b, account.MakeDir(home))
	state := filepath.Join(home, "state")
	require.NoError(b, account.MakeDir(state))
	disk, err := ha.FileDisk(filepath.Join(home, "agent"))
	require.NoError(b, err)
	ports, err := testbed.FreePorts(1)
	require.NoError(b, err)
	logger := slog.New(slog.NewTextHandler(b.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	controller, err := pgctl.New(pgctl.Config{
		BinDir: bin, DataDir: filepath.Join(home, "data"), StateDir: state, ListenHost: "127.0.0.1", Port: ports[0], Name: "a",
		ReplicationPassword: "secret", Parameters: map[string]string{"shared_buffers": "16MB"}, Logger: logger, NoCommitModule: true,
	})
	require.NoError(b, err)
	server := &timedServer{Controller: controller}
	leads := make(chan struct{})
	var once sync.Once
	node, err := ha.NewNode(ha.NodeConfig{
		SingleNode: true,
		Cluster:    "bench", Name: "a", Store: memory.New(memory.Config{Clock: clock.New()}).Client("a"), Postgres: server, Disk: disk,
		Host: "127.0.0.1", Port: ports[0], Timing: timing, Bootstrap: true, Logger: logger,
		Events: ha.Events{Status: func(s ha.NodeStatus) {
			step(time.Duration(time.Now().UnixNano() - server.asked.Swap(0)))
			if s.Admitted {
				once.Do(func() { close(leads) })
			}
		}},
	})
	require.NoError(b, err)
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(b.Context()))
	done := make(chan error, 1)
	go func() { done <- node.Run(ctx) }()
	b.Cleanup(func() {
		cancel(ha.ExitStop.Cause())
		require.NoError(b, <-done)
		require.NoError(b, controller.Close())
	})
	select {
	case <-leads:
	case err := <-done:
		b.Fatalf("node exited: %v", err)
	}
	return node
}

// checkEvery sends one health check per interval over one connection, until the process is killed
// or a check fails. It catches up after a delay.
func checkEvery(b *testing.B, address string, interval time.Duration) {
	b.Helper()
	line, err := net.Dial("tcp", address)
	require.NoError(b, err)
	reader := bufio.NewReader(line)
	for next := time.Now(); ; next = next.Add(interval) {
		time.Sleep(time.Until(next))
		_, err := io.WriteString(line, "GET /primary HTTP/1.1\r\nHost: a\r\n\r\n")
		require.NoError(b, err)
		response, err := http.ReadResponse(reader, nil)
		require.NoError(b, err)
		_, err = io.Copy(io.Discard, response.Body)
		require.NoError(b, err)
		require.NoError(b, response.Body.Close())
		require.Equal(b, http.StatusOK, response.StatusCode)
	}
}
