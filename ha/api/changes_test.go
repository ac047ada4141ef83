package api_test

import (
	"net/http"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
)

func TestAllowChanges(t *testing.T) {
	t.Parallel()
	status := primaryStatus()
	status.Records = ordersRecords()
	for i := range status.Records.Members {
		status.Records.Members[i].Value.APIURL = "http://10.0.0.11:8008"
	}
	node := statusFunc(func() ha.NodeStatus { return status })
	h, err := api.NewHandler(api.HandlerConfig{
		Promiser: member(alwaysPromise), Health: api.NodeHealth(node), Cluster: api.NodeCluster(node), Reload: func() {},
		Credentials: open(t, api.CredentialsConfig{
			Username: "pghad", Password: "x", AllowChanges: []netip.Prefix{netip.MustParsePrefix("10.0.1.0/24")},
		}),
	})
	require.NoError(t, err)
	code := func(remote, method, path, body string) int {
		r := request(method, path, body).WithContext(local("10.0.0.1"))
		r.RemoteAddr = remote + ":1"
		r.SetBasicAuth("pghad", "x")
		return do(h, r).Code
	}
	const listed, peer, other = "10.0.1.9", "10.0.0.11", "10.0.0.9"
	require.Equal(t, http.StatusAccepted, code(listed, http.MethodPost, "/reload", ""))
	require.Equal(t, http.StatusAccepted, code(peer, http.MethodPost, "/reload", ""))
	require.Equal(t, http.StatusForbidden, code(other, http.MethodPost, "/reload", ""))
	require.Equal(t, http.StatusOK, code(other, http.MethodGet, "/primary", ""))
	require.Equal(t, http.StatusOK, code(other, http.MethodPost, "/peer/promise", goodBody))
}
