package testbed_test

import (
	"bufio"
	"io"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

// echo starts a server that echoes each line and also sends it to the returned channel.
func echo(t *testing.T) (address string, received <-chan string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	lines := make(chan string, 10)
	var tasks sync.WaitGroup
	tasks.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			tasks.Go(func() {
				defer func() { _ = conn.Close() }()
				for input := bufio.NewScanner(conn); input.Scan(); {
					lines <- input.Text()
					_, _ = io.WriteString(conn, input.Text()+"\n")
				}
			})
		}
	})
	t.Cleanup(func() {
		require.NoError(t, listener.Close())
		tasks.Wait()
	})
	return listener.Addr().String(), lines
}

// line is a connection through the proxy.
type line struct {
	net.Conn
	input *bufio.Reader
}

func dial(t *testing.T, p *testbed.Proxy) line {
	t.Helper()
	conn, err := net.Dial("tcp", p.Address())
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return line{Conn: conn, input: bufio.NewReader(conn)}
}

func (l line) send(t *testing.T, text string) {
	t.Helper()
	_, err := io.WriteString(l, text+"\n")
	require.NoError(t, err)
}

func (l line) receive(t *testing.T) string {
	t.Helper()
	text, err := l.input.ReadString('\n')
	require.NoError(t, err)
	return text
}

// expectNothing asserts that no line arrives within a short time.
func (l line) expectNothing(t *testing.T) {
	t.Helper()
	require.NoError(t, l.SetReadDeadline(time.Now().Add(50*time.Millisecond)))
	_, err := l.input.ReadString('\n')
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	require.NoError(t, l.SetReadDeadline(time.Time{}))
}

func TestProxy(t *testing.T) {
	t.Parallel()
	server, received := echo(t)
	p, err := testbed.NewProxy(server, nil)
	require.NoError(t, err)
	a, b := dial(t, p), dial(t, p)
	a.send(t, "1")
	require.Equal(t, "1\n", a.receive(t))
	require.Equal(t, "1", <-received)

	p.Cut()
	a.send(t, "2")
	late := dial(t, p)
	late.send(t, "late")
	a.expectNothing(t)
	require.Empty(t, received)
	p.Heal()
	require.Equal(t, "2\n", a.receive(t), "no data should be lost")
	require.Equal(t, "late\n", late.receive(t))
	require.ElementsMatch(t, []string{"2", "late"}, []string{<-received, <-received})

	dropped := make(chan struct{}, 10)
	p.DropReplies(func() { dropped <- struct{}{} })
	a.send(t, "3")
	require.Equal(t, "3", <-received)
	<-dropped
	a.expectNothing(t)
	p.Heal()
	_, err = a.input.ReadString('\n')
	require.Error(t, err, "a connection that lost data should be reset")
	b.send(t, "4")
	require.Equal(t, "4\n", b.receive(t), "other connections should be unaffected")

	p.Cut()
	b.send(t, "5")
	require.NoError(t, p.Close())
	_, err = b.input.ReadString('\n')
	require.Error(t, err)
	// A connection attempt would prove nothing: a process that another test is starting holds a copy
	// of the socket until its exec, and another test may take the port.
	require.ErrorIs(t, p.Close(), net.ErrClosed, "the listener should be closed")
}

func TestProxyToClosedPort(t *testing.T) {
	t.Parallel()
	p, err := testbed.NewProxy("127.0.0.1:1", nil)
	require.NoError(t, err)
	conn, err := net.Dial("tcp", p.Address()) // may be reset at once
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
		require.NoError(t, conn.Close())
	}
	require.Error(t, err)
	require.NoError(t, p.Close())
}
