package preflight

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestChangeMustNotBreakTLS(t *testing.T) {
	t.Parallel()
	binDir := testbed.NeedPostgres(t)
	withCertificate := func(validFor time.Duration) *config.Config {
		pair, err := certs.Pair{}.Issue(&x509.Certificate{NotBefore: time.Now().Add(-2 * time.Hour), NotAfter: time.Now().Add(validFor)})
		require.NoError(t, err)
		path := filepath.Join(t.TempDir(), "server.crt")
		require.NoError(t, os.WriteFile(path, certs.Encode(pair.Cert), 0o600))
		cfg := load(t, "/nonexistent", "PGHAD_POSTGRES_BIN_DIR="+binDir)
		cfg.Postgres.Replication.SSLMode = "require"
		cfg.Postgres.Parameters = map[string]string{"ssl": "on", "ssl_cert_file": path}
		return cfg
	}
	valid, expired := withCertificate(time.Hour), withCertificate(-time.Hour)
	var problem *config.Error // The agent does not retry after this type of error.
	require.ErrorAs(t, CheckTLSChange(valid, expired, "localhost"), &problem)
	require.NoError(t, CheckTLSChange(expired, valid, "localhost"))
	require.NoError(t, CheckTLSChange(expired, withCertificate(-time.Hour), "localhost"), "the failure is not new")
}
