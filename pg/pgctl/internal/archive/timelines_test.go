package archive

import (
	"context"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// TestTimelinesWaitForThePermit verifies that a primary leaves the archive alone until it opens client
// access. Its archive command is denied, which is not a problem of the archive.
func TestTimelinesWaitForThePermit(t *testing.T) {
	t.Parallel()
	user, err := host.LookupUser("")
	require.NoError(t, err)
	cfg := Config{DataDir: t.TempDir(), StateDir: t.TempDir(), User: user, Clock: clock.New()}
	m := NewMonitor(New(t.Context(), cfg, Settings{Command: "true"}), nil)
	exited := make(chan struct{})
	job := timelineJob{exited: exited, timeline: 1}

	require.NoError(t, m.Permit(func() bool { return true }))
	require.NoError(t, m.awaitOwnHistory(t.Context(), job))

	require.NoError(t, m.Forbid())
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, m.awaitOwnHistory(short, job), context.DeadlineExceeded)

	close(exited)
	require.ErrorIs(t, m.awaitOwnHistory(t.Context(), job), pg.ErrNotRunning, "the wait must not outlive its server")
}
