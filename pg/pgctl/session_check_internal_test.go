package pgctl

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDeadPostmasterHasNoSessionFailure(t *testing.T) {
	t.Parallel()
	p := &server{base: &base{cfg: Config{DataDir: t.TempDir()}}}
	running := &postmaster{pid: os.Getpid(), gone: make(chan struct{})}
	running.sessionCheck.failure = sessionTimeout
	file := fmt.Appendf(nil, "%d\n%s\n1\n5432\n\n\n\nready   \n", running.pid, p.cfg.DataDir)
	require.NoError(t, os.WriteFile(filepath.Join(p.cfg.DataDir, "postmaster.pid"), file, 0o600))
	require.Equal(t, sessionTimeout, p.sessionFailure(running))
	close(running.gone)
	require.Zero(t, p.sessionFailure(running))
}
