package pgctl_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

func TestCloneBeside(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := diverge(t, keepWAL)
	_, err := a.CloneBeside(a.ctx(), b.up("a"))
	require.ErrorContains(t, err, "stop it first", "a running primary must be rejected")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.TakeBack(a.ctx()), "TakeBack must succeed when no data is retained")
	require.NoError(t, a.GiveUp(a.ctx()), "GiveUp must succeed when no data is retained")
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))

	floor, err := a.CloneBeside(a.ctx(), b.up("a"))
	require.NoError(t, err, "CloneBeside must work on a running standby")
	require.Equal(t, pg.Timeline(2), floor.Timeline)
	require.LessOrEqual(t, floor.LSN, b.status().Flushed)
	disk, err := a.OnDisk(a.ctx())
	require.NoError(t, err)
	require.True(t, disk.Kept)
	require.True(t, disk.Standby)
	_, err = a.Rewind(a.ctx(), b.up("a"))
	require.ErrorContains(t, err, "is retained")
	_, err = a.Clone(a.ctx(), b.up("a"))
	require.ErrorContains(t, err, "is retained")
	_, err = a.CloneBeside(a.ctx(), b.up("a"))
	require.ErrorContains(t, err, "is retained")
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	a.awaitStreaming(b)
	require.Equal(t, "1", a.sql("SELECT count(*) FROM t"))

	require.NoError(t, a.TakeBack(a.ctx()), "TakeBack must work while the server is running on the copy")
	a.requireNothingKept()
	disk, err = a.OnDisk(a.ctx())
	require.NoError(t, err)
	require.False(t, disk.Kept)
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.Equal(t, "1000", a.sql("SELECT count(*) FROM t"))
	require.NoError(t, a.Fence(a.ctx()))
	own, err := a.Position(a.ctx())
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(1), own.Timeline, "the node must vote with its original data")

	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	_, err = a.CloneBeside(a.ctx(), b.up("a"))
	require.NoError(t, err, "CloneBeside must work on a stopped server")
	a.commitCopy(b)
	require.Equal(t, "a", a.sql("SHOW cluster_name"))
}

// TestCloneBesideThatFails verifies that a failed or canceled CloneBeside leaves the server
// running.
func TestCloneBesideThatFails(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	require.NoError(t, b.Fence(b.ctx()))
	process := b.status().Postgres
	_, err := b.CloneBeside(b.ctx(), pg.Upstream{Host: "127.0.0.1", Port: freePort(t), Name: "b"})
	require.Error(t, err)
	require.NoError(t, b.Close())
	b.cfg.CloneCommand = []string{"sleep", "3600"}
	b.open()
	ctx, cancel := context.WithCancel(b.ctx())
	done := make(chan error, 1)
	go func() {
		_, err := b.CloneBeside(ctx, a.up("b"))
		done <- err
	}()
	b.await("the copy starts", func() bool { _, ok := b.Copying(); return ok })
	cancel()
	require.ErrorIs(t, <-done, context.Canceled)
	b.requireNothingKept()
	require.Equal(t, process, b.status().Postgres)
	_, err = b.Position(b.ctx())
	require.NoError(t, err, "the standby must still be fenced")
}

// TestCopiesOnVolumes verifies that Clone and CloneBeside preserve a custom layout: a data
// directory that is a mount point, relocated WAL, a relocated tablespace and a certificate.
func TestCopiesOnVolumes(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	if !mayMount(t) {
		return
	}
	a := newPrimary(t, "a", keepWAL)
	space := a.tablespaceDir("space")
	a.sql("CREATE TABLESPACE far LOCATION '" + space + "'")
	a.sql("CREATE TABLE s(i int) TABLESPACE far; INSERT INTO s VALUES (1); GRANT ALL ON s TO client")
	b := newNode(t, "b", keepWAL, func(cfg *pgctl.Config) {
		mountTmpfs(t, cfg.DataDir, 400)
		cfg.CloneCommand = []string{
			filepath.Join(cfg.BinDir, "pg_basebackup"), "-D", "{dir}", "-d", "{conninfo}", "-X", "stream", "-c", "fast", "-w",
			"--tablespace-mapping=" + space + "=" + filepath.Join(filepath.Dir(cfg.DataDir), "mapped"),
		}
	})
	mapped := b.tablespaceDir("mapped")
	_, err := b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	wal := b.tablespaceDir("wal")
	link := filepath.Join(b.cfg.DataDir, "pg_wal")
	require.NoError(t, os.Remove(wal))
	out, err := exec.CommandContext(b.ctx(), "mv", link, wal).CombinedOutput()
	require.NoError(t, err, string(out))
	require.NoError(t, os.Symlink(wal, link))
	key := filepath.Join(b.cfg.DataDir, "certs", "server.key")
	require.NoError(t, os.Mkdir(filepath.Dir(key), 0o700))
	require.NoError(t, os.WriteFile(key, []byte("of b"), 0o640))
	require.NoError(t, os.Mkdir(filepath.Join(a.cfg.DataDir, "certs"), 0o755))
	a.place(filepath.Join(a.cfg.DataDir, "certs", "server.key"), "of a")
	require.NoError(t, b.Close())
	b.cfg.CloneCommand = nil
	b.open()
	follows := func() {
		t.Helper()
		require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
		b.awaitStreaming(a)
		require.Equal(t, "1", b.sql("SELECT i FROM s"))
		require.Equal(t, mapped, b.sql("SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'far'"))
		target, err := os.Readlink(link)
		require.NoError(t, err)
		require.Equal(t, wal, target)
		text, err := os.ReadFile(key)
		require.NoError(t, err)
		require.Equal(t, "of b", string(text))
		info, err := os.Stat(key)
		require.NoError(t, err)
		require.Equal(t, os.FileMode(0o640), info.Mode())
	}
	nothingLeft := func() {
		t.Helper()
		for _, dir := range []string{b.cfg.DataDir, wal, mapped} {
			left, err := filepath.Glob(filepath.Join(dir, "pgsql_tmp*"))
			require.NoError(t, err)
			require.Empty(t, left)
		}
	}
	follows()
	_, err = b.CloneBeside(b.ctx(), a.up("b"))
	require.NoError(t, err)
	follows()
	require.NoError(t, b.TakeBack(b.ctx()))
	nothingLeft()
	follows()
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	_, err = b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	nothingLeft()
	follows()
}

// TestCloneBesideOnASmallDisk verifies that CloneBeside fails cleanly if there is no space for two
// copies.
func TestCloneBesideOnASmallDisk(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	if !mayMount(t) {
		return
	}
	a := newPrimary(t, "a", fullSegments, withTemplates) // the sizes below include the templates
	b := newNode(t, "b", func(cfg *pgctl.Config) {
		root := filepath.Join(filepath.Dir(cfg.DataDir), "disk")
		mountTmpfs(t, root, 100)
		cfg.DataDir = filepath.Join(root, "data")
	})
	_, err := b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
	b.awaitStreaming(a)
	require.NoError(t, b.Fence(b.ctx()))
	require.NoError(t, os.WriteFile(filepath.Join(filepath.Dir(b.cfg.DataDir), "taken"), make([]byte, 35<<20), 0o600))
	_, err = b.CloneBeside(b.ctx(), a.up("b"))
	requireFault(t, err, pg.ErrDiskFull, filepath.Dir(b.cfg.DataDir))
	require.ErrorContains(t, err, "but the clone needs")
	b.requireNothingKept()
	require.Equal(t, pg.HealthAlive, b.status().Health)

	full := filepath.Join(filepath.Dir(b.cfg.DataDir), "full")
	require.Error(t, os.WriteFile(full, make([]byte, 100<<20), 0o600), "the write must fill the disk")
	require.Contains(t, b.status().DiskFull, "less than 16 MB is available to PostgreSQL in "+b.cfg.DataDir)
	require.NoError(t, os.Remove(full))
	require.NoError(t, os.Remove(filepath.Join(filepath.Dir(b.cfg.DataDir), "taken")))
	require.Empty(t, b.status().DiskFull)
}
