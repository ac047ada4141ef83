package embedded_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/nodecert"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestRevokedCertificates verifies that both ports of a member refuse a revoked certificate, apart from
// the inquiry of a lost node.
func TestRevokedCertificates(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	ca := nodecert.NewCA(t)
	all := threeNodes(t, "https", tlsVariables(ca.Issue(t, "a", time.Time{}))...)
	for _, cfg := range all {
		run(t, cfg)
	}
	a := all[0]
	member := openStore(t, a)
	member.put("secret")
	keys, err := record.NewKeys(a.Namespace, a.Cluster)
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*eventTimeout)
	defer cancel()
	put := func(key string, value any) {
		_, err := dcs.Put(ctx, member, key, stored.Encode(value))
		require.NoError(t, err)
	}
	connect := func(n nodecert.Node) *clientv3.Client {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{a.DCS.Embedded.Listen}, TLS: n.TLS(), Logger: zap.NewNop()})
		require.NoError(t, err)
		t.Cleanup(func() { _ = client.Close() })
		return client
	}
	isDenied := func(_ any, err error) bool { return status.Code(err) == codes.PermissionDenied }
	peerStatus := func(n nodecert.Node) int {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, a.DCS.Embedded.Members["a"]+"/members", nil)
		require.NoError(t, err)
		response, err := (&http.Transport{TLSClientConfig: n.TLS(), DisableKeepAlives: true}).RoundTrip(request)
		if err != nil { // A revocation closes the connections that were opened just before it.
			t.Log(err)
			return 0
		}
		require.NoError(t, response.Body.Close())
		return response.StatusCode
	}

	old := ca.Issue(t, "x", time.Time{})
	open := connect(old)
	require.False(t, isDenied(open.Get(ctx, "/k")))
	require.Equal(t, http.StatusOK, peerStatus(old))

	t.Log("a revocation in the store also ends an open connection")
	limit := time.Now().Truncate(time.Second)
	put(keys.Certificates(), stored.Certificates{Format: 1, RevokedBefore: map[string]time.Time{"x": limit}})
	require.Eventually(t, func() bool { return isDenied(open.Get(ctx, "/k")) }, eventTimeout, 50*time.Millisecond)
	require.True(t, isDenied(open.MemberList(ctx)))
	require.Equal(t, http.StatusUnauthorized, peerStatus(old))
	require.Equal(t, http.StatusOK, peerStatus(ca.Issue(t, "x", limit)))
	removed := *a
	removed.DCS.TLS = config.TLS{CAFile: old.CAFile, CertFile: old.CertFile, KeyFile: old.KeyFile}
	require.Equal(t, certs.ErrRevoked.Error(), embedded.Diagnose(ctx, &removed))

	t.Log("a revocation that only the agent knows counts too")
	nodecert.Revoke(t, a.Postgres.StateDir, map[string]time.Time{"y": limit})
	lost := ca.Issue(t, "y", limit.Add(-time.Second))
	require.Eventually(t, func() bool { return peerStatus(lost) == http.StatusUnauthorized }, eventTimeout, 50*time.Millisecond)

	t.Log("a lost node can read the repairs, and nothing else")
	put(keys.Repair("1"), stored.Repair{Format: 1, Node: "a", Lost: []string{"y"}})
	inquirer := connect(lost)
	require.True(t, isDenied(inquirer.Get(ctx, keys.Prefix(), clientv3.WithPrefix())), "its agent must not see an empty store")
	require.Eventually(t, func() bool {
		if _, err := inquirer.MemberList(ctx); err != nil {
			return false
		}
		found, err := inquirer.Get(ctx, "/", clientv3.WithPrefix())
		return err == nil && len(found.Kvs) == 1 && string(found.Kvs[0].Key) == keys.Repair("1")
	}, eventTimeout, 50*time.Millisecond)
	require.True(t, isDenied(inquirer.Put(ctx, "/k", "changed")))
	member.has("secret")
}

func tlsVariables(n nodecert.Node) []string {
	return []string{"PGHAD_DCS_TLS_CA_FILE=" + n.CAFile, "PGHAD_DCS_TLS_CERT_FILE=" + n.CertFile, "PGHAD_DCS_TLS_KEY_FILE=" + n.KeyFile}
}
