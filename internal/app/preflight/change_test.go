package preflight

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg/pgctl"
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

func TestRejectedParameterIsLocated(t *testing.T) {
	t.Parallel()
	binDir := testbed.NeedPostgres(t)
	for _, c := range []struct{ text, place, key string }{
		{"parameters:\n    work_mem: 4MB\n    Shared_Bufers: 1GB", ":4:5", "postgres.parameters.shared_bufers"},
		{"parameters:\n    fsync: on\n    work_mem: fsync", ":4:5", "postgres.parameters.work_mem"},
		{"parameters: {fsync: on}\n  defaults: {work_mm: 4MB}", ":3:14", "postgres.defaults.work_mm"},
	} {
		file := filepath.Join(t.TempDir(), "node.yaml")
		require.NoError(t, os.WriteFile(file, []byte("postgres:\n  "+c.text+"\n"), 0o600))
		env := load(t, "/nonexistent", "PGHAD_POSTGRES_BIN_DIR="+binDir).Environment()
		cfg, err := config.Load(config.Options{File: file, Env: env})
		require.NoError(t, err)
		rejection := pgctl.Check(localnode.LocalServer(cfg))
		for _, err := range []error{CheckParameters(cfg), (&inspection{cfg: cfg}).problem("postgres", rejection)} {
			var rejected *config.Error
			require.ErrorAs(t, err, &rejected)
			require.Equal(t, file+c.place, rejected.Problems[0].Where)
			require.Equal(t, c.key, rejected.Problems[0].Key)
			require.NotContains(t, rejected.Problems[0].Sentence, "postgresql.conf", "the trial's file is temporary")
		}
	}
}
