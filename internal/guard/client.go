package guard

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// ErrNoGuard indicates that no guard is listening on the socket.
var ErrNoGuard = errors.New("no guard is listening")

// ErrLost indicates that the connection to the guard was closed, because the guard exited or
// received an invalid request.
var ErrLost = errors.New("connection to the guard was lost")

// Client is an agent's connection to a guard. It is safe for concurrent use.
//
// If a method returns an error other than *Error, the outcome of the request is unknown: the guard
// may have executed it.
type Client struct {
	conn  *net.UnixConn
	pid   int
	hello Hello

	writing chan struct{} // semaphore, held while a line is written
	events  chan Event
	done    chan struct{} // closed when the connection is closed

	mu      sync.Mutex
	last    uint64
	waiting map[uint64]chan<- Response
}

// Dial connects to the guard listening on socket. It returns ErrDenied if the guard runs as neither
// the current user nor root, ErrNoGuard if no guard is listening, and ErrBusy if another agent is
// connected.
func Dial(ctx context.Context, socket string) (*Client, error) {
	conn, pid, err := connect(ctx, socket)
	if err != nil {
		return nil, err
	}
	c, err := handshake(ctx, conn, pid)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("could not connect to the guard at %s: %w", socket, err), conn.Close())
	}
	return c, nil
}

// Holder returns the process ID of the guard listening on socket, even if the guard is frozen and
// does not respond. It returns the same errors as Dial.
func Holder(ctx context.Context, socket string) (pid int, err error) {
	conn, pid, err := connect(ctx, socket)
	if err != nil {
		return 0, err
	}
	return pid, conn.Close()
}

// connect connects to socket and checks the peer's credentials.
func connect(ctx context.Context, socket string) (conn *net.UnixConn, pid int, err error) {
	var dialer net.Dialer
	dialed, err := dialer.DialContext(ctx, "unix", socket)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		return nil, 0, fmt.Errorf("could not connect to the guard at %s: %w", socket, ErrNoGuard)
	}
	if err != nil {
		return nil, 0, fmt.Errorf("could not connect to the guard: %w", err)
	}
	conn, ok := dialed.(*net.UnixConn)
	if !ok {
		return nil, 0, errors.Join(fmt.Errorf("could not connect to the guard: %s is not a Unix socket", socket), dialed.Close())
	}
	uid, pid, err := peerOf(conn)
	if err == nil && uid != os.Geteuid() && uid != 0 {
		err = newError(ErrDenied, fmt.Sprintf("the guard runs as user %d but this process runs as user %d; check which process opened the socket", uid, os.Geteuid()))
	}
	if err != nil {
		return nil, 0, errors.Join(fmt.Errorf("could not connect to the guard at %s: %w", socket, err), conn.Close())
	}
	return conn, pid, nil
}

// handshake reads the guard's first message.
func handshake(ctx context.Context, unix *net.UnixConn, pid int) (*Client, error) {
	stop := context.AfterFunc(ctx, func() { _ = unix.SetDeadline(time.Unix(1, 0)) }) // a time in the past
	lines := newScanner(unix)
	first, err := readMessage(lines)
	if !stop() {
		return nil, context.Cause(ctx)
	}
	switch {
	case err != nil:
		return nil, err
	case first.Error != nil:
		return nil, first.Error
	case first.Hello == nil:
		return nil, errors.New("peer did not send a guard hello message")
	case first.Hello.Version != Version:
		return nil, fmt.Errorf("the guard uses protocol version %d but this agent uses version %d; restart the server under a guard of the same version", first.Hello.Version, Version)
	}
	c := &Client{
		conn:    unix,
		pid:     pid,
		hello:   *first.Hello,
		writing: make(chan struct{}, 1),
		events:  make(chan Event, 8), // more than the number of events a guard can send
		done:    make(chan struct{}),
		waiting: make(map[uint64]chan<- Response),
	}
	go c.read(lines) // exits when the connection is closed
	return c, nil
}

func newScanner(conn io.Reader) *bufio.Scanner {
	lines := bufio.NewScanner(conn)
	lines.Buffer(make([]byte, 0, 1024), maxLine)
	return lines
}

func readMessage(lines *bufio.Scanner) (message, error) {
	var m message
	if !lines.Scan() {
		if err := lines.Err(); err != nil {
			return m, fmt.Errorf("%w: %w", ErrLost, err)
		}
		return m, ErrLost
	}
	if err := json.Unmarshal(lines.Bytes(), &m); err != nil {
		return m, fmt.Errorf("invalid message from the guard: %w", err)
	}
	return m, nil
}

// read dispatches the guard's messages until the connection is closed.
func (c *Client) read(lines *bufio.Scanner) {
	defer close(c.events)
	defer close(c.done) // closed first, because callers check Done when the events channel closes
	for {
		m, err := readMessage(lines)
		if err != nil {
			_ = c.conn.Close() // the stream cannot be resynchronized
			return
		}
		if m.Event != nil {
			select {
			case c.events <- *m.Event:
			default: // the buffer is full and the caller is not reading events
			}
			continue
		}
		c.mu.Lock()
		answer := c.waiting[m.ID]
		delete(c.waiting, m.ID)
		c.mu.Unlock()
		if answer != nil {
			answer <- m.Response
		}
	}
}

// Pid returns the guard's process ID, as reported by the kernel.
func (c *Client) Pid() int { return c.pid }

// Hello returns the guard's first message.
func (c *Client) Hello() Hello { return c.hello }

// Events returns the events that have occurred since the client connected. The channel is closed
// when the connection is closed, after Done.
func (c *Client) Events() <-chan Event { return c.events }

// Done returns a channel that is closed when the connection is closed, which includes when the
// guard exits.
func (c *Client) Done() <-chan struct{} { return c.done }

// Close closes the connection. The guard, the server and the deadline are unaffected, except that a
// guard without a server exits.
func (c *Client) Close() error {
	err := c.conn.Close()
	<-c.done
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// Start starts the server and returns its process ID.
func (c *Client) Start(ctx context.Context, start Start) (pid int, err error) {
	status, err := c.call(ctx, Request{Start: &start})
	if err != nil {
		return 0, fmt.Errorf("could not start server under guard: %w", err)
	}
	return status.Pid, nil
}

// Watch makes the guard responsible for a server that it has not started.
func (c *Client) Watch(ctx context.Context, watch Watch) error {
	if _, err := c.call(ctx, Request{Watch: &watch}); err != nil {
		return fmt.Errorf("could not put server under guard: %w", err)
	}
	return nil
}

// SetDeadline declares the server writable until a deadline, or changes the deadline. See Deadline.
func (c *Client) SetDeadline(ctx context.Context, deadline Deadline) (Status, error) {
	status, err := c.call(ctx, Request{Deadline: &deadline})
	if err != nil {
		return status, fmt.Errorf("could not set guard deadline: %w", err)
	}
	return status, nil
}

// Stop initiates a shutdown of the server. EventGone reports its completion.
func (c *Client) Stop(ctx context.Context, mode StopMode) error {
	if _, err := c.call(ctx, Request{Stop: &Stop{Mode: mode}}); err != nil {
		return fmt.Errorf("could not stop server through guard: %w", err)
	}
	return nil
}

// Status returns the status of the guard and its server.
func (c *Client) Status(ctx context.Context) (Status, error) {
	status, err := c.call(ctx, Request{Status: &struct{}{}})
	if err != nil {
		return status, fmt.Errorf("could not get guard status: %w", err)
	}
	return status, nil
}

// call sends a request and waits for the response.
func (c *Client) call(ctx context.Context, request Request) (Status, error) {
	answer := make(chan Response, 1)
	c.mu.Lock()
	c.last++
	request.ID = c.last
	c.waiting[request.ID] = answer
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		delete(c.waiting, request.ID)
		c.mu.Unlock()
	}()
	if err := c.write(ctx, request); err != nil {
		return Status{}, err
	}
	select {
	case response := <-answer:
		return response.result()
	case <-c.done:
	case <-ctx.Done():
		return Status{}, fmt.Errorf("wait for response: %w", context.Cause(ctx))
	}
	select {
	case response := <-answer: // sent just before the connection closed
		return response.result()
	default:
		return Status{}, ErrLost
	}
}

func (r Response) result() (Status, error) {
	switch {
	case r.Error != nil:
		return Status{}, r.Error
	case r.Status == nil:
		return Status{}, errors.New("response contains neither a status nor an error")
	}
	return *r.Status, nil
}

// write sends one line. If the guard is frozen and the socket buffer is full, write blocks until
// ctx is done, and the connection is then unusable.
func (c *Client) write(ctx context.Context, request Request) error {
	line, err := json.Marshal(request)
	if err != nil {
		return err
	}
	line = append(line, '\n')
	if len(line) > maxLine {
		return fmt.Errorf("request of %d bytes exceeds the maximum line length", len(line))
	}
	select {
	case c.writing <- struct{}{}:
	case <-c.done:
		return ErrLost
	case <-ctx.Done():
		return fmt.Errorf("wait for the guard to read: %w", context.Cause(ctx))
	}
	defer func() { <-c.writing }()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.conn.Close() }) // a partial line must not be followed by another line
	_, err = c.conn.Write(line)
	if !stop() && err != nil {
		return fmt.Errorf("wait for the guard to read: %w", context.Cause(ctx))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrLost, err)
	}
	return nil
}
