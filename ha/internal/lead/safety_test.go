package lead_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/pg"
)

// TestUnfinishedPromotionStaysClosed covers a store outage before the segment switch.
func TestUnfinishedPromotionStaysClosed(t *testing.T) {
	t.Parallel()
	for _, promoted := range []bool{false, true} {
		n := serving()
		n.state.Promoted = promoted
		n.view.StoreErr = "timeout"
		n.view.Server.GateOpen = false
		require.Equal(t, promoted, n.state.Step(n.view, nil).Action == lead.OpenToClients)
	}
}

func TestBarrierFollowsTheSegmentSwitch(t *testing.T) {
	t.Parallel()
	n := serving()
	v := n.view
	v.Server.GateOpen = false
	v.Switched = false
	require.Equal(t, lead.RecordSwitch, n.state.Step(v, nil).Action)
	v.Switched = true
	v.Server.Flushed = 0x1000000
	require.Equal(t, lead.Await, n.state.Step(v, nil).Action, "a position in the old segment may refer to other WAL")
	v.Server.Senders[0].Flush = v.Server.Flushed
	require.Equal(t, lead.OpenToClients, n.state.Step(v, nil).Action)
}

func TestFutileFailoverExcusesOnlySessions(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		futile  bool
		failure error
		resigns bool
	}{
		"the replicas have no sessions either": {true, pg.ErrNoSessions, false},
		"a replica would do better":            {false, pg.ErrNoSessions, true},
		"the disk has failed as well":          {true, errors.New("input/output error"), true},
	} {
		n := serving()
		v := n.view
		v.Futile = tc.futile
		require.Equal(t, lead.TryWrite, n.state.Step(v, nil).Action, name)
		v.Now = v.Now.Add(v.Timing.TTL)
		require.Equal(t, tc.resigns, n.state.Step(v, lead.Done{lead.TryWrite: tc.failure}).Action == lead.Resign, name)
	}
}

// TestServesUnobserved verifies the evidence on which a primary without a status may extend its write
// lease.
func TestServesUnobserved(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		failure error // of the self-check
		change  func(*lead.View)
		want    bool
	}{
		"the self-check has passed": {nil, func(*lead.View) {}, true},
		"the self-check has failed": {errors.New("timeout"), func(*lead.View) {}, false},
		"the self-check is too old": {nil, func(v *lead.View) { v.Now = v.Now.Add(v.Timing.TTL) }, false},
		"the server has restarted":  {nil, func(v *lead.View) { v.Server.Generation++ }, false},
		"client access is closed":   {nil, func(v *lead.View) { v.Server.GateOpen = false }, false},
	} {
		n := serving()
		n.step()
		v := &n.view
		v.Now = v.Now.Add(2 * time.Second)
		v.Server.Health = pg.HealthUnknown
		v.Server.Role = pg.RoleUnknown
		n.failures[lead.TryWrite] = tc.failure
		n.step()
		tc.change(v)
		require.Equal(t, tc.want, n.state.ServesUnobserved(v.Server, v.Now, v.Timing), name)
	}
}
