//go:build !cgo

package priority

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStartRestoresPreciseTimers(t *testing.T) {
	slackOfChild := func(start func(*exec.Cmd) error) string {
		var out strings.Builder
		cmd := exec.Command("cat", "/proc/self/timerslack_ns")
		cmd.Stdout = &out
		require.NoError(t, start(cmd))
		require.NoError(t, cmd.Wait())
		return strings.TrimSpace(out.String())
	}
	original := slackOfChild(Start)
	RelaxTimers()
	require.Equal(t, original, slackOfChild(Start))
	require.Equal(t, "1000000", slackOfChild((*exec.Cmd).Start), "this process must keep its relaxed timers")
}
