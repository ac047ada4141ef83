package replace

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// TestDescribeDeletion verifies that only an upgrade that is still in effect gets a warning about its
// rollback, which follows the description in parentheses.
func TestDescribeDeletion(t *testing.T) {
	t.Parallel()
	upgrade := stored.Generation{Number: 1, Cause: record.GenerationUpgraded, Major: 17}
	for warns, newest := range map[bool]stored.Generation{
		true:  {Number: 2, Cause: record.GenerationRestored, Major: 17, Previous: &upgrade},
		false: {Number: 2, Cause: record.GenerationUndone, Major: 15, Previous: &upgrade},
	} {
		lines := describeDeletion(newest)
		require.Len(t, lines, 2)
		require.True(t, strings.HasSuffix(lines[0], ")"))
		require.Equal(t, warns, !strings.HasSuffix(lines[1], ")"))
	}
}

func TestReplacementExpected(t *testing.T) {
	t.Parallel()
	var now stored.Cluster
	require.True(t, replacementExpected(now, true), "the restored node has not reached the embedded store yet")
	require.False(t, replacementExpected(now, false), "a restore announces itself in an external store")
	now.Generation.Value = stored.Generation{Number: 1}
	require.False(t, replacementExpected(now, true), "there is something to finish")
	now.Generation.Value.Pending = &stored.PendingReplacement{Node: "b"}
	require.True(t, replacementExpected(now, false))
	now.Leader.Holder, now.Leader.Created = "a", 1
	require.False(t, replacementExpected(now, false), "an online replacement can be pending for hours")
}
