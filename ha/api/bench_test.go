package api

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

type benchNode struct{}

func (benchNode) Status() ha.NodeStatus {
	return ha.NodeStatus{
		Name: "a", Cluster: "orders", WritableUntil: time.Now().Add(time.Minute), Timing: ha.Timing{}.Defaults(), Records: &stored.Cluster{}, ReadAt: time.Now(),
		Server: pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true, Flushed: 4096, Timeline: 3, Version: 150018},
	}
}

// processorTime returns the CPU time that this process has used.
func processorTime(b *testing.B) time.Duration {
	b.Helper()
	var used syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &used))
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

// BenchmarkHealthCheck sends sequential GET /primary requests over one connection. It reports the
// median latency and the CPU usage at 1,000 requests per second, including the client. Set
// PATRONI=host:port to measure a running Patroni as well.
func BenchmarkHealthCheck(b *testing.B) {
	server, err := Listen(b.Context(), ServerConfig{Address: "127.0.0.1:0"})
	require.NoError(b, err)
	handler, err := NewHandler(HandlerConfig{Promiser: member(alwaysPromise), Health: NodeHealth(benchNode{})})
	require.NoError(b, err)
	handler.checked = newLimiter(clock.New(), rate{1e9, 1e9}, rate{1e9, 1e9})
	served := make(chan error, 1)
	go func() { served <- server.Serve(handler) }()
	b.Run("pghad", func(b *testing.B) { checkHealth(b, server.Addr().String(), true) })
	if other := os.Getenv("PATRONI"); other != "" {
		b.Run("patroni", func(b *testing.B) { checkHealth(b, other, false) })
	}
	require.NoError(b, server.Close(context.Background()))
	require.NoError(b, <-served)
}

// checkHealth sends health checks to address, reusing the connection while the server keeps it
// open. The own argument must be true if the server runs in this process.
func checkHealth(b *testing.B, address string, own bool) {
	b.Helper()
	var (
		line   net.Conn
		reader *bufio.Reader
		took   []time.Duration
	)
	before := processorTime(b)
	for b.Loop() {
		began := time.Now()
		if line == nil {
			var err error
			line, err = net.Dial("tcp", address)
			require.NoError(b, err)
			reader = bufio.NewReader(line)
		}
		_, err := io.WriteString(line, "GET /primary HTTP/1.1\r\nHost: a\r\n\r\n")
		require.NoError(b, err)
		response, err := http.ReadResponse(reader, nil)
		require.NoError(b, err)
		_, err = io.Copy(io.Discard, response.Body)
		require.NoError(b, err)
		_ = response.Body.Close()
		require.Equal(b, http.StatusOK, response.StatusCode)
		if response.Close {
			_ = line.Close()
			line = nil
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Nanoseconds())/1e6, "ms-median")
	if own {
		b.ReportMetric((processorTime(b)-before).Seconds()/float64(len(took))*1000*100, "%CPU-at-1000/s")
	}
	if line != nil {
		_ = line.Close()
	}
}
