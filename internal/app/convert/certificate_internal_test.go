package convert

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/certs"
)

// TestFindIssuers verifies which files near the server's certificate can supply its CA.
func TestFindIssuers(t *testing.T) {
	t.Parallel()
	expiry := time.Now().Add(time.Hour)
	ca, err := certs.Pair{}.Issue(&x509.Certificate{
		Subject: pkix.Name{CommonName: "ca"}, NotAfter: expiry,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	})
	require.NoError(t, err)
	leaf, err := ca.Issue(&x509.Certificate{Subject: pkix.Name{CommonName: "db"}, NotAfter: expiry})
	require.NoError(t, err)

	for name, trusted := range map[string]bool{"ca.crt": true, "ca.cer": true, "ca.pem": true, "ca.prm": false} {
		for _, base := range []string{"tls", "tls[1]"} {
			dir := filepath.Join(t.TempDir(), base)
			require.NoError(t, os.Mkdir(dir, 0o700))
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), certs.Encode(ca.Cert), 0o600))
			issuers, public, err := new(Plan).findIssuers(filepath.Join(dir, "server.crt"), []*x509.Certificate{leaf.Cert})
			require.Equal(t, trusted, err == nil, "%s/%s: %v", base, name, err)
			require.Equal(t, trusted, len(issuers) == 1 && issuers[0].Equal(ca.Cert))
			require.False(t, public)
		}
	}
}
