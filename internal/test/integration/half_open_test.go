package integration_test

import (
	"io"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/test/prove"
)

// relay forwards TCP connections to a port. It can drop them like a restarted firewall: the client
// sees its connection close, while the server receives nothing more.
type relay struct {
	listener net.Listener
	wait     sync.WaitGroup

	mu       sync.Mutex // guards the following fields
	client   []net.Conn // connections from clients
	server   []net.Conn
	halfOpen map[net.Conn]bool // server connections left half-open
	closed   bool
}

func newRelay(t *testing.T, port int) *relay {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	r := &relay{listener: listener, halfOpen: map[net.Conn]bool{}}
	r.wait.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			r.pass(client, port)
		}
	})
	t.Cleanup(r.close)
	return r
}

func (r *relay) port(t *testing.T) int {
	t.Helper()
	address, ok := r.listener.Addr().(*net.TCPAddr)
	require.True(t, ok)
	return address.Port
}

func (r *relay) pass(client net.Conn, port int) {
	server, err := net.Dial("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil || r.closed {
		_ = client.Close()
		if err == nil {
			_ = server.Close()
		}
		return
	}
	r.client, r.server = append(r.client, client), append(r.server, server)
	for _, way := range [][2]net.Conn{{client, server}, {server, client}} {
		r.wait.Go(func() {
			_, _ = io.Copy(way[0], way[1])
			r.mu.Lock()
			defer r.mu.Unlock()
			if !r.halfOpen[server] {
				_, _ = client.Close(), server.Close()
			}
		})
	}
}

func (r *relay) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for n, client := range r.client {
		r.halfOpen[r.server[n]] = true
		_ = client.Close()
	}
	r.client = nil
}

func (r *relay) close() {
	r.mu.Lock()
	r.closed = true
	_ = r.listener.Close()
	for _, conn := range append(r.client, r.server...) {
		_ = conn.Close()
	}
	r.mu.Unlock()
	r.wait.Wait()
}

// TestHalfOpenConnections breaks the replication connections of both standbys without the primary
// noticing. Their slots remain active until the primary detects the loss. The standbys must wait
// for that, without a restart or a re-clone.
func TestHalfOpenConnections(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	c := newTolerantCluster(t, "a", "b", "c")
	// A standby considers a restart after the election timeout, so the outage must last longer.
	c.timing.ElectionTimeout, c.timing.Request = 5*time.Second, 2*time.Second
	between := newRelay(t, c.nodes["a"].port)
	port := between.port(t)
	c.configure["a"] = func(cfg *ha.NodeConfig) { cfg.Port = port }
	var rebuilt rebuilds
	rebuilt.watch(c, "b", "c")
	var mu sync.Mutex
	stops := 0
	for _, name := range []string{"b", "c"} {
		c.configure[name] = func(cfg *ha.NodeConfig) {
			cfg.Effects.Before = func(effect string) {
				mu.Lock()
				defer mu.Unlock()
				if effect == "server/stop" {
					stops++
				}
			}
		}
	}
	c.start("a", true)
	c.await("the first primary", func(r record.Cluster) bool { return r.Leader.Held() && r.Status.Exists() })
	c.start("b", false)
	c.start("c", false)
	c.await("two streaming standbys", healthy("a", 3, quorum.ModeQuorum))
	require.NoError(t, c.sql("a", "CREATE TABLE forgotten (i int)"))
	rebuilt.forget()
	mu.Lock()
	stops = 0
	mu.Unlock()

	between.forget()
	require.NoError(t, c.sql("a", "INSERT INTO forgotten VALUES (1)"), "the commit should wait until a standby streams again")
	c.await("both standbys to stream again", healthy("a", 3, quorum.ModeQuorum))
	require.Empty(t, rebuilt.list())
	mu.Lock()
	defer mu.Unlock()
	require.Zero(t, stops, "restarts")
}
