package pgctl_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// savedWAL returns the directories with the node's diverged WAL, oldest first.
func (n *node) savedWAL() []string {
	n.tb.Helper()
	dirs, err := filepath.Glob(filepath.Join(n.cfg.StateDir, "diverged-wal", "*"))
	require.NoError(n.tb, err)
	return dirs
}

// dumpSavedWAL reads a set of saved WAL files as docs/discarded-data.md describes.
func (n *node) dumpSavedWAL(dir string) string {
	n.tb.Helper()
	text, err := os.ReadFile(filepath.Join(dir, "range.json"))
	require.NoError(n.tb, err)
	var saved struct {
		Timeline int    `json:"timeline"`
		Start    string `json:"start"`
		End      string `json:"end"`
	}
	require.NoError(n.tb, json.Unmarshal(text, &saved))
	out, err := exec.CommandContext(n.ctx(), filepath.Join(n.cfg.BinDir, "pg_waldump"),
		"--path", dir, "--timeline", strconv.Itoa(saved.Timeline), "--start", saved.Start, "--end", saved.End).CombinedOutput()
	require.NoError(n.tb, err, string(out))
	return string(out)
}

// queryRetained starts a server on a retained directory with no option but the port, and
// returns the result of a query. It checks that the server does not depend on the node.
func (n *node) queryRetained(dir, query string) string {
	n.tb.Helper()
	info, err := os.Stat(dir)
	require.NoError(n.tb, err)
	run := func(program string, args ...string) string {
		cmd := exec.CommandContext(n.ctx(), filepath.Join(n.cfg.BinDir, program), args...)
		cmd.Dir = "/"
		if owner, ok := info.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
			cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
		}
		out, err := cmd.CombinedOutput()
		require.NoError(n.tb, err, string(out))
		return strings.TrimSpace(string(out))
	}
	port := strconv.Itoa(freePort(n.tb))
	run("pg_ctl", "start", "-D", dir, "-l", filepath.Join(dir, "inspect.log"), "-o", "-p "+port)
	defer run("pg_ctl", "stop", "-D", dir)
	psql := func(query string) string {
		return run("psql", "-XAt", "-h", "/tmp", "-p", port, "-U", "postgres", "-c", query)
	}
	require.Equal(n.tb, dir+"|off||", psql(`SELECT current_setting('data_directory'), current_setting('archive_mode'),
 current_setting('primary_conninfo'), current_setting('listen_addresses')`))
	result := psql(query)
	require.NoError(n.tb, n.Stop(n.ctx(), pg.StopFast))
	require.Equal(n.tb, result, psql(query), "the controller must leave this server alone")
	require.NoError(n.tb, n.StartStandby(n.ctx(), pg.Upstream{}))
	return result
}

func (n *node) retain(label string, move bool) string {
	n.tb.Helper()
	dir, err := n.Retain(n.ctx(), label, move)
	require.NoError(n.tb, err)
	return dir
}

func (n *node) rejoinByClone(source *node) {
	n.tb.Helper()
	_, err := n.Clone(n.ctx(), source.up(n.name))
	require.NoError(n.tb, err)
	require.NoError(n.tb, n.StartStandby(n.ctx(), source.up(n.name)))
	n.awaitStreaming(source)
}

func TestRewindAndCloneSaveDivergedWAL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := diverge(t, keepWAL)
	a.sql("SELECT pg_switch_wal()")
	lost := "tx: " + fmt.Sprintf("%10s", a.sql("INSERT INTO t VALUES (0) RETURNING xmin"))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	root := filepath.Join(a.cfg.StateDir, "diverged-wal")
	for _, name := range []string{"incomplete", "keep-this"} {
		require.NoError(t, os.MkdirAll(filepath.Join(root, name), 0o700))
	}
	for i := range 5 {
		require.NoError(t, os.Mkdir(filepath.Join(root, fmt.Sprintf("20000101T00000%dZ-0000000%d", i, i)), 0o700))
	}
	a.rejoinByRewind(b)
	sets := a.savedWAL()
	require.Len(t, sets, 6, "five sets and the directory that an operator has renamed")
	require.Equal(t, "20000101T000001Z-00000001", filepath.Base(sets[0]))
	first := sets[4]
	dump := a.dumpSavedWAL(first)
	require.Equal(t, 1001, strings.Count(dump, "desc: INSERT"))
	require.Contains(t, dump, lost)
	files, err := filepath.Glob(filepath.Join(first, "0000*"))
	require.NoError(t, err)
	require.Len(t, files, 2)
	var stat syscall.Stat_t
	require.NoError(t, syscall.Stat(files[1], &stat))
	require.Less(t, stat.Blocks*512, stat.Size/2, "the unused part of a segment must take no space")

	// Diverge again in the other direction, and re-clone this time.
	require.NoError(t, a.Fence(a.ctx()))
	b.sql("INSERT INTO t SELECT generate_series(1, 7)")
	_, err = a.Promote(a.ctx(), warrant{}, 3, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	require.NoError(t, b.Stop(b.ctx(), pg.StopImmediate))
	require.Empty(t, b.savedWAL())
	_, err = b.CloneBeside(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.NoError(t, b.TakeBack(b.ctx()))
	b.rejoinByClone(a)
	require.Len(t, b.savedWAL(), 1, "the same WAL is saved only once")
	require.FileExists(t, filepath.Join(b.savedWAL()[0], "00000002.history"))
	require.Equal(t, 7, strings.Count(b.dumpSavedWAL(b.savedWAL()[0]), "desc: INSERT"))

	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	_, err = b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.Len(t, b.savedWAL(), 1, "WAL that has not diverged is not saved")
}

// externalWAL moves the WAL of a stopped server out of the data directory.
func (n *node) externalWAL(dir string) {
	n.tb.Helper()
	link := filepath.Join(n.cfg.DataDir, "pg_wal")
	out, err := exec.CommandContext(n.ctx(), "cp", "-a", link+"/.", dir).CombinedOutput()
	require.NoError(n.tb, err, string(out))
	require.NoError(n.tb, os.RemoveAll(link))
	require.NoError(n.tb, os.Symlink(dir, link))
}

// divergeWithLinks is like diverge, but the former primary is stopped and has a tablespace with a
// table s, an external WAL directory and a setting of its own. The prepare function is called with
// the data directory and the tablespace location before they are used.
func divergeWithLinks(t *testing.T, prepare func(dir string)) (old, promoted *node) {
	t.Helper()
	a := newPrimary(t, "a", keepWAL, func(cfg *pgctl.Config) { prepare(cfg.DataDir) })
	space := a.tablespaceDir("space")
	prepare(space)
	a.sql("CREATE TABLESPACE far LOCATION '" + space + "'")
	a.sql("CREATE TABLE s(i int) TABLESPACE far; INSERT INTO s VALUES (1)")
	b := newStandby(t, "b", a, keepWAL, func(cfg *pgctl.Config) {
		cfg.CloneCommand = []string{
			filepath.Join(cfg.BinDir, "pg_basebackup"), "-D", "{dir}", "-d", "{conninfo}", "-X", "stream", "-c", "fast", "-w",
			"--tablespace-mapping=" + space + "=" + filepath.Join(cfg.StateDir, "mapped"),
		}
	})
	require.NoError(t, b.Fence(b.ctx()))
	a.sql("INSERT INTO s VALUES (10)")
	a.sql("ALTER SYSTEM SET work_mem = '7MB'")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	a.externalWAL(a.tablespaceDir("wal"))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, b.SetSync(b.ctx(), pg.SyncSetting{}))
	b.sql("INSERT INTO s VALUES (100)")
	return a, b
}

// requireOwnLayout checks that a node of divergeWithLinks has the new primary's rows, but its own
// setting and directories.
func (n *node) requireOwnLayout() {
	n.tb.Helper()
	root := filepath.Dir(n.cfg.DataDir)
	require.Equal(n.tb, "101", n.sql("SELECT sum(i) FROM s"))
	require.Equal(n.tb, "7MB", n.sql("SHOW work_mem"))
	require.Equal(n.tb, filepath.Join(root, "space"), n.sql("SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'far'"))
	target, err := os.Readlink(filepath.Join(n.cfg.DataDir, "pg_wal"))
	require.NoError(n.tb, err)
	require.Equal(n.tb, filepath.Join(root, "wal"), target)
}

func TestRetain(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := divergeWithLinks(t, func(string) {})
	copied := a.retain("first", false)
	require.Equal(t, a.cfg.DataDir+".discarded-first", copied)
	a.rejoinByRewind(b)
	a.requireOwnLayout()
	require.NoError(t, a.CanRetain(a.ctx()))
	_, err := a.Retain(a.ctx(), "second", true)
	require.ErrorContains(t, err, "stop it first")

	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	require.Equal(t, copied, a.retain("first", true), "the rewound data must not replace the copy")
	moved := a.retain("second", true)
	_, err = a.OnDisk(a.ctx())
	require.ErrorIs(t, err, pg.ErrNoData)
	require.Equal(t, moved, a.retain("second", true))
	require.Empty(t, a.retain("third", true))
	b.sql("INSERT INTO t VALUES (1)")
	a.rejoinByClone(b)

	require.Equal(t, "11", a.queryRetained(copied, "SELECT sum(i) FROM s"))
	require.Equal(t, "101|0", a.queryRetained(moved, "SELECT sum(i), (SELECT count(*) FROM t) FROM s"))
	a.requireOwnLayout()
	warnings, err := a.Warnings(a.ctx())
	require.NoError(t, err)
	require.Len(t, warnings, 1)
	for _, dir := range []string{copied, moved, filepath.Dir(moved) + "/wal.discarded-first", filepath.Dir(moved) + "/space.discarded-second"} {
		require.Contains(t, warnings[0].Text, dir)
	}
}

func TestRetainOnMountPoints(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	if !mayMount(t) {
		return
	}
	a, b := divergeWithLinks(t, func(dir string) {
		mountTmpfs(t, dir, 200)
		require.NoError(t, os.Chmod(dir, 0o700))
		if os.Geteuid() == 0 {
			require.NoError(t, exec.CommandContext(t.Context(), "chown", "postgres:", dir).Run())
		}
	})
	// A restore or upgrade keeps the old data in the same way, and a void restore keeps the new data.
	for _, name := range []string{"former-0", "void-1"} {
		kept := filepath.Join(a.cfg.DataDir, "pgsql_tmp.pghad."+name)
		require.NoError(t, os.Mkdir(kept, 0o755))
		_, err := a.Rewind(a.ctx(), b.up("a"))
		require.ErrorIs(t, err, pg.ErrRewindImpossible, name)
		require.NoError(t, os.Remove(kept))
	}

	dir := a.retain("order", false)
	require.True(t, strings.HasPrefix(dir, a.cfg.DataDir+"/"))
	_, err := a.Rewind(a.ctx(), b.up("a"))
	require.ErrorIs(t, err, pg.ErrRewindImpossible)
	require.Equal(t, dir, a.retain("order", true))
	_, err = a.OnDisk(a.ctx())
	require.ErrorIs(t, err, pg.ErrNoData)
	a.rejoinByClone(b)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	a.rejoinByClone(b)
	require.Equal(t, "11", a.queryRetained(dir, "SELECT sum(i) FROM s"))
	a.requireOwnLayout()

	// Another node's rewind must not copy the retained data.
	require.NoError(t, a.Fence(a.ctx()))
	b.sql("INSERT INTO t VALUES (1)")
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	_, err = a.Promote(a.ctx(), warrant{}, 3, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	b.rejoinByRewind(a)
	warnings, err := b.Warnings(b.ctx())
	require.NoError(t, err)
	require.Empty(t, warnings)
}

func TestDiscardedDataOnAFullDisk(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	if !mayMount(t) {
		return
	}
	a, b := diverge(t, keepWAL, func(cfg *pgctl.Config) {
		if cfg.Name == "a" {
			disk := filepath.Join(filepath.Dir(cfg.DataDir), "disk")
			mountTmpfs(t, disk, 300)
			mountTmpfs(t, filepath.Join(cfg.StateDir, "diverged-wal"), 1)
			require.NoError(t, os.Chmod(cfg.StateDir, 0o777))
			cfg.DataDir = filepath.Join(disk, "data")
		}
	})
	a.emit("repeat('x', 500000)")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.CanRetain(a.ctx()))
	var disk syscall.Statfs_t
	require.NoError(t, syscall.Statfs(a.cfg.DataDir, &disk))
	filler := filepath.Join(filepath.Dir(a.cfg.DataDir), "filler")
	require.NoError(t, os.WriteFile(filler, make([]byte, disk.Bavail*uint64(disk.Bsize)-35<<20), 0o600))
	require.ErrorIs(t, a.CanRetain(a.ctx()), pg.ErrDiskFull)
	for _, move := range []bool{false, true} {
		_, err := a.Retain(a.ctx(), "order", move)
		require.ErrorIs(t, err, pg.ErrDiskFull)
		require.NoDirExists(t, a.cfg.DataDir+".discarded-order")
	}
	require.NoError(t, os.Remove(filler))
	a.rejoinByRewind(b)
	require.Empty(t, a.savedWAL(), "the rewind must continue without saving the WAL")
}
