package clusterview

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
)

func TestHealthWarningsAreNotRepeated(t *testing.T) {
	t.Parallel()
	node := stored.Host{Name: "a"}
	node.Value.Warnings = []string{"invalid file"}
	node.Value.WarningCodes = []string{string(warn.CannotStart)}
	_, coded := inspect.Problems(stored.Cluster{Members: []stored.Host{node}}, warn.Store.Each("full", "other")...)
	require.Equal(t, warn.Store.Each("full", "other"), coded, "the JSON output keeps the problems of the store")
	require.Equal(t, warn.Store.Each("other"), otherProblems(coded, warn.StoreReadOnly.Each("full")))
}

func TestPendingVersionHasItsOwnNote(t *testing.T) {
	t.Parallel()
	notes := View{}.notes(&view.Node{Pending: []string{"server_version", "shared_buffers"}})
	require.Len(t, notes, 2)
	require.NotContains(t, notes[0], "version")
	require.Contains(t, notes[1], "replaced")
}

func TestSlowFailoverNamesTheMode(t *testing.T) {
	t.Parallel()
	require.Contains(t, describeSlowFailover("async"), "async")
	require.NotContains(t, describeSlowFailover("sync"), "sync")
	require.NotContains(t, describeSlowFailover("quorum"), "quorum")
}
