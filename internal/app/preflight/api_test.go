package preflight

import (
	"context"
	"crypto/x509"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

// idleNode is a node that gives no promises.
type idleNode struct{}

func (idleNode) Promise(context.Context, ha.PromiseRequest) (ha.Promise, error) {
	return ha.Promise{}, nil
}

func (idleNode) Status() ha.NodeStatus { return ha.NodeStatus{Name: "b"} }

// serveAPI serves the REST API of another node until the test ends, and returns its URL.
func serveAPI(t *testing.T, cfg *config.Config) string {
	t.Helper()
	service, err := localnode.OpenAPI(t.Context(), cfg, "127.0.0.1", quiet)
	require.NoError(t, err)
	t.Cleanup(service.Close)
	require.NoError(t, service.Serve(idleNode{}))
	return service.URL()
}

// TestCheckPeers verifies that a wrong API password is detected early, and not only when the nodes
// need the API during a store outage.
func TestCheckPeers(t *testing.T) {
	t.Parallel()
	secret := func(password string) []string {
		return []string{"PGHAD_API_LISTEN=127.0.0.1:0", "PGHAD_API_USERNAME=pghad", "PGHAD_API_PASSWORD=" + password}
	}
	other := serveAPI(t, load(t, t.TempDir(), secret("hunter2")...))
	cluster := memory.New(memory.Config{})
	t.Cleanup(cluster.Close)
	store := cluster.Client("test")
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	for name, url := range map[string]string{"a": "http://127.0.0.1:1", "b": other} { // a is this node
		_, err = store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{
			Key: keys.Member(name), Value: stored.Encode(stored.Member{Format: stored.Format, APIURL: url}),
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
		Key: keys.Member("c"), Value: stored.Encode(stored.Member{Format: stored.Format, APIURL: "http://127.0.0.1:1"}),
	}}})
	require.NoError(t, err)
	warnings, err := checkPeers(t.Context(), load(t, t.TempDir(), secret("hunter2")...), "127.0.0.1", store, quiet)
	require.NoError(t, err)
	require.Len(t, warnings, 1, "an unreachable node is only a warning")
}

func TestAPIWarnings(t *testing.T) {
	t.Parallel()
	secret := []string{"PGHAD_API_USERNAME=u", "PGHAD_API_PASSWORD=x"}
	certified := []string{"PGHAD_API_TLS_CERT_FILE=/c", "PGHAD_API_TLS_KEY_FILE=/k"}
	tests := []struct {
		name, host string
		env        []string
		want       []string
	}{
		{"single host", "127.0.0.1", nil, nil},
		{"none", "10.0.0.11", nil, []string{"api: is not set, so the nodes cannot contact each other during a store outage, and the primary stops accepting writes " +
			"if the outage lasts longer than timing.ttl; set api.username and api.password_file, or api.tls, identically on all nodes"}},
		{"good", "10.0.0.11", append(certified, secret...), nil},
		{"inside", "10.0.0.11", []string{"PGHAD_API_LISTEN=127.0.0.1:8008"}, []string{
			"api.advertise: 127.0.0.1:8008 is a loopback address, so other nodes cannot reach this node's API; set an external address here or in api.listen",
		}},
		{"behind a proxy", "10.0.0.11", []string{"PGHAD_API_LISTEN=127.0.0.1:8008", "PGHAD_API_ADVERTISE=10.0.0.11:443"}, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			var got []string
			for _, warning := range apiWarnings(t.Context(), load(t, t.TempDir(), tt.env...), tt.host) {
				got = append(got, warning.String())
			}
			require.Equal(t, tt.want, got)
		})
	}
}

func TestCertificateForServersOnly(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ca := testbed.NewAuthority(t, "ca")
	cert, key := ca.Sign(t, "a", func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} })
	env := []string{"PGHAD_API_TLS_CLIENT_CERTIFICATES=true"}
	for name, content := range map[string][]byte{"CA": certs.Encode(ca.Cert), "CERT": cert, "KEY": key} {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, content, 0o600))
		env = append(env, "PGHAD_API_TLS_"+name+"_FILE="+path)
	}
	require.ErrorContains(t, checkCertificate(load(t, dir, env...), "127.0.0.1", quiet), "serverAuth and clientAuth")
}
