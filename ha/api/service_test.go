package api_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/hatest"
)

func TestOpenRejectsUnusableAddresses(t *testing.T) {
	t.Parallel()
	for _, listen := range []string{"", "db1", ":0", "0.0.0.0:0", "[::]:0"} {
		_, err := api.Open(t.Context(), api.Config{Listen: listen})
		require.Error(t, err, listen)
	}
	_, err := api.Open(t.Context(), api.Config{Listen: ":0", Advertise: "db1:0"})
	require.ErrorIs(t, err, api.ErrUnprotected)
}

// attach opens a Service, and creates a node with it that does not run.
func attach(t *testing.T, cfg api.Config) (*api.Service, error) {
	t.Helper()
	service, err := api.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(service.Close)
	f := hatest.NewFixture(hatest.FixtureConfig{NoCluster: true})
	t.Cleanup(f.Close)
	a := f.Node("a")
	_, err = ha.NewNode(ha.NodeConfig{
		Cluster: "fixture", Name: "a", Host: "a", Port: 5432, Store: a.Store, Postgres: a.Postgres, Disk: hatest.NewDisk(), API: service,
	})
	return service, err
}

func TestServiceNeedsTLSForOtherHosts(t *testing.T) {
	t.Parallel()
	cfg := api.Config{Listen: ":0", Advertise: "db1:0", Credentials: api.CredentialsConfig{Username: "pghad", Password: "a-long-enough-password"}}
	_, err := attach(t, cfg)
	require.ErrorIs(t, err, api.ErrUnencrypted)
	cfg.Credentials.TrustedNetwork = true
	_, err = attach(t, cfg)
	require.NoError(t, err)
}

func TestServiceServesItsNode(t *testing.T) {
	t.Parallel()
	teapot := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	service, err := attach(t, api.Config{Listen: "127.0.0.1:0", Routes: map[string]http.Handler{"GET /app": teapot}})
	require.NoError(t, err)
	for path, want := range map[string]int{
		"/primary":    http.StatusServiceUnavailable,
		"/watch":      http.StatusOK,
		"/app":        http.StatusTeapot,
		"/restart":    http.StatusMethodNotAllowed,
		"/switchover": http.StatusMethodNotAllowed,
		"/metrics":    http.StatusNotFound,
	} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, service.URL()+path, http.NoBody)
		require.NoError(t, err)
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, want, response.StatusCode, path)
	}
}
