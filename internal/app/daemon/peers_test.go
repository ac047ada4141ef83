package daemon

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/record"
)

// TestCheckPeers verifies that a wrong API password is detected early, and not only when the nodes
// need the API during a store outage.
func TestCheckPeers(t *testing.T) {
	t.Parallel()
	secret := func(password string) []string {
		return []string{"PGHAD_API_LISTEN=127.0.0.1:0", "PGHAD_API_USERNAME=pghad", "PGHAD_API_PASSWORD=" + password}
	}
	other := openTestAPI(t, "127.0.0.1", secret("hunter2")...)
	require.NoError(t, other.serve(t.Context(), follower{}))
	cluster := memory.New(memory.Config{})
	t.Cleanup(cluster.Close)
	store := cluster.Client("test")
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	for name, url := range map[string]string{"a": "http://127.0.0.1:1", "b": other.address()} { // a is this node
		_, err = store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{
			Key: keys.Member(name), Value: record.Encode(record.Member{Format: record.Format, APIURL: url}),
		}}})
		require.NoError(t, err)
	}
	for password, want := range map[string]string{"hunter2": "", "hunter3": "peer connection to b failed: "} {
		warnings, err := checkPeers(t.Context(), load(t, t.TempDir(), secret(password)...), "127.0.0.1", store, quiet)
		require.Empty(t, warnings)
		if want == "" {
			require.NoError(t, err)
			continue
		}
		require.ErrorContains(t, err, want)
		require.ErrorContains(t, err, `status 401: "invalid user name or password"`)
	}
	_, err = store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{
		Key: keys.Member("c"), Value: record.Encode(record.Member{Format: record.Format, APIURL: "http://127.0.0.1:1"}),
	}}})
	require.NoError(t, err)
	warnings, err := checkPeers(t.Context(), load(t, t.TempDir(), secret("hunter2")...), "127.0.0.1", store, quiet)
	require.NoError(t, err)
	require.Len(t, warnings, 1, "an unreachable node is only a warning")
}
