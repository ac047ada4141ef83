// Package proxy implements pghad proxy, which forwards TCP connections to the primary.
//
// It holds a new connection until a primary is open, and resets a connection once another server has
// become the primary. It reads only the header of a client's first packet and the headers of the
// server's TLS records, so TLS and authentication are between the client and the server.
package proxy

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/watch"
)

const (
	// headerSize covers the length and the code of the first packet. A request for encryption has nothing else.
	headerSize = 8
	cancelCode = 80877102
	bufferSize = 16 << 10 // the largest TLS record

	retryInterval = 100 * time.Millisecond
	dialTimeout   = 5 * time.Second
	// hostTimeout limits the time for which a primary that is not open may leave data unacknowledged.
	hostTimeout = 5 * time.Second
	// quietHold is the time for which a connection may wait without a warning in the log.
	quietHold = time.Second
)

// dialer uses keepalives to detect connections that were lost when the primary's host rebooted.
var dialer = net.Dialer{
	Timeout:         dialTimeout,
	KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 5 * time.Second},
}

// Proxy forwards connections. All exported fields are required.
type Proxy struct {
	Cluster    interface{ View() watch.View }
	MaxWaiting int           // limits the connections that wait for a server, and separately the silent ones
	MaxWait    time.Duration // limits the time until a connection has a server
	Logger     *slog.Logger

	waiting, open, accepted, rejected, replaced atomic.Int64

	silent          silentClients
	lastFailure     atomic.Pointer[failure] // nil if the last attempt to connect has succeeded
	holds, refusals warning
}

// failure is a failed attempt to connect to a server.
type failure struct {
	address string
	err     error
}

// Serve accepts connections until ctx is canceled, and then closes them and the listeners.
func (p *Proxy) Serve(ctx context.Context, listeners ...*net.TCPListener) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	for _, listener := range listeners {
		defer listener.Close() //nolint:errcheck // the proxy is exiting
		tasks.Go(func() {
			for ctx.Err() == nil {
				client, err := listener.AcceptTCP()
				if err == nil {
					tasks.Go(func() { p.serve(ctx, client) })
				} else if timectx.Pause(ctx, retryInterval) == nil { // File descriptors may become available.
					p.Logger.ErrorContext(ctx, "could not accept a connection", "error", err)
				}
			}
		})
	}
	var logged watch.Server
	p.until(ctx, func(primary watch.Server) bool {
		if primary != logged && primary.Address != "" {
			logged = primary
			p.Logger.InfoContext(ctx, "primary changed", "node", primary.Node, "address", primary.Address, "state", string(primary.State))
		}
		return false
	})
}

// until waits until the primary satisfies a condition. It returns false if ctx ends first.
func (p *Proxy) until(ctx context.Context, holds func(watch.Server) bool) (watch.Server, bool) {
	for ctx.Err() == nil {
		view := p.Cluster.View()
		if holds(view.Primary) {
			return view.Primary, true
		}
		select {
		case <-view.Changed:
		case <-ctx.Done():
		}
	}
	return watch.Server{}, false
}

// awaitReplaced is like until, for the moment when the primary is no longer at the given address. A
// primary that merely does not respond keeps its connections, because it may recover.
func (p *Proxy) awaitReplaced(ctx context.Context, address string) bool {
	_, replaced := p.until(ctx, func(primary watch.Server) bool { return primary.Address != address })
	return replaced
}

// upstream is a connection to a server that has received the header.
type upstream struct {
	*net.TCPConn
	address string
	reply   []byte // what the server has sent so far
}

func (p *Proxy) serve(ctx context.Context, client *net.TCPConn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = client.Close() })
	p.accepted.Add(1)
	var early bytes.Buffer
	server, err := p.hold(ctx, client, &early)
	if refusal, is := errors.AsType[refusalError](err); is {
		p.rejected.Add(1)
		p.logRefusal(ctx, refusal)
		message, _ := (&pgproto3.ErrorResponse{Severity: "FATAL", Code: "57P03", Message: refusal.Error()}).Encode(nil) // It is short.
		_, _ = client.Write(message)                                                                                    // The client may have left.
	}
	if err != nil {
		return
	}
	p.open.Add(1)
	defer p.open.Add(-1)
	s := &session{client: client, server: server}
	var copies sync.WaitGroup
	copies.Go(func() {
		// A client that has only finished sending still gets the server's response.
		if s.forwardRequests(early.Bytes()) != nil {
			_ = server.CloseRead() // The other copy delivers what has arrived, such as an error message.
		}
	})
	copies.Go(func() {
		_ = s.forwardReplies() // The session ends in any case.
		cancel()
	})
	if p.supervise(ctx, server) {
		p.replaced.Add(1)
		_ = server.SetLinger(0) // The former primary must not receive the unsent data later.
	}
	_ = client.Close()
	_ = server.Close()
	copies.Wait()
}

// supervise is like awaitReplaced, and also makes the connection fail if the server's host is dead.
// The kernel's timeout for that would also end a COPY that waits for a lock, so it applies only while
// the primary is closed.
func (p *Proxy) supervise(ctx context.Context, server *upstream) (replaced bool) {
	_, replaced = p.until(ctx, func(primary watch.Server) bool {
		var timeout time.Duration
		if primary.State == watch.Closed {
			timeout = hostTimeout
		}
		watch.SetUserTimeout(server.TCPConn, timeout)
		return primary.Address != server.address
	})
	return replaced
}

// refusalError is sent to the client.
type refusalError string

func (e refusalError) Error() string { return "pghad proxy: " + string(e) }

// hold waits for a server. It keeps reading from the client into early, in order to notice if it leaves.
func (p *Proxy) hold(ctx context.Context, client *net.TCPConn, early *bytes.Buffer) (*upstream, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, p.MaxWait, refusalError("no primary has accepted the connection within "+p.MaxWait.String()))
	defer cancel()
	header, err := p.silent.readHeader(client, p.MaxWaiting, p.MaxWait)
	if err != nil {
		return nil, err
	}
	if binary.BigEndian.Uint32(header[4:]) == cancelCode { // Its session is on the last known primary, even during a drain.
		return p.connect(ctx, p.Cluster.View().Primary.Address, header)
	}
	defer p.waiting.Add(-1)
	if p.waiting.Add(1) > int64(p.MaxWaiting) {
		return nil, refusalError("too many connections are waiting for a primary")
	}
	var reader sync.WaitGroup
	reader.Go(func() {
		if _, err := io.CopyN(early, client, bufferSize); err != nil {
			cancel()
		}
	})
	defer func() {
		_ = client.SetReadDeadline(time.Now())
		reader.Wait()
		_ = client.SetReadDeadline(time.Time{})
	}()
	notice := time.AfterFunc(quietHold, func() { p.logHold(ctx) })
	defer notice.Stop()
	for {
		primary, found := p.until(ctx, func(primary watch.Server) bool { return primary.State == watch.Open })
		if !found {
			return nil, context.Cause(ctx)
		}
		server, err := p.connect(ctx, primary.Address, header)
		if err == nil {
			p.lastFailure.Store(nil)
			return server, nil
		}
		if ctx.Err() == nil {
			p.lastFailure.Store(&failure{primary.Address, err})
		}
		if p.Cluster.View().Primary == primary {
			_ = timectx.Pause(ctx, retryInterval) // until reports the end of ctx
		}
	}
}

// connect sends the header to a server, unless that server is replaced first. The kernel accepts
// connections even for a frozen server, so connect also awaits the answer to a request for encryption.
// That request has no effect, and can be repeated on the next primary.
func (p *Proxy) connect(ctx context.Context, address string, header []byte) (*upstream, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		p.awaitReplaced(ctx, address)
		cancel()
	}()
	conn, err := dialer.DialContext(ctx, "tcp", address)
	tcp, connected := conn.(*net.TCPConn)
	if !connected {
		return nil, err
	}
	server := &upstream{TCPConn: tcp, address: address}
	keep := context.AfterFunc(ctx, func() { _ = tcp.Close() })
	if _, err = server.Write(header); err == nil && binary.BigEndian.Uint32(header) == headerSize {
		server.reply = make([]byte, 1)
		_, err = io.ReadFull(server, server.reply)
	}
	if err != nil || !keep() {
		return nil, errors.Join(err, ctx.Err())
	}
	return server, nil
}
