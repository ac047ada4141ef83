package pgxha

import (
	"crypto/x509"
	"encoding/pem"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
)

func TestRootCertificatesAreReread(t *testing.T) {
	t.Parallel()
	agent := httptest.NewServer(http.NotFoundHandler())
	defer agent.Close()
	source := httptest.NewTLSServer(nil)
	source.Close()
	// Nothing verifies the signature, so another one makes another certificate.
	certificate := func(variant byte) []byte {
		der := append([]byte(nil), source.Certificate().Raw...)
		der[len(der)-1] ^= variant
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	}
	pool := func(variant byte) *x509.CertPool {
		roots := x509.NewCertPool()
		require.True(t, roots.AppendCertsFromPEM(certificate(variant)))
		return roots
	}
	file := filepath.Join(t.TempDir(), "ca.crt")
	require.NoError(t, os.WriteFile(file, certificate(1), 0o600))
	server := startFakeServer(t)
	cfg, err := pgxpool.ParseConfig("postgresql://" + server + "," + server + "/?sslmode=verify-full&sslrootcert=" + file)
	require.NoError(t, err)
	cfg.ConnConfig.Fallbacks[0].TLSConfig.RootCAs = pool(3)
	c, err := Follow(cfg, Config{Agents: []string{agent.URL}, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer c.Close()

	for _, content := range [][]byte{certificate(2), []byte("incomplete")} {
		require.NoError(t, os.WriteFile(file, content, 0o600))
		conn := cfg.ConnConfig.Copy()
		require.NoError(t, c.configure(t.Context(), conn))
		require.True(t, conn.TLSConfig.RootCAs.Equal(pool(2)))
		require.True(t, conn.Fallbacks[0].TLSConfig.RootCAs.Equal(pool(3)), "the application's own choice must remain")
	}
}
