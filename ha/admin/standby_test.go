package admin_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// makeStandby turns the cluster into a standby cluster with b as the standby leader.
func (d *fakeCluster) makeStandby() {
	d.t.Helper()
	member := func(at uint64) stored.Member {
		return stored.Member{Format: 1, Role: "replica", State: "streaming", Incarnation: "1", Timeline: 5, XlogLSN: at}
	}
	d.Put(map[string]any{
		d.keys.Leader(): nil, d.keys.FailoverState(): nil, d.keys.History(): nil,
		d.keys.Quorum():        d.Records().Quorum.Value.Follow("f", stored.Standby{By: "a"}),
		d.keys.Status():        stored.Status{Format: 1, Leader: "b", Downstream: []string{"a", "c"}},
		d.keys.StandbyLeader(): "b", d.keys.Alive("b"): "b", d.keys.Alive("c"): "c",
		d.keys.Member("a"): member(100), d.keys.Member("b"): member(90), d.keys.Member("c"): member(100),
	})
}

// peakOnB returns a status in which an incarnation of the standby leader has had the highest position.
func peakOnB(incarnation string, lsn pg.LSN) stored.Status {
	peak := stored.Peak{Member: quorum.Member{Node: "b", Incarnation: incarnation}, Position: pg.Position{Timeline: 5, LSN: lsn}}
	return stored.Status{Format: 1, Leader: "b", Peak: peak}
}

func TestPromoteCluster(t *testing.T) {
	t.Parallel()
	d := newFakeCluster(t)
	d.makeStandby()
	o, _ := d.operator("operator")
	require.NoError(t, o.PromoteCluster(t.Context(), admin.PromotionRequest{By: "me"}))
	now := d.Records()
	require.Empty(t, now.Errs)
	require.False(t, now.Follows())
	require.Equal(t, quorum.Config{Mode: quorum.ModeQuorum, Primary: members[1], Members: []quorum.Member{members[0], members[2]}, K: 1}, now.Quorum.Value.Config)
	require.EqualValues(t, 14, now.Quorum.Value.Version, "the version must keep increasing")
	term := now.History.Value[0]
	require.Equal(t, stored.CausePromoted, term.Cause)
	require.Equal(t, term.ID, now.Failover.Value.ID)
	require.Greater(t, term.Timeline, now.Timeline.Value+1, "the source cluster may use the next timelines")
	require.False(t, now.Leader.Held(), "the primary must be elected")
	require.True(t, clusterstate.Election(now).FollowsClusterPromotion, "all running nodes must vote")

	require.NoError(t, o.PromoteCluster(t.Context(), admin.PromotionRequest{By: "me"}), "a second call must have no effect")
	require.Equal(t, now.Quorum.Value, d.Records().Quorum.Value)
}

// TestPromoteClusterWithMissingNodes verifies that nodes that are down or cannot be synchronous
// standbys are left out of the first quorum.
func TestPromoteClusterWithMissingNodes(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change  func(d *fakeCluster)
		want    quorum.Config
		refused string
		lost    string // the node whose WAL may be lost
	}{
		"a former leader is off": {
			change: func(d *fakeCluster) {
				status := stored.Status{Format: 1, Leader: "b", Downstream: []string{"a"}, Nodes: map[string]stored.NodeStatus{"c": {}}}
				d.Put(map[string]any{d.keys.Alive("c"): nil, d.keys.Member("c"): nil, d.keys.Status(): status})
			},
			want: quorum.Config{Mode: quorum.ModeQuorum, Primary: members[1], Members: members[:1], K: 1}, lost: "c",
		},
		"a former leader is off, and the leader has caught up with the source": {
			change: func(d *fakeCluster) {
				status := stored.Status{Format: 1, Leader: "b", Source: &record.Source{Primary: true, Streams: true}}
				d.Put(map[string]any{d.keys.Alive("c"): nil, d.keys.Status(): status})
			},
			want: quorum.Config{Mode: quorum.ModeQuorum, Primary: members[1], Members: members[:1], K: 1},
		},
		"the standby leader is down": {
			change: func(d *fakeCluster) { d.Put(map[string]any{d.keys.StandbyLeader(): nil, d.keys.Alive("b"): nil}) },
			want:   quorum.Config{Mode: quorum.ModeQuorum, Primary: members[0], Members: members[2:], K: 1},
			lost:   "b",
		},
		"the standby leader was re-cloned from a node that was behind": {
			change: func(d *fakeCluster) { d.Put(map[string]any{d.keys.Status(): peakOnB("0", 101)}) },
			want:   quorum.Config{Mode: quorum.ModeQuorum, Primary: members[1], Members: []quorum.Member{members[0], members[2]}, K: 1},
			lost:   "b",
		},
		"it was re-cloned from a node that had everything": {
			change: func(d *fakeCluster) { d.Put(map[string]any{d.keys.Status(): peakOnB("0", 100)}) },
			want:   quorum.Config{Mode: quorum.ModeQuorum, Primary: members[1], Members: []quorum.Member{members[0], members[2]}, K: 1},
		},
		"its own record is older than the peak": {
			change: func(d *fakeCluster) { d.Put(map[string]any{d.keys.Status(): peakOnB("1", 101)}) },
			want:   quorum.Config{Mode: quorum.ModeQuorum, Primary: members[1], Members: []quorum.Member{members[0], members[2]}, K: 1},
		},
		"one is left": {
			change: func(d *fakeCluster) { d.Put(map[string]any{d.keys.Alive("a"): nil, d.keys.Alive("c"): nil}) },
			want:   quorum.Config{Mode: quorum.ModeQuorum, Primary: members[1], AwaitReplica: true},
		},
		"one has no data": {
			change: func(d *fakeCluster) {
				d.Put(map[string]any{d.keys.Member("a"): stored.Member{Format: 1, Role: "uninitialized", Incarnation: "1"}})
			},
			want: quorum.Config{Mode: quorum.ModeQuorum, Primary: members[1], Members: members[2:], K: 1},
		},
		"none is left": {
			change: func(d *fakeCluster) {
				d.Put(map[string]any{d.keys.Alive("a"): nil, d.keys.Alive("b"): nil, d.keys.Alive("c"): nil})
			},
			refused: "no running node has complete data",
		},
		"records cannot be read": {
			change:  func(d *fakeCluster) { d.Put(map[string]any{d.keys.History(): "rubbish"}) },
			refused: "unreadable",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newFakeCluster(t)
			d.makeStandby()
			c.change(d)
			o, _ := d.operator("operator")
			err := o.PromoteCluster(t.Context(), admin.PromotionRequest{By: "me"})
			if c.lost != "" {
				require.ErrorIs(t, err, admin.ErrRefused)
				require.True(t, d.Records().Follows())
				require.NoError(t, o.PromoteCluster(t.Context(), admin.PromotionRequest{AllowDataLoss: true}))
				require.Equal(t, c.lost, d.Records().History.Value[0].Loss.Of.Node)
				require.Equal(t, c.want, d.Records().Quorum.Value.Config)
				return
			}
			if c.refused != "" {
				require.ErrorIs(t, err, admin.ErrRefused)
				require.ErrorContains(t, err, c.refused)
				require.True(t, d.Records().Follows())
				return
			}
			require.NoError(t, err)
			require.Nil(t, d.Records().History.Value[0].Loss)
			require.Equal(t, c.want, d.Records().Quorum.Value.Config)
		})
	}
}

// TestSwitchoverOfStandbyLeader verifies that the request is addressed to the standby leader, and
// that the target must stream from it.
func TestSwitchoverOfStandbyLeader(t *testing.T) {
	t.Parallel()
	d := newFakeCluster(t)
	d.makeStandby()
	follower := stored.Member{Format: 1, Role: "replica", State: "streaming", Incarnation: "1", Timeline: 5, XlogLSN: 90, Follows: "b"}
	barred := follower
	barred.NoFailover = true
	d.Put(map[string]any{d.keys.Member("a"): barred, d.keys.Member("c"): follower})
	o, _ := d.operator("operator")
	for _, c := range []struct {
		ask  admin.SwitchoverRequest
		want string
	}{
		{admin.SwitchoverRequest{To: "b"}, "b is already the standby leader"},
		{admin.SwitchoverRequest{From: "c", To: "a"}, "the standby leader is b, not c"},
		{admin.SwitchoverRequest{To: "a"}, "a has the nofailover tag"},
		{admin.SwitchoverRequest{To: "x"}, "x is not streaming from b"},
	} {
		_, err := o.ScheduleSwitchover(t.Context(), c.ask)
		require.ErrorIs(t, err, admin.ErrRefused)
		require.ErrorContains(t, err, c.want)
	}

	id, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{By: "me"})
	require.NoError(t, err)
	request := d.Records()
	require.Equal(t, record.SwitchoverScheduled, request.SwitchoverState.Value)
	require.Equal(t, "b", request.Switchover.Value.Hostname)
	require.Equal(t, members[2], request.Switchover.Value.Target)
	_, err = o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{})
	require.ErrorContains(t, err, "another switchover")

	require.NoError(t, o.PromoteCluster(t.Context(), admin.PromotionRequest{By: "me"}))
	now := d.Records()
	require.Equal(t, record.SwitchoverFailed, now.SwitchoverState.Value, "the first primary must not run the old switchover")
	require.Equal(t, id, now.Switchover.Value.ID)
}

// TestAwaitSwitchoverOfStandbyLeader verifies the result for a standby leader, which has no term.
func TestAwaitSwitchoverOfStandbyLeader(t *testing.T) {
	t.Parallel()
	for phase, leader := range map[record.SwitchoverPhase]string{record.SwitchoverDone: "c", record.SwitchoverFailed: "b"} {
		d := newFakeCluster(t)
		d.makeStandby()
		d.Put(map[string]any{
			d.keys.StandbyLeader(): leader, d.keys.SwitchoverState(): string(phase),
			d.keys.SwitchoverMaster(): stored.Switchover{Format: 1, ID: "1", Hostname: "b", Target: members[2]},
		})
		o, _ := d.operator("operator")
		result, err := o.AwaitSwitchover(t.Context(), "1", nil)
		require.NoError(t, err)
		require.Equal(t, leader, result.Leader)
		require.Equal(t, phase == record.SwitchoverDone, result.Done())
		require.Equal(t, phase == record.SwitchoverFailed, result.RolledBack())
	}
}

func TestDemoteCluster(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		prepare func(d *fakeCluster)
		refused string // "" if the request must be stored
	}{
		"healthy":             {prepare: func(*fakeCluster) {}},
		"a member is offline": {prepare: func(d *fakeCluster) { d.Put(map[string]any{d.keys.Member("c"): nil}) }, refused: "c is offline"},
		"there is no leader":  {prepare: func(d *fakeCluster) { d.Put(map[string]any{d.keys.Leader(): nil}) }, refused: "there is no leader"},
		"maintenance":         {prepare: func(d *fakeCluster) { d.Put(map[string]any{d.keys.Maintenance(): "enable"}) }, refused: "maintenance mode is on"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newFakeCluster(t)
			c.prepare(d)
			o, _ := d.operator("operator")
			err := o.DemoteCluster(t.Context(), admin.DemotionRequest{By: "me"})
			if c.refused != "" {
				require.ErrorIs(t, err, admin.ErrRefused)
				require.ErrorContains(t, err, c.refused)
				require.False(t, d.Records().Demotion.Exists())
				return
			}
			require.NoError(t, err)
			request := d.Records().Demotion.Value
			require.True(t, request.Asked())
			request.Refused = "no server of the other cluster answers" // as written by the leader
			d.Put(map[string]any{d.keys.Demotion(): request})
			err = o.AwaitDemotion(t.Context())
			require.ErrorIs(t, err, admin.ErrRefused)
			require.ErrorContains(t, err, request.Refused)
			d.makeStandby()
			require.NoError(t, o.AwaitDemotion(t.Context()))
			require.NoError(t, o.DemoteCluster(t.Context(), admin.DemotionRequest{By: "me"}), "a second call must have no effect")
		})
	}
}
