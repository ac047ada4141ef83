package stores

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/test/testbed"
)

// load returns a minimal node configuration with the overrides in env.
func load(t *testing.T, dir string, env ...string) *config.Config {
	t.Helper()
	values := map[string]string{}
	for _, entry := range append([]string{
		"PGHAD_CLUSTER=orders", "PGHAD_NODE=a", "PGHAD_DCS_ENDPOINTS=http://127.0.0.1:1",
		"PGHAD_POSTGRES_DATA_DIR=" + dir + "/data", "PGHAD_POSTGRES_REPLICATION_PASSWORD=secret",
	}, env...) {
		name, value, _ := strings.Cut(entry, "=")
		values[name] = value
	}
	var all []string
	for name, value := range values {
		all = append(all, name+"="+value)
	}
	cfg, err := config.Load(config.Options{Env: all})
	require.NoError(t, err)
	return cfg
}

// openStore opens the configured store for the duration of the test.
func openStore(t *testing.T, cfg *config.Config) dcs.Store {
	t.Helper()
	store, err := Open(t.Context(), cfg, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	return store
}

func TestTLS(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	security, err := tlsConfig(load(t, dir))
	require.NoError(t, err)
	require.Nil(t, security)
	broken := filepath.Join(dir, "broken.pem")
	require.NoError(t, os.WriteFile(broken, []byte("x"), 0o600))
	for _, tt := range []struct{ env, want string }{
		{"PGHAD_DCS_TLS_CA_FILE=/nowhere", "PGHAD_DCS_TLS_CA_FILE: dcs.tls.ca_file: open /nowhere: no such file or directory; specify a readable file"},
		{"PGHAD_DCS_TLS_CA_FILE=" + broken, "PGHAD_DCS_TLS_CA_FILE: dcs.tls.ca_file: " + broken + " contains no PEM certificate; specify a file of CA certificates"},
	} {
		_, err := credentialsOf(load(t, dir, "PGHAD_DCS_ENDPOINTS=https://127.0.0.1:1", tt.env))
		require.EqualError(t, err, tt.want)
	}
	security, err = tlsConfig(load(t, dir, "PGHAD_DCS_ENDPOINTS=https://127.0.0.1:1", "PGHAD_DCS_TLS_SERVER_NAME=etcd"))
	require.NoError(t, err)
	require.Equal(t, "etcd", security.ServerName)
}

// TestCertificateIsReloaded verifies that the client certificate is read for each connection, and
// that the last valid pair is used while the files mismatch.
func TestCertificateIsReloaded(t *testing.T) {
	t.Parallel()
	files, err := testbed.NewCertificate(t.TempDir())
	require.NoError(t, err)
	security, err := tlsConfig(load(t, t.TempDir(), "PGHAD_DCS_ENDPOINTS=https://127.0.0.1:1",
		"PGHAD_DCS_TLS_CERT_FILE="+files.Cert, "PGHAD_DCS_TLS_KEY_FILE="+files.Key))
	require.NoError(t, err)
	presented := func() []byte {
		pair, err := security.GetClientCertificate(nil)
		require.NoError(t, err)
		return pair.Certificate[0]
	}
	first := presented()
	others, err := testbed.NewCertificate(t.TempDir())
	require.NoError(t, err)
	require.NoError(t, os.Rename(others.Cert, files.Cert))
	require.Equal(t, first, presented(), "the key is still the old one")
	require.NoError(t, os.Rename(others.Key, files.Key))
	require.NotEqual(t, first, presented())

	_, err = tlsConfig(load(t, t.TempDir(), "PGHAD_DCS_ENDPOINTS=https://127.0.0.1:1",
		"PGHAD_DCS_TLS_CERT_FILE="+files.Cert, "PGHAD_DCS_TLS_KEY_FILE="+files.CA))
	require.ErrorContains(t, err, "PGHAD_DCS_TLS_CERT_FILE: dcs.tls.cert_file: tls: ")
	require.ErrorContains(t, err, "must contain a PEM certificate and its key")
}
