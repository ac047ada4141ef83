package certs_test

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/nodecert"
)

var limit = time.Date(2027, time.March, 5, 10, 20, 30, 0, time.UTC)

func revoked() certs.Revocations {
	return certs.Revocations{Cluster: nodecert.Cluster, Before: map[string]time.Time{"a": limit}}
}

func TestRevokes(t *testing.T) {
	t.Parallel()
	ca := nodecert.NewCA(t)
	for name, c := range map[string]struct {
		node    string
		issued  time.Time
		revoked bool
	}{
		"earlier release":    {"a", time.Time{}, true},
		"predecessor":        {"a", limit.Add(-time.Second), true},
		"in use":             {"a", limit, false},
		"not installed yet":  {"a", limit.Add(time.Hour), false},
		"other node":         {"ab", limit.Add(-time.Second), false},
		"other node, no age": {"ab", time.Time{}, false},
	} {
		cert := ca.Issue(t, c.node, c.issued).Cert
		id, isNode := certs.IdentityOf(cert)
		require.True(t, isNode, name)
		require.Equal(t, certs.Identity{Cluster: nodecert.Cluster, Node: c.node, Issued: c.issued}, id, name)
		require.Equal(t, c.revoked, revoked().Revokes(cert), name)
		require.Equal(t, c.revoked, revoked().RevokesSession("/O=orders/OU="+c.node+"/CN=postgres", cert.SerialNumber.String()), name)
	}

	old := ca.Issue(t, "a", time.Time{}).Cert
	require.False(t, certs.Revocations{Cluster: "other", Before: revoked().Before}.Revokes(old))
	foreign, err := certs.Pair{}.Issue(&x509.Certificate{Subject: pkix.Name{Organization: []string{nodecert.Cluster}, OrganizationalUnit: []string{"a"}}})
	require.NoError(t, err)
	require.False(t, revoked().Revokes(foreign.Cert), "the certificate is from the user's own CA")
}

func TestTruncatedSessionSubject(t *testing.T) {
	t.Parallel()
	node := strings.Repeat("n", 48)
	r := certs.Revocations{Cluster: "a-long-cluster-name", Before: map[string]time.Time{node: limit}}
	require.True(t, r.RevokesSession(("/O=" + r.Cluster + "/OU=" + node)[:63], strings.Repeat("7", 47)))
	require.False(t, r.RevokesSession("", ""), "the session has no certificate")
}

func TestNextIssue(t *testing.T) {
	t.Parallel()
	later := limit.Add(time.Hour)
	require.Equal(t, later, revoked().NextIssue("a", later.Add(time.Millisecond)))
	require.Equal(t, limit.Add(time.Second), revoked().NextIssue("a", limit.Add(-time.Hour)), "the CA host's clock is behind")
	require.Equal(t, certs.FirstIssue, revoked().NextIssue("b", time.Unix(0, 0)))
}

func TestMergeKeepsTheLaterTime(t *testing.T) {
	t.Parallel()
	merged := revoked().Merge(map[string]time.Time{"a": limit.Add(-time.Hour), "b": limit, "c": {}})
	require.Equal(t, map[string]time.Time{"a": limit, "b": limit}, merged.Before)
}

func TestRevocationsFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	read, err := certs.ReadRevocations(dir)
	require.NoError(t, err)
	require.Empty(t, read.Before)

	require.NoError(t, os.WriteFile(certs.RevocationsPath(dir), []byte(`{"cluster":"orders","before":{"a":"2027-03-05T10:20:30Z"}}`), 0o600))
	read, err = certs.ReadRevocations(dir)
	require.NoError(t, err)
	require.Equal(t, revoked(), read)

	require.NoError(t, os.WriteFile(certs.RevocationsPath(dir), []byte("{"), 0o600))
	_, err = certs.ReadRevocations(dir)
	require.Error(t, err)
}

// The tests of pg/pgctl verify what OpenSSL does with the result.
func TestRestrictCAsKeepsOtherCAs(t *testing.T) {
	t.Parallel()
	ca := nodecert.NewCA(t)
	other, err := certs.Pair{}.Issue(&x509.Certificate{IsCA: true, BasicConstraintsValid: true})
	require.NoError(t, err)
	restricted, err := revoked().RestrictCAs(append(certs.Encode(ca.Cert), certs.Encode(other.Cert)...))
	require.NoError(t, err)
	found := certs.Parse(restricted)
	require.Len(t, found, 2)
	require.Len(t, found[0].Extensions, len(ca.Cert.Extensions)+1)
	require.True(t, found[1].Equal(other.Cert))

	again, err := revoked().RestrictCAs(restricted)
	require.NoError(t, err)
	require.Equal(t, restricted, again)
}

func TestMergeSite(t *testing.T) {
	t.Parallel()
	ca := nodecert.NewCA(t)
	old := ca.Issue(t, "a", limit.Add(-time.Second)).Cert
	reported := revoked()
	reported.Before["west/b"] = limit // The other site has learned this from us.
	west := certs.Revocations{Cluster: "west"}.MergeSite(reported)

	require.True(t, west.Revokes(old))
	require.True(t, west.RevokesSession("/O=orders/OU=a/CN=postgres", old.SerialNumber.String()))
	require.False(t, west.Revokes(ca.Issue(t, "a", limit).Cert))
	require.False(t, west.Covers(certs.Identity{Cluster: "west", Node: "a"}), "a local node has the same name")
	require.Len(t, west.Before, 1, "a site decides only about its own nodes")
	require.Empty(t, west.Own())

	here, err := revoked().RestrictCAs(certs.Encode(ca.Cert))
	require.NoError(t, err)
	there, err := west.RestrictCAs(certs.Encode(ca.Cert))
	require.NoError(t, err)
	require.Equal(t, here, there)
}
