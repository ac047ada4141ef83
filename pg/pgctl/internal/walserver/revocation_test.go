package walserver

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/nodecert"
)

func TestRevocationEndsASession(t *testing.T) {
	t.Parallel()
	security := nodecert.NewCA(t).Issue(t, "a", time.Time{}).TLS()
	security.ClientAuth = tls.RequestClientCert
	near, far := net.Pipe()
	var revoked atomic.Bool
	c := &session{Server: &Server{Revoked: func(*x509.Certificate) bool { return revoked.Load() }}}
	c.use(tls.Server(far, security))
	ended := make(chan error)
	go func() {
		err := c.send(&pgproto3.CopyData{Data: []byte("first")})
		revoked.Store(true)
		if err == nil {
			err = c.send(&pgproto3.CopyData{Data: []byte("second")})
		}
		ended <- err
	}()
	frontend := pgproto3.NewFrontend(tls.Client(near, security), io.Discard)
	for _, want := range []pgproto3.BackendMessage{&pgproto3.CopyData{}, &pgproto3.ErrorResponse{}} {
		message, err := frontend.Receive()
		require.NoError(t, err)
		require.IsType(t, want, message)
	}
	require.ErrorIs(t, <-ended, certs.ErrRevoked)
}
