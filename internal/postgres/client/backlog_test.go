package client

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// hungServer accepts connections and never closes them by itself.
type hungServer struct {
	t        *testing.T
	listener net.Listener
}

func newHungServer(t *testing.T) hungServer {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	return hungServer{t, listener}
}

func (s hungServer) target(purpose Purpose, database string) Target {
	return Target{Network: "tcp", Address: s.listener.Addr().String(), Database: database, Purpose: purpose}
}

// abandon opens and closes a connection, and returns the server's end.
func (s hungServer) abandon(purpose Purpose, database string) net.Conn {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	conn, err := s.target(purpose, database).Dial(ctx)
	require.NoError(s.t, err)
	backend, err := s.listener.Accept()
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = backend.Close() })
	require.NoError(s.t, conn.Close())
	require.Error(s.t, conn.Close(), "a second call must not count")
	require.NoError(s.t, backend.SetReadDeadline(time.Now().Add(time.Minute)))
	_, err = backend.Read(make([]byte, 1))
	require.ErrorIs(s.t, err, io.EOF, "a backend that is not stuck must see the end of the session")
	return backend
}

func (s hungServer) requireRefusal(purpose Purpose, database string, want error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 20*time.Millisecond)
	defer cancel()
	_, err := s.target(purpose, database).Dial(ctx)
	require.ErrorIs(s.t, err, want)
	require.ErrorIs(s.t, err, context.DeadlineExceeded)
}

func TestAbandonedBackendsAreLimited(t *testing.T) {
	t.Parallel()
	s := newHungServer(t)
	first := s.abandon("check", "one")
	s.abandon("check", "one")
	s.requireRefusal("check", "one", ErrHung)
	s.abandon("check", "two")
	s.abandon("check", "three")
	s.requireRefusal("check", "four", ErrOthersHung)

	s.abandon("other check", "one")
	newHungServer(t).abandon("check", "one")
	for range 2 * MaxAbandonedPerServer {
		s.abandon("", "one")
	}

	require.NoError(t, first.Close())
	s.abandon("check", "one")
	s.requireRefusal("check", "one", ErrHung)
}

func TestAbandonedOutputIsNotReadForever(t *testing.T) {
	t.Parallel()
	backend := newHungServer(t).abandon("check", "one")
	var err error
	for written := 0; err == nil && written < 1<<30; written += maxDrained {
		_, err = backend.Write(make([]byte, maxDrained))
	}
	require.Error(t, err)
}
