package replace

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
)

func TestPrimaryNotStopped(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		running map[string]bool // unreachable members are missing
		stopped bool
	}{
		"all are stopped":                     {map[string]bool{"a": false, "b": false, "c": false}, true},
		"a replica is running":                {map[string]bool{"a": false, "b": false, "c": true}, true},
		"a replica is unreachable":            {map[string]bool{"a": false, "b": false}, true},
		"only the primary is unreachable":     {map[string]bool{"b": false, "c": false}, true},
		"the primary is running":              {map[string]bool{"a": true, "b": false, "c": false}, false},
		"this node is partitioned":            {map[string]bool{"b": false}, false},
		"a replica may still serve the store": {map[string]bool{"b": false, "c": true}, false},
	} {
		require.Equal(t, c.stopped, primaryNotStopped("a", []string{"a", "b", "c"}, c.running) == "", name)
	}
}

// The leader lock of a stopped primary can outlive the primary, but its status no longer changes.
func TestRunningPrimaryVoidsRestore(t *testing.T) {
	t.Parallel()
	last := stored.Term{ID: 7, Primary: "a"}
	restore := operation.Replacement{Nonce: "n", Cause: record.GenerationRestored, Member: quorum.Member{Node: "b"}, LastTerm: last}
	first := stored.Cluster{Leader: stored.Lock{Holder: "a", Created: 1}}
	first.Quorum.Value.Version, first.History.Value = 1, stored.History{last}
	first.Status = record.Rec[stored.Status]{Value: stored.Status{Term: 7, Leader: "a"}, Revision: 10}
	require.Empty(t, voidReason(restore, first, first))
	now := first
	now.Status.Revision++
	require.NotEmpty(t, voidReason(restore, first, now))
}
