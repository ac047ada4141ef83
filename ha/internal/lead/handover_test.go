package lead_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/pg"
)

func TestOnlyProofEndsATermAtOnce(t *testing.T) {
	t.Parallel()
	unchanged := func(*lead.View) {}
	for name, tc := range map[string]struct {
		failure error
		change  func(*lead.View)
		resigns bool
	}{
		"proof":                      {lead.ErrStorageLost, unchanged, true},
		"a timeout":                  {context.DeadlineExceeded, unchanged, false},
		"no successor":               {lead.ErrStorageLost, func(v *lead.View) { v.HasSuccessor = false }, false},
		"maintenance mode":           {lead.ErrStorageLost, func(v *lead.View) { v.Maintenance = true }, false},
		"the backoff is over":        {lead.ErrStorageLost, func(v *lead.View) { v.RecentFailovers = 3 }, true},
		"one more recent failover":   {lead.ErrStorageLost, func(v *lead.View) { v.RecentFailovers = 4 }, false},
		"the store is not available": {lead.ErrStorageLost, func(v *lead.View) { v.StoreErr, v.Takeover = "timeout", lead.Takeover{} }, true},
	} {
		// The error can come from the self-check, or from the files of a stopped or silent server.
		for _, process := range []pg.Process{pg.ProcessRunning, pg.ProcessCrashed, pg.ProcessStarting} {
			n := serving()
			v := &n.view
			n.state.Began = v.Now
			v.HasSuccessor = true
			n.step()
			v.Now = v.Now.Add(10 * time.Second)
			tc.change(v)
			done := lead.Done{}
			switch process {
			case pg.ProcessRunning:
				done[lead.TryWrite] = tc.failure
			case pg.ProcessCrashed:
				v.Server = pg.Status{Process: process, Health: pg.HealthDead}
				v.DiskErr = tc.failure
			default:
				if v.StoreErr != "" {
					continue // The leader only waits for such a server.
				}
				v.Server = pg.Status{Process: process, Health: pg.HealthUnknown}
				done[lead.ReadFiles] = tc.failure
			}
			plan := n.state.Step(*v, done)
			require.Equal(t, tc.resigns, plan.Action == lead.Resign && plan.Abstain && plan.Why == tc.failure.Error(), "%s, %s: %s", name, process, plan)
		}
	}
}

func TestForeignShutdownIsFinished(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change   func(*lead.View)
		finishes bool
	}{
		"a signal":         {func(*lead.View) {}, true},
		"maintenance mode": {func(v *lead.View) { v.Maintenance = true }, false},
		"a switchover":     {func(v *lead.View) { v.Stopping = true }, false},
	} {
		n := serving()
		n.view.Server.Process = pg.ProcessStopping
		tc.change(&n.view)
		require.Equal(t, tc.finishes, n.state.Step(n.view, checked).Action == lead.FinishShutdown, name)
	}
}

func TestPrimaryOutlastsAStallOfAllHosts(t *testing.T) {
	t.Parallel()
	n := serving()
	n.view.AllHung = true
	failed := lead.Done{lead.TryWrite: context.DeadlineExceeded}
	n.step()
	for range 60 {
		n.view.Now = n.view.Now.Add(time.Second)
		require.NotEqual(t, lead.Resign, n.state.Step(n.view, failed).Action)
	}
	n.view.AllHung = false
	require.Equal(t, lead.Resign, n.state.Step(n.view, failed).Action)
}
