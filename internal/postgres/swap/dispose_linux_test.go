package swap

import (
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

// enforcePermissions makes file permissions apply to the test's goroutine even if it runs as root.
func enforcePermissions(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		return
	}
	runtime.LockOSThread()
	require.NoError(t, syscall.Setfsuid(65534))
	t.Cleanup(func() {
		require.NoError(t, syscall.Setfsuid(0))
		runtime.UnlockOSThread()
	})
}

func TestUndeletableOldData(t *testing.T) {
	t.Parallel()
	enforcePermissions(t)
	for _, inside := range []bool{false, true} {
		d, disks := newRetainFixture(t, false)
		t.Cleanup(func() {
			require.NoError(t, filepath.WalkDir(disks, func(path string, entry fs.DirEntry, err error) error {
				if err != nil || !entry.IsDir() {
					return err
				}
				return os.Chmod(path, 0o700)
			}))
		})
		if inside {
			require.NoError(t, os.Chmod(disks, 0o500))
		}
		site := Site{Dir: d.DataDir, Inside: inside}
		for i, content := range []string{"first", "second"} {
			journal, err := d.Begin(pg.Upstream{}, []Site{site})
			require.NoError(t, err)
			put(t, site.NewDir(), map[string]string{"PG_VERSION": content})
			require.NoError(t, d.Exchange(&journal))
			put(t, site.OldDir(), map[string]string{"locked/file": "kept"})
			require.NoError(t, os.Chmod(filepath.Join(site.OldDir(), "locked"), 0o500))

			journal.Phase, journal.Outline = Removing, true
			require.NoError(t, d.JournalFile().Write(journal))
			require.Error(t, d.Repair(), "a rewind that cannot be merged is not a failed cleanup")
			require.FileExists(t, filepath.Join(site.OldDir(), "PG_VERSION"))

			journal.Outline = false
			require.NoError(t, d.JournalFile().Write(journal))
			require.NoError(t, d.Repair())
			require.Equal(t, content, readTree(t, d.DataDir)["PG_VERSION"])
			alongside, within, err := d.Retained()
			require.NoError(t, err)
			reported := slices.Concat(alongside, within)
			require.Len(t, reported, i+1)
			require.Equal(t, map[string]string{"locked/file": "kept"}, readTree(t, reported[i]))
		}
	}
}
