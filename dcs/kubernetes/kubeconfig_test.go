package kubernetes_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/kubernetes"
)

func TestKubeconfigSyntax(t *testing.T) {
	t.Parallel()
	const start = `current-context: &x x
contexts: [{name: *x, context: {cluster: x, user: x}}]
clusters: [{name: x, cluster: {server: "https://ours"}}]
users:
- name: x
`
	read := func(text string) (kubernetes.Access, error) {
		path := filepath.Join(t.TempDir(), "config")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return kubernetes.FromKubeconfig(path, "")
	}
	access, err := read("\ufeff" + strings.ReplaceAll(start+"  user: {token: '0755'}\n", "\n", "\r\n"))
	require.NoError(t, err)
	token, err := access.Token()
	require.NoError(t, err)
	require.Equal(t, "0755", token)

	for text, place := range map[string]string{
		"  user: {token: 0755}":           "line 6, column 17",
		"  user: s3cr3t":                  "line 6, column 9",
		"  user: {token: *s3cr3t}":        "line 6, column 17",
		"  user: {token: a, token: b}":    "line 6, column 20",
		"  user: {token: a}\n---\nb: c\n": "line 7, column 1",
	} {
		_, err := read(start + text)
		require.ErrorContains(t, err, place, text)
		require.NotContains(t, err.Error(), "s3cr3t")
	}
}
