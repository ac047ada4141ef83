package convert

import (
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestReadRules(t *testing.T) {
	t.Parallel()
	dir, files := t.TempDir(), fstest.MapFS{}
	for name, text := range map[string]string{
		"hba": "# comment\r\nlocal\t\"a #b\"  x,@users \\\r\n peer # why\r\ninclude_dir d\ninclude_if_exists none\n" +
			"host all \"@literal\" all ldap ldapsuffix=\"@example.com\"",
		"users": "one two\n# not three\nfour", "d/2.conf": "local all all md5", "d/1.conf": "local all x reject", "d/.3.conf": "hidden",
		"loop": "include loop", "broken": "local all @none trust",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	require.NoError(t, os.CopyFS(dir, files))
	rules, err := readRules(filepath.Join(dir, "hba"), 0)
	require.NoError(t, err)
	require.Equal(t, []string{
		`local "a #b" x,one,two,four peer`, "local all x reject", "local all all md5", `host all "@literal" all ldap ldapsuffix="@example.com"`,
	}, joinRules(rules))
	for _, name := range []string{"loop", "broken"} {
		_, err := readRules(filepath.Join(dir, name), 0)
		require.Error(t, err, name)
	}
}
