package migrate

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCleanRules(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		`host all all all ldap ldapbindpasswd="a,@b @c"`: `host all all all ldap ldapbindpasswd="a,@b @c"`,
		`local all a,@b,@/c,"@d" peer`:                   `local all a,@"/my data/b",@/c,"@d" peer`,
		`include_dir "hba.d" # comment`:                  `include_dir "/my data/hba.d"`,
	} {
		require.Equal(t, []string{want}, cleanRules([]string{line}, "/my data"))
	}
}

func TestFileInAListIsReported(t *testing.T) {
	t.Parallel()
	site := newSite(t, map[string]string{"/data/pg_hba.conf": "local all a,@b peer\n"})
	require.True(t, mentions(convert(t, minimal, site), "postgres.hba"))
}
