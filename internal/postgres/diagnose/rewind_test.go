package diagnose

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// TestRewindImpossible verifies that losing the source during a dry run is not treated as a
// permanent failure. The rewind must be retried rather than replaced by a clone.
func TestRewindImpossible(t *testing.T) {
	t.Parallel()
	const received = `pg_rewind: received chunk for file "pg_wal/00000002.history", offset 0, size 40` + "\n"
	for _, lost := range []string{
		"pg_rewind: fatal: unexpected result while fetching remote files: server closed the connection unexpectedly\n\tThis probably means the server terminated abnormally\n",
		`pg_rewind: error: could not fetch remote file "global/pg_control": server closed the connection unexpectedly` + "\n",
	} {
		require.False(t, RewindImpossible(received+lost), lost)
	}
	for _, refused := range []string{
		"pg_rewind: error: could not find common ancestor of the source and target cluster's timelines\n",
		`pg_rewind: error: could not open file "data/pg_wal/00000003.history" for reading: No such file or directory` + "\n",
		"pg_rewind: fatal: could not find previous WAL record at 0/A0C958: invalid record length at 0/A0C958\n",
	} {
		require.True(t, RewindImpossible(received+refused), refused)
	}
}
