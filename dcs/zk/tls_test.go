package zk_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/zk"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// leaf issues a client certificate.
func leaf(t *testing.T, ca testbed.Authority) tls.Certificate {
	t.Helper()
	pair, err := tls.X509KeyPair(ca.Sign(t, "client"))
	require.NoError(t, err)
	return pair
}

// stores writes the key store and trust store for a ZooKeeper server named zk.test.
func stores(t *testing.T, ca testbed.Authority) (keys, trust string) {
	t.Helper()
	cert, key := ca.Sign(t, "zk.test", func(c *x509.Certificate) { c.DNSNames, c.IPAddresses = []string{"zk.test"}, nil })
	keys, trust = filepath.Join(t.TempDir(), "keys.pem"), filepath.Join(t.TempDir(), "trust.pem")
	require.NoError(t, os.WriteFile(keys, append(key, cert...), 0o600))
	require.NoError(t, os.WriteFile(trust, certs.Encode(ca.Cert), 0o600))
	return keys, trust
}

func TestTLS(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	ca := testbed.NewAuthority(t, "authority")
	keys, trust := stores(t, ca)
	server := testbed.StartZooKeeper(t, longSessions,
		"secureClientPort=${secure}",
		"serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
		"ssl.keyStore.location="+keys, "ssl.trustStore.location="+trust,
		"ssl.clientAuth=need",
	)
	cfg := zk.Config{
		Servers:     []string{server.SecureAddress()},
		DialTimeout: testTimeout, // the first handshake can be slow on a busy host
		TLS: &tls.Config{
			MinVersion: tls.VersionTLS12, RootCAs: ca.Pool(), ServerName: "zk.test",
			Certificates: []tls.Certificate{leaf(t, ca)},
		},
	}
	s := open(t, cfg)
	session, err := s.NewSession(t.Context(), time.Minute)
	require.NoError(t, err)
	_, err = dcs.Create(t.Context(), s, "/k", []byte("secret"), session.ID())
	require.NoError(t, err)
	updates := s.Watch(t.Context(), "/")
	require.Len(t, (<-updates).KVs, 1)
	for range 3 {
		require.NoError(t, session.Renew(t.Context()))
	}
	require.NoError(t, session.Close(t.Context()))
	await(t, updates, func(u dcs.Update) bool { return u.Err == nil && len(u.KVs) == 0 })

	strange := testbed.NewAuthority(t, "authority")
	for wantText, change := range map[string]func(*zk.Config){
		"certificate signed by unknown authority": func(c *zk.Config) { c.TLS.RootCAs = strange.Pool() },
		"valid for zk.test, not other.test":       func(c *zk.Config) { c.TLS.ServerName = "other.test" },
		"not connected to ZooKeeper": func(c *zk.Config) {
			c.TLS.Certificates = []tls.Certificate{leaf(t, strange)}
		},
		"connected to ZooKeeper": func(c *zk.Config) { c.TLS = nil },
	} {
		wrong := cfg
		wrong.TLS = cfg.TLS.Clone()
		change(&wrong)
		refused := open(t, wrong)
		require.Eventually(t, func() bool {
			_, err := refused.Get(within(t, time.Second), "/k")
			require.ErrorIs(t, err, context.DeadlineExceeded)
			return strings.Contains(err.Error(), wantText)
		}, testTimeout, time.Millisecond, wantText)
	}
}
