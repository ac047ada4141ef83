package process

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

// A process that exits while it is inspected must not be reported as a permission problem.
func TestProcessExitsDuringRead(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	require.NoError(t, cmd.Start())
	reads := 0
	_, err := readAsUser(cmd.Process.Pid, uint32(os.Geteuid()), "cwd", func(string) (string, error) {
		if reads++; reads == 2 || os.Geteuid() != 0 { // root reads again as the process's user
			require.NoError(t, cmd.Process.Kill())
			require.Error(t, cmd.Wait())
		}
		return "", os.ErrPermission
	})
	require.True(t, isGone(err), "%v", err)
}

// Only a denial that persists is reported as a permission problem.
func TestAccessIsDeniedBriefly(t *testing.T) {
	t.Parallel()
	for denials, want := range map[int]error{5: nil, 1000: os.ErrPermission} {
		_, err := readAsUserWithRetry(os.Getpid(), uint32(os.Geteuid()), "cwd", func(string) (string, error) {
			if denials--; denials >= 0 {
				return "", os.ErrPermission
			}
			return "", nil
		})
		require.ErrorIs(t, err, want)
	}
}
