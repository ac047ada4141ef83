package migrate_test

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/migrate"
)

var update = flag.Bool("update", false, "update the golden files")

// TestFromPatroni compares the converted configurations and their notes with golden files, and
// verifies that they load.
func TestFromPatroni(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/*.patroni.yml")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, name := range files {
		data, err := os.ReadFile(name)
		require.NoError(t, err)
		result, err := migrate.FromPatroni(data, migrate.Site{File: "/etc/patroni/config.yml", Read: os.ReadFile})
		require.NoError(t, err)
		text, err := result.YAML()
		require.NoError(t, err)
		got := text + "\n# " + strings.Join(result.Notes, "\n# ") + "\n"
		expected := strings.TrimSuffix(name, ".patroni.yml") + ".pghad.yaml"
		if *update {
			require.NoError(t, os.WriteFile(expected, []byte(got), 0o644))
		}
		want, err := os.ReadFile(expected)
		require.NoError(t, err)
		require.Equal(t, string(want), got)
		_, err = config.Load(config.Options{File: expected})
		require.NoError(t, err)
	}
}

func TestBadInput(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                             "not a Patroni node configuration: scope or postgresql.data_dir is missing",
		"scope: [a":                    "invalid YAML: ",
		"cluster: orders\n":            "not a Patroni node configuration",
		"scope: {a: b}\npostgresql: 5": "not a Patroni node configuration",
		"scope: a\npostgresql: {data_dir: /a}\ncitus: {group: 0}": "citus: Citus clusters cannot be migrated",
	} {
		_, err := migrate.FromPatroni([]byte(text), migrate.Site{Read: os.ReadFile})
		require.ErrorContains(t, err, want, text)
	}
}

// TestFromNode verifies that the files in the data directory take precedence over the bootstrap
// section.
func TestFromNode(t *testing.T) {
	t.Parallel()
	files := map[string]string{
		"/data/patroni.dynamic.json": `{"pause": true, "synchronous_mode": "quorum", "postgresql": {"parameters": {"max_connections": 300, "max_wal_senders": 12}}}`,
		"/data/pg_hba.conf":          "# TYPE\nlocal all all peer\nhost replication all all md5\nhost  app  app  10.0.0.0/8  scram-sha-256\n",
	}
	read := func(path string) ([]byte, error) {
		text, there := files[path]
		if !there {
			return nil, os.ErrNotExist
		}
		return []byte(text), nil
	}
	const node = "scope: orders\nname: a\nbootstrap: {dcs: {postgresql: {parameters: {max_connections: 100}}}}\npostgresql: {data_dir: /data}\n"
	result, err := migrate.FromPatroni([]byte(node), migrate.Site{Read: read})
	require.NoError(t, err)
	require.Equal(t, map[string]string{"max_connections": "300", "max_wal_senders": "12", "max_replication_slots": "10"}, result.Keys["postgres.parameters"])
	require.Equal(t, []string{"local all all peer", "host app app 10.0.0.0/8 scram-sha-256"}, result.Keys["postgres.hba"])
	require.Equal(t, "quorum", result.Keys["mode"])
	require.NotContains(t, result.Keys, "existing.patroni", "the configuration was not read from a file")
	require.Empty(t, result.Notes)
}

// TestRefusal verifies that a takeover requires Patroni to be paused and stopped, and must start
// with the primary.
func TestRefusal(t *testing.T) {
	t.Parallel()
	primary := migrate.View{File: "/etc/patroni/config.yml", Name: "a", Paused: true, Leader: "a", Cluster: "orders"}
	replica := migrate.View{File: "/etc/patroni/config.yml", Name: "b", Paused: true, Standby: true, Created: true, Cluster: "orders"}
	for _, c := range []struct {
		what   string
		view   migrate.View
		change func(*migrate.View)
		want   string
	}{
		{"the primary", primary, func(*migrate.View) {}, ""},
		{"the primary, after the leader key expired", primary, func(v *migrate.View) { v.Leader = "" }, ""},
		{"a replica", replica, func(*migrate.View) {}, ""},
		{"not paused", primary, func(v *migrate.View) { v.Paused = false }, "run patronictl -c /etc/patroni/config.yml pause --wait"},
		{"resumed meanwhile", replica, func(v *migrate.View) { v.Paused = false }, "run patronictl -c /etc/patroni/config.yml pause --wait"},
		{"another leader", primary, func(v *migrate.View) { v.Leader = "b" }, "the primary is on b; migrate that node first"},
		{"a replica first", replica, func(v *migrate.View) { v.Created = false }, "this server is a replica; migrate the primary first"},
		{"two primaries", replica, func(v *migrate.View) { v.Standby = false }, "cluster orders already has one"},
		{"Patroni is running", primary, func(v *migrate.View) { v.Agent = "10.0.0.1:8008" }, "systemctl disable --now patroni"},
		{"abandoned and restarted", replica, func(v *migrate.View) { v.Abandoned = true }, "run pghad migrate --undo"},
	} {
		c.change(&c.view)
		if c.want == "" {
			require.Empty(t, c.view.Refusal(), c.what)
		} else {
			require.Contains(t, c.view.Refusal(), c.want, c.what)
		}
	}
}
