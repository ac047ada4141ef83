package testbed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime/pprof"
	"sync"
	"sync/atomic"
)

// Proxy is a TCP proxy that can block traffic in both directions or drop only the server's replies.
// Both ends see an open connection in the meantime. A Proxy is safe for concurrent use.
type Proxy struct {
	listener net.Listener
	target   string
	inspect  func() func([]byte) int
	tasks    sync.WaitGroup

	mu      sync.Mutex
	closed  bool
	healed  chan struct{} // closed by Heal; nil while no fault is active
	mute    bool          // drop data from the server
	late    bool          // start dropping only at the next response
	dropped func()        // called when a response is dropped; may be nil
	pairs   map[*proxied]bool
}

// proxied is one connection through a Proxy.
type proxied struct {
	client, server net.Conn
	halfOpen       atomic.Bool // see Proxy.Forget
	lossy          bool        // data from the server has been dropped; guarded by Proxy.mu
}

// NewProxy listens on a free loopback port and forwards connections to target, a host:port. The
// inspect callback is called once per connection and returns a function that counts responses:
// given a chunk of data from the server, it returns the number of responses that the chunk
// completes. If inspect is nil, every chunk counts as one response.
func NewProxy(target string, inspect func() func([]byte) int) (*Proxy, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("proxy to %s: %w", target, err)
	}
	if inspect == nil {
		inspect = func() func([]byte) int { return func([]byte) int { return 1 } }
	}
	p := &Proxy{listener: listener, target: target, inspect: inspect, pairs: map[*proxied]bool{}}
	p.tasks.Go(p.accept)
	return p, nil
}

// Address returns the host:port for clients.
func (p *Proxy) Address() string { return p.listener.Addr().String() }

// Cut blocks all traffic. Data sent in the meantime is delivered after Heal, as with TCP
// retransmission.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.begin()
}

// DropReplies discards everything that the server sends and calls the given function for each
// discarded response. The function runs with the proxy's lock held and must not call the proxy.
func (p *Proxy) DropReplies(dropped func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.begin()
	p.mute, p.dropped = true, dropped
}

// DropAnswers is like DropReplies, but lets data through until the next response.
func (p *Proxy) DropAnswers(dropped func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.begin()
	p.mute, p.late, p.dropped = true, true, dropped
}

// Forget drops the open connections like a restarted firewall: a client sees its connection close, while
// the server receives nothing more.
func (p *Proxy) Forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.pairs {
		c.halfOpen.Store(true)
		_ = c.client.Close()
	}
}

// begin starts a fault. The caller must hold mu.
func (p *Proxy) begin() {
	if p.healed == nil {
		p.healed = make(chan struct{})
	}
	p.mute, p.late, p.dropped = false, false, nil
}

// Heal ends the current fault. Connections that lost data are reset, because the rest of their
// stream would be corrupt.
func (p *Proxy) Heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.healed != nil {
		close(p.healed)
	}
	p.healed, p.mute, p.late, p.dropped = nil, false, false, nil
	for c := range p.pairs {
		if c.lossy {
			c.reset()
		}
	}
}

// Close closes all connections and waits for the proxy's goroutines to exit.
func (p *Proxy) Close() error {
	err := p.listener.Close()
	p.mu.Lock()
	p.closed = true
	if p.healed != nil {
		close(p.healed)
		p.healed = nil
	}
	for c := range p.pairs {
		c.reset()
	}
	p.mu.Unlock()
	p.tasks.Wait()
	if err != nil {
		return fmt.Errorf("close the proxy to %s: %w", p.target, err)
	}
	return nil
}

func (p *Proxy) accept() {
	// Clear the inherited profiler labels, which tests use to find leaked goroutines.
	pprof.SetGoroutineLabels(context.Background())
	for {
		client, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.tasks.Go(func() { p.serve(client) })
	}
}

// serve forwards one connection. While the proxy is cut, it does not dial the server.
func (p *Proxy) serve(client net.Conn) {
	defer func() { _ = client.Close() }()
	c := &proxied{client: client}
	if !p.add(c) {
		return
	}
	defer p.remove(c)
	if !p.pass(c, true) {
		return
	}
	server, err := net.Dial("tcp", p.target) //nolint:noctx // a loopback dial succeeds or fails immediately
	if err != nil {
		c.reset()
		return
	}
	defer func() { _ = server.Close() }()
	if !p.connect(c, server) {
		return
	}
	var ways sync.WaitGroup
	ways.Go(func() { p.carry(c, server, client, func([]byte) int { return 0 }, true) })
	ways.Go(func() { p.carry(c, client, server, p.inspect(), false) })
	ways.Wait()
}

// carry copies data in one direction until that side closes, and then closes both sides.
func (p *Proxy) carry(c *proxied, to, from net.Conn, inspect func([]byte) int, toServer bool) {
	defer func() {
		if !c.halfOpen.Load() {
			c.close()
		} else if !toServer {
			_, _ = io.Copy(io.Discard, from) // until the server gives up
		}
	}()
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		if n > 0 {
			answers := inspect(buffer[:n])
			if p.drops(c, toServer, answers) {
				continue
			}
			if !p.pass(c, toServer) {
				return
			}
			if _, err := to.Write(buffer[:n]); err != nil {
				return
			}
		}
		if err != nil {
			if !errors.Is(err, io.EOF) && !c.halfOpen.Load() {
				c.reset()
			}
			return
		}
	}
}

// drops reports whether a chunk should be discarded.
func (p *Proxy) drops(c *proxied, toServer bool, answers int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if toServer || !p.mute && !c.lossy || p.late && answers == 0 && !c.lossy {
		return false
	}
	c.lossy = true
	if p.dropped != nil && answers > 0 {
		p.dropped()
	}
	return true
}

// pass blocks while the proxy is cut and reports whether the connection is still open. Requests are
// not blocked while only replies are being dropped.
func (p *Proxy) pass(c *proxied, toServer bool) bool {
	for {
		p.mu.Lock()
		healed := p.healed
		if p.mute && (toServer || p.late) {
			healed = nil
		}
		open := !p.closed && p.pairs[c]
		p.mu.Unlock()
		if !open || healed == nil {
			return open
		}
		<-healed
	}
}

func (p *Proxy) add(c *proxied) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	p.pairs[c] = true
	return true
}

func (p *Proxy) connect(c *proxied, server net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c.server = server
	return !p.closed
}

func (p *Proxy) remove(c *proxied) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.pairs, c)
}

// reset aborts both sides of the connection with a TCP reset.
func (c *proxied) reset() {
	for _, conn := range []net.Conn{c.client, c.server} {
		if tcp, ok := conn.(*net.TCPConn); ok {
			_ = tcp.SetLinger(0)
		}
	}
	c.close()
}

func (c *proxied) close() {
	_ = c.client.Close()
	if c.server != nil {
		_ = c.server.Close()
	}
}
