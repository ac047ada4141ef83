package recovery

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
)

// directoryWith returns a new directory with the given files.
func directoryWith(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, content := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
	return dir
}

func backupWith(t *testing.T, settings ...config.SavedSetting) backedUp {
	t.Helper()
	text, err := json.Marshal(config.Saved{Settings: settings})
	require.NoError(t, err)
	return readBackedUp(directoryWith(t, map[string]string{config.SavedFile: string(text), conf.ManagedFile: ""}))
}

func lost(p plan) (names []string) {
	for _, loss := range p.losses {
		names = append(names, loss.Setting)
	}
	return names
}

func TestCommandsNeverComeFromTheBackup(t *testing.T) {
	t.Parallel()
	found := backupWith(t,
		config.SavedSetting{Key: archiveKey, Value: "evil"},
		config.SavedSetting{Key: "callbacks.on_start", List: []string{"evil"}},
		config.SavedSetting{Key: parametersKey, Entry: "Archive_Cleanup_Command", Value: "evil", ClusterWide: true},
		config.SavedSetting{Key: "postgres.bin_dir", Value: "/evil"},
		config.SavedSetting{Key: "from.a.later.release", Value: "1"},
	)
	planned, err := found.planWith(nil)
	require.NoError(t, err)
	require.Equal(t, []config.Setting{{Key: hbaKey}}, planned.file, "no rules are better than the default ones")
	require.True(t, planned.record.Empty())
	require.Len(t, planned.losses, 5)
}

func TestPlan(t *testing.T) {
	t.Parallel()
	rules := config.Setting{Key: hbaKey, List: []string{"hostssl orders orders 10.0.0.0/24 scram-sha-256"}}
	ttl := config.Setting{Key: "timing.ttl", Value: "25s"}
	connections := config.Setting{Key: parametersKey, Entry: "max_connections", Value: "150"}
	found := backupWith(t,
		config.SavedSetting{Setting: rules, ClusterWide: true},
		config.SavedSetting{Setting: ttl, ClusterWide: true},
		config.SavedSetting{Setting: connections},
		config.SavedSetting{Key: parametersKey, Entry: "shared_buffers", Value: "64GB", ClusterWide: true},
	)
	smaller := config.Setting{Key: parametersKey, Entry: "Shared_Buffers", Value: "1GB"}
	planned, err := found.planWith([]config.Setting{smaller})
	require.NoError(t, err)
	require.ElementsMatch(t, []config.Setting{{Key: hbaKey}, ttl, connections, smaller}, planned.file)
	require.Equal(t, map[string]json.RawMessage{hbaKey: []byte(`["` + rules.List[0] + `"]`), "timing.ttl": []byte(`"25s"`)}, planned.record.Values())
	require.Equal(t, []string{"postgres.parameters.shared_buffers"}, lost(planned))
}

// TestBackupWithoutSavedSettings derives the settings from the files that a controller writes.
func TestBackupWithoutSavedSettings(t *testing.T) {
	t.Parallel()
	rules := []string{"host all mallory all reject", "local all all peer map=own", "hostssl all all 10.0.0.0/24 scram-sha-256"}
	for _, saved := range []string{"", "{damaged"} {
		files := conf.Files{
			DataDir: directoryWith(t, map[string]string{config.SavedFile: saved}), StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
			Superuser: "admin", ReplicationUser: "copier", Database: "postgres", Version: 150000,
			RequireTLS: true, TLS: client.TLS{Cert: "node.crt"}, LimitReplication: true,
			Ident: []string{"own root admin"}, HBA: rules,
			Parameters: map[string]string{"work_mem": "16MB", "ssl_key_file": "/old/key", "ssl_passphrase_command": "evil"},
		}
		require.NoError(t, files.Write(conf.State{GateOpen: true}))
		found := readBackedUp(files.DataDir)
		planned, err := found.planWith(nil)
		require.NoError(t, err)
		require.ElementsMatch(t, []config.Setting{
			{Key: parametersKey, Entry: "work_mem", Value: "16MB"},
			{Key: hbaKey, List: rules},
			{Key: "postgres.ident", List: files.Ident},
			{Key: superuserKey, Value: "admin"},
			{Key: "postgres.replication.user", Value: "copier"},
		}, planned.file)
		require.Len(t, planned.losses, 2, "pghad's own settings, and the command")
	}
}

func TestBackupOfAPlainServer(t *testing.T) {
	t.Parallel()
	const rule = "host all all 10.0.0.0/24 md5"
	outdated := `{"settings": [{"key": "postgres.hba", "list": ["host all all all trust"]}]}`
	found := readBackedUp(directoryWith(t, map[string]string{conf.HBAFile: "# mine\n" + rule, config.SavedFile: outdated}))
	require.Equal(t, []config.SavedSetting{{Key: hbaKey, List: []string{rule}}}, found.Settings)

	found = readBackedUp(directoryWith(t, map[string]string{conf.HBAFile: "host all @/missing all reject\n" + rule}))
	require.Empty(t, found.Settings, "the remaining rule would admit the rejected users")
}

func TestHostSettingsAreDisabled(t *testing.T) {
	t.Parallel()
	dir := directoryWith(t, map[string]string{
		conf.MainFile: "ssl_ca_file = '/old/ca'\nwork_mem = 8MB\n",
		conf.AutoFile: "archive_cleanup_command = 'rm'\nrestore_command = 'cp'\n",
	})
	names, err := conf.DisableHostSettings(host.User{}, dir)
	require.NoError(t, err)
	require.Equal(t, []string{"archive_cleanup_command", "ssl_ca_file"}, names)
	for file, want := range map[string]map[string]string{conf.MainFile: {"work_mem": "8MB"}, conf.AutoFile: {}} {
		text, err := os.ReadFile(filepath.Join(dir, file))
		require.NoError(t, err)
		require.Equal(t, want, conf.SettingsIn(string(text)))
	}
}

func TestDrillGetsNoCommands(t *testing.T) {
	t.Parallel()
	mode := config.Setting{Key: "mode", Value: "async"}
	given := []config.Setting{{Key: archiveKey}, {Key: "backup.restore_command"}, {Key: "callbacks.on_role_change"}, mode}
	require.Equal(t, []config.Setting{mode}, (&Source{Drill: true}).Settings(given))
	require.Equal(t, given, (&Source{}).Settings(given))
}

func TestSharedFilesAreRefused(t *testing.T) {
	t.Parallel()
	files := map[string]string{"base/1/1": "", "pg_wal/x": "", "pg_tblspc/1/x": ""}
	node, dir, space := directoryWith(t, files), directoryWith(t, files), t.TempDir()
	opener := Opener{Node: &config.Config{Postgres: config.Postgres{DataDir: node}}}
	require.NoError(t, opener.checkIndependent(dir))

	require.NoError(t, os.Symlink(space, dir+"/pg_tblspc/2"))
	require.NoError(t, opener.checkIndependent(dir))
	require.NoError(t, os.Symlink(space, node+"/pg_tblspc/2"))
	require.Error(t, opener.checkIndependent(dir), "a tablespace of the node")
	require.NoError(t, os.Remove(node+"/pg_tblspc/2"))

	for _, shared := range []string{dir + "/base/1/2", space + "/2"} {
		require.NoError(t, os.Link(node+"/base/1/1", shared))
		require.Error(t, opener.checkIndependent(dir), shared)
		require.NoError(t, os.Remove(shared))
	}
}

func TestScratchDirectoryMustBeOwn(t *testing.T) {
	t.Parallel()
	var opener Opener
	_, err := opener.lockScratch(directoryWith(t, map[string]string{"data/precious": ""}), "")
	require.Error(t, err)

	dir := filepath.Join(t.TempDir(), "new")
	first, err := opener.lockScratch(dir, "")
	require.NoError(t, err)
	_, err = opener.lockScratch(dir, "")
	require.Error(t, err, "it is in use")
	require.NoError(t, first.lock.Close())
}
