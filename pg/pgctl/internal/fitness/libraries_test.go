package fitness

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOneRestartAfterTheFilesHaveSettled(t *testing.T) {
	t.Parallel()
	r := &replacement{libraryDir: t.TempDir()}
	now := time.Unix(5000, 0)
	change := func(at int64) {
		require.NoError(t, os.Chtimes(r.libraryDir, time.Time{}, time.Unix(at, 0)))
		r.noteChanges(now)
	}
	change(2000)
	now = now.Add(settleTime)
	change(2001)
	require.False(t, r.allowsRestart(now, 1000), "another package is being installed")
	now = now.Add(settleTime)
	r.noteChanges(now)
	require.True(t, r.allowsRestart(now, 1000))
	require.False(t, r.allowsRestart(now, 2002), "the server has restarted since")
}
