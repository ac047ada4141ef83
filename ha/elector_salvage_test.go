package ha

import (
	"context"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestSalvageSource(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		held        pg.LSN // by the winner, on timeline 1
		incarnation string // of the agent that runs under the voter's name
		alive       []string
		want        string
	}{
		"the voter continues the winner's WAL":    {100, "1", []string{"c"}, "c"},
		"the winner is beyond the switch point":   {101, "1", []string{"c"}, ""},
		"the voter's data has since been changed": {100, "2", []string{"c"}, ""},
		"the voter's server has stopped":          {100, "1", nil, ""},
	} {
		voter := stored.Host{Name: "c"}
		voter.Value.Incarnation = tc.incarnation
		now := Records{Members: []stored.Host{voter}, Alive: tc.alive}
		now.History.Value = stored.History{{ID: 1, Timeline: 1}, {ID: 2, Timeline: 2, Parent: 1, SwitchAt: 100}}
		ballot := record.Ballot{Member: quorum.Member{Node: "c", Incarnation: "1"}, Position: pg.Position{Timeline: 2, LSN: 900}}
		now.Failover.Value = stored.FailoverState{
			Winner: quorum.Member{Node: "b", Incarnation: "1"},
			Report: &record.Report{By: "operator", Ballots: []record.Ballot{ballot}},
		}
		require.Equal(t, tc.want, new(salvage).chooseSource(now, forcedBallots(now), pg.Position{Timeline: 1, LSN: tc.held}), name)
	}
}

// divergedVoter is a server whose WAL differs from that of every other server.
type divergedVoter struct{ Voter }

func (divergedVoter) Fingerprint(context.Context, pg.Position) (pg.Fingerprint, error) {
	return pg.Fingerprint{}, nil
}

func (divergedVoter) CompareWAL(context.Context, pg.Upstream, pg.Fingerprint) error {
	return pg.ErrDiverged
}

func newMemory(t *testing.T) *localstate.Memory {
	t.Helper()
	disk, err := localstate.FileDisk(t.TempDir())
	require.NoError(t, err)
	memory, err := localstate.OpenMemory(disk)
	require.NoError(t, err)
	return memory
}

func TestSalvageComparesDoubtfulWAL(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change func(*localstate.LocalState)
		want   error
	}{
		"of known origin": {func(*localstate.LocalState) {}, nil},
		"ahead":           {func(s *localstate.LocalState) { s.Ahead = true }, pg.ErrDiverged},
		"unproven":        {func(s *localstate.LocalState) { s.Unproven = true }, pg.ErrDiverged},
		"strayed":         {func(s *localstate.LocalState) { s.Strayed = 2 }, pg.ErrDiverged},
		"refuted":         {func(s *localstate.LocalState) { s.Committed.Refuted = true }, pg.ErrDiverged},
	} {
		memory := newMemory(t)
		require.NoError(t, memory.Update(tc.change))
		e := &Elector{cfg: ElectorConfig{Memory: memory, Postgres: divergedVoter{}}}
		require.ErrorIs(t, e.checkSameWAL(t.Context(), pg.Upstream{}, pg.Position{}), tc.want, name)
	}
}

func TestSalvageRestartsTheDeadline(t *testing.T) {
	t.Parallel()
	mock := clock.NewMock()
	e := &Elector{cfg: ElectorConfig{Name: "c", Memory: newMemory(t), Clock: mock, Wall: mock.Now}}
	now := Records{Members: []stored.Host{{Name: "b"}}}
	now.Failover.Value = stored.FailoverState{
		ID: 8, Phase: stored.PhaseWon, Winner: quorum.Member{Node: "b"}, Report: &record.Report{By: "operator"},
	}
	overdueAt := func(lsn uint64) time.Duration {
		mock.Add(time.Minute)
		now.Members[0].Value.XlogLSN = lsn
		return e.view(now).TimeInPhase
	}
	require.Zero(t, overdueAt(100))
	require.Zero(t, overdueAt(200))
	require.Positive(t, overdueAt(0), "the server is restarting")
	require.Positive(t, overdueAt(200), "it has not got any further")
}

func TestRemainingLoss(t *testing.T) {
	t.Parallel()
	loss := &record.Loss{Published: pg.Position{Timeline: 2, LSN: 900}, Bytes: 500}
	for reached, want := range map[pg.Position]uint64{
		{Timeline: 2, LSN: 400}: 500,
		{Timeline: 2, LSN: 700}: 200,
		{Timeline: 2, LSN: 950}: 0,
		{Timeline: 1, LSN: 950}: 500, // other WAL at the same positions
	} {
		require.Equal(t, want, remainingLoss(loss, reached).Bytes, reached)
	}
}

func TestWasProtected(t *testing.T) {
	t.Parallel()
	var now Records
	now.History.Value = stored.History{{ID: 7, SwitchAt: 100}}
	now.Status.Value.Term = 7
	require.False(t, wasProtected(now))
	now.Status.Value.ProtectsCommits = true
	require.True(t, wasProtected(now))
	now.History.Value = append(now.History.Value, stored.Term{ID: 8})
	require.True(t, wasProtected(now), "a winner that was never promoted had no clients")
	now.History.Value[1].SwitchAt = 200
	require.False(t, wasProtected(now), "a later primary has not published its status")
}

func TestElectedWinnerIsNotForced(t *testing.T) {
	t.Parallel()
	var now Records
	now.Failover.Value = stored.FailoverState{Phase: stored.PhaseWon, Winner: quorum.Member{Node: "b"}, Report: &record.Report{}}
	require.False(t, isForced(now))
	now.Failover.Value.Report.By = "operator"
	require.True(t, isForced(now))
}
