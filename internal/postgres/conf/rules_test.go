package conf

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestSplitRule(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"  # comment":           "",
		"a\tb, c,,d  e # f":     "a|b,c,d|e",
		"a , b ,c d,":           "a|b|c|d",
		`a"b c#,"d "e""f" "" g`: `ab c#,d|e"f||g`,
		`a "b # c`:              "a|b # c",
		"a, # b":                "a",
	} {
		var values []string
		rule := SplitRule(line)
		for _, field := range rule {
			values = append(values, field.Value())
		}
		require.Equal(t, want, strings.Join(values, "|"), line)
		require.Equal(t, rule, SplitRule(rule.String()), line)
	}
}

func TestCopiedRulesKeepTheirEnds(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"\"alice\r\n":                `"alice"`,
		`ldapprefix=CORP\ # comment`: `ldapprefix=CORP\""`,
	} {
		require.Equal(t, want, SplitRules(text)[0].String())
	}
}

func TestBackslashAtTheEndOfTheFile(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"\\", "\\\r", "\\\n", "\\\r\n"} {
		require.Equal(t, []Rule{SplitRule("local all all peer")}, SplitRules("local all all peer "+end), "%q", end)
	}
}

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
	rules, err := ReadRules(filepath.Join(dir, "hba"))
	require.NoError(t, err)
	var lines []string
	for _, rule := range rules {
		lines = append(lines, rule.String())
	}
	require.Equal(t, []string{
		`local "a #b" x,one,two,four peer`, "local all x reject", "local all all md5", `host all "@literal" all ldap ldapsuffix="@example.com"`,
	}, lines)
	for _, name := range []string{"loop", "broken"} {
		_, err := ReadRules(filepath.Join(dir, name))
		require.Error(t, err, name)
	}
}
