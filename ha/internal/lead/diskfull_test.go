package lead_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/pg"
)

func TestFullDiskPreventsSwitchover(t *testing.T) {
	t.Parallel()
	crash := func(v *lead.View) { v.Server = pg.Status{Process: pg.ProcessCrashed, Health: pg.HealthDead} } // which frees some space
	unsaved := func(v *lead.View) { v.StoreErr, v.Unsaved = "no space left on device", true }
	for name, tc := range map[string]struct {
		after   time.Duration
		fault   func(*lead.View)
		resigns bool
	}{
		"the checkpoint crashes":         {time.Second, crash, true},
		"a crash long afterward":         {time.Minute, crash, false},
		"no member has space":            {time.Second, func(v *lead.View) { crash(v); v.SuccessorWithSpace = "" }, false},
		"no election is possible":        {time.Second, func(v *lead.View) { crash(v); v.OthersCanElect = false }, false},
		"maintenance mode":               {time.Second, func(v *lead.View) { crash(v); v.Maintenance = true }, false},
		"the handover is unresolved":     {time.Second, func(v *lead.View) { crash(v); v.PromisedNext = true }, false},
		"the state is briefly unsaved":   {time.Second, unsaved, false},
		"the state stays unsaved":        {time.Minute, unsaved, true},
		"a switchover is still possible": {time.Minute, func(*lead.View) {}, false},
	} {
		n := serving()
		v := n.view
		v.Server.DiskFull, v.SuccessorWithSpace, v.OthersCanElect = "full", "b", true
		require.Equal(t, lead.Serve, n.state.Step(v, checked).Action, name)
		v.Now = v.Now.Add(tc.after)
		tc.fault(&v)
		plan := n.state.Step(v, checked)
		require.Equal(t, tc.resigns, plan.Action == lead.Resign, name)
		require.Equal(t, tc.resigns, plan.Abstain, name)
	}
}

func TestExhaustedDiskSwitchesOverSooner(t *testing.T) {
	t.Parallel()
	const step = 250 * time.Millisecond
	for name, tc := range map[string]struct {
		noSpace   func(step int) bool
		failovers int
		after     time.Duration
	}{
		"nothing is released":          {noSpace: func(int) bool { return true }, after: 5 * step},
		"little space is left":         {noSpace: func(int) bool { return false }, after: 5 * time.Second},
		"failing queries release some": {noSpace: func(step int) bool { return step%3 > 0 }, after: 5 * time.Second},
		"the leader backs off":         {noSpace: func(int) bool { return true }, failovers: 5, after: 5 * time.Second},
	} {
		n := serving()
		v := n.view
		n.state.Began = v.Now
		v.Server.DiskFull, v.SwitchoverTarget, v.HasSuccessor, v.RecentFailovers = "full", "b", true, tc.failovers
		for i := range int(tc.after/step) + 1 {
			v.Server.NoSpace = tc.noSpace(i)
			due := time.Duration(i)*step == tc.after
			require.Equal(t, due, n.state.Step(v, checked).Action == lead.RequestSwitchover, "%s, step %d", name, i)
			v.Now = v.Now.Add(step)
		}
	}
}
