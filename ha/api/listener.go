package api

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/timectx"
)

// acceptPause is the delay after a failed accept, which usually means that the host is short of
// resources.
const acceptPause = 50 * time.Millisecond

// Connection rate limits. Nodes reuse their connections, but health checkers may reconnect for
// every check.
var (
	connectionsPerAddress = rate{perSecond: 200, burst: 400}
	connectionsTotal      = rate{perSecond: 500, burst: 1000}
)

// listener limits the number of open connections and the connection rate, per address and in total.
// When it is full, it evicts a connection that is waiting for a request; see victim. Accept fails only
// after Close.
//
// Connections that use GET /watch have a separate limit, so that applications cannot crowd out
// heartbeats and health checks.
type listener struct {
	net.Listener
	most, maxPerAddress int
	maxWatchers         int
	limiter             *limiter
	refused, failed     *throttledLog
	lifetime            context.Context // canceled by Close
	end                 context.CancelFunc
	close               func() error // closes the underlying listener once

	mu              sync.Mutex // guards the fields below; never held while blocking
	open            map[netip.Addr]int
	all             int
	awaitingRequest []*trackedConn // connections without a complete request, oldest first
	idle            []*trackedConn // keep-alive connections between two requests, oldest first
	watchersFrom    map[netip.Addr]int
	watchers        int
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if errors.Is(err, net.ErrClosed) || l.lifetime.Err() != nil {
			if err == nil {
				_ = conn.Close()
			}
			return nil, net.ErrClosed
		}
		if err != nil { // the error may be transient, so retry
			l.failed.warn(l.lifetime, "error", err)
			_ = timectx.Sleep(l.lifetime, l.limiter.clock, acceptPause)
			continue
		}
		tracked := &trackedConn{Conn: conn, listener: l, source: sourceOf(conn.RemoteAddr().String())}
		evicted, ok := l.enter(tracked)
		if evicted != nil {
			_ = evicted.Conn.Close()
		}
		if !ok {
			l.refused.warn(l.lifetime, "reason", "too many connections", "from", conn.RemoteAddr())
			_ = conn.Close()
			continue
		}
		return tracked, nil
	}
}

// Close implements net.Listener. It is idempotent and leaves existing connections open.
func (l *listener) Close() error {
	l.end()
	return l.close()
}

// enter registers a connection if the limits allow it. If another connection is evicted to make
// room, the caller must close the evicted connection.
func (l *listener) enter(c *trackedConn) (evicted *trackedConn, ok bool) {
	if !l.limiter.allow(c.source) {
		return nil, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if full := l.open[c.source] >= l.maxPerAddress; full || l.all >= l.most {
		if evicted = l.victim(func(s *trackedConn) bool { return !full || s.source == c.source }); evicted == nil {
			return nil, false
		}
		l.remove(evicted)
	}
	l.all++
	l.open[c.source]++
	l.awaitingRequest = append(l.awaitingRequest, c)
	c.counted = true
	c.since = l.limiter.clock.Now()
	return evicted, true
}

// evictionGrace is the time in which a client normally sends its first request, and its next heartbeat.
const evictionGrace = time.Second

// victim returns the eligible connection to evict, or nil. It prefers those that have been silent for
// longer than evictionGrace, because any other may be a health check in its TLS handshake. After that, it
// prefers connections that have never sent a request. The caller must hold mu.
func (l *listener) victim(eligible func(*trackedConn) bool) *trackedConn {
	waiting := slices.DeleteFunc(slices.Concat(l.awaitingRequest, l.idle), func(c *trackedConn) bool { return !eligible(c) })
	if len(waiting) == 0 {
		return nil
	}
	now := l.limiter.clock.Now()
	silent := slices.IndexFunc(waiting, func(c *trackedConn) bool { return now.Sub(c.since) > evictionGrace })
	return waiting[max(silent, 0)]
}

// admitWatcher moves a connection from the general limits to the limit for watchers. It returns
// false if that limit is reached.
func (l *listener) admitWatcher(c *trackedConn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !c.counted { // already admitted, or closed
		return c.watcher
	}
	l.limiter.refund(c.source) // watchRequests limits the rate instead
	if l.watchers >= l.maxWatchers || l.watchersFrom[c.source] >= max(1, l.maxWatchers/2) {
		return false
	}
	l.remove(c)
	c.watcher = true
	l.watchers++
	l.watchersFrom[c.source]++
	return true
}

// remove unregisters a connection. The caller must hold mu.
func (l *listener) remove(c *trackedConn) {
	if c.watcher {
		c.watcher = false
		l.watchers--
		l.watchersFrom[c.source]--
		if l.watchersFrom[c.source] == 0 {
			delete(l.watchersFrom, c.source)
		}
	}
	if !c.counted {
		return
	}
	c.counted = false
	l.markActive(c)
	l.all--
	l.open[c.source]--
	if l.open[c.source] == 0 {
		delete(l.open, c.source)
	}
}

// markActive records that a connection has sent a complete request. The caller must hold mu.
func (l *listener) markActive(c *trackedConn) {
	l.awaitingRequest = slices.DeleteFunc(l.awaitingRequest, func(s *trackedConn) bool { return s == c })
	l.idle = slices.DeleteFunc(l.idle, func(s *trackedConn) bool { return s == c })
}

// trackedConn is a connection that counts against the limits until it is closed.
type trackedConn struct {
	net.Conn
	listener *listener
	source   netip.Addr
	since    time.Time // when it began to wait for a request; guarded by listener.mu
	counted  bool      // currently counted; guarded by listener.mu
	watcher  bool      // counted as a watcher instead; guarded by listener.mu
}

// Close implements net.Conn.
func (c *trackedConn) Close() error {
	err := c.Conn.Close()
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	c.listener.remove(c)
	return err
}

// connectionKey is the context key for a request's connection.
type connectionKey struct{}

// withConnection implements http.Server.ConnContext.
func withConnection(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connectionKey{}, withoutTLS(conn))
}

func withoutTLS(conn net.Conn) net.Conn {
	if encrypted, ok := conn.(*tls.Conn); ok {
		return encrypted.NetConn()
	}
	return conn
}

// trackIdle implements http.Server.ConnState. It makes a connection evictable between requests.
func trackIdle(conn net.Conn, state http.ConnState) {
	c, ok := withoutTLS(conn).(*trackedConn)
	if !ok || state != http.StateIdle {
		return
	}
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	c.listener.markActive(c)
	if c.counted {
		c.since = c.listener.limiter.clock.Now()
		c.listener.idle = append(c.listener.idle, c)
	}
}

// trackRequests wraps next so that a connection is protected from eviction during a request.
func trackRequests(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, ok := r.Context().Value(connectionKey{}).(*trackedConn); ok {
			c.listener.mu.Lock()
			c.listener.markActive(c)
			c.listener.mu.Unlock()
		}
		next.ServeHTTP(w, r)
	})
}
