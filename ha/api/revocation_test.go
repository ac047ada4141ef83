package api_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/nodecert"
)

// TestRevokedCertificate verifies that the password does not make up for a revoked certificate, even on
// an open connection.
func TestRevokedCertificate(t *testing.T) {
	t.Parallel()
	ca := nodecert.NewCA(t)
	cache := &certs.RevocationCache{StateDir: t.TempDir()}
	credentials := func(name string) *api.Credentials {
		n := ca.Issue(t, name, time.Time{})
		return open(t, api.CredentialsConfig{
			CertFile: n.CertFile, KeyFile: n.KeyFile, CAFile: n.CAFile, Username: "pghad", Password: "shared", Revoked: cache.Revokes,
		})
	}
	peer := serve(t, alwaysPromise, credentials("b"), nil)
	ask := func(client *api.Client) error {
		_, err := client.AskPromise(within(t, testTimeout), peer, promiseRequest())
		return err
	}
	removed := newClient(t, credentials("c"))
	require.NoError(t, ask(removed))

	nodecert.Revoke(t, cache.StateDir, map[string]time.Time{"c": time.Now()})
	require.Eventually(t, func() bool { return ask(removed) != nil }, testTimeout, 100*time.Millisecond)
	require.ErrorContains(t, ask(removed), certs.ErrRevoked.Error())
	require.NoError(t, ask(newClient(t, credentials("a"))))
}
