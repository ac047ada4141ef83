package clusterstate_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestExpiredWaitDoesNotHideDivergence(t *testing.T) {
	t.Parallel()
	r, opened := checkedCluster("bc"), time.Unix(1000, 0)
	r.Leader, r.Members = stored.Lock{}, r.Members[1:]
	r.History.Value = append(r.History.Value, stored.Term{ID: 8, Primary: "a", Timeline: 2, Parent: 1, SwitchAt: 100})
	r.Failover.Value = stored.FailoverState{
		ID: 9, Phase: stored.PhaseFencing, Electorate: r.Quorum.Value.D(), Opened: clusterstate.Time(opened), Deadline: record.Duration(10 * time.Second),
	}
	voters := r.Quorum.Value.Members
	r.Votes = []stored.HeldVote{
		{ID: 9, Member: voters[0], Position: pg.Position{Timeline: 1, LSN: 200}, HasPosition: true, MayWin: true, Doubt: "rebooted"},
		{ID: 9, Member: voters[1], Position: pg.Position{Timeline: 2, LSN: 300}, HasPosition: true, Whole: true},
	}
	r.At = opened.Add(time.Second)
	require.Equal(t, election.CodeInDoubt, election.Choose(r.Election()).Code)
	r.At = opened.Add(30 * time.Second)
	require.Equal(t, election.CodeDiverged, election.Choose(r.Election()).Code)
}
