package etcd_test

import (
	"context"
	"crypto/tls"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/testbed"
)

// sign issues a certificate for 127.0.0.1 and writes it and its key to files.
func sign(t *testing.T, ca testbed.Authority, name string) (pair tls.Certificate, cert, key string) {
	t.Helper()
	certPEM, keyPEM := ca.Sign(t, name)
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	require.NoError(t, err)
	return pair, writePEM(t, certPEM), writePEM(t, keyPEM)
}

func writePEM(t *testing.T, text []byte) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "pem")
	require.NoError(t, os.WriteFile(file, text, 0o600))
	return file
}

// TestTLS tests connections with server-only and with mutual authentication.
func TestTLS(t *testing.T) {
	t.Parallel()
	for name, binary := range versions {
		for _, mutual := range []bool{false, true} {
			t.Run(name+map[bool]string{false: " server only", true: " mutual"}[mutual], func(t *testing.T) {
				t.Parallel()
				ca, other := testbed.NewAuthority(t, "authority"), testbed.NewAuthority(t, "authority")
				_, cert, key := sign(t, ca, "server")
				files := &testbed.EtcdTLS{Cert: cert, Key: key}
				if mutual {
					files.ClientCA = writePEM(t, certs.Encode(ca.Cert))
				}
				server, err := testbed.NewEtcdServer(testbed.EtcdConfig{Binary: binary(t), Dir: t.TempDir(), TLS: files})
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, server.Kill()) })
				require.NoError(t, server.Start(t.Context()))

				ours, _, _ := sign(t, ca, "client")
				theirs, _, _ := sign(t, other, "client")
				try := func(secure *tls.Config, within time.Duration) error {
					ctx, cancel := context.WithTimeout(t.Context(), within)
					defer cancel()
					_, err := dcs.Put(ctx, open(t, etcd.Config{Endpoints: server.Endpoints(), TLS: secure}), "/k", nil)
					return err
				}
				good := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: ca.Pool(), Certificates: []tls.Certificate{ours}}
				require.NoError(t, try(good, testTimeout))
				s := open(t, etcd.Config{Endpoints: server.Endpoints(), TLS: good})
				session, err := s.NewSession(t.Context(), time.Minute)
				require.NoError(t, err)
				require.NoError(t, session.Renew(t.Context()))
				require.Len(t, (<-s.Watch(t.Context(), "/")).KVs, 1)

				s = open(t, etcd.Config{Endpoints: server.Endpoints(), TLS: &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: other.Pool()}})
				err = timeOut(t, func(ctx context.Context) error {
					_, err := dcs.Put(ctx, s, "/k", nil)
					return err
				}, mentions("unknown authority"))
				requireOnly(t, err, dcs.ErrUnavailable)
				require.ErrorContains(t, err, "unknown authority", "the error must explain the connection failure")
				requireOnly(t, try(nil, time.Second), dcs.ErrUnavailable)

				stranger := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: ca.Pool(), Certificates: []tls.Certificate{theirs}}
				if mutual {
					requireOnly(t, try(stranger, time.Second), dcs.ErrUnavailable)
				} else {
					require.NoError(t, try(stranger, testTimeout), "the server does not verify client certificates")
				}
			})
		}
	}
}
