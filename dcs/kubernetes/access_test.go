package kubernetes_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/kubernetes"
)

func TestKubeconfigIsReread(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "config")
	write := func(server, user string) {
		require.NoError(t, os.WriteFile(path, fmt.Appendf(nil, `{current-context: x, contexts: [{name: x, context: {cluster: x, user: x}}],
  clusters: [{name: x, cluster: {server: "https://%s"}}], users: [{name: x, user: {%s}}]}`, server, user), 0o600))
	}
	write("ours", "token: first")
	access, err := kubernetes.FromKubeconfig(path, "")
	require.NoError(t, err)
	for _, step := range []struct{ server, user, want string }{
		{"ours", "{", "first"},
		{"ours", "token: second", "second"},
		{"ours", "", "second"},
		{"ours", "tokenFile: missing", "second"},
		{"another", "token: foreign", "second"},
	} {
		write(step.server, step.user)
		token, err := access.Token()
		require.NoError(t, err)
		require.Equal(t, step.want, token, step)
	}
}

func TestOnlyTheAPIServerProvesAbsence(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]error{
		`{"kind":"Status","reason":"NotFound","details":{"name":"orders"}}`: dcs.ErrNotFound,
		`{"kind":"Status","reason":"NotFound","details":{}}`:                dcs.ErrUnavailable, // an unknown path
		"default backend - 404": dcs.ErrUnavailable,
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, http.StatusNotFound) }))
		defer server.Close()
		store, err := kubernetes.Open(kubernetes.Config{Access: kubernetes.Access{Server: server.URL}, Name: "orders"})
		require.NoError(t, err)
		_, err = store.Get(t.Context(), "/key")
		require.ErrorIs(t, err, want, body)
		require.NoError(t, store.Close())
	}
}
