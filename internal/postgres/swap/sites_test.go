package swap

import (
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/host"
)

// crashed is the panic value that simulates a controller crash.
type crashed struct{}

// crashBefore runs work and aborts it just before side effect number at. It reports whether work
// got that far.
func crashBefore(c *Directory, at int, work func()) (died bool) {
	count := 0
	c.User.Effects = host.Effects{Before: func(string) {
		if count++; count == at {
			panic(crashed{})
		}
	}}
	defer func() {
		c.User.Effects = host.Effects{}
		if seen := recover(); seen != nil {
			if _, ours := seen.(crashed); !ours {
				panic(seen)
			}
			died = true
		}
	}()
	work()
	return false
}

// readTree returns the content of each file below root. For a symlink, it returns the target path.
func readTree(t *testing.T, root string) map[string]string {
	t.Helper()
	found := map[string]string{}
	require.NoError(t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		require.NoError(t, err)
		relative, err := filepath.Rel(root, path)
		require.NoError(t, err)
		switch {
		case filepath.Ext(path) == ".tmp": // temporary state file, which the next write replaces
		case entry.Type()&fs.ModeSymlink != 0:
			found[relative], err = os.Readlink(path)
		case !entry.IsDir():
			var text []byte
			text, err = os.ReadFile(path)
			found[relative] = string(text)
		}
		require.NoError(t, err)
		return nil
	}))
	return found
}

// memoryDir returns a temporary directory, on tmpfs if available so that fsync is fast.
func memoryDir(t *testing.T) string {
	t.Helper()
	root, err := os.MkdirTemp("/dev/shm", "pgctl") //nolint:usetesting // t.TempDir is not on tmpfs
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(root)) })
	return root
}

func put(t *testing.T, root string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(root, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	}
}

// TestInterruptedExchange crashes the controller before each side effect of an exchange, and then
// before each side effect of the repair. It verifies that a final repair always restores the
// complete old content.
func TestInterruptedExchange(t *testing.T) {
	t.Parallel()
	for _, inside := range []bool{false, true} {
		for first := 1; ; first++ {
			var died bool
			for second := 1; ; second++ {
				root := memoryDir(t)
				c := New(Config{
					DataDir: filepath.Join(root, "data"), StateDir: filepath.Join(root, "state"), Logger: slog.New(slog.DiscardHandler),
				}, nil)
				require.NoError(t, os.Mkdir(c.StateDir, 0o700))
				disks := filepath.Join(root, "disks")
				sites := []Site{
					{Dir: c.DataDir, Inside: inside},
					{Dir: filepath.Join(disks, "wal"), Inside: true, Link: "pg_wal", Target: filepath.Join(disks, "wal")},
					{Dir: filepath.Join(disks, "space"), Inside: true, Link: "pg_tblspc/7", Target: filepath.Join(disks, "space"), From: "/far"},
				}
				put(t, root, map[string]string{
					"data/PG_VERSION": "old", "data/base/1": "old", "disks/wal/01": "old", "disks/wal/02": "old",
					"disks/space/PG_15/1": "old", "disks/space/lost+found/1": "the file system's",
				})
				require.NoError(t, os.Mkdir(filepath.Join(c.DataDir, "pg_tblspc"), 0o700))
				for _, s := range sites[1:] {
					require.NoError(t, os.Symlink(s.Target, filepath.Join(c.DataDir, s.Link)))
				}
				before := readTree(t, root)
				journal := Journal{Phase: cloneCopying, From: "a", HadData: true, Sites: sites}
				require.NoError(t, c.JournalFile().Write(journal))
				put(t, sites[0].NewDir(), map[string]string{"PG_VERSION": "new", "base/2": "new"})
				put(t, sites[1].NewDir(), map[string]string{"01": "new", "03": "new"})
				put(t, sites[2].NewDir(), map[string]string{"PG_15/2": "new"})
				require.NoError(t, os.Mkdir(filepath.Join(sites[0].NewDir(), "pg_tblspc"), 0o700))

				died = crashBefore(c, first, func() { require.NoError(t, c.Exchange(&journal)) })
				if !died {
					require.Equal(t, "new", readTree(t, c.DataDir)["PG_VERSION"])
					require.Equal(t, "new", readTree(t, sites[2].Dir)["PG_15/2"])
					journal.Phase = Removing
					require.NoError(t, c.JournalFile().Write(journal))
					require.NoError(t, c.Repair())
					require.Equal(t, map[string]string{
						"data/PG_VERSION": "new", "data/base/2": "new", "data/pg_wal": sites[1].Target, "data/pg_tblspc/7": sites[2].Target,
						"disks/wal/01": "new", "disks/wal/03": "new", "disks/space/PG_15/2": "new", "disks/space/lost+found/1": "the file system's",
					}, readTree(t, root))
					break
				}
				again := crashBefore(c, second, func() { require.NoError(t, c.Repair()) })
				require.NoError(t, c.Repair())
				require.Equal(t, before, readTree(t, root), "inside %t, crashed before effects %d and %d", inside, first, second)
				if !again {
					break
				}
			}
			if !died {
				break
			}
		}
	}
}
