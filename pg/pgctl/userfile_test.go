package pgctl_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testlog"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

const includeLine = "include 'pghad.conf' # by pghad: this stays the last line, so that nothing below it wins\n"

// append appends lines to a file in the data directory, as an administrator would.
func (n *node) append(name, lines string) {
	n.tb.Helper()
	n.place(filepath.Join(n.cfg.DataDir, name), n.read(name)+lines)
}

// TestUserFileIsKept verifies that an administrator's settings are preserved, even below the
// include line, and that managed settings take precedence.
func TestUserFileIsKept(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	logged := &testlog.Buffer{}
	n := newNode(t, "a", func(cfg *pgctl.Config) {
		cfg.Parameters["work_mem"] = "6MB"
		cfg.Logger = slog.New(slog.NewTextHandler(logged, nil))
	})
	require.NoError(t, n.Init(n.ctx()))
	written := n.read("postgresql.conf")
	require.True(t, strings.HasSuffix(written, includeLine))
	require.Contains(t, written, "#work_mem = 4MB", "the file must be the one from initdb")
	n.append("postgresql.conf", "work_mem = 5MB\nmaintenance_work_mem = 77MB\nport = 1\nfsync = off\nrecovery_target_name = 'x'\n"+
		"archive_mode = on\narchive_command = 'cp %p /nowhere'\n"+
		"max_wal_senders = 17 # enough\nwal_keep_size = '64MB'\nmax_replication_slots = 1\nwal_level = logical")
	require.NoError(t, n.StartStandby(n.ctx(), pg.Upstream{}))
	for name, want := range map[string]string{
		"maintenance_work_mem": "77MB", "work_mem": "6MB", "fsync": "on", "data_checksums": "on", "wal_level": "logical",
		"max_wal_senders": "17", "wal_keep_size": "64MB", "max_replication_slots": "16", "recovery_target_name": "",
		"archive_mode": "off", "archive_command": "(disabled)",
	} {
		require.Equal(t, want, n.sql("SHOW "+name), name)
	}
	require.Equal(t, "0", n.sql("SELECT count(*) FROM pg_file_settings WHERE error IS NOT NULL"))
	require.Empty(t, n.status().Overridden)
	require.Equal(t, 1, strings.Count(logged.String(), "name=archive_command"), "the ignored setting must be logged once")
	written = n.read("postgresql.conf")
	require.True(t, strings.HasSuffix(written, "wal_level = logical\n"+includeLine))
	require.Equal(t, 1, strings.Count(written, "pghad.conf"))

	// The administrator replaces the whole file while the server is running.
	n.place(filepath.Join(n.cfg.DataDir, "postgresql.conf"), "maintenance_work_mem = 78MB\n")
	require.NoError(t, n.SetSync(n.ctx(), anyOf(1, "b")))
	require.Equal(t, "78MB", n.sql("SHOW maintenance_work_mem"))
	require.Equal(t, "6MB", n.sql("SHOW work_mem"))
	for _, name := range []string{"postgresql.conf", "pghad.conf", "pg_hba.conf", "pg_ident.conf"} {
		info, err := os.Stat(filepath.Join(n.cfg.DataDir, name))
		require.NoError(t, err)
		require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
		require.NotContains(t, n.read(name), n.cfg.ReplicationPassword)
	}
}

// TestOverriddenSettingsAreRestored verifies that a managed setting that is overridden on a running
// server, with ALTER SYSTEM or in a file, is reported and then restored.
func TestOverriddenSettingsAreRestored(t *testing.T) {
	t.Parallel()
	const overrides = "restart_after_crash = on\nfsync = off\nwork_mem = 9MB\n"
	for name, override := range map[string]func(a *node){
		"ALTER SYSTEM": func(a *node) {
			a.sql("ALTER SYSTEM SET restart_after_crash = on")
			a.sql("ALTER SYSTEM SET fsync = off")
			a.sql("ALTER SYSTEM SET synchronous_commit = off")
			a.sql("ALTER SYSTEM SET work_mem = '9MB'")
		},
		"below the include line": func(a *node) { a.append("postgresql.conf", overrides) },
		"instead":                func(a *node) { a.place(filepath.Join(a.cfg.DataDir, "postgresql.conf"), overrides) },
	} {
		// Each case has its own server, because a queued restore would revert the next case's override.
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newPrimary(t, "a")
			require.NoError(t, a.SetSync(a.ctx(), anyOf(0)))
			override(a)
			a.sql("SELECT pg_reload_conf()")
			a.await("the override takes effect", func() bool { return a.sql("SHOW fsync") == "off" })
			seen := false
			a.await("the override is reverted", func() bool {
				status := a.status()
				seen = seen || strings.HasPrefix(strings.Join(status.Overridden, " "), "fsync restart_after_crash") || len(status.Overridden) > 3
				return seen && len(status.Overridden) == 0
			})
			require.Equal(t, "on", a.sql("SHOW synchronous_commit"))
			require.Equal(t, "on off 9MB", a.sql("SELECT current_setting('fsync') || ' ' || current_setting('restart_after_crash') || ' ' || current_setting('work_mem')"))
			require.True(t, a.status().GateOpen)
		})
	}
}

// TestOverriddenSettingsAreRestoredLater verifies that a failed restore is retried.
func TestOverriddenSettingsAreRestoredLater(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	logged := &testlog.Buffer{}
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.Logger = slog.New(slog.NewTextHandler(logged, nil)) })
	settings := filepath.Join(a.cfg.StateDir, "settings.json")
	require.NoError(t, os.Rename(settings, settings+".kept"))
	require.NoError(t, os.MkdirAll(filepath.Join(settings, "blocker"), 0o700))
	a.sql("ALTER SYSTEM SET fsync = off")
	a.sql("SELECT pg_reload_conf()")
	a.await("the restore fails", func() bool {
		return a.status().Postgres != 0 && strings.Contains(logged.String(), "could not restore overridden")
	})
	require.NoError(t, os.RemoveAll(settings))
	require.NoError(t, os.Rename(settings+".kept", settings))
	a.await("the settings are restored", func() bool { return len(a.status().Overridden) == 0 && a.sql("SHOW fsync") == "on" })
}

// useLegacyLayout converts the configuration files to the layout of earlier pghad versions.
func (n *node) useLegacyLayout() {
	n.tb.Helper()
	user := strings.TrimSuffix(n.read("postgresql.conf"), includeLine)
	managed := n.read("pghad.conf")
	require.NoError(n.tb, os.Remove(filepath.Join(n.cfg.DataDir, "pghad.conf")))
	n.place(filepath.Join(n.cfg.DataDir, "postgresql.base.conf"), user+"maintenance_work_mem = 79MB\n")
	head, rest, _ := strings.Cut(managed, "\n\n")
	n.place(filepath.Join(n.cfg.DataDir, "postgresql.conf"), head+"\n\ninclude_if_exists = 'postgresql.base.conf'\n\n"+rest)
}

// TestLegacyFilesAreConverted verifies that the configuration layout of earlier versions is
// converted without loss, whether or not the server is running.
func TestLegacyFilesAreConverted(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	a.useLegacyLayout()
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	converted := func() {
		t.Helper()
		require.True(t, strings.HasSuffix(a.read("postgresql.conf"), "maintenance_work_mem = 79MB\n"+includeLine))
		require.NoFileExists(t, filepath.Join(a.cfg.DataDir, "postgresql.base.conf"))
		require.Equal(t, "79MB", a.sql("SHOW maintenance_work_mem"))
		require.Equal(t, "30", a.sql("SHOW max_connections"), "the value must come from Parameters")
		require.Empty(t, a.status().Overridden)
	}
	converted()

	// The server is running with the legacy files when the new version takes over.
	require.NoError(t, a.Close())
	a.useLegacyLayout()
	a.sql("SELECT pg_reload_conf()")
	a.open()
	a.await("the first Status call converts the files", func() bool {
		_ = a.status()
		_, err := os.Stat(filepath.Join(a.cfg.DataDir, "postgresql.base.conf"))
		return os.IsNotExist(err) && len(a.status().Overridden) == 0
	})
	require.Contains(t, a.read("postgresql.conf"), includeLine)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.Equal(t, "79MB", a.sql("SHOW maintenance_work_mem"))
}

// TestInterruptedLegacyRewind verifies that the node's own configuration is restored after a rewind
// by an earlier version was interrupted.
func TestInterruptedLegacyRewind(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := diverge(t, keepWAL)
	b.append("postgresql.conf", "work_mem = 11MB\n")
	require.NoError(t, b.SetSync(b.ctx(), pg.SyncSetting{}))
	a.append("postgresql.conf", "work_mem = 7MB\n")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	a.useLegacyLayout()
	a.place(filepath.Join(a.cfg.StateDir, "own.postgresql.base.conf"), a.read("postgresql.base.conf"))
	a.place(filepath.Join(a.cfg.StateDir, "unfinished.json"), `{"kind": "rewind", "from": "elsewhere:1"}`)
	_, err := a.Clone(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	require.Equal(t, "7MB", a.sql("SHOW work_mem"))
	require.NoFileExists(t, filepath.Join(a.cfg.StateDir, "own.postgresql.base.conf"))
}

// TestOverriddenDuringAChange verifies that a setting that is overridden in the middle of a change
// is restored by that change, even if the override makes new sessions hang, including the
// controller's own test login.
func TestOverriddenDuringAChange(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	var armed atomic.Bool
	var override func()
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		// Reload is shorter than the usual wait for the next test login, so the change succeeds only
		// if a reload shortens that wait.
		cfg.Timeouts().Connect, cfg.Timeouts().Reload = 3*time.Second, 8*time.Second
		cfg.Hooks().After = func(name string) {
			if name == "reload" && armed.Swap(false) {
				override()
			}
		}
	})
	client, err := a.connect("postgres")
	require.NoError(t, err)
	override = func() {
		for _, statement := range []string{"ALTER SYSTEM SET pre_auth_delay = '60s'", "SELECT pg_reload_conf()"} {
			_, err := client.Exec(t.Context(), statement).ReadAll()
			require.NoError(t, err)
		}
		a.await("the postmaster reloads the override", func() bool {
			results, err := client.Exec(t.Context(), "SHOW pre_auth_delay").ReadAll()
			return err == nil && string(results[0].Rows[0][0]) == "1min"
		})
		a.await("the test of sessions hangs", func() bool {
			a.CheckSessions()
			return a.SessionFailure().Code == pg.SessionTimeout
		})
	}
	armed.Store(true)
	require.NoError(t, a.SetSync(a.ctx(), anyOf(1, "b")))
	require.False(t, armed.Load())
	require.Equal(t, "0", a.sql("SHOW pre_auth_delay"))
}
