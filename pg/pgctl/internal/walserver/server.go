// Package walserver serves the WAL of a witness over PostgreSQL's streaming replication protocol. A
// standby can therefore catch up from a witness as it does from any other standby, without a
// restart.
//
// The server authenticates its clients with certificates and SCRAM-SHA-256, and executes no
// SQL. See the chapter "Streaming Replication Protocol" of the PostgreSQL manual.
package walserver

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

const (
	// Parameter is the name of a parameter that only a witness reports at the start of a session.
	Parameter = "pghad.witness"
	// Receiving is the name of a parameter that SHOW reports as "on" while the witness receives
	// WAL.
	Receiving = "pghad.receiving"

	maxConnections = 128
	maxMessageSize = 64 << 10
	startupTimeout = 10 * time.Second
	idleTimeout    = time.Minute
)

// Server answers replication connections.
type Server struct {
	Store     *walstore.Store
	User      string
	Passwords func() []string // the passwords that are valid now
	TLS       *tls.Config     // if not nil, connections must use TLS
	// Certify, if not nil, checks the client's certificates, and reports whether they make a password
	// unnecessary.
	Certify func(user string, chain []*x509.Certificate) (suffices bool, err error)
	// Revoked, if not nil, reports whether a client's certificate is revoked. It also ends open sessions.
	Revoked  func(*x509.Certificate) bool
	Receives func() bool
	Logger   *slog.Logger

	verifiers verifiers
}

// Serve accepts connections until ctx is done. It then closes the listener and all connections.
func (s *Server) Serve(ctx context.Context, listener net.Listener) {
	var sessions sync.WaitGroup
	defer sessions.Wait()
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })()
	slots := make(chan struct{}, maxConnections)
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // such as a lack of file descriptors
			time.Sleep(pollInterval)
			continue
		}
		select {
		case slots <- struct{}{}:
		default:
			_ = conn.Close()
			continue
		}
		sessions.Go(func() {
			defer func() { _ = conn.Close(); <-slots }()
			defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
			s.serve(ctx, conn)
		})
	}
}

// session is one connection.
type session struct {
	*Server
	conn    net.Conn
	backend *pgproto3.Backend
}

func (s *Server) serve(ctx context.Context, conn net.Conn) {
	c := &session{Server: s}
	c.use(conn)
	err := c.start(ctx)
	for err == nil {
		err = c.executeNext()
	}
	if refusal, ok := errors.AsType[*protocolError](err); ok {
		_ = c.send(refusal.response("FATAL")) // the client may be gone
	}
}

func (c *session) use(conn net.Conn) {
	c.conn = conn
	c.backend = pgproto3.NewBackend(conn, conn)
	c.backend.SetMaxBodyLen(maxMessageSize)
}

// send sends messages, unless the client's certificate is revoked. In that case it reports the refusal
// to the client instead, and returns an error.
func (c *session) send(messages ...pgproto3.BackendMessage) error {
	if c.isRevoked() {
		refusal := &protocolError{client.NotAdmitted, certs.ErrRevoked.Error()}
		return errors.Join(certs.ErrRevoked, c.write(refusal.response("FATAL")))
	}
	return c.write(messages...)
}

func (c *session) isRevoked() bool {
	conn, encrypted := c.conn.(*tls.Conn)
	if !encrypted || c.Revoked == nil {
		return false
	}
	chain := conn.ConnectionState().PeerCertificates
	return len(chain) > 0 && c.Revoked(chain[0])
}

func (c *session) write(messages ...pgproto3.BackendMessage) error {
	for _, message := range messages {
		c.backend.Send(message)
	}
	_ = c.conn.SetWriteDeadline(time.Now().Add(idleTimeout)) // fails only on a closed connection
	return c.backend.Flush()
}

// protocolError is an error that is reported to the client.
type protocolError struct{ code, message string }

func (e *protocolError) Error() string { return e.message }

func (e *protocolError) response(severity string) *pgproto3.ErrorResponse {
	return &pgproto3.ErrorResponse{Severity: severity, SeverityUnlocalized: severity, Code: e.code, Message: e.message}
}
