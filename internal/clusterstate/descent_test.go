package clusterstate_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// TestDescendsFromChosenData judges a former primary with unpublished commits, after an operator has
// chosen the data of a node outside the quorum.
func TestDescendsFromChosenData(t *testing.T) {
	t.Parallel()
	first := stored.Term{ID: 1, Primary: "a", Timeline: 1, Cause: stored.CauseCreated}
	former := stored.Remembered{History: stored.History{first}}
	former.Committed.Term, former.Committed.Position = 1, pg.Position{Timeline: 1, LSN: 500}
	choice := stored.Term{
		ID: 2, Primary: "b", Timeline: 1, Cause: stored.CauseOperator, Loss: &record.Loss{}, Covers: pg.Position{Timeline: 1, LSN: 100},
	}
	elected := func(id uint64, node string, parent pg.Timeline, at pg.LSN) stored.Term {
		return stored.Term{ID: id, Primary: node, Timeline: pg.Timeline(id) + 10, Parent: parent, Begins: at, Cause: stored.CauseFailover}
	}
	for _, tt := range []struct {
		name  string
		later stored.History
		want  bool
	}{
		{"not elected yet", nil, false},
		{"elected with the commits", stored.History{elected(3, "b", 1, 500)}, true},
		{"elected without them", stored.History{elected(3, "b", 1, 499)}, false},
		{"elected on another timeline", stored.History{elected(3, "b", 2, 900)}, false},
		{"another node elected", stored.History{elected(3, "c", 1, 900)}, false},
		{"a later term lacks them", stored.History{elected(3, "b", 1, 500), elected(4, "c", 1, 200)}, false},
	} {
		later := stored.Remembered{History: append(stored.History{first, choice}, tt.later...)}
		require.Equal(t, tt.want, clusterstate.Descends(later, former), tt.name)
	}

	// An election fixes its start position, so a later term of the same node proves nothing about it.
	later := stored.Remembered{History: stored.History{first, elected(2, "b", 1, 200), elected(3, "b", 1, 500)}}
	require.False(t, clusterstate.Descends(later, former))
}
