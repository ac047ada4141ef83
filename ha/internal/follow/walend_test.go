package follow_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/pg"
)

// TestPartialFirstRecordIsNotSaved guards the vote of a standby that has only a part of a timeline's
// first record. It votes on the previous timeline, which must not look like a rollback.
func TestPartialFirstRecordIsNotSaved(t *testing.T) {
	t.Parallel()
	v := follow.Following{Replica: replica(), Saved: 2}
	v.Election, v.Server.Received, v.Server.ReceivedValid = 7, 0x160, true
	v.Server.Lineage = pg.Lineage{Timeline: 3, History: pg.History{{Timeline: 2, At: 0x148}}}
	require.Zero(t, follow.Maintain(v).Save)
	v.Server.Replayed = 0x158
	require.Equal(t, pg.Position{Timeline: 3, LSN: 0x158}, follow.Maintain(v).Save)
}

// TestStandbyAheadInPadding covers a standby that has replayed a segment switch whose padding the
// primary is still writing.
func TestStandbyAheadInPadding(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		replayed pg.LSN
		compared *follow.Comparison
		want     follow.Action
	}{
		"not compared yet":             {0x2000000, nil, follow.CompareWAL},
		"the primary has the switch":   {0x2000000, &follow.Comparison{HasLast: true}, follow.Keep},
		"the primary lacks the record": {0x2000000, &follow.Comparison{}, follow.Preserve},
		"not at a segment boundary":    {0x2000148, nil, follow.Preserve},
	} {
		v := follow.View{Replica: replica(), Data: role.DataPresent, Term: 7, Leader: "a", Timeline: 3, UpstreamNode: "a", Upstream: server("a")}
		v.Server.Replayed, v.Compared = c.replayed, c.compared
		v.Remote = &pg.Remote{Lineage: pg.Lineage{Timeline: 3}, Flushed: 0x1800000}
		state := new(follow.State)
		require.Equal(t, c.want, state.Watch(v, follow.Maintenance{}).Action, name)
		require.False(t, state.Verified(v.Server), name)
	}
}

// TestChosenCopyIsStarted covers a clone below its minimum recovery point that an operator has chosen.
func TestChosenCopyIsStarted(t *testing.T) {
	t.Parallel()
	v := follow.Leaderless{Replica: replica(), Data: true, Chosen: true, WasIsolated: true}
	v.Inconsistent = true
	require.Equal(t, follow.MarkConsistent, follow.Elect(v).Action)
	v.Server = pg.Status{Process: pg.ProcessStarting, Health: pg.HealthUnknown}
	require.Equal(t, follow.Wait, follow.Elect(v).Action)
	v.Server = pg.Status{Process: pg.ProcessStopped, Health: pg.HealthDead}
	require.Equal(t, follow.StartAlone, follow.Elect(v).Action)
	v.Chosen, v.WasIsolated = false, false
	require.Equal(t, follow.Vote, follow.Elect(v).Action)
}
