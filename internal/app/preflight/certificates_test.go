package preflight

import (
	"bytes"
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/certs"
)

// certificateUntil returns a PEM certificate. The before and after arguments give the start and the
// end of its validity, in days before and after now.
func certificateUntil(t *testing.T, now time.Time, before, after float64) []byte {
	t.Helper()
	const day = float64(24 * time.Hour)
	pair, err := certs.Pair{}.Issue(&x509.Certificate{NotBefore: now.Add(-time.Duration(before * day)), NotAfter: now.Add(time.Duration(after * day))})
	require.NoError(t, err)
	return certs.Encode(pair.Cert)
}

// TestCertificates verifies that an upcoming expiry is reported by Check and by the agent until it
// is resolved. A short-lived certificate causes no warning unless its renewal is overdue.
func TestCertificates(t *testing.T) {
	t.Parallel()
	now := time.Now().Truncate(time.Second)
	path := filepath.Join(t.TempDir(), "file.crt")
	with := func(certificates ...[]byte) string {
		require.NoError(t, os.WriteFile(path, bytes.Join(certificates, nil), 0o600))
		return path
	}
	of := func(before, after float64) []byte { return certificateUntil(t, now, before, after) }
	for _, tt := range []struct {
		what string
		file []byte
		all  bool
		want string
	}{
		{"a year", of(100, 265), false, ""},
		{"five days left", of(360, 5), false, "expires at"},
		{"ten years, seven months left", of(3440, 210), false, ""},
		{"ten years, five months left", of(3500, 150), false, "expires at"},
		{"90 days, renewed with 30 left", of(61, 29), false, ""},
		{"over", of(360, -1), false, "expired at"},
		{"one-day certificate, half used", of(0.5, 0.5), false, ""},
		{"one-day certificate, not renewed", of(0.9, 0.1), false, "expires at"},
		{"only the first certificate of a chain counts", bytes.Join([][]byte{of(360, 5), of(1, 3000)}, nil), false, "expires at"},
		{"old and new CA in one bundle", bytes.Join([][]byte{of(360, 5), of(1, 3000)}, nil), true, ""},
		{"no certificate", []byte("x"), false, ""},
	} {
		got := certificateFile{"api.tls.cert_file", with(tt.file), tt.all}.warning(now)
		require.Equal(t, tt.want != "", got != "", "%s: %s", tt.what, got)
		require.Contains(t, got, tt.want, tt.what)
	}

	cfg := &config.Config{Cluster: "orders", Node: "a", API: config.API{TLS: config.APITLS{CertFile: with(of(360, 5))}}}
	cfg.Postgres.Replication.SSLCert = path // A file is reported once.
	warnings := certificateWarnings(cfg, "")
	require.Len(t, warnings, 1)
	require.Equal(t, "api.tls.cert_file", warnings[0].Key)

	check := NewCertificateCheck(func() *config.Config { return cfg }, localnode.Address{}, "", quiet)
	check.files = func() []certificateFile { return certificatesOf(cfg, "") }
	found, err := check.Warnings(t.Context())
	require.NoError(t, err)
	require.Len(t, found, 1)
	require.Equal(t, "certificate", found[0].Code)
	registry := prometheus.NewRegistry()
	registry.MustRegister(check)
	families, err := registry.Gather()
	require.NoError(t, err)
	require.InDelta(t, now.Add(5*24*time.Hour).Unix(), families[0].GetMetric()[0].GetGauge().GetValue(), 1)
	require.Less(t, families[1].GetMetric()[0].GetGauge().GetValue(), float64(now.Unix()), "the time of the warning has passed")
	alerts, err := os.ReadFile("../../../examples/monitoring/alerts.yml")
	require.NoError(t, err)
	for _, family := range families {
		require.Contains(t, string(alerts), family.GetName())
	}
	with(of(0, 365))
	found, err = check.Warnings(t.Context())
	require.NoError(t, err)
	require.Empty(t, found)
}
