package host

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBootIsStable(t *testing.T) {
	t.Parallel()
	boot := Boot()
	require.NotEmpty(t, boot)
	require.Equal(t, boot, Boot())
}

// TestBirthTimeDetectsCopy verifies that the creation time stays the same when a file is
// overwritten in place, and differs for a copy that preserves timestamps.
func TestBirthTimeDetectsCopy(t *testing.T) {
	t.Parallel()
	file, copied := filepath.Join(t.TempDir(), "control"), filepath.Join(t.TempDir(), "control")
	require.NoError(t, os.WriteFile(file, []byte("1"), 0o600))
	created := BirthTime(file)
	if created == "" {
		t.Skip("the temporary directory's file system does not record creation times")
	}
	require.NoError(t, os.WriteFile(file, []byte("2"), 0o600))
	require.Equal(t, created, BirthTime(file))
	time.Sleep(30 * time.Millisecond) // file timestamps have a granularity of up to 10 ms
	require.NoError(t, exec.Command("cp", "-a", file, copied).Run())
	require.NotEqual(t, created, BirthTime(copied))
	require.Empty(t, BirthTime(filepath.Join(t.TempDir(), "none")))
}
