package config

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestEveryKeyIsPublicOrRedacted plants a secret in every key that is not public. The list of those keys
// makes a new one visible in a review.
func TestEveryKeyIsPublicOrRedacted(t *testing.T) {
	t.Parallel()
	cfg := &Config{}
	var private []string
	for _, key := range Keys() {
		if key.isPublic() {
			continue
		}
		private = append(private, key.Name)
		switch v := key.field(cfg).(type) {
		case *string:
			*v = "push --key LEAK"
		case *[]string:
			*v = []string{"digest:a:b:r", "host all all all ldap ldapbindpasswd=LEAK@"}
		case *map[string]string:
			*v = map[string]string{"app.key": "LEAK"}
		}
	}
	require.ElementsMatch(t, strings.Fields(`backup.command backup.restore_command dcs.endpoints dcs.acl postgres.parameters postgres.defaults
		postgres.hba postgres.commands.start postgres.commands.stop postgres.commands.status postgres.archive.command postgres.clone_command
		callbacks.on_start callbacks.on_stop callbacks.on_restart callbacks.on_reload callbacks.on_role_change pooler.open pooler.close`), private)
	var safe, complete strings.Builder
	require.NoError(t, cfg.Redacted().Write(&safe, true))
	require.NotContains(t, safe.String(), "LEAK")
	require.NoError(t, cfg.Write(&complete, true))
	require.Equal(t, len(private), strings.Count(complete.String(), "LEAK"), "the original must be unchanged")
}

func mustParse(t *testing.T, text string) *Record {
	t.Helper()
	r, err := ParseRecord("test", []byte(text))
	require.NoError(t, err)
	return r
}

func loadClient(t *testing.T, text string) *Config {
	t.Helper()
	cfg, err := Load(Options{File: "pghad.yaml", Client: true, Text: []byte("cluster: shop\ndcs: {endpoints: ['http://127.0.0.1:1']}\n" + text)})
	require.NoError(t, err)
	return cfg
}

func TestRedactedRecord(t *testing.T) {
	t.Parallel()
	const text = "postgres: {parameters: {app.jwt: LEAK, work_mem: 8MB}, hba: ['host all all all ldap ldapbindpasswd=LEAK']}"
	current := mustParse(t, text)
	changes := Changes(current, mustParse(t, strings.ReplaceAll(text, "LEAK", "LEAK2")))
	require.Len(t, changes, 2)
	for _, change := range changes {
		require.NotContains(t, change.Before+change.After, "LEAK")
	}
	copied := mustParse(t, current.Redacted().YAML())
	require.NotContains(t, copied.YAML(), "LEAK")
	require.Equal(t, current.YAML(), copied.WithSecretsOf(current).YAML())

	// After the loss of the store, the redacted copy must not become the configuration.
	_, err := loadClient(t, "").WithRecord(copied.WithSecretsOf(nil))
	var invalid *Error
	require.ErrorAs(t, err, &invalid)
	require.Len(t, invalid.Problems, 2)
}

func TestOverriddenRules(t *testing.T) {
	t.Parallel()
	const ignored = "host all all all ldap ldapbindpasswd=LEAK"
	local := loadClient(t, "postgres: {hba: ['# note', 'host  all all all md5', '"+ignored+"']}")
	require.Empty(t, local.OverriddenRuleWarnings())
	require.Equal(t, "postgres.hba", local.SecretKeyInFile())
	merged, err := local.WithRecord(mustParse(t, "postgres: {hba: [host all all all md5]}"))
	require.NoError(t, err)
	require.Equal(t, []string{ignored}, merged.OverriddenRules())
	warning := merged.OverriddenRuleWarnings()[0]
	require.Contains(t, warning.Where, "pghad.yaml")
	require.NotContains(t, warning.Sentence, "LEAK")
}
