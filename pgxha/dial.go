package pgxha

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/watch"
)

// dialer opens the sockets of one PostgreSQL connection, including those for its cancel requests.
type dialer struct {
	dial    pgconn.DialFunc // the application's
	timeout time.Duration
	// server is canceled when the server loses its role. That closes the sockets and fails further
	// dials. Otherwise a cancel request to a dead host would occupy a slot in the pool for 15 s.
	server   context.Context
	epoch    uint64
	sessions *sync.Map // receives the open sockets, unless it is nil

	opened atomic.Pointer[socket] // opened by connect and not yet passed to pgx
	latest atomic.Pointer[socket]
	// committing blocks cancel requests. pgx sends one after any read error, and it would make a
	// commit visible before the standbys have it.
	committing atomic.Bool
}

// targets returns the hosts of a configuration in the order in which pgx tries them. A host appears
// twice if sslmode allows connections with and without TLS.
func targets(cfg *pgconn.Config) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: cfg.Host, Port: cfg.Port, TLSConfig: cfg.TLSConfig}}, cfg.Fallbacks...)
}

// connect opens a socket to address and changes cfg to use that server and socket. The server gets
// the TLS settings of the first configured host. If connect fails, cfg is unchanged.
func (d *dialer) connect(ctx context.Context, cfg *pgconn.Config, address string) error {
	host, portText, err := net.SplitHostPort(address)
	port, portErr := strconv.ParseUint(portText, 10, 16)
	if err != nil || portErr != nil {
		return fmt.Errorf("invalid server address %q", address)
	}
	s, err := d.open(ctx, "tcp", address)
	if err != nil {
		return err
	}
	d.opened.Store(s)

	var attempts []*pgconn.FallbackConfig
	for _, target := range targets(cfg) {
		if target.Host != cfg.Host || target.Port != cfg.Port {
			break
		}
		encryption := target.TLSConfig.Clone()
		if encryption != nil && encryption.ServerName == cfg.Host { // keep a name that the application chose
			encryption.ServerName = host
		}
		attempts = append(attempts, &pgconn.FallbackConfig{Host: host, Port: uint16(port), TLSConfig: encryption})
	}
	cfg.Host = host
	cfg.Port = uint16(port)
	cfg.TLSConfig = attempts[0].TLSConfig
	cfg.Fallbacks = attempts[1:]
	cfg.LookupFunc = func(context.Context, string) ([]string, error) { return []string{host}, nil }
	d.install(cfg)
	return nil
}

// install makes cfg open its sockets through d.
func (d *dialer) install(cfg *pgconn.Config) {
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if s := d.opened.Swap(nil); s != nil {
			return s, nil
		}
		s, err := d.open(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return s, nil
	}
	build := cfg.BuildFrontend
	cfg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		return build(statusReader{r, d.latest.Load()}, w)
	}
}

func (d *dialer) open(ctx context.Context, network, address string) (*socket, error) {
	if d.committing.Load() {
		return nil, errors.New("a commit must not be canceled")
	}
	if d.server.Err() != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: errors.New("the server is no longer in service")}
	}
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	defer context.AfterFunc(d.server, cancel)()
	conn, err := d.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		probes := net.KeepAliveConfig{
			Enable:   true,
			Idle:     time.Second,
			Interval: time.Second,
			Count:    int(d.timeout.Seconds()) - 1,
		}
		_ = tcp.SetKeepAliveConfig(probes) // Some systems do not support all of these settings.
		watch.SetUserTimeout(tcp, d.timeout)
	}
	s := &socket{Conn: conn, dialer: d}
	s.detach = context.AfterFunc(d.server, func() { _ = conn.Close() })
	if d.sessions != nil {
		d.sessions.Store(s, nil)
	}
	d.latest.Store(s)
	return s, nil
}

// socket is a network connection below TLS.
type socket struct {
	net.Conn
	*dialer

	detach    func() bool
	idleSince atomic.Pointer[time.Time] // nil unless the session is idle in a transaction
}

// socketOf returns the socket of a connection, or nil if an AfterNetConnect hook has hidden it.
func socketOf(conn *pgx.Conn) *socket {
	raw := conn.PgConn().Conn()
	if encrypted, ok := raw.(*tls.Conn); ok {
		raw = encrypted.NetConn()
	}
	s, _ := raw.(*socket)
	return s
}

func (s *socket) Write(p []byte) (int, error) {
	s.idleSince.Store(nil)
	return s.Conn.Write(p)
}

func (s *socket) Close() error {
	s.detach()
	if s.sessions != nil {
		s.sessions.Delete(s)
	}
	return s.Conn.Close()
}

// idleInTransaction returns the time for which the session has been idle in a transaction.
func (s *socket) idleInTransaction() time.Duration {
	if since := s.idleSince.Load(); since != nil && s.server.Err() == nil {
		return time.Since(*since)
	}
	return 0
}

// statusReader reads the decrypted stream from the server and records when the session becomes idle
// in a transaction. PgConn.TxStatus has this information, but only the goroutine that uses the
// connection may call it. An occasional wrong result affects only the duration of a drain.
type statusReader struct {
	io.Reader

	socket *socket
}

// readyInTransaction is the ReadyForQuery message with the status "in a transaction block".
const readyInTransaction = "Z\x00\x00\x00\x05T"

func (r statusReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if bytes.HasSuffix(p[:n], []byte(readyInTransaction)) {
		r.socket.idleSince.Store(new(time.Now()))
	}
	return n, err
}
