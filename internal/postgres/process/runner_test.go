package process

import (
	"os"
	"os/exec"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestHasGuardParent verifies that a manually started server is not attributed to a guard, even if
// some guard owns the socket. The exit of that guard must not affect the server.
func TestHasGuardParent(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		return // the guard is Linux-only
	}
	server := exec.Command("sleep", "1000")
	require.NoError(t, server.Start())
	held := func(program string) bool {
		return (&guardRunner{cfg: Config{Guard: &Guard{Program: program}}}).hasGuardParent(server.Process.Pid)
	}
	self, err := os.Executable()
	require.NoError(t, err)
	byMe, byAnother := held(self), held("/usr/bin/pghad-guard")
	require.NoError(t, server.Process.Kill())
	_ = server.Wait() // fails because the process was killed
	require.True(t, byMe)
	require.False(t, byAnother)
}
