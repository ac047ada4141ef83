package swap

import (
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/pg"
)

// newRetainFixture creates data with an external WAL directory, a tablespace, and a tablespace that
// is below the data directory. If inside is true, the directories hold earlier retained data, which
// makes them behave like mount points.
func newRetainFixture(t *testing.T, inside bool) (d *Directory, disks string) {
	t.Helper()
	root, err := filepath.EvalSymlinks(memoryDir(t))
	require.NoError(t, err)
	disks = filepath.Join(root, "disks")
	cfg := Config{DataDir: filepath.Join(disks, "data"), StateDir: filepath.Join(root, "state"), Logger: slog.New(slog.DiscardHandler)}
	require.NoError(t, os.Mkdir(cfg.StateDir, 0o700))
	put(t, disks, map[string]string{
		"data/PG_VERSION": "15", "data/global/pg_control": "control", "data/" + conf.MainFile: conf.IncludeLine + "\n",
		"data/" + conf.ManagedFile: "port = 1\n", "data/nested/1": "nested", "wal/01": "wal", "space/PG_15/1": "space",
	})
	require.NoError(t, os.Mkdir(filepath.Join(cfg.DataDir, "pg_tblspc"), 0o700))
	for link, target := range map[string]string{"pg_wal": "wal", "pg_tblspc/7": "space", "pg_tblspc/8": "data/nested"} {
		require.NoError(t, os.Symlink(filepath.Join(disks, target), filepath.Join(cfg.DataDir, link)))
	}
	if inside {
		put(t, insidePath(cfg.DataDir, "earlier"), map[string]string{"PG_VERSION": "14"})
		put(t, insidePath(filepath.Join(disks, "wal"), "earlier"), map[string]string{"00": "earlier"})
	}
	return New(cfg, &conf.Files{DataDir: cfg.DataDir, Logger: cfg.Logger}), disks
}

// TestInterruptedRetain crashes the controller before each side effect of Retain. After a repair,
// the files must be as they were before or after the call, and repeating the call must finish it.
func TestInterruptedRetain(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ inside, copyFirst, move bool }{
		{}, {move: true}, {inside: true}, {inside: true, move: true}, {inside: true, copyFirst: true, move: true},
	} {
		var want map[string]string
		for at, died := 0, true; died; at++ { // the first round has no crash
			d, disks := newRetainFixture(t, c.inside)
			tree := func() map[string]string {
				files := readTree(t, disks)
				for name, text := range files {
					files[name] = strings.ReplaceAll(text, disks, "")
				}
				return files
			}
			retain := func(move bool) string {
				dir, err := d.Retain(t.Context(), "order-1", move)
				require.NoError(t, err)
				return dir
			}
			original := tree()
			if c.copyFirst {
				retain(false)
			}
			before := tree()
			if died = crashBefore(d, at, func() { retain(c.move) }); at == 0 {
				want, died = tree(), true
			}
			require.NoError(t, d.Repair())
			require.Contains(t, []map[string]string{original, before, want}, tree(), "%+v, crashed before effect %d", c, at)
			dir := retain(c.move)
			require.Equal(t, want, tree(), "%+v, crashed before effect %d", c, at)

			for name, text := range map[string]string{"pg_wal/01": "wal", "pg_tblspc/7/PG_15/1": "space", "pg_tblspc/8/1": "nested"} {
				path, err := filepath.EvalSymlinks(filepath.Join(dir, name))
				require.NoError(t, err)
				require.Contains(t, path, "order-1")
				require.Equal(t, text, want[strings.TrimPrefix(path, disks+"/")])
			}
			maps.DeleteFunc(original, func(name, _ string) bool { return c.move && !strings.Contains(name, "earlier") })
			left := tree()
			maps.DeleteFunc(left, func(name, _ string) bool { return strings.Contains(name, "order-1") })
			require.Equal(t, original, left)
			sites, err := d.SitesFor(nil, pg.Upstream{})
			require.NoError(t, err)
			require.Equal(t, filepath.Join(disks, "wal"), sites[len(sites)-1].Dir, "a clone must use the same WAL directory")
		}
	}
}

func TestRetainKeepsTheCopyAfterAnInterruptedRewind(t *testing.T) {
	t.Parallel()
	d, _ := newRetainFixture(t, false)
	dir, err := d.Retain(t.Context(), "order", false)
	require.NoError(t, err)
	require.NoError(t, UnfinishedFile(d.User, d.StateDir).Write(Unfinished{Kind: UnfinishedRewind}))
	put(t, d.DataDir, map[string]string{"nested/1": "overwritten"})
	_, err = d.Retain(t.Context(), "order", true)
	require.NoError(t, err)
	require.Equal(t, "nested", readTree(t, dir)["nested/1"])
}

func TestRetainRejectsBadDestinations(t *testing.T) {
	t.Parallel()
	d, disks := newRetainFixture(t, false)
	put(t, disks, map[string]string{"wal.discarded-order/01": "unrelated"})
	before := readTree(t, disks)
	_, err := d.Retain(t.Context(), "order", true)
	require.ErrorIs(t, err, pg.ErrNotEmpty)
	for _, label := range []string{"", "a/b", "*"} {
		_, err := d.Retain(t.Context(), label, true)
		require.ErrorContains(t, err, "invalid label")
	}
	require.Equal(t, before, readTree(t, disks))
}
