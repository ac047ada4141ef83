package safeguard_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
)

// TestJudgeNode compares node b with a store that was repaired on c in term 2, while a was the
// primary.
func TestJudgeNode(t *testing.T) {
	t.Parallel()
	type world struct {
		now   stored.Cluster
		state localstate.LocalState
	}
	// elect lets the lost nodes hold elections among themselves.
	elect := func(w *world) {
		w.state = safeguard.Reset(localstate.LocalState{}, "life", cluster("ours", failover, failover, failover))
	}
	// force lets an operator promote c, which gives up the commits that were published before.
	force := func(w *world) {
		w.now.History.Value = w.now.History.Value.With(stored.Term{ID: 3, Primary: "c", Timeline: 2, Parent: 1, SwitchAt: 100, Cause: stored.CauseOperator, Covers: at(1, 200)})
		w.now.Failover.Value.ID, w.now.Failover.Value.Nonce = 3, "forced"
		w.now.Quorum.Value.Version, w.now.Quorum.Value.Primary.Node, w.now.Quorum.Revision = 3, "c", 11
	}
	for name, c := range map[string]struct {
		change func(w *world)
		want   error
	}{
		"it has done nothing since":      {func(w *world) { force(w) }, nil},
		"its commits were given up":      {func(w *world) { force(w); w.state.Committed = committedAt(2, at(1, 200)) }, nil},
		"it has committed since":         {func(w *world) { force(w); w.state.Committed = committedAt(2, at(1, 250)) }, safeguard.ErrLost},
		"it has elected a primary":       {func(w *world) { force(w); elect(w) }, safeguard.ErrLost},
		"the primary has survived":       {func(w *world) { elect(w); w.now.Repairs[0].Lost = []string{"b"} }, safeguard.ErrLost},
		"the survivors have no primary":  {elect, safeguard.ErrStale},
		"the repaired store is empty":    {func(w *world) { w.now = stored.Cluster{Keys: w.now.Keys, Repairs: w.now.Repairs} }, safeguard.ErrStale},
		"it is a survivor":               {func(w *world) { elect(w); w.now.Repairs[0].Lost = []string{"d"} }, safeguard.ErrStale},
		"it has rejoined since":          {func(w *world) { elect(w); w.now.Quorum.Revision, w.state.SeenRepairs = 11, "first" }, safeguard.ErrStale},
		"it has seen only another store": {func(w *world) { force(w); elect(w); w.state.SeenRepairs = "other" }, safeguard.ErrLost},
		"the store is a snapshot from before a later repair": {func(w *world) {
			later := w.now
			later.Repairs = append(later.Repairs, stored.Repair{ID: "second", Revision: 20, Lost: []string{"d"}})
			elect(w)
			w.state.Learn("b", later, "")
			w.now.Quorum.Revision = 11
		}, safeguard.ErrStale},
		"it was lost again": {func(w *world) {
			elect(w)
			w.state.SeenRepairs = "first"
			w.now.Repairs = append(w.now.Repairs, stored.Repair{ID: "second", Revision: 20, Lost: []string{"b"}})
		}, safeguard.ErrLost},
		"a later repair does not name it": {func(w *world) {
			force(w)
			elect(w)
			w.now.Repairs = append(w.now.Repairs, stored.Repair{ID: "second", Revision: 20, Lost: []string{"d"}})
		}, safeguard.ErrLost},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &world{now: cluster("ours", failover)}
			w.state = safeguard.Reset(localstate.LocalState{}, "life", w.now)
			w.now.Quorum.Revision, w.now.Repairs = 5, []stored.Repair{{ID: "first", Revision: 10, Node: "c", Lost: []string{"a", "b"}}}
			c.change(w)
			err := safeguard.JudgeNode("b", w.state, safeguard.Remembered(w.state), w.now)
			require.ErrorIs(t, err, c.want)
			require.Equal(t, errors.Is(c.want, safeguard.ErrLost), errors.Is(err, safeguard.ErrForeign), "a lost node is a stray")

			w.state.Learn("b", w.now, "")
			_, lost := safeguard.DeclaredLost("b", w.state, w.now.Repairs)
			require.False(t, lost, "accepting the records ends the declaration")
		})
	}
}
