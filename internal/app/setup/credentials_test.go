package setup

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/certs"
)

// companyCA returns a self-signed CA, after change has modified its template.
func companyCA(t *testing.T, change func(*x509.Certificate)) Credentials {
	t.Helper()
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "company"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	change(template)
	pair, err := certs.Pair{}.Issue(template)
	require.NoError(t, err)
	cert, key, err := encode(pair)
	require.NoError(t, err)
	return Credentials{CACert: cert, CAKey: key}
}

func TestOwnCredentials(t *testing.T) {
	t.Parallel()
	given := companyCA(t, func(*x509.Certificate) {})
	given.APIPassword = "from the vault"
	at := place(t)
	_, _, err := New(clusterOf(t, three, "embedded"), Options{Place: at, Now: time.Now(), Credentials: given})
	require.NoError(t, err)
	issuer, err := OpenIssuer(at)
	require.NoError(t, err)
	bundles, err := issuer.Bundles(t.Context(), issuer.Cluster.Nodes[1:2], time.Now())
	require.NoError(t, err)

	for _, files := range []map[string]string{issuer.shared.Files, bundles[0].Files} {
		require.Equal(t, "from the vault\n", files[apiPassword])
		require.NotContains(t, files[caFile], given.CACert, "the company's other certificates must not log in")
		chain := readCertificates(files[certFile])
		verify := func(roots string, usage x509.ExtKeyUsage) error {
			options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage}}
			options.Roots.AppendCertsFromPEM([]byte(roots))
			options.Intermediates.AppendCertsFromPEM([]byte(files[certFile]))
			_, err := chain[0].Verify(options)
			return err
		}
		require.NoError(t, verify(given.CACert, x509.ExtKeyUsageServerAuth))
		require.NoError(t, verify(files[caFile], x509.ExtKeyUsageClientAuth))
		require.Error(t, verify(given.CACert, x509.ExtKeyUsageClientAuth), "a node must not log in to the company's other servers")
	}
}

func TestUnusableCA(t *testing.T) {
	t.Parallel()
	otherKey := companyCA(t, func(*x509.Certificate) {})
	otherKey.CAKey = companyCA(t, func(*x509.Certificate) {}).CAKey
	for name, given := range map[string]Credentials{
		"another key":   otherKey,
		"no CA":         companyCA(t, func(c *x509.Certificate) { c.IsCA = false }),
		"path length 0": companyCA(t, func(c *x509.Certificate) { c.MaxPathLenZero = true }),
		"expired":       companyCA(t, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }),
	} {
		at := place(t)
		_, _, err := New(clusterOf(t, three, "embedded"), Options{Place: at, Now: time.Now(), Credentials: given})
		require.Error(t, err, name)
		require.NoDirExists(t, at.Dir(), name)
	}
}

func TestRepeatedInit(t *testing.T) {
	t.Parallel()
	cluster := clusterOf(t, "n2=127.0.0.2,n3=127.0.0.3,n1=127.0.0.1", "embedded")
	options := Options{Place: place(t), Now: time.Now()}
	_, _, err := New(cluster, options)
	require.NoError(t, err)
	require.NoError(t, markCompleted(cluster, options))

	reversed := cluster
	reversed.Nodes = slices.Clone(cluster.Nodes)
	slices.Reverse(reversed.Nodes)
	require.True(t, completed(cluster, options))
	require.True(t, completed(reversed, options))
	require.Equal(t, cluster, options.Place.InRecordedOrder(reversed))
	require.False(t, completed(clusterOf(t, "n2=127.0.0.2,n3=127.0.0.3,n1=127.0.0.4", "embedded"), options))
	options.Credentials.APIPassword = "another"
	require.False(t, completed(cluster, options))
}
