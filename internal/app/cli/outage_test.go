package cli_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestWhyWithoutStore verifies that during a store outage the command queries the local node and
// then the primary.
func TestWhyWithoutStore(t *testing.T) {
	t.Parallel()
	node := func(body string) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/cluster" {
				_, _ = w.Write([]byte(body))
			}
		}))
		t.Cleanup(server.Close)
		return server.Listener.Addr().String()
	}
	const answer = `{"scope": %q, "verdict": {"text": %q, "details": ["It was so at 03:00."]}, "members": [{"name": "b", "role": "leader", "api_url": "http://%s/patroni"}]}`
	primary := node(fmt.Sprintf(answer, "orders", "Accepting writes. Primary: b, which is running without the store.", ""))
	replica := node(fmt.Sprintf(answer, "orders", "It is not known here.", primary))
	alone := node(fmt.Sprintf(answer, "orders", "It is not known here.", "127.0.0.1:1"))
	another := node(fmt.Sprintf(answer, "stock", "Writes are accepted.", ""))
	for name, tt := range map[string]struct{ api, want string }{
		"primary responds":         {replica, "The store is unavailable. Status according to b:\n  Accepting writes. Primary: b, which is running without the store.\n  It was so at 03:00.\npghad: "},
		"primary does not respond": {alone, "The store is unavailable. Status according to a:\n  It is not known here.\n  It was so at 03:00.\npghad: "},
		"node of another cluster":  {another, "pghad: "},
		"no local agent":           {"127.0.0.1:1", "pghad: "},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			file := filepath.Join(t.TempDir(), "pghad.yaml")
			// The Consul client fails at once. The etcd client would wait for the request timeout,
			// which also limits the queries to the nodes.
			require.NoError(t, os.WriteFile(file, []byte("cluster: orders\nnode: a\ndcs: {type: consul, endpoints: [\"http://127.0.0.1:1\"]}\n"+
				"postgres: {connect_address: 127.0.0.1}\napi: {advertise: \""+tt.api+"\"}\n"), 0o600))
			got := pghad(t.Context(), "why", "-c", file)
			require.Equal(t, 3, got.code)
			require.Empty(t, got.out)
			require.True(t, strings.HasPrefix(got.err, tt.want+"could not read cluster orders from the store"), got.err)
		})
	}
}
