package embedded

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/test/prove"
)

// hungMember accepts connections and never responds.
type hungMember struct {
	url              string
	accepted, closed atomic.Int64
}

func startHungMember(t *testing.T) *hungMember {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	m := &hungMember{url: "http://" + listener.Addr().String()}
	var tasks sync.WaitGroup
	tasks.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			m.accepted.Add(1)
			tasks.Go(func() {
				_, _ = io.Copy(io.Discard, conn) // until the client disconnects
				_ = conn.Close()
				m.closed.Add(1)
			})
		}
	})
	t.Cleanup(func() {
		require.NoError(t, listener.Close())
		tasks.Wait()
	})
	return m
}

// TestCostOfAHungMember verifies that each check times out by itself and leaves no connection open.
func TestCostOfAHungMember(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	hung := startHungMember(t)
	cfg := &config.Config{Cluster: "orders", Node: "a"}
	cfg.DCS.Endpoints = []string{hung.url}
	cfg.Postgres.StateDir = t.TempDir()
	require.NoError(t, Remember(cfg, []Info{{Node: "b", URL: hung.url, clientURL: hung.url}}))
	var monitor Monitor
	defer monitor.Close()
	var before int64
	allClosed := func() bool {
		closed := hung.closed.Load()
		return closed > before && closed == hung.accepted.Load()
	}

	_, err := monitor.Members(t.Context(), cfg)
	require.Error(t, err)
	require.Eventually(t, allClosed, time.Minute, 10*time.Millisecond)

	before = hung.closed.Load()
	_, err = monitor.Inquire(t.Context(), cfg, "b")
	require.Error(t, err)
	require.Eventually(t, allClosed, time.Minute, 10*time.Millisecond)
}
