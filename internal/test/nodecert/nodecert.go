// Package nodecert issues certificates like those of pghad init, for the tests of revocation. It also
// issues them as earlier releases did.
package nodecert

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/durable"
)

// Cluster is the name of the cluster.
const Cluster = "orders"

// CA is the CA of the cluster.
type CA struct{ certs.Pair }

// NewCA creates a CA.
func NewCA(tb testing.TB) CA {
	tb.Helper()
	pair, err := certs.Pair{}.Issue(&x509.Certificate{
		Subject:   pkix.Name{Organization: []string{certs.Organization}, CommonName: "cluster " + Cluster},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	})
	require.NoError(tb, err)
	return CA{pair}
}

// Node is a node's certificate for 127.0.0.1, and the files with it, its key and the CA.
type Node struct {
	certs.Pair
	CertFile, KeyFile, CAFile string
}

// Issue creates a certificate. With a zero issue time, it has the format of earlier releases.
func (ca CA) Issue(tb testing.TB, node string, issued time.Time) Node {
	tb.Helper()
	template := &x509.Certificate{
		Subject:     pkix.Name{Organization: []string{Cluster}, OrganizationalUnit: []string{node}, CommonName: certs.ServerName},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotBefore: ca.Cert.NotBefore, NotAfter: ca.Cert.NotAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if !issued.IsZero() {
		require.NoError(tb, certs.Identity{Cluster: Cluster, Node: node, Issued: issued}.Label(template, certs.ServerName))
	}
	pair, err := ca.Pair.Issue(template)
	require.NoError(tb, err)
	return ca.Write(tb, pair, tb.TempDir())
}

// Write writes a certificate, its key and the CA to a directory, under the names that pghad init uses.
func (ca CA) Write(tb testing.TB, pair certs.Pair, dir string) Node {
	tb.Helper()
	n := Node{pair, filepath.Join(dir, "node.crt"), filepath.Join(dir, "node.key"), filepath.Join(dir, "ca.crt")}
	cert, key, err := pair.PEM()
	require.NoError(tb, err)
	for path, content := range map[string][]byte{n.CertFile: cert, n.KeyFile: key, n.CAFile: certs.Encode(ca.Cert)} {
		require.NoError(tb, os.WriteFile(path, content, 0o600))
	}
	return n
}

// TLS returns the configuration of a client that presents the certificate, and verifies no server.
func (n Node) TLS() *tls.Config {
	return &tls.Config{
		Certificates:       []tls.Certificate{{Certificate: [][]byte{n.Cert.Raw}, PrivateKey: n.Key}},
		InsecureSkipVerify: true, //nolint:gosec // the tests are about the server's decision
	}
}

// Revoke writes revocations to a state directory, as an agent does.
func Revoke(tb testing.TB, stateDir string, before map[string]time.Time) {
	tb.Helper()
	data, err := json.Marshal(certs.Revocations{Cluster: Cluster, Before: before})
	require.NoError(tb, err)
	require.NoError(tb, os.MkdirAll(stateDir, 0o700))
	require.NoError(tb, durable.WriteFile(certs.RevocationsPath(stateDir), data))
}
