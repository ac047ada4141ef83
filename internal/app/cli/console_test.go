package cli

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestConsoleOutlivesItsOutput(t *testing.T) {
	t.Parallel()
	reader, writer, err := os.Pipe()
	require.NoError(t, err)
	require.NoError(t, reader.Close())
	t.Cleanup(func() { require.NoError(t, writer.Close()) })
	a, log := &app{Out: writer, Err: writer}, filepath.Join(t.TempDir(), "log")
	c := a.openConsole(t.Context(), log)
	defer c.close()
	a.sayf("progress")
	require.Error(t, c.lost.Err())
	require.NoError(t, a.print("result\n"))
	text, err := os.ReadFile(log)
	require.NoError(t, err)
	require.Regexp(t, `(?s)progress\n.*result\n$`, string(text))
}

// The test is not parallel, because the signal reaches every console in the process.
func TestHangupCancelsPrompt(t *testing.T) {
	a := &app{Out: new(strings.Builder), Err: new(strings.Builder)}
	c := a.openConsole(t.Context(), "")
	defer c.close()
	later := time.Now().Add(time.Hour)
	require.True(t, c.isQuiet(later))
	err := c.prompt(t.Context(), func(ctx context.Context) error {
		require.False(t, c.isQuiet(later), "progress must not be printed into a prompt")
		if signal.Ignored(syscall.SIGHUP) {
			t.Skip("the test runs under nohup")
		}
		require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGHUP))
		<-ctx.Done()
		return ctx.Err()
	})
	require.ErrorIs(t, err, context.Canceled)
}
