package conf

import (
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
)

// TestCheckTLS verifies that CheckTLS explains why other servers would refuse to connect.
func TestCheckTLS(t *testing.T) {
	t.Parallel()
	own, err := testbed.NewCertificate(t.TempDir(), netip.MustParseAddr("10.0.0.1"))
	require.NoError(t, err)
	other, err := testbed.NewCertificate(t.TempDir())
	require.NoError(t, err)
	on := map[string]string{"ssl": "on", "ssl_cert_file": own.Cert}
	full := client.TLS{Mode: "verify-full", RootCert: own.CA}
	for _, tt := range []struct {
		name       string
		parameters map[string]string
		file       string // postgresql.conf
		tls        client.TLS
		version    int
		address    string
		later      time.Duration
		want       string // "" for no error
	}{
		{"good", on, "", full, 15, "10.0.0.1", 0, ""},
		{"valid, set in postgresql.conf", nil, "ssl = on\nssl_cert_file = '" + own.Cert + "'\n", full, 15, "10.0.0.1", 0, ""},
		{"off", nil, "port = 1\n", full, 15, "10.0.0.1", 0, "set ssl, ssl_cert_file and ssl_key_file in Config.Parameters"},
		{"no data yet", nil, "", full, 15, "10.0.0.1", 0, ""},
		{"no certificate", map[string]string{"ssl": "on"}, "", full, 15, "10.0.0.1", 0, "server.crt"},
		{"wrong host", on, "", full, 15, "10.0.0.2", 0, "valid for 127.0.0.1, 10.0.0.1, but other servers connect to this server at 10.0.0.2"},
		{"wrong host with verify-ca", on, "", client.TLS{Mode: "verify-ca", RootCert: own.CA}, 15, "10.0.0.2", 0, ""},
		{"wrong CA", on, "", client.TLS{Mode: "verify-ca", RootCert: other.CA}, 15, "10.0.0.1", 0, "against the CAs in " + other.CA},
		{"expired", on, "", client.TLS{Mode: "require"}, 15, "10.0.0.1", 365 * 24 * time.Hour, "valid only from"},
		{"IP address before version 15", on, "", full, 14, "10.0.0.1", 0, "PostgreSQL 14 does not support IP addresses"},
		{"IP address as common name before version 15", on, "", full, 14, "127.0.0.1", 0, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			files := Files{DataDir: t.TempDir(), Version: tt.version * 10000, TLS: tt.tls, RequireTLS: true, Parameters: tt.parameters}
			if tt.file != "" {
				require.NoError(t, os.WriteFile(filepath.Join(files.DataDir, MainFile), []byte(tt.file), 0o600))
			}
			err := files.CheckTLS(tt.address, time.Now().Add(tt.later))
			if tt.want == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorIs(t, err, pg.ErrParameter)
			require.ErrorContains(t, err, tt.want)
		})
	}
}
