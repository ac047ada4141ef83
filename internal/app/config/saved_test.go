package config_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

// TestSavedHasNoExtraSecrets puts a secret into every place that the data directory does not reveal.
func TestSavedHasNoExtraSecrets(t *testing.T) {
	t.Parallel()
	record, err := config.ParseRecord("record", []byte("failover: manual\npostgres: {hba: [local all all peer], parameters: {app.token: shared}}"))
	require.NoError(t, err)
	cfg, err := config.Load(config.Options{File: "pghad.yaml", Record: record, Text: []byte(`
cluster: orders
node: a
dcs: {endpoints: ['http://127.0.0.1:2379'], username: u, password: SECRET}
api: {username: u, password: SECRET, allow: [10.0.0.0/24], allow_changes: [10.0.0.1]}
backup: {command: [/bin/tool, SECRET, '{dir}'], restore_command: tool SECRET %f %p}
callbacks: {on_start: [/bin/tool, SECRET]}
postgres:
  data_dir: /data
  replication: {password: SECRET}
  archive: {command: tool SECRET %p}
  clone_command: [/bin/tool, SECRET, '{dir}']
  hba: [host all all all ldap ldapbindpasswd=SECRET]
  parameters: {app.token: SECRET, ssl_passphrase_command: echo SECRET, work_mem: 8MB}
`)})
	require.NoError(t, err)
	saved := cfg.Saved()
	text, err := json.Marshal(saved)
	require.NoError(t, err)
	require.NotContains(t, string(text), "SECRET")

	clusterWide := map[string]bool{}
	for _, s := range saved.Settings {
		clusterWide[s.Name()] = s.ClusterWide
	}
	require.Equal(t, map[string]bool{
		"failover": true, "postgres.hba": true, "postgres.parameters.app.token": true,
		"postgres.parameters.work_mem": false, "api.username": false, "api.allow_changes": false,
	}, clusterWide)
	require.Equal(t, []string{
		"api.allow", "backup.command", "backup.restore_command", "callbacks.on_start",
		"postgres.archive.command", "postgres.clone_command", "postgres.parameters.ssl_passphrase_command",
	}, saved.Omitted)
}

func TestParseSettings(t *testing.T) {
	t.Parallel()
	cfg, err := config.ParseSettings("f", []byte("backup: {restore_command: cp %f %p}"))
	require.NoError(t, err)
	require.Equal(t, []config.Setting{{Key: "backup.restore_command", Value: "cp %f %p"}}, cfg.SharedSettings())
	for _, invalid := range []string{"node: a", "api: {password: x}", "postgres: {parameters: {ssl: off}}", "unknown: 1", "{"} {
		_, err := config.ParseSettings("f", []byte(invalid))
		require.ErrorAs(t, err, new(*config.Error), invalid)
	}
}

func TestSavedHasPendingClusterWideValues(t *testing.T) {
	t.Parallel()
	running, err := config.Load(config.Options{File: "pghad.yaml", Client: true, Text: []byte("cluster: orders\ndcs: {endpoints: ['http://127.0.0.1:2379']}")})
	require.NoError(t, err)
	record, err := config.ParseRecord("record", []byte("timing: {ttl: 25s}"))
	require.NoError(t, err)
	wanted, err := running.WithRecord(record)
	require.NoError(t, err)
	effective, _, pending, err := running.Effective(wanted)
	require.NoError(t, err)
	require.Contains(t, pending, "timing.ttl")
	require.Equal(t, []config.SavedSetting{{Key: "timing.ttl", Value: "25s", ClusterWide: true}}, effective.Saved().Settings)
}
