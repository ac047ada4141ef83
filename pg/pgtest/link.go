//go:build unix

package pgtest

import (
	"io"
	"net"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// link is a TCP proxy to a server's port that can block traffic in one or both directions. Blocked
// data is delivered when the link is healed, as with TCP retransmission.
type link struct {
	listener net.Listener
	port     int
	target   int
	tasks    sync.WaitGroup

	mu      sync.Mutex
	change  *sync.Cond
	open    map[net.Conn]bool
	closed  bool
	forward flow // from the client to the server
	back    flow // from the server to the client
}

// flow is one direction of a link.
type flow struct {
	cut   bool
	limit int // number of bytes until the flow is cut; 0 means no limit
}

func newLink(t *testing.T, target int) *link {
	t.Helper()
	l := &link{target: target, port: freePort(t), open: map[net.Conn]bool{}}
	l.change = sync.NewCond(&l.mu)
	var err error
	l.listener, err = net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(l.port))
	require.NoError(t, err)
	l.tasks.Go(func() {
		for {
			conn, err := l.listener.Accept()
			if err != nil {
				return
			}
			if l.keep(conn) {
				l.tasks.Go(func() { l.serve(conn) })
			}
		}
	})
	return l
}

// keep registers a connection so that breakAll can close it.
func (l *link) keep(conn net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		_ = conn.Close()
		return false
	}
	l.open[conn] = true
	return true
}

func (l *link) drop(conn net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.open, conn)
	_ = conn.Close()
}

// serve waits until both directions are open, and then connects to the server and relays traffic.
func (l *link) serve(conn net.Conn) {
	defer l.drop(conn)
	l.mu.Lock()
	for (l.forward.cut || l.back.cut) && l.open[conn] {
		l.change.Wait()
	}
	alive := l.open[conn]
	l.mu.Unlock()
	if !alive {
		return
	}
	server, err := net.Dial("tcp", "127.0.0.1:"+strconv.Itoa(l.target))
	if err != nil || !l.keep(server) {
		return
	}
	defer l.drop(server)
	var back sync.WaitGroup
	back.Go(func() {
		l.carry(conn, server, &l.back)
		l.drop(conn)
	})
	l.carry(server, conn, &l.forward)
	l.drop(server)
	back.Wait()
}

// carry copies data in one direction until either side closes.
func (l *link) carry(to, from net.Conn, f *flow) {
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		for sent := 0; sent < n; {
			allowed := l.await(f, from, n-sent)
			if allowed == 0 {
				return
			}
			if _, err := to.Write(buffer[sent : sent+allowed]); err != nil {
				return
			}
			sent += allowed
		}
		if err != nil {
			if !isEnd(err) {
				return
			}
			l.await(f, from, 1) // the close is also held back while the flow is cut
			return
		}
	}
}

func isEnd(err error) bool { return err == io.EOF } //nolint:errorlint // Read returns io.EOF unwrapped

// await waits until traffic in the given direction is unblocked, and returns the number of bytes,
// at most n, that may be forwarded. It returns 0 if the connection was closed.
func (l *link) await(f *flow, conn net.Conn, n int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	for f.cut && l.open[conn] {
		l.change.Wait()
	}
	if !l.open[conn] {
		return 0
	}
	if f.limit > 0 {
		n = min(n, f.limit)
		if f.limit -= n; f.limit == 0 {
			f.cut = true
		}
	}
	return n
}

// set applies an edit that blocks or unblocks traffic.
func (l *link) set(edit func(l *link)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	edit(l)
	l.change.Broadcast()
}

// breakAll closes all current connections.
func (l *link) breakAll() {
	l.set(func(l *link) {
		for conn := range l.open {
			_ = conn.Close()
		}
		clear(l.open)
	})
}

func (l *link) close() {
	_ = l.listener.Close()
	l.set(func(l *link) { l.closed = true })
	l.breakAll()
	l.tasks.Wait()
}
