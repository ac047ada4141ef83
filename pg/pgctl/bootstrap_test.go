package pgctl_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// baseBackup takes a base backup that the server's user can read, and returns its path.
func (n *node) baseBackup() string {
	n.tb.Helper()
	dir, err := os.MkdirTemp("", "backup")
	require.NoError(n.tb, err)
	n.tb.Cleanup(func() { require.NoError(n.tb, os.RemoveAll(dir)) })
	backup := filepath.Join(dir, "base")
	cmd := exec.CommandContext(n.ctx(), filepath.Join(n.cfg.BinDir, "pg_basebackup"), "-h", "127.0.0.1", "-p", n.sql("SHOW port"),
		"-U", "replicator", "-D", backup, "-X", "fetch", "-c", "fast")
	cmd.Env = append(os.Environ(), "PGPASSWORD="+n.cfg.ReplicationPassword)
	out, err := cmd.CombinedOutput()
	require.NoError(n.tb, err, string(out))
	owner, err := os.Stat(n.cfg.DataDir)
	require.NoError(n.tb, err)
	require.NoError(n.tb, filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return chownLike(path, owner)
	}))
	return backup
}

// TestRestoreToAPointInTime verifies that a cluster can be bootstrapped by point-in-time recovery
// from a backup and an archive.
func TestRestoreToAPointInTime(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.command)
	backup := a.baseBackup()
	a.sql("INSERT INTO t SELECT generate_series(1, 10)")
	a.sql("SELECT pg_create_restore_point('before the mistake')")
	a.sql("DELETE FROM t")
	place.awaitArchived(a, a.switchSegment())

	b := newNode(t, "b", func(cfg *pgctl.Config) {
		cfg.ReplicationPassword = "another"
		cfg.Parameters["password_encryption"] = "md5" // the default in PostgreSQL 13
	})
	from := pitr.Backup{
		Command:        []string{"cp", "-a", backup + "/.", "{dir}"},
		RestoreCommand: "cp " + string(place) + "/%f %p",
		Target:         "name", Value: "before the mistake",
	}
	wrong := from
	wrong.Target = "moon"
	require.ErrorContains(t, b.Restore(b.ctx(), wrong), "time, lsn, name or xid")
	wrong = from
	wrong.Command = nil
	require.ErrorContains(t, b.Restore(b.ctx(), wrong), "set Command")
	wrong = from
	wrong.Command = []string{"false"}
	require.ErrorContains(t, b.Restore(b.ctx(), wrong), "false")
	wrong = from
	wrong.Value = "no such point"
	require.ErrorContains(t, b.Restore(b.ctx(), wrong), "before configured recovery target was reached")
	require.ErrorIs(t, b.StartPrimary(b.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrIncompleteCopy)

	require.NoError(t, b.Restore(b.ctx(), from))
	disk, err := b.OnDisk(b.ctx())
	require.NoError(t, err)
	require.True(t, disk.Clean)
	require.False(t, disk.Standby)
	require.ErrorIs(t, b.Restore(b.ctx(), from), pg.ErrNotEmpty)
	require.NoError(t, b.StartPrimary(b.ctx(), warrant{}, pg.SyncSetting{}))
	require.Equal(t, "10", b.sql("SELECT count(*) FROM t"))
	require.Equal(t, pg.Timeline(2), b.status().Timeline)
	require.Equal(t, "off", b.sql("SHOW archive_mode"))
	c := newNode(t, "c", func(cfg *pgctl.Config) { cfg.ReplicationPassword = "another" })
	_, err = c.Clone(c.ctx(), b.up("c"))
	require.NoError(t, err, "the replication role must have the new cluster's password")
}

// TestRestoreCommandFails verifies that the error includes the output of a failing restore_command,
// and that the restored files are kept for the next attempt.
func TestRestoreCommandFails(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.command)
	backup := a.baseBackup()
	a.sql("INSERT INTO t SELECT generate_series(1, 10)")
	place.awaitArchived(a, a.switchSegment())
	bare := []string{"sh", "-c", `cp -a "$0/." "$1" && rm "$1"/pg_wal/0*`, backup, "{dir}"}

	b := newNode(t, "b", pgctl.LimitRestore(2, 0, time.Millisecond))
	from := pitr.Backup{Command: bare}
	requireFault(t, b.Restore(b.ctx(), from), pg.ErrRestoreCommand, b.cfg.DataDir)
	mark := filepath.Join(b.cfg.DataDir, "mark")
	b.place(mark, "")
	for command, want := range map[string]string{
		"echo 'Permission denied (publickey)' >&2; false": "Permission denied (publickey)",
		"/none/fetch %f": "/none/fetch",
		"false":          "exit status 1",
	} {
		from.RestoreCommand = command
		err := b.Restore(b.ctx(), from)
		requireFault(t, err, pg.ErrRestoreCommand, b.cfg.DataDir)
		require.ErrorContains(t, err, want)
		require.FileExists(t, mark)
	}
	from.RestoreCommand = "cp " + string(place) + "/%f %p"
	require.NoError(t, b.Restore(b.ctx(), from))
	require.FileExists(t, mark, "the backup must be restored only once")
	require.NoError(t, b.StartPrimary(b.ctx(), warrant{}, pg.SyncSetting{}))
	require.Equal(t, a.sql("SELECT count(*) FROM t"), b.sql("SELECT count(*) FROM t"))
}

func TestAgentKilledInRestore(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	forEachRunner(t, false, func(t *testing.T, by runnerKind) {
		a := newPrimary(t, "a")
		a.sql("INSERT INTO t SELECT generate_series(1, 10)")
		require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
		from := pitr.Backup{Command: []string{"cp", "-a", a.cfg.DataDir + "/.", "{dir}"}}
		b := newNode(t, "b")
		b.useRunner(by)
		killTest{n: b, by: by, agentJob: agentJob{Work: "restore", Backup: from}, finish: func() {
			require.Equal(t, pg.HealthDead, b.status().Health, "the recovering server must have been stopped")
			if _, err := b.OnDisk(b.ctx()); err != nil {
				require.Error(t, b.StartStandby(b.ctx(), pg.Upstream{}), "an incomplete restore must not be started")
				require.NoError(t, b.Restore(b.ctx(), from))
			}
			b.lead(pg.SyncSetting{})
			require.Equal(t, "10", b.sql("SELECT count(*) FROM t"))
		}}.run(t)
	})
}

// TestAdoptAnExistingServer verifies that a server that was created and run without pghad can
// become a node.
func TestAdoptAnExistingServer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", func(cfg *pgctl.Config) { cfg.MonitorUser = "watcher" })
	before := newNode(t, "before", func(cfg *pgctl.Config) { cfg.ReplicationUser = "other" })
	require.NoError(t, before.Init(before.ctx()))
	require.NoError(t, before.StartPrimary(before.ctx(), warrant{}, pg.SyncSetting{}))
	before.sql("CREATE TABLE t(i int); INSERT INTO t VALUES (7)")

	// Simulate a manually managed server, with its configuration outside the data directory.
	require.NoError(t, before.Stop(before.ctx(), pg.StopFast))
	require.NoError(t, os.Rename(before.cfg.DataDir, a.cfg.DataDir))
	elsewhere := filepath.Join(filepath.Dir(a.cfg.DataDir), "postgresql.conf")
	hba := filepath.Join(filepath.Dir(a.cfg.DataDir), "hba")
	require.NoError(t, os.WriteFile(hba, []byte("host all all all md5\n"), 0o600))
	require.NoError(t, os.Mkdir(filepath.Join(filepath.Dir(elsewhere), "conf.d"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(filepath.Dir(elsewhere), "conf.d", "shop.conf"), []byte("work_mem = 5MB"), 0o600))
	require.NoError(t, os.WriteFile(elsewhere, []byte("work_mem = 4MB\nport = 1\narchive_command = ''  # none\n"+
		"hba_file = '"+hba+"'\nexternal_pid_file = '/nowhere/pid'\ninclude_dir = 'conf.d'\n"), 0o600))
	for _, name := range []string{"postgresql.conf", "pghad.conf", "pg_ident.conf"} {
		require.NoError(t, os.Remove(filepath.Join(a.cfg.DataDir, name)))
	}
	require.NoError(t, os.Remove(filepath.Join(a.cfg.DataDir, "pg_hba.conf")))
	configFile := elsewhere
	require.NoError(t, pgctl.Inspect(a.cfg).CheckExisting(configFile))
	require.NoFileExists(t, filepath.Join(a.cfg.DataDir, "postgresql.conf"))
	require.NoError(t, a.Adopt(a.ctx(), configFile))
	require.NoError(t, a.Adopt(a.ctx(), configFile), "again")
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.Equal(t, "7", a.sql("SELECT i FROM t"))
	require.Equal(t, "5MB", a.sql("SHOW work_mem"))
	require.Equal(t, "1", a.sql("SELECT count(*) FROM pg_roles WHERE rolname = 'replicator' AND rolreplication"))
	require.Equal(t, pg.HealthAlive, a.status().Health)
	old, err := os.ReadFile(filepath.Join(a.cfg.DataDir, "pg_hba.conf.old"))
	require.NoError(t, err)
	require.Equal(t, "host all all all md5\n", string(old))
	require.ErrorContains(t, a.Adopt(a.ctx(), configFile), "server is running")
	b := newNode(t, "b")
	_, err = b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.ErrorContains(t, b.Adopt(b.ctx(), ""), "belongs to a standby")
}

func TestAdoptRejectsExistingArchiveCommand(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a")
	require.NoError(t, a.Init(a.ctx()))
	base := filepath.Join(a.cfg.DataDir, "postgresql.conf")
	text, err := os.ReadFile(base)
	require.NoError(t, err)
	a.place(base, string(text)+"archive_mode = on\narchive_command = 'scp %p elsewhere'\n")
	requireFault(t, a.Adopt(a.ctx(), ""), pg.ErrUnsupported, base)
	require.NoError(t, a.Close())
	a.cfg.Archive.Command = "true"
	a.open()
	require.NoError(t, a.Adopt(a.ctx(), ""))
	require.True(t, strings.HasPrefix(a.read("pghad.conf"), "# Generated"))
}

func (n *node) read(name string) string {
	n.tb.Helper()
	text, err := os.ReadFile(filepath.Join(n.cfg.DataDir, name))
	require.NoError(n.tb, err)
	return string(text)
}

// TestCheckInit verifies that CheckInit detects invalid initdb arguments without creating anything,
// and that Init applies valid ones.
func TestCheckInit(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	n := newNode(t, "n", func(cfg *pgctl.Config) {
		cfg.InitArgs = []string{"--no-data-checksums", "--wal-segsize=1"}
	})
	require.NoError(t, pgctl.Inspect(n.cfg).CheckInit())
	require.NoDirExists(t, n.cfg.DataDir)
	for argument, want := range map[string]string{
		"--locale=de_XX": "invalid locale name", "--wal-segsize=3": "power of 2", "--encoding=none": "not a valid server encoding name", "--none": "unrecognized option",
	} {
		wrong := n.cfg
		wrong.InitArgs = []string{argument}
		err := pgctl.Inspect(wrong).CheckInit()
		require.ErrorIs(t, err, pg.ErrParameter)
		require.ErrorContains(t, err, want)
	}
	require.NoError(t, n.Init(n.ctx()))
	require.NoError(t, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}))
	require.Equal(t, "É|off|1MB", n.sql("SELECT upper('é') || '|' || current_setting('data_checksums') || '|' || current_setting('wal_segment_size')"))
}

// TestInitSQL verifies that Init runs the InitSQL statements, and that a failing statement leaves
// no cluster that can be started.
func TestInitSQL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	statements := []string{"CREATE ROLE app LOGIN", "CREATE DATABASE orders OWNER nobody"}
	n := newNode(t, "n", func(cfg *pgctl.Config) {
		cfg.InitSQL = func() ([]string, error) { return statements, nil }
	})
	require.ErrorContains(t, n.Init(n.ctx()), `role "nobody" does not exist`)
	require.Error(t, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}))
	statements[1] = "CREATE DATABASE orders OWNER app"
	require.NoError(t, n.Init(n.ctx()), "Init must be retryable")
	require.NoError(t, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}))
	require.Equal(t, "app", n.sql("SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = 'orders'"))
}
