package pgctl_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// onXFS mounts a file system that supports reflinks at path.
func onXFS(t *testing.T, path string) {
	t.Helper()
	if os.Geteuid() != 0 {
		testbed.Skipf(t, "mounting XFS requires root")
	}
	image := filepath.Join(t.TempDir(), "image")
	require.NoError(t, os.WriteFile(image, nil, 0o600))
	require.NoError(t, os.Truncate(image, 700<<20))
	require.NoError(t, os.MkdirAll(path, 0o755))
	for _, argv := range [][]string{{"mkfs.xfs", "-q", "-m", "reflink=1", image}, {"mount", "-o", "loop", image, path}} {
		if out, err := exec.CommandContext(t.Context(), argv[0], argv[1:]...).CombinedOutput(); err != nil {
			testbed.Skipf(t, "could not mount XFS: %s: %v %s", argv[0], err, out)
		}
	}
	t.Cleanup(func() {
		out, err := exec.Command("umount", path).CombinedOutput()
		require.NoError(t, err, string(out))
	})
}

// TestCloneBesideWithReflinks verifies that, with reflinks, CloneBeside does not need space for a
// full copy and leaves the old data unchanged. pg_wal is a symlink in this test.
func TestCloneBesideWithReflinks(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	disk := ""
	a, b := diverge(t, fullSegments, keepWAL, func(cfg *pgctl.Config) {
		if cfg.Name == "a" {
			disk = filepath.Join(filepath.Dir(cfg.DataDir), "disk")
			onXFS(t, disk)
			cfg.DataDir = filepath.Join(disk, "data")
		}
	})
	a.sql("CREATE TABLE big AS SELECT repeat('x', 1000) FROM generate_series(1, 100000)")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	wal, link := filepath.Join(disk, "wal"), filepath.Join(a.cfg.DataDir, "pg_wal")
	require.NoError(t, os.Rename(link, wal))
	require.NoError(t, os.Symlink(wal, link))
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	var free syscall.Statfs_t
	require.NoError(t, syscall.Statfs(disk, &free))
	taken := int64(free.Bavail)*free.Bsize - 90<<20
	require.NoError(t, os.WriteFile(filepath.Join(disk, "taken"), make([]byte, taken), 0o600))

	_, err := a.CloneBeside(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	a.awaitStreaming(b)
	require.Equal(t, "-1", a.sql("SELECT string_agg(i::text, ',') FROM t"))

	require.NoError(t, a.TakeBack(a.ctx()))
	a.requireNothingKept()
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.Equal(t, "100000", a.sql("SELECT count(*) FROM big"))
	require.Equal(t, "1000", a.sql("SELECT count(*) FROM t"))
}
