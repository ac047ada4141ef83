package zk

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/pghad/pghad/dcs/internal/recovery"
	"github.com/pghad/pghad/internal/timectx"
)

// gracefulCloseTimeout is how long closing a session waits for calls that their callers have
// abandoned.
const gracefulCloseTimeout = time.Second

// link wraps one go-zookeeper client. It lasts for one connection or, if its keep field is true,
// for one session across several connections. It shuts down by itself when that connection or
// session ends. To shut it down earlier, call the end method.
type link struct {
	cfg   *Config
	keep  bool // keep the session across connections
	hosts hosts
	rule  recovery.Rule
	conn  *zk.Conn
	// mirror caches the znodes that are being watched.
	mirror *mirror
	// credentialsChanged is called when the password has changed. It must be set before any call.
	credentialsChanged func()

	ctx    context.Context // canceled when the link ends
	cancel context.CancelFunc
	done   chan struct{} // closed when the link has shut down completely

	mu           sync.Mutex
	over         error         // why the link ended, or nil
	graceful     bool          // close the session on the server
	calls        int           // client calls in progress
	wires        int           // number of connections so far
	wire         *wire         // the latest connection
	retired      []*wire       // detached connections that are still open
	ready        int           // number of the connection that accepts calls, or 0
	sentPassword string        // last password sent; the client resends it on later connections
	session      int64         // 0 until the first connect response
	timeout      time.Duration // granted session timeout
	changed      chan struct{} // closed and replaced when a field above changes
}

// newLink starts connecting, and requests the given session timeout.
func newLink(cfg *Config, timeout time.Duration, keep bool, abandoned target) (*link, error) {
	l := &link{
		cfg:     cfg,
		keep:    keep,
		hosts:   hosts{cfg: cfg, abandoned: abandoned},
		done:    make(chan struct{}),
		changed: make(chan struct{}),
	}
	l.mirror = &mirror{link: l}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	started := make(chan struct{})
	// The client's default is 1.5 MiB for each direction, and it allocates the receive buffer again
	// for every connection, which for a session means every renewal.
	maxResponse := 0 // no limit
	if keep {
		maxResponse = maxSessionResponse
	}
	conn, events, err := zk.Connect(cfg.Servers, timeout,
		zk.WithHostProvider(hostProvider{l}),
		zk.WithDialer(func(string, string, time.Duration) (net.Conn, error) {
			<-started
			return l.dial()
		}),
		zk.WithEventCallback(l.event),
		zk.WithLogger(clientLog{cfg.Logger}),
		zk.WithLogInfo(false),
		zk.WithMaxBufferSize(maxResponse),
		zk.WithMaxConnBufferSize(lengthPrefix+maxPacket),
	)
	if err != nil {
		return nil, fmt.Errorf("could not create ZooKeeper client: %w", err)
	}
	l.conn = conn
	close(started)
	go l.reap(events)
	return l, nil
}

// hostProvider is a stub zk.HostProvider. The client holds a mutex while it waits for an address,
// so the real address is chosen in the dialer instead.
type hostProvider struct{ link *link }

func (hostProvider) Init([]string) error { return nil }
func (hostProvider) Len() int            { return 1 }
func (r hostProvider) Connected()        { r.link.hosts.connected() }

// Next reports that all servers have been tried once the link has ended, which makes the client
// check whether it was closed.
func (r hostProvider) Next() (server string, retryStart bool) { return "", r.link.ctx.Err() != nil }

// clientLog forwards the client's log output.
type clientLog struct{ logger *slog.Logger }

func (c clientLog) Printf(format string, args ...any) {
	c.logger.Debug("ZooKeeper client", "message", fmt.Sprintf(format, args...))
}

// dial opens the next connection.
func (l *link) dial() (net.Conn, error) {
	to, err := l.hosts.next(l.ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := timectx.With(l.ctx, l.cfg.Clock, l.cfg.DialTimeout, "connecting")
	defer cancel()
	w, err := l.connect(ctx, to)
	if err != nil {
		l.hosts.failed(err)
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.over != nil {
		w.end()
		return nil, l.over
	}
	l.wires++
	w.n = l.wires
	l.wire = w
	return w, nil
}

func (l *link) connect(ctx context.Context, to target) (*wire, error) {
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", to.address)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", to.host, err)
	}
	conn := raw
	if l.cfg.TLS != nil {
		cfg := l.cfg.TLS.Clone()
		if cfg.ServerName == "" {
			cfg.ServerName = to.host
		}
		if l.cfg.CurrentRoots != nil {
			if cfg.RootCAs, err = l.cfg.CurrentRoots(); err != nil {
				_ = raw.Close()
				return nil, fmt.Errorf("connect to %s with TLS: load CA certificates: %w", to.host, err)
			}
		}
		secure := tls.Client(raw, cfg)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = raw.Close()
			return nil, fmt.Errorf("connect to %s at %s with TLS: %w", to.host, to.address, err)
		}
		conn = secure
	}
	w, err := newWire(raw, conn, l.cfg.DialTimeout, l.opened)
	if err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("connect to %s: %w", to.host, err)
	}
	return w, nil
}

// opened handles the server's connect response. If a member grants a shorter timeout than before,
// the session has already been shortened, so the link is ended.
func (l *link) opened(w *wire) {
	if w.session == 0 {
		return // the session has expired, which the client will report
	}
	l.mu.Lock()
	first := l.session == 0
	granted := l.timeout
	if first {
		l.session = w.session
		l.timeout = w.timeout
	}
	l.mu.Unlock()
	if !first && w.timeout < granted {
		l.end(fmt.Errorf("%w: granted %s instead of %s; configure the same session timeout limits on all members", errShortened, w.timeout, granted), false)
	}
}

// event is the client's event callback. It must not block.
func (l *link) event(e zk.Event) {
	switch {
	case e.Type == zk.EventSession && e.State == zk.StateHasSession:
		l.connected()
	case e.Type == zk.EventSession && e.State == zk.StateDisconnected:
		l.disconnected()
	case e.Type == zk.EventSession && e.State == zk.StateExpired:
		l.end(zk.ErrSessionExpired, false)
	case e.Type > 0:
		l.mirror.event(e)
	}
}

func (l *link) connected() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range l.retired {
		w.end()
	}
	l.retired = nil
	if l.wire.is(cut) || l.over != nil {
		return
	}
	if l.cfg.Username == "" {
		l.ready = l.wires
		l.broadcast()
		return
	}
	l.calls++
	go l.authenticate(l.wires)
}

// authenticate sends the credentials on the nth connection.
func (l *link) authenticate(n int) {
	defer l.leave()
	rotated, err := l.sendCredentials()
	if rotated {
		l.credentialsChanged()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil:
		if l.wires == n && l.wire.is(open) {
			l.ready = n
			l.broadcast()
		}
	case l.wires == n && l.over == nil:
		l.hosts.failed(fmt.Errorf("authenticate %s: %w", l.cfg.Username, err))
		l.wire.end()
	}
}

// sendCredentials sends the current password unless the client already has it. It reports whether
// the password has changed. The caller must be counted as a call in progress.
func (l *link) sendCredentials() (rotated bool, err error) {
	password, err := l.cfg.CurrentPassword()
	if err != nil {
		return false, fmt.Errorf("get password: %w", err)
	}
	l.mu.Lock()
	same := l.sentPassword == password
	l.mu.Unlock()
	if same {
		return false, nil
	}
	if err := l.conn.AddAuth("digest", []byte(l.cfg.Username+":"+password)); err != nil {
		return false, err
	}
	l.mu.Lock()
	first := l.sentPassword == ""
	l.sentPassword = password
	l.mu.Unlock()
	if !first {
		l.mirror.forget()
	}
	return !first, nil
}

// refreshCredentials sends a changed password proactively. A link that only watches would not
// notice the change, because ZooKeeper silently withholds its events.
func (l *link) refreshCredentials() {
	if l.begin() != nil {
		return
	}
	defer l.leave()
	if _, err := l.sendCredentials(); err != nil {
		l.cfg.Logger.Warn("could not send the new password to ZooKeeper", "error", err)
	}
}

func (l *link) disconnected() {
	l.mu.Lock()
	l.ready = 0
	ended := !l.keep && l.session != 0
	l.broadcast()
	l.mu.Unlock()
	if ended {
		l.end(zk.ErrConnectionClosed, false)
	}
}

// broadcast wakes all goroutines that are waiting for a change. The caller must hold mu.
func (l *link) broadcast() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// end ends the link if it has not ended yet. If the graceful argument is true, the session is
// closed on the server; otherwise it is left to expire. The method does not wait for the shutdown;
// the done channel signals its completion.
func (l *link) end(reason error, graceful bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.over != nil {
		return
	}
	l.over = reason
	l.graceful = graceful
	l.broadcast()
	l.cancel()
}

// reason returns why the link ended, or nil.
func (l *link) reason() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.over
}

// reap shuts down the client once the link has ended. The client must not be closed during a call,
// because it may then deliver two results for the call and block forever on the second. Calls
// return when their connection ends, or when the client next tries to reconnect.
func (l *link) reap(events <-chan zk.Event) {
	defer close(l.done)
	<-l.ctx.Done()
	l.mu.Lock()
	graceful := l.graceful
	ready := l.ready != 0
	l.mu.Unlock()
	if graceful && ready {
		l.awaitCalls(gracefulCloseTimeout)
	}
	l.mu.Lock()
	w := l.wire
	usable := l.ready != 0 && l.ready == l.wires && l.calls == 0
	l.mu.Unlock()
	switch {
	case w == nil:
	case !usable:
		w.end()
	case !graceful:
		w.mute()
	}
	l.awaitCalls(0)
	l.conn.Close() // closes the session, waiting at most one second
	l.endWires()
	for range events { // wait for the client's last goroutine
	}
}

// endWires closes all remaining connections.
func (l *link) endWires() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.wire != nil {
		l.wire.end()
	}
	for _, w := range l.retired {
		w.end()
	}
	l.retired = nil
}

// awaitCalls waits until no call is in progress or the timeout, if nonzero, expires. No new calls
// start after the link has ended.
func (l *link) awaitCalls(timeout time.Duration) {
	var expired <-chan time.Time
	if timeout > 0 {
		timer := l.cfg.Clock.Timer(timeout)
		defer timer.Stop()
		expired = timer.C
	}
	for {
		l.mu.Lock()
		calls := l.calls
		changed := l.changed
		l.mu.Unlock()
		if calls == 0 {
			return
		}
		select {
		case <-changed:
		case <-expired:
			return
		}
	}
}

// await waits until a connection whose number is greater than the given number accepts calls. It
// returns an error if the link ends or ctx is done first.
func (l *link) await(ctx context.Context, after int) error {
	for {
		l.mu.Lock()
		ready := l.ready
		over := l.over
		changed := l.changed
		l.mu.Unlock()
		switch {
		case over != nil:
			return over
		case ready > after:
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return l.hosts.reason()
		}
	}
}

// reopen makes the client reopen its session on a new connection. A nil error guarantees that the
// ensemble leader refreshed the session after reopen was called.
func (l *link) reopen(ctx context.Context) error {
	l.mu.Lock()
	after := l.wires
	l.ready = 0
	if w := l.wire; w != nil && w.cut() {
		l.retired = append(l.retired, w)
	}
	l.mu.Unlock()
	return l.await(ctx, after)
}

// begin registers a call, unless the link has ended.
func (l *link) begin() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.over != nil {
		return fmt.Errorf("%w: %w", errLinkEnded, l.over)
	}
	l.calls++
	return nil
}

// leave unregisters a call.
func (l *link) leave() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls--
	if l.over != nil && l.calls == 0 {
		l.broadcast()
	}
}

// do runs a client call, which does not support contexts, on its own goroutine. If ctx is done
// first, the result is discarded; the goroutine exits when the response arrives or the connection
// ends.
func do[T any](ctx context.Context, l *link, f func(*zk.Conn) (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	var none T
	if err := l.begin(); err != nil {
		return none, err
	}
	answered := make(chan result, 1)
	finish := l.rule.Begin(l.cfg.Clock, fmt.Sprintf("%T", none)) // Each kind has its own type.
	go func() {
		defer l.leave()
		value, err := f(l.conn)
		if errors.Is(err, zk.ErrNoAuth) && l.cfg.Username != "" {
			// The call was definitely not applied. The ACLs may require a new password by now.
			if rotated, problem := l.sendCredentials(); rotated && problem == nil {
				l.credentialsChanged()
				value, err = f(l.conn)
			}
		}
		answered <- result{value, err}
	}()
	r := result{err: errNoAnswer}
	select {
	case r = <-answered:
	case <-ctx.Done():
	}
	if finish(classify(r.err)) {
		l.startOver()
	}
	return r.value, r.err
}

// startOver applies the rule of package recovery. A session continues on the next connection.
func (l *link) startOver() {
	l.hosts.abandon()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.wire != nil {
		l.wire.end()
	}
}
