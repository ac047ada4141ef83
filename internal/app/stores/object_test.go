package stores

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

// TestEachClusterHasItsObject verifies that different clusters and namespaces use different objects
// in single-object stores.
func TestEachClusterHasItsObject(t *testing.T) {
	t.Parallel()
	require.NoError(t, testbed.UseTestCredentials())
	requests := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- r.URL.Path + " " + string(body)
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	defer server.Close()
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	require.NoError(t, os.WriteFile(kubeconfig, []byte(`{current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}], clusters: [{name: a, cluster: {server: "`+server.URL+`"}}]}`), 0o600))
	endpoint := "PGHAD_DCS_ENDPOINTS=" + server.URL
	for kind, env := range map[string][]string{
		"consul": {endpoint}, "s3": {endpoint, "PGHAD_DCS_BUCKET=pghad", "PGHAD_DCS_REGION=us-east-1"}, "dynamodb": {endpoint, "PGHAD_DCS_TABLE=pghad", "PGHAD_DCS_REGION=us-east-1"},
		"kubernetes": {"PGHAD_DCS_ENDPOINTS=", "PGHAD_DCS_KUBECONFIG=" + kubeconfig},
	} {
		objects := map[string]bool{}
		for _, cluster := range [][]string{{"PGHAD_CLUSTER=orders"}, {"PGHAD_CLUSTER=bills"}, {"PGHAD_CLUSTER=orders", "PGHAD_NAMESPACE=test"}} {
			store := openStore(t, load(t, t.TempDir(), append(append(cluster, "PGHAD_DCS_TYPE="+kind), env...)...))
			_, err := store.List(t.Context(), "/")
			require.Error(t, err)
			objects[<-requests] = true
		}
		require.Len(t, objects, 3, kind)
	}
}
