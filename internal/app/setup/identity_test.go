package setup

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/stored"
)

func TestCertificateInUse(t *testing.T) {
	t.Parallel()
	here := first(t)
	cfg := load(t, here)
	own := CertificateInUse(cfg)
	require.Equal(t, "n1", own.Node)
	require.NotZero(t, own.Issued)
	require.True(t, own.CAKey)

	beforeTheCA := time.Now().Add(-time.Hour)
	require.NoError(t, os.Chtimes(AuthorityDir(cfg), beforeTheCA, beforeTheCA))
	require.False(t, HasCAKey(cfg), "the directory is from a former CA")
	require.NoError(t, os.RemoveAll(AuthorityDir(cfg)))
	require.False(t, HasCAKey(cfg))
}

func TestBundleIsNeverRevoked(t *testing.T) {
	t.Parallel()
	issuer := issuerOf(t, first(t))
	var records stored.Cluster
	records.Certificates.Value.RevokedBefore = map[string]time.Time{"n1": time.Now().Add(time.Hour)} // by a clock that is ahead
	issuer.learn(records)
	bundles, err := issuer.Bundles(t.Context(), issuer.Cluster.Nodes[:1], time.Now())
	require.NoError(t, err)
	revoked := certs.Revocations{Cluster: issuer.Cluster.Name, Before: records.Certificates.Value.RevokedBefore}
	require.False(t, revoked.Revokes(readCertificates(bundles[0].Files[certFile])[0]))
}

func TestRemovedNodeGetsNoNewCredentials(t *testing.T) {
	t.Parallel()
	issuer := issuerOf(t, first(t))
	issuer.Cluster.dropRemoved(stored.Cluster{Removals: []string{"n3"}})
	bundles, err := issuer.Bundles(t.Context(), issuer.Cluster.Nodes, time.Now())
	require.NoError(t, err)
	require.Len(t, bundles, 2)
	_, err = issuer.Cluster.known("n3")
	require.NoError(t, err, "pghad bundle can add the node again")
}
