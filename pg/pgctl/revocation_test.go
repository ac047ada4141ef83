package pgctl_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/nodecert"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestRevokedCertificates verifies that a real server rejects exactly the revoked certificates, and that
// its clients still receive the original CA.
func TestRevokedCertificates(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	ca := nodecert.NewCA(t)
	own := ca.Write(t, ca.Issue(t, "a", time.Time{}).Pair, testbed.Dir(t))
	for _, path := range []string{own.CertFile, own.KeyFile, own.CAFile} {
		require.NoError(t, account.Own(path))
	}
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.Parameters["ssl"] = "on"
		cfg.Parameters["ssl_cert_file"], cfg.Parameters["ssl_key_file"] = own.CertFile, own.KeyFile
		cfg.RequireSSL, cfg.SSLMode = true, "verify-ca"
		cfg.SSLRootCert, cfg.SSLCert, cfg.SSLKey = own.CAFile, own.CertFile, own.KeyFile
		cfg.HBA = []string{"hostssl all postgres all cert"}
	})
	var chain []*x509.Certificate
	accepts := func(node string, issued time.Time) bool {
		config, err := pgconn.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d user=postgres sslmode=require", a.cfg.Port))
		require.NoError(t, err)
		config.TLSConfig = ca.Issue(t, node, issued).TLS()
		// libpq sends the CA too.
		config.TLSConfig.Certificates[0].Certificate = append(config.TLSConfig.Certificates[0].Certificate, ca.Cert.Raw)
		config.TLSConfig.VerifyConnection = func(state tls.ConnectionState) error {
			chain = state.PeerCertificates
			return nil
		}
		conn, err := pgconn.ConnectConfig(a.ctx(), config)
		return err == nil && conn.Close(a.ctx()) == nil
	}
	require.True(t, accepts("b", time.Time{}))

	limit := time.Date(2027, time.March, 5, 10, 20, 30, 0, time.UTC)
	before := map[string]time.Time{"b": limit}
	for i := range 300 { // OpenSSL limits the number of constraints.
		before[fmt.Sprint("former-", i)] = time.Date(2026, time.December, 31, 23, 59, 59, 0, time.UTC)
	}
	nodecert.Revoke(t, a.cfg.StateDir, before)
	require.NoError(t, a.Reconfigure(a.ctx(), pgctl.Settings{Parameters: a.cfg.Parameters, HBA: a.cfg.HBA, Reload: true}))
	a.await("the server rejects a certificate from an earlier release", func() bool { return !accepts("b", time.Time{}) })

	const day = 24 * time.Hour
	for _, distance := range []time.Duration{time.Second, 30 * time.Second, time.Minute, time.Hour, day, 4 * day, 40 * day, 400 * day} {
		require.False(t, accepts("b", limit.Add(-distance)), "%s earlier", distance)
		require.True(t, accepts("b", limit.Add(distance)), "%s later", distance)
	}
	require.True(t, accepts("b", limit))
	require.True(t, accepts("bb", time.Time{}))
	require.True(t, accepts("bb", limit.Add(-day)))
	require.Equal(t, []*x509.Certificate{own.Cert, ca.Cert}, chain)
}
