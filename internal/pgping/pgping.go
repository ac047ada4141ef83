// Package pgping checks whether a PostgreSQL server responds, without a database driver.
package pgping

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"time"
)

// sslRequest is the SSLRequest message of the PostgreSQL protocol. Every server answers it with one
// byte.
var sslRequest = []byte{0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f}

// Ping returns nil if a PostgreSQL server responds to a new connection at address, given as
// "host:port". It needs no credentials and leaves nothing in the server's log.
func Ping(ctx context.Context, address string) error {
	return Via(ctx, address, func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	})
}

// Via is like Ping, but opens the connection with dial.
func Via(ctx context.Context, address string, dial func(context.Context) (net.Conn, error)) error {
	conn, err := dial(ctx)
	if err != nil {
		return fmt.Errorf("could not connect to server: %w", err)
	}
	defer conn.Close() //nolint:errcheck // a failed close loses no data
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	answer := make([]byte, 1)
	if _, err = conn.Write(sslRequest); err == nil {
		_, err = io.ReadFull(conn, answer)
	}
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("server at %s accepts connections but does not respond: %w", address, context.Cause(ctx))
	case err != nil:
		return fmt.Errorf("server at %s did not respond: %w", address, err)
	case answer[0] != 'S' && answer[0] != 'N' && answer[0] != 'E': // E: the postmaster could not fork a backend
		return fmt.Errorf("server at %s is not PostgreSQL", address)
	}
	if answer[0] == 'S' {
		finishHandshake(ctx, conn)
	}
	return nil
}

// finishHandshake sets up TLS and ends it in order, because the server logs an error otherwise. The
// server has already responded, so the result does not matter.
func finishHandshake(ctx context.Context, conn net.Conn) {
	encrypted := tls.Client(conn, &tls.Config{InsecureSkipVerify: true}) //nolint:gosec // no data is sent or read
	if err := encrypted.HandshakeContext(ctx); err != nil {
		return
	}
	_ = encrypted.CloseWrite()
	_, _ = encrypted.Read(make([]byte, 1)) // Closing with unread data would reset the connection.
}
