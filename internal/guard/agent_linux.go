package guard

import (
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"net"
	"syscall"
)

// agent is the guard's side of a connection from an agent.
type agent struct {
	conn     *net.UnixConn
	requests chan incoming
	closed   chan struct{}
}

func newAgent(conn *net.UnixConn) *agent {
	return &agent{conn: conn, requests: make(chan incoming), closed: make(chan struct{})}
}

// incoming is the result of reading from an agent: a request, or an error that ends the stream.
type incoming struct {
	request Request
	err     error // io.EOF: the agent disconnected
}

// listen reads the agent's requests until the connection ends.
func (a *agent) listen() {
	lines := bufio.NewScanner(a.conn)
	lines.Buffer(make([]byte, 0, 1024), maxLine)
	for {
		in := incoming{err: io.EOF}
		switch {
		case lines.Scan():
			in.request, in.err = decodeRequest(lines.Bytes())
		case errors.Is(lines.Err(), bufio.ErrTooLong):
			in.err = lines.Err()
		}
		select {
		case a.requests <- in:
		case <-a.closed:
			return
		}
		if in.err != nil {
			return
		}
	}
}

// send writes one line without blocking, so that an agent that does not read cannot stall the
// guard. It reports whether the whole line was written.
func (a *agent) send(m message) bool {
	line, err := json.Marshal(m)
	if err != nil {
		return false
	}
	line = append(line, '\n')
	raw, err := a.conn.SyscallConn()
	if err != nil {
		return false
	}
	n := 0
	if ctrl := raw.Write(func(fd uintptr) bool {
		n, err = syscall.Write(int(fd), line)
		return true
	}); ctrl != nil {
		return false
	}
	return err == nil && n == len(line)
}

// close closes the connection. It must be called only once.
func (a *agent) close() {
	close(a.closed)
	_ = a.conn.Close() // nothing is buffered
}
