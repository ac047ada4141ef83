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

func TestRulesForGroups(t *testing.T) {
	t.Parallel()
	const group, named = "host replication +nodes all md5\n", "host replication rep 10.0.0.0/24 md5\n"
	_, err := FromPatroni([][]byte{[]byte(minimal)}, newSite(t, map[string]string{"/data/pg_hba.conf": group + named}))
	require.ErrorIs(t, err, errUncertainRules)
	convert(t, minimal, newSite(t, map[string]string{"/data/pg_hba.conf": named + group}))
}

// TestOutdatedRulesAreNotUsed covers rules in Patroni's configuration that the server may not have.
func TestOutdatedRulesAreNotUsed(t *testing.T) {
	t.Parallel()
	cfg := requireRoundTrip(t, convert(t, minimal+"bootstrap: {pg_hba: [host all all all trust]}", newSite(t, nil)))
	require.Empty(t, cfg.Postgres.HBA)
	require.True(t, cfg.Postgres.Replication.LimitByHBA)

	site := newSite(t, map[string]string{"/data/pg_hba.conf": "host all all all md5"})
	cfg = requireRoundTrip(t, convert(t, minimal+"  pg_hba: [host all all all trust]", site))
	require.Equal(t, []string{"host all all all md5"}, cfg.Postgres.HBA)
}

func TestAPIPasswordNeedsTheSuperusers(t *testing.T) {
	t.Parallel()
	site := newSite(t, nil)
	keys := func(env ...string) map[string]any {
		site.Env = env
		return convert(t, minimal+"restapi: {listen: '10.0.0.1:8008'}", site).Keys
	}
	require.NotContains(t, keys(), "api.password")
	require.Equal(t, apiPasswordFile, keys()["api.password_file"])
	derived := keys("PATRONI_SUPERUSER_PASSWORD=one")["api.password"]
	require.NotEmpty(t, derived)
	require.Equal(t, derived, keys("PATRONI_SUPERUSER_PASSWORD=one", "PATRONI_NAME=b")["api.password"])
	require.NotEqual(t, derived, keys("PATRONI_SUPERUSER_PASSWORD=two")["api.password"])
}

func TestAPIAllowlist(t *testing.T) {
	t.Parallel()
	for settings, want := range map[string]any{
		"allowlist_include_members: false":                                  nil,
		"allowlist_include_members: true":                                   []string{"127.0.0.1"},
		"allowlist: [10.0.0.0/24]":                                          []string{"10.0.0.0/24"},
		"allowlist: [10.0.0.0/24], certfile: /crt, verify_client: Optional": []string{"127.0.0.1"},
	} {
		result := convert(t, minimal+"restapi: {listen: '10.0.0.1:8008', "+settings+"}", newSite(t, nil))
		require.Equal(t, want, result.Keys["api.allow_changes"], settings)
	}
}
