package convert

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// planRules plans the access rules of a server with the given files, and returns the lists by key.
func planRules(t *testing.T, files map[string]string) (*Plan, map[string][]string) {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	p := &Plan{}
	p.Settings = map[string]string{"hba_file": filepath.Join(dir, "hba"), "ident_file": filepath.Join(dir, "ident")}
	require.NoError(t, p.planAccess())
	lists := map[string][]string{}
	for _, setting := range p.Existing.Settings {
		lists[setting.Key] = setting.List
	}
	return p, lists
}

func TestClientCertificatesAreRefused(t *testing.T) {
	t.Parallel()
	for _, method := range []string{"cert", `"cert"`, "md5 clientcert=1", `md5 clientcert="verify-full"`, "pam pamservice=x,clientcert=verify-ca"} {
		p, _ := planRules(t, map[string]string{"hba": "hostssl all all all " + method})
		require.Len(t, p.problems, 1, method)
	}
	p, _ := planRules(t, map[string]string{"hba": "hostssl cert cert all md5"})
	require.Empty(t, p.problems)
}

func TestQuotedFileReferences(t *testing.T) {
	t.Parallel()
	const ldap = `host all all all ldap ldapbindpasswd="a,@b"`
	_, lists := planRules(t, map[string]string{"hba": "local all @\"my users\" peer\n" + ldap, "my users": "one two"})
	require.Equal(t, []string{"local all one,two peer", ldap}, lists["postgres.hba"][:2])
}

func TestQuotedUserNameMap(t *testing.T) {
	t.Parallel()
	_, lists := planRules(t, map[string]string{"hba": `local all postgres "peer" map="ops"`, "ident": "ops alice postgres"})
	require.Equal(t, []string{"ops alice postgres", "pghad alice postgres"}, lists["postgres.ident"])
}
