package cli_test

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/cli"
	"github.com/pghad/pghad/internal/certs"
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
	const answer = `{"scope": %q, "verdict": {"code": %q, "text": %q, "details": ["It was so at 03:00."]}, "members": [{"name": "b", "role": "leader", "api_url": "http://%s/patroni"}]}`
	primary := node(fmt.Sprintf(answer, "orders", "accepting", "Accepting writes. Primary: b, which is running without the store.", ""))
	replica := node(fmt.Sprintf(answer, "orders", "unreported", "It is not known here.", primary))
	alone := node(fmt.Sprintf(answer, "orders", "unreported", "It is not known here.", "127.0.0.1:1"))
	deposed := node(fmt.Sprintf(answer, "orders", "closed", "Not accepting writes.", primary))
	another := node(fmt.Sprintf(answer, "stock", "accepting", "Writes are accepted.", ""))
	for name, tt := range map[string]struct{ api, want string }{
		"primary responds":         {replica, "The store is unavailable. Status according to b:\n  Accepting writes. Primary: b, which is running without the store.\n  It was so at 03:00.\npghad: "},
		"successor responds":       {deposed, "The store is unavailable. Status according to b:\n  Accepting writes. Primary: b, which is running without the store.\n  It was so at 03:00.\npghad: "},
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

// TestExpiredCertificateIsNamed verifies that the commands name the file and the command that renews
// it, instead of blaming the store.
func TestExpiredCertificateIsNamed(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		caEnd         time.Duration
		file, command string
	}{
		"node": {time.Hour, "node.crt", "pghad rotate certificates"},
		"CA":   {-time.Hour, "ca.crt", "pghad rotate ca"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ca, err := certs.Pair{}.Issue(&x509.Certificate{
				Subject: pkix.Name{Organization: []string{certs.Organization}}, NotAfter: time.Now().Add(tt.caEnd),
				IsCA: true, BasicConstraintsValid: true,
			})
			require.NoError(t, err)
			node, err := ca.Issue(&x509.Certificate{NotAfter: time.Now().Add(-time.Hour)})
			require.NoError(t, err)
			cert, key, err := node.PEM()
			require.NoError(t, err)
			dir := t.TempDir()
			settings := fmt.Sprintf("cluster: orders\ndcs: {type: consul, endpoints: ['https://127.0.0.1:1'], "+
				"tls: {ca_file: %[1]s/ca.crt, cert_file: %[1]s/node.crt, key_file: %[1]s/node.key}}\n", dir)
			files := map[string][]byte{"ca.crt": certs.Encode(ca.Cert), "node.crt": cert, "node.key": key, "pghad.yaml": []byte(settings)}
			for name, content := range files {
				require.NoError(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
			}
			for _, command := range []string{"why", "list"} {
				got := pghad(t.Context(), command, "-c", filepath.Join(dir, "pghad.yaml"))
				require.Equal(t, 3, got.code, got.err)
				require.Contains(t, got.err, filepath.Join(dir, tt.file))
				require.Contains(t, got.err, tt.command)
			}
		})
	}
}

// TestCommandsTryEveryEndpoint lists two Consul agents that have lost their servers before one that
// reaches them.
func TestCommandsTryEveryEndpoint(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"list", "maintenance enable", "switchover --yes", "show-config --record", "promote-cluster --yes"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			var reached atomic.Bool
			working := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				reached.Store(true)
				w.WriteHeader(http.StatusForbidden) // This ends the command.
			}))
			defer working.Close()
			cutOff := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				http.Error(w, "No known Consul servers", http.StatusInternalServerError)
			}))
			defer cutOff.Close()
			endpoints := strings.Join([]string{cutOff.URL, cutOff.URL + "/", working.URL}, ",")
			args := append(strings.Fields(command), "--cluster", "orders", "--dcs-type", "consul", "--dcs-endpoints", endpoints)
			got := pghad(t.Context(), args...)
			require.True(t, reached.Load(), got.err)
		})
	}
}

// cancelingWriter cancels a command at its first output.
type cancelingWriter struct {
	strings.Builder

	cancel context.CancelFunc
}

func (w *cancelingWriter) Write(p []byte) (int, error) {
	w.cancel()
	return w.Builder.Write(p)
}

// TestCommandsThatExpectAStoppedStore runs them against an embedded store with several members.
func TestCommandsThatExpectAStoppedStore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "pghad.yaml")
	text := `cluster: orders
node: a
timing: {request: 200ms}
postgres: {data_dir: ` + dir + `/data, replication: {password: x}}
dcs:
  type: embedded
  endpoints: ["http://127.0.0.1:1", "http://127.0.0.2:1", "http://127.0.0.3:1"]
  embedded:
    listen: "http://127.0.0.1:1"
    members: {a: "http://127.0.0.1:2", b: "http://127.0.0.2:2", c: "http://127.0.0.3:2"}
`
	require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	for command, want := range map[string]string{"forget": "will be discarded", "restore --finish": "for the cluster to start"} {
		ctx, cancel := context.WithCancel(t.Context())
		output := &cancelingWriter{cancel: cancel}
		args := append(strings.Fields(command), "--yes", "-c", file)
		cli.Run(ctx, args, cli.Streams{In: strings.NewReader(""), Out: output, Err: output})
		cancel()
		require.Contains(t, output.String(), want)
	}
}
