package pgctl_test

import (
	"net"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// requireFault checks that err is a *pg.FaultError of the given kind, with a location and a remedy.
func requireFault(tb testing.TB, err, kind error, place string) {
	tb.Helper()
	require.ErrorIs(tb, err, kind)
	fault := (*pg.FaultError)(nil)
	require.ErrorAs(tb, err, &fault)
	require.NotEmpty(tb, fault.Remedy)
	require.Contains(tb, err.Error(), fault.Remedy)
	require.Contains(tb, fault.Path+" "+fault.Address, place)
	require.Contains(tb, err.Error(), place)
}

func TestBinaryFaults(t *testing.T) {
	t.Parallel()
	cfg := validConfig(t)
	cfg.BinDir = "/nowhere"
	_, err := pgctl.New(cfg)
	requireFault(t, err, pg.ErrBinaries, "/nowhere/postgres")
	cfg.BinDir = t.TempDir()
	script := "#!/bin/sh\necho 'postgres (PostgreSQL) 12.22'\n"
	for _, name := range []string{"postgres", "initdb", "pg_rewind", "pg_basebackup"} {
		require.NoError(t, testbed.WriteExecutable(filepath.Join(cfg.BinDir, name), []byte(script)))
	}
	_, err = pgctl.New(cfg)
	requireFault(t, err, pg.ErrUnsupported, cfg.BinDir)
	require.NoError(t, testbed.WriteExecutable(filepath.Join(cfg.BinDir, "postgres"), []byte("#!/bin/sh\nexit 1\n")))
	_, err = pgctl.New(cfg)
	requireFault(t, err, pg.ErrBinaries, cfg.BinDir)
	require.NoError(t, os.Chmod(filepath.Join(cfg.BinDir, "initdb"), 0o644))
	_, err = pgctl.New(cfg)
	requireFault(t, err, pg.ErrBinaries, "initdb")
}

func TestParameterFaults(t *testing.T) {
	t.Parallel()
	for name, value := range map[string]string{"no_such_setting": "1", "work_mem": "much", "shared_buffers": "-7"} {
		cfg := validConfig(t)
		require.NoError(t, os.Chmod(filepath.Dir(cfg.StateDir), 0o755))
		cfg.Parameters = map[string]string{name: value, "search_path": "public"}
		_, err := pgctl.New(cfg)
		requireFault(t, err, pg.ErrParameter, cfg.BinDir)
		require.ErrorContains(t, err, name)
	}
	cfg := validConfig(t)
	cfg.Parameters = map[string]string{"archive_command": "x"}
	_, err := pgctl.New(cfg)
	require.ErrorContains(t, err, "set Config.Archive instead")
}

// TestDirectoryFaults verifies that a directory that holds anything other than this cluster's data
// is never replaced.
func TestDirectoryFaults(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newNode(t, "b")
	owner, err := os.Stat(filepath.Join(a.cfg.DataDir, "PG_VERSION"))
	require.NoError(t, err)
	letter := filepath.Join(b.cfg.DataDir, "letter")
	require.NoError(t, os.Mkdir(b.cfg.DataDir, 0o700))
	require.NoError(t, os.WriteFile(letter, []byte("Dear all"), 0o600))
	require.NoError(t, chownLike(b.cfg.DataDir, owner))

	requireFault(t, b.Init(b.ctx()), pg.ErrNotEmpty, b.cfg.DataDir)
	_, err = b.Clone(b.ctx(), a.up("b"))
	requireFault(t, err, pg.ErrNotData, b.cfg.DataDir)
	_, err = b.OnDisk(b.ctx())
	requireFault(t, err, pg.ErrNotData, b.cfg.DataDir)
	requireFault(t, b.StartStandby(b.ctx(), pg.Upstream{}), pg.ErrNotData, b.cfg.DataDir)
	require.FileExists(t, letter)
	require.NoError(t, os.RemoveAll(b.cfg.DataDir))

	// The directory holds another cluster's data. Data that has never been started could be replaced.
	require.NoError(t, b.Init(b.ctx()))
	require.NoError(t, b.StartPrimary(b.ctx(), warrant{}, pg.SyncSetting{}))
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	own, err := b.OnDisk(b.ctx())
	require.NoError(t, err)
	_, err = b.Clone(b.ctx(), a.up("b"))
	requireFault(t, err, pg.ErrForeign, b.cfg.DataDir)
	_, err = b.Rewind(b.ctx(), a.up("b"))
	require.ErrorIs(t, err, pg.ErrRewindImpossible)
	requireFault(t, err, pg.ErrForeign, b.cfg.DataDir)
	still, err := b.OnDisk(b.ctx())
	require.NoError(t, err)
	require.Equal(t, own, still)

	// This node's data was replaced with another cluster's.
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, os.Rename(a.cfg.DataDir, a.cfg.DataDir+".away"))
	require.NoError(t, os.Rename(b.cfg.DataDir, a.cfg.DataDir))
	requireFault(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrForeign, a.cfg.DataDir)
	_, err = a.OnDisk(a.ctx())
	requireFault(t, err, pg.ErrForeign, a.cfg.DataDir)
}

func TestControlFileFaults(t *testing.T) {
	t.Parallel()
	a := newNode(t, "a")
	a.initialize()
	path := filepath.Join(a.cfg.DataDir, "global", "pg_control")
	whole, err := os.ReadFile(path)
	require.NoError(t, err)
	damaged := append([]byte(nil), whole...)
	damaged[40] ^= 0xFF
	for name, content := range map[string][]byte{"a bit": damaged, "cut": whole[:100], "empty": nil} {
		a.place(path, string(content))
		_, err := a.OnDisk(a.ctx())
		requireFault(t, err, pg.ErrCorrupt, "pg_control")
		requireFault(t, a.StartStandby(a.ctx(), pg.Upstream{}), pg.ErrCorrupt, "pg_control")
		require.Equal(t, pg.HealthDead, a.status().Health, name)
	}
	require.NoError(t, os.Remove(path))
	_, err = a.OnDisk(a.ctx())
	requireFault(t, err, pg.ErrCorrupt, a.cfg.DataDir)
	a.place(path, string(whole))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))

	// The WAL that contains the last checkpoint is missing.
	segments, err := filepath.Glob(a.walFile("0000*"))
	require.NoError(t, err)
	for _, segment := range segments {
		require.NoError(t, os.Remove(segment))
	}
	requireFault(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrCorrupt, a.cfg.DataDir)
}

func TestConnectionFaults(t *testing.T) {
	t.Parallel()
	a := newNode(t, "a")
	a.initialize()
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(a.cfg.Port))
	other, err := net.Listen("tcp", address)
	require.NoError(t, err)
	requireFault(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrPortInUse, address)
	require.NoError(t, other.Close())
	a.await("the port is free", func() bool { // a child of a parallel test holds the socket until its exec
		conn, err := net.Dial("tcp", address)
		return err != nil || conn.Close() != nil
	})
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))

	b := newNode(t, "b")
	nobody := pg.Upstream{Host: "127.0.0.1", Port: freePort(t), Name: "b"}
	_, err = b.Identify(b.ctx(), nobody)
	requireFault(t, err, pg.ErrUnreachable, nobody.Address())
	_, err = b.Clone(b.ctx(), nobody)
	requireFault(t, err, pg.ErrUnreachable, nobody.Address())

	// Use a new node, because a node that once had the right password would fall back to it.
	c := newNode(t, "c", func(cfg *pgctl.Config) { cfg.ReplicationPassword = "wrong" })
	_, err = c.Identify(c.ctx(), a.up("c"))
	requireFault(t, err, pg.ErrPassword, address)
	_, err = c.Clone(c.ctx(), a.up("c"))
	requireFault(t, err, pg.ErrPassword, address)
	require.NotContains(t, err.Error(), "wrong\"")

	require.NoError(t, b.Close())
	b.cfg.ReplicationPassword = a.cfg.ReplicationPassword
	b.cfg.ReplicationUser = "stranger"
	b.open()
	_, err = b.Identify(b.ctx(), a.up("b"))
	requireFault(t, err, pg.ErrRefused, address)
	_, err = b.Clone(b.ctx(), a.up("b"))
	requireFault(t, err, pg.ErrRefused, address)
	_, err = b.OnDisk(b.ctx())
	require.ErrorIs(t, err, pg.ErrNoData, "no data must have been created")
}

// TestCloneRejectsOtherMajorVersion verifies that a server with a different major version is not
// cloned.
func TestCloneRejectsOtherMajorVersion(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := newPrimary(t, "a"), newNode(t, "b")
	programs := a.cfg.BinDir
	for _, version := range []string{"13.1", "18.99"} { // a newer client uses settings that an older server rejects
		dir := t.TempDir()
		for _, name := range []string{"initdb", "pg_rewind", "pg_basebackup"} {
			require.NoError(t, os.Symlink(filepath.Join(programs, name), filepath.Join(dir, name)))
		}
		script := "#!/bin/sh\n[ \"$1\" != --version ] && exec " + programs + "/postgres \"$@\"\necho 'postgres (PostgreSQL) " + version + "'\n"
		require.NoError(t, testbed.WriteExecutable(filepath.Join(dir, "postgres"), []byte(script)))
		require.NoError(t, b.Close())
		b.cfg.BinDir = dir
		b.open()
		_, err := b.Clone(b.ctx(), a.up("b"))
		requireFault(t, err, pg.ErrUnsupported, a.up("b").Address())
		_, err = b.OnDisk(b.ctx())
		require.ErrorIs(t, err, pg.ErrNoData, "no data must have been created")
	}
}

func TestMissingHistoryFault(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := diverge(t)
	require.NoError(t, a.TestTransfer(a.ctx(), b.up("a")), "diverged local data should not matter")
	require.NoError(t, os.Remove(b.walFile("00000002.history")))
	requireFault(t, a.TestTransfer(a.ctx(), b.up("a")), pg.ErrNoHistory, "00000002.history")
	_, err := a.Identify(a.ctx(), b.up("a"))
	requireFault(t, err, pg.ErrNoHistory, "00000002.history")
	requireFault(t, err, pg.ErrNoHistory, b.up("a").Address())
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	_, err = a.Rewind(a.ctx(), b.up("a"))
	requireFault(t, err, pg.ErrNoHistory, "00000002.history")
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}), "the data must be intact")
	require.Equal(t, "1000", a.sql("SELECT count(*) FROM t"))
}

func TestPermissionFaults(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	setTimeout := func(timeout time.Duration) {
		require.NoError(t, a.Close())
		a.cfg.Timeouts().Reload = timeout
		a.open()
	}
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	owner, err := os.Stat(a.cfg.DataDir)
	require.NoError(t, err)
	// Without access to pg_xact the server does not start. Without access to base it rejects all
	// connections.
	for _, name := range []string{"pg_xact", "base"} {
		path := filepath.Join(a.cfg.DataDir, name)
		require.NoError(t, os.Chmod(path, 0))
		setTimeout(200 * time.Millisecond)
		requireFault(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrPermission, a.cfg.DataDir)
		require.Equal(t, pg.HealthDead, a.status().Health)
		require.NoError(t, os.Chmod(path, 0o700))
		setTimeout(testTimeout / 3)
		require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
		require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	}

	require.NoError(t, os.Chmod(a.cfg.DataDir, 0o755))
	requireFault(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrPermission, a.cfg.DataDir)
	require.NoError(t, os.Chmod(a.cfg.DataDir, 0o700))
	if os.Geteuid() == 0 {
		require.NoError(t, os.Chown(a.cfg.DataDir, 0, 0))
		requireFault(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), pg.ErrPermission, a.cfg.DataDir)
		require.NoError(t, chownLike(a.cfg.DataDir, owner))
	}
}
