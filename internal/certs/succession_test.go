package certs_test

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/certs"
)

func TestIssuedBySuccessor(t *testing.T) {
	t.Parallel()
	newCA := func(predecessors []string) certs.Pair {
		ca, err := certs.Pair{}.Issue(&x509.Certificate{
			Subject: pkix.Name{CommonName: "cluster orders", OrganizationalUnit: predecessors}, IsCA: true, BasicConstraintsValid: true,
		})
		require.NoError(t, err)
		return ca
	}
	first, namesake := newCA(nil), newCA(nil)
	second := newCA(certs.Predecessors(first.Cert))
	third := newCA(certs.Predecessors(second.Cert))
	for name, c := range map[string]struct {
		issuer, trusted certs.Pair
		want            bool
	}{
		"the same CA":                       {first, first, false},
		"its replacement":                   {second, first, true},
		"a later replacement":               {third, first, true},
		"a replaced CA":                     {first, second, false},
		"another cluster with its name":     {namesake, first, false},
		"the replacement in such a cluster": {second, namesake, false},
	} {
		node, err := c.issuer.Issue(&x509.Certificate{})
		require.NoError(t, err)
		bundle := slices.Concat(certs.Encode(newCA(nil).Cert), certs.Encode(c.trusted.Cert))
		require.Equal(t, c.want, certs.IssuedBySuccessor(node.Cert, bundle), name)
	}
}
