package api

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/pghad/pghad/ha"
)

func (c *Client) askPromise(ctx context.Context, peer ha.Peer, ask ha.PromiseRequest) (promise ha.Promise, err error) {
	err = c.exchange(ctx, peer, func(ctx context.Context, where string) error {
		key := renewalKey{where, ask}
		promise, err = c.repeat(ctx, key)
		if !errors.Is(err, errNoRenewal) {
			return err
		}
		q := newWireRequest(ask)
		renewable := ask.IsForPromise()
		body, conn, err := c.post(ctx, where+promisePath, q, renewable)
		if err == nil {
			promise, err = readResponse(body, q)
		}
		if conn != nil {
			promise.Resent = conn.hasResent()
			c.keep(key, conn, err == nil && promise.Given)
		}
		return err
	})
	return promise, err
}

// errNoRenewal means that no upgraded connection was available or usable, so the caller must send a
// full request.
var errNoRenewal = errors.New("no usable connection for promise renewal")

// repeat renews a promise over an idle upgraded connection.
func (c *Client) repeat(ctx context.Context, key renewalKey) (promise ha.Promise, err error) {
	c.renew()
	conn := c.renewalPool.take(key)
	if conn == nil {
		return promise, errNoRenewal
	}
	stop := conn.closeOnDone(ctx)
	other, err := conn.repeat() //nolint:bodyclose // closed with the connection
	if err == nil && other == nil {
		promise = ha.Promise{Given: true, Member: key.ask.Member, Resent: conn.hasResent()}
		c.keep(key, conn, stop())
		return promise, nil
	}
	defer stop()
	defer conn.Close()                                                                   //nolint:errcheck // read-only
	if ctx.Err() == nil && (err != nil || other.StatusCode == http.StatusUnauthorized) { // this node's password may have changed
		return promise, errNoRenewal
	}
	if err != nil {
		return promise, cause(ctx, err)
	}
	body, err := responseBody(ctx, other)
	if err != nil {
		return promise, err
	}
	return readResponse(body, conn.wireRequest)
}

// keep returns a connection to the pool if it is reusable, and closes it otherwise.
func (c *Client) keep(key renewalKey, conn *renewalConn, good bool) {
	if !good || conn.credentials != c.cfg.Credentials.version() {
		_ = conn.Close()
		return
	}
	conn.used = c.cfg.Clock.Now()
	c.renewalPool.put(key, conn)
}

// renewalConn is the client side of a connection that was upgraded to renewalProtocol.
type renewalConn struct {
	io.ReadWriteCloser
	wireRequest wireRequest
	answers     *bufio.Reader
	credentials *credentialSet // the credentials that the connection was opened with
	turn        byte
	used        time.Time
	socket      net.Conn
	resent      uint32 // the socket's retransmissions at the last call of hasResent
}

// hasResent reports whether the kernel has retransmitted anything since the last call.
func (r *renewalConn) hasResent() bool {
	before := r.resent
	r.resent = retransmissions(r.socket)
	return r.resent > before
}

// closeOnDone closes the connection when ctx is done, unless the returned stop function is called
// first.
func (r *renewalConn) closeOnDone(ctx context.Context) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = r.Close() })
}

// first reads the response to the request that upgraded the connection.
func (r *renewalConn) first(ctx context.Context) ([]byte, error) {
	defer r.closeOnDone(ctx)()
	return r.answers.ReadSlice('\n')
}

// repeat sends a renewal. It returns a nil response if the promise was renewed, the server's HTTP
// response if it was not, and an error if there was no response.
func (r *renewalConn) repeat() (*http.Response, error) {
	r.turn = (r.turn + 1) % 'A' // stay below 'A', because an HTTP response starts with a letter
	if _, err := r.Write([]byte{r.turn}); err != nil {
		return nil, err
	}
	turn, err := r.answers.ReadByte()
	if err != nil || turn == r.turn {
		return nil, err
	}
	_ = r.answers.UnreadByte() // cannot fail after ReadByte
	return http.ReadResponse(r.answers, nil)
}

// renewalPool holds idle upgraded connections. One request can have several connections: if a
// response is late, the next renewal uses another connection instead of waiting for a slow TCP
// retransmission.
type renewalPool struct {
	mu   sync.Mutex // guards idle
	idle map[renewalKey][]*renewalConn
}

// renewalKey identifies a promise request to the node at a given URL.
type renewalKey struct {
	where string
	ask   ha.PromiseRequest
}

// take removes and returns an idle connection, or nil if there is none.
func (r *renewalPool) take(key renewalKey) *renewalConn {
	r.mu.Lock()
	defer r.mu.Unlock()
	idle := r.idle[key]
	if len(idle) == 0 {
		return nil
	}
	last := len(idle) - 1
	r.idle[key] = idle[:last]
	return idle[last]
}

// put adds an idle connection.
func (r *renewalPool) put(key renewalKey, c *renewalConn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.idle == nil {
		r.idle = map[renewalKey][]*renewalConn{}
	}
	r.idle[key] = append(r.idle[key], c)
}

// close closes the idle connections that have not been used since the given time.
func (r *renewalPool) close(since time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, all := range r.idle {
		var kept []*renewalConn
		for _, c := range all {
			if c.used.After(since) {
				kept = append(kept, c)
			} else {
				_ = c.Close()
			}
		}
		r.idle[key] = kept
		if kept == nil {
			delete(r.idle, key)
		}
	}
}
