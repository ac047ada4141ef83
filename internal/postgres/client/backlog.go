package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// This file limits the backends that a repeated check can leave behind.
//
// A backend that waits for a lock or for storage does not notice that its client has timed out, and
// may not react to a signal. It keeps its connection slot, so each repetition would take another
// one. PostgreSQL closes its end of a connection only when the backend exits. A connection with a
// Purpose is therefore closed for writing only, and counts as abandoned until the server has closed
// it too. A new connection waits while too many are abandoned.

// Purpose names the check that a connection belongs to. Each purpose has its own limits, so that a
// check that hangs cannot block another one. The zero value has no limits.
type Purpose string

const (
	// MaxAbandonedPerDatabase allows a second attempt, because only one backend may be stuck.
	MaxAbandonedPerDatabase = 2
	// MaxAbandonedPerServer applies to all databases together, which may share their storage.
	MaxAbandonedPerServer = 4

	// maxDrained limits the output that is read from an abandoned backend. A backend that sends more
	// is not stuck, and exits as soon as a write fails.
	maxDrained = 1 << 20
	// hostTimeout is how long an abandoned connection counts while its host is unreachable.
	hostTimeout = 5 * time.Second
)

var (
	// ErrHung indicates that no connection was attempted, because earlier ones to the same database
	// have not ended.
	ErrHung = errors.New("the backends of earlier attempts are still hanging")
	// ErrOthersHung is like ErrHung, except that the requested database itself may be healthy.
	ErrOthersHung = errors.New("too many backends are hanging in other databases")
)

// Target is the destination of a connection.
type Target struct {
	Network, Address string
	Database         string // "" for a connection that does not log in
	Purpose          Purpose
}

// Dial opens a connection. If the limits of the purpose are reached, it first waits for an abandoned
// backend to exit.
func (t Target) Dial(ctx context.Context) (net.Conn, error) {
	if err := abandoned.awaitRoom(ctx, t); err != nil {
		return nil, err
	}
	conn, err := new(net.Dialer).DialContext(ctx, t.Network, t.Address)
	if err != nil {
		return nil, err
	}
	if socket, ok := conn.(socket); ok && t.Purpose != "" {
		return &countedConn{socket: socket, target: t}, nil
	}
	return conn, nil
}

// backlog holds the abandoned connections.
type backlog struct {
	mu    sync.Mutex
	conns map[*countedConn]struct{}
	ended chan struct{} // closed and replaced whenever a connection is removed
}

// abandoned belongs to the process, because some checks create a new controller for each run.
var abandoned = backlog{conns: map[*countedConn]struct{}{}, ended: make(chan struct{})}

func (b *backlog) add(conn *countedConn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.conns[conn] = struct{}{}
}

func (b *backlog) remove(conn *countedConn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.conns, conn)
	close(b.ended)
	b.ended = make(chan struct{})
}

func (b *backlog) awaitRoom(ctx context.Context, target Target) error {
	for {
		ended, refusal := b.check(target)
		if refusal == nil {
			return nil
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), refusal)
		}
	}
}

// check returns an error if a limit is reached, and a channel that is closed when that may change.
func (b *backlog) check(target Target) (<-chan struct{}, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var inDatabase, onServer int
	for conn := range b.conns {
		if conn.target == target {
			inDatabase++
		}
		if conn.target.Address == target.Address && conn.target.Purpose == target.Purpose {
			onServer++
		}
	}
	switch {
	case inDatabase >= MaxAbandonedPerDatabase:
		return b.ended, ErrHung
	case onServer >= MaxAbandonedPerServer:
		return b.ended, ErrOthersHung
	}
	return nil, nil //nolint:nilnil // there is nothing to wait for
}

// socket is a TCP or Unix connection.
type socket interface {
	net.Conn
	CloseWrite() error
	File() (*os.File, error)
}

// countedConn is a connection that joins the backlog when it is closed.
type countedConn struct {
	socket
	target Target
	once   sync.Once
}

// Close does not wait for the backend. One goroutine remains until the backend has exited.
func (c *countedConn) Close() error {
	c.once.Do(c.abandon)
	return c.socket.Close()
}

func (c *countedConn) abandon() {
	// The duplicate keeps the socket open, while Close interrupts reads and writes as usual.
	duplicate, err := c.File()
	if err != nil {
		return // This process has run out of file descriptors.
	}
	if tcp, ok := c.socket.(*net.TCPConn); ok {
		// A host that has failed never closes its end, and its successor must not be blocked.
		limitSilence(tcp, hostTimeout)
	}
	_ = c.CloseWrite() // If the connection is broken, the read fails too.
	abandoned.add(c)
	go func() {
		_, _ = io.CopyN(io.Discard, duplicate, maxDrained) // Every result ends the wait.
		_ = duplicate.Close()                              // Nothing was written.
		abandoned.remove(c)
	}()
}

// limitSilence makes reads fail once the other host has not responded for about the given time.
func limitSilence(conn *net.TCPConn, limit time.Duration) {
	// Both options are only unavailable on a broken connection.
	keepAlive := net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: int(limit.Seconds())}
	_ = conn.SetKeepAliveConfig(keepAlive)
	_ = limitRetransmission(conn, limit)
}
