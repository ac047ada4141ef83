package admin_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/storefault"
	"github.com/pghad/pghad/pg"
)

// TestOpenElectionWithoutReply verifies that the previewed election is started exactly once, unless
// another client starts one first.
func TestOpenElectionWithoutReply(t *testing.T) {
	t.Parallel()
	other := stored.FailoverState{Format: 1, ID: 9, Nonce: "other", Phase: stored.PhaseFencing}
	later := stored.FailoverState{Format: 1, ID: 10, Nonce: "later", Phase: stored.PhaseFencing}
	for _, tt := range []struct {
		name    string
		fault   storefault.Fault // injected into the first write
		between map[int]stored.FailoverState
		is      error
	}{
		{name: "the reply is lost", fault: storefault.Fault{Mute: true}},
		{name: "the write is lost", fault: storefault.Fault{Lost: true}},
		{name: "another client was first", between: map[int]stored.FailoverState{1: other}, is: dcs.ErrConflict},
		{name: "another client was first, and the reply is lost", fault: storefault.Fault{Mute: true}, between: map[int]stored.FailoverState{1: other}, is: dcs.ErrConflict},
		{name: "there has been another election since", fault: storefault.Fault{Mute: true}, between: map[int]stored.FailoverState{2: later}, is: dcs.ErrAmbiguous},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newFakeCluster(t)
				d.Put(map[string]any{d.keys.Leader(): nil})
				o, store := d.operator("o")
				shown, err := o.PreviewFailover(t.Context(), admin.FailoverRequest{})
				require.NoError(t, err)
				sent := 0
				store.SetRule(func(c storefault.Call) storefault.Fault {
					if !c.Takes(d.keys.FailoverState()) {
						return storefault.Fault{}
					}
					sent++
					if state, ok := tt.between[sent]; ok {
						d.Put(map[string]any{d.keys.FailoverState(): state})
					}
					if sent > 1 {
						return storefault.Fault{}
					}
					return tt.fault
				})
				id, err := o.OpenElection(t.Context(), shown, "jo")
				require.ErrorIs(t, err, tt.is)
				if tt.is == nil {
					require.EqualValues(t, 9, id)
					require.Equal(t, "jo", d.Records().Failover.Value.Manager)
				}
			})
		})
	}
}

// TestFailoverAfterARepair verifies that a failover does not wait for the nodes that a repair of the
// store has declared lost, unless they may be back.
func TestFailoverAfterARepair(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lost  []string
		after func(d *fakeCluster)
		waits bool
	}{
		"both are lost":      {lost: []string{"a", "c"}},
		"one is merely down": {lost: []string{"a"}, waits: true},
		"one has returned": {lost: []string{"a", "c"}, waits: true, after: func(d *fakeCluster) {
			d.Put(map[string]any{d.keys.Member("c"): stored.Member{Format: 1, Incarnation: "1"}})
		}},
		"the repair is history": {lost: []string{"a", "c"}, waits: true, after: func(d *fakeCluster) {
			d.Put(map[string]any{d.keys.Quorum(): d.Records().Quorum.Value})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newFakeCluster(t)
				require.False(t, clusterstate.HasLostSessions(d.Records()))
				d.Put(map[string]any{d.keys.Repair("r"): stored.Repair{Format: 1, Node: "b", Lost: c.lost}})
				require.True(t, clusterstate.LostLeader(d.Records()))
				require.True(t, clusterstate.HasLostSessions(d.Records()))
				d.Put(map[string]any{
					d.keys.Leader(): nil, d.keys.Member("a"): nil, d.keys.Member("c"): nil,
					d.keys.FailoverState(): stored.FailoverState{Format: 1, ID: 9, Nonce: "n", Phase: stored.PhaseFencing, Electorate: members},
					d.keys.Vote(9, "b"):    stored.Vote{Format: 1, ID: 9, Nonce: "n", Member: members[1]},
				})
				if c.after != nil {
					c.after(d)
				}
				require.False(t, clusterstate.HasLostSessions(d.Records()))
				o, _ := d.operator("o")
				began := time.Now()
				_, err := o.AwaitVotes(t.Context(), 9, time.Minute, nil)
				require.NoError(t, err)
				require.Equal(t, c.waits, time.Since(began) >= time.Minute)
			})
		})
	}
}

// TestDepose verifies that a leader is deposed only on request, only in the term that was shown, and
// only with consent to a possible loss.
func TestDepose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		leader := d.Records().Leader.Holder
		for _, m := range d.Records().Quorum.Value.Members {
			d.Put(map[string]any{d.keys.Alive(m.Node): m.Node, d.keys.Member(m.Node): stored.Member{Format: 1, Incarnation: m.Incarnation}})
		}
		for _, refused := range []admin.FailoverRequest{{}, {Depose: true, Candidate: "b"}} {
			_, err := o.PreviewFailover(t.Context(), refused)
			require.ErrorIs(t, err, admin.ErrRefused)
		}
		preview := func(req admin.FailoverRequest) admin.FailoverPreview {
			shown, err := o.PreviewFailover(t.Context(), req)
			require.NoError(t, err)
			require.Equal(t, leader, shown.Deposes)
			return shown
		}
		outdated := preview(admin.FailoverRequest{Depose: true})
		require.ErrorIs(t, o.DecideElection(t.Context(), outdated, admin.FailoverRequest{AllowLoss: true}), admin.ErrRefused)

		alone := d.Records().Quorum.Value
		alone.K = 0
		d.Put(map[string]any{d.keys.Quorum(): alone})
		_, err := o.OpenElection(t.Context(), outdated, "jo")
		require.ErrorIs(t, err, dcs.ErrConflict)
		_, err = o.PreviewFailover(t.Context(), admin.FailoverRequest{Depose: true})
		require.ErrorIs(t, err, admin.ErrRefused)
		require.True(t, d.Records().Leader.Held())

		_, err = o.OpenElection(t.Context(), preview(admin.FailoverRequest{Depose: true, AllowLoss: true}), "jo")
		require.NoError(t, err)
		require.False(t, d.Records().Leader.Held())
		require.Equal(t, "deposed", d.Records().Failover.Value.Cause)
	})
}

// TestFailoverWithoutVote verifies that an operator can choose a running member that has no vote, but
// only on request and with consent to the loss.
func TestFailoverWithoutVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		d.Put(map[string]any{
			d.keys.Leader(): nil, d.keys.Member("a"): nil,
			d.keys.Member("c"):     stored.Member{Format: 1, Incarnation: members[2].Incarnation, Role: "replica", Why: "could not read the WAL position"},
			d.keys.FailoverState(): stored.FailoverState{Format: 1, ID: 9, Nonce: "n", Phase: stored.PhaseFencing, Electorate: members},
			d.keys.Vote(9, "b"): stored.Vote{
				Format: 1, ID: 9, Nonce: "n", Member: members[1], Position: pg.Position{Timeline: 3, LSN: 5}, HasPosition: true, MayWin: true,
			},
		})
		verdict := clusterstate.Reading{Cluster: d.Records()}.Judge()
		require.Contains(t, strings.Join(verdict.Details, "\n"), "pghad failover --allow-data-loss --to c")

		o, _ := d.operator("o")
		decide := func(req admin.FailoverRequest) (admin.FailoverPreview, error) {
			shown, err := o.PreviewFailover(t.Context(), req)
			require.NoError(t, err)
			return shown, o.DecideElection(t.Context(), shown, req)
		}
		for _, req := range []admin.FailoverRequest{
			{Candidate: "c", AllowLoss: true},
			{Candidate: "c", WithoutVote: true},
			{Candidate: "a", AllowLoss: true, WithoutVote: true}, // it is not running
		} {
			_, err := decide(req)
			require.ErrorIs(t, err, admin.ErrRefused)
		}
		shown, err := decide(admin.FailoverRequest{Candidate: "c", AllowLoss: true, WithoutVote: true})
		require.NoError(t, err)
		require.Equal(t, members[:1], shown.Override.Missing)
		require.Equal(t, members[2], clusterstate.ChosenByOperator(d.Records()))
	})
}

// TestForcedFailoverAvoidsTimelines verifies the timeline ID above which the winner chooses its own.
func TestForcedFailoverAvoidsTimelines(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		req      admin.FailoverRequest
		repaired bool
		skipped  pg.Timeline
	}{
		"no archive":                  {},
		"the archive is behind":       {req: admin.FailoverRequest{AboveTimeline: 1}},
		"the archive is ahead":        {req: admin.FailoverRequest{AboveTimeline: 44}, skipped: 40},
		"the archive is unreachable":  {req: admin.FailoverRequest{SkipTimelines: true}, skipped: 16},
		"the candidate has no vote":   {req: admin.FailoverRequest{AboveTimeline: 44, Candidate: "c", WithoutVote: true}, skipped: 40},
		"the store was repaired":      {repaired: true, skipped: 16},
		"repaired, and the gaps meet": {req: admin.FailoverRequest{SkipTimelines: true}, repaired: true, skipped: 16},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newFakeCluster(t)
				d.Put(map[string]any{
					d.keys.Leader(): nil, d.keys.Member("a"): nil,
					d.keys.Member("c"):     stored.Member{Format: 1, Incarnation: members[2].Incarnation, Role: "replica"},
					d.keys.FailoverState(): stored.FailoverState{Format: 1, ID: 9, Nonce: "n", Phase: stored.PhaseFencing, Electorate: members},
					d.keys.Vote(9, "b"): stored.Vote{
						Format: 1, ID: 9, Nonce: "n", Member: members[1], Position: pg.Position{Timeline: 4, LSN: 5}, HasPosition: true, MayWin: true,
					},
				})
				require.Equal(t, pg.Timeline(4), clusterstate.UsedTimeline(d.Records()))
				if c.repaired {
					d.Put(map[string]any{d.keys.Repair("r"): stored.Repair{Format: 1, Node: "b", Lost: []string{"a"}}})
				}
				o, _ := d.operator("o")
				c.req.AllowLoss = true
				shown, err := o.PreviewFailover(t.Context(), c.req)
				require.NoError(t, err)
				require.NoError(t, o.DecideElection(t.Context(), shown, c.req))
				require.Equal(t, 4+c.skipped, clusterstate.UsedTimeline(d.Records()))
			})
		})
	}
}

// TestRepairSkipsTimelinesOnce verifies that only the first term after a repair skips timeline IDs.
func TestRepairSkipsTimelinesOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		d.Put(map[string]any{d.keys.Repair("r"): stored.Repair{Format: 1, Node: "b", Lost: []string{"a"}}})
		d.Put(map[string]any{d.keys.History(): d.Records().History.Value.With(stored.Term{ID: 20, Primary: "b", Timeline: 21})})
		require.Equal(t, pg.Timeline(21), clusterstate.UsedTimeline(d.Records()))
	})
}
