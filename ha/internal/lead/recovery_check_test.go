package lead_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/pg"
)

// TestRecoveryCheck verifies that a crashed primary restarts in place only if no standby can hold
// more WAL, with and without the store.
func TestRecoveryCheck(t *testing.T) {
	t.Parallel()
	at := func(timeline pg.Timeline, lsn pg.LSN) lead.WALEnd {
		return lead.WALEnd{Position: pg.Position{Timeline: timeline, LSN: lsn}}
	}
	check := func(primary lead.WALEnd, standbys ...lead.WALEnd) *lead.RecoveryCheck {
		return &lead.RecoveryCheck{Primary: primary, Standbys: standbys}
	}
	unknown := lead.WALEnd{Err: errors.New("timeout")}
	for name, tc := range map[string]struct {
		async, clean bool
		check        *lead.RecoveryCheck
		want         lead.Action
		written      pg.LSN
	}{
		"not checked yet":                    {want: lead.CheckRecovery},
		"commits wait for no standby":        {async: true, want: lead.StartPrimary},
		"clean shutdown":                     {clean: true, want: lead.StartPrimary},
		"standbys are level or behind":       {check: check(at(4, 200), at(4, 200), at(4, 100)), want: lead.StartPrimary},
		"standbys are ahead":                 {check: check(at(4, 200), at(4, 208), at(4, 300)), want: lead.Resign, written: 300},
		"one is ahead, one does not answer":  {check: check(at(4, 200), unknown, at(4, 208)), want: lead.Resign, written: 208},
		"one does not answer":                {check: check(at(4, 200), at(4, 200), unknown), want: lead.Resign},
		"one is on an older timeline":        {check: check(at(4, 200), at(4, 200), at(3, 900)), want: lead.Resign},
		"the primary's WAL is unreadable":    {check: check(unknown, at(4, 200)), want: lead.Resign},
		"the primary lost its last timeline": {check: check(at(3, 900), at(4, 200)), want: lead.Resign, written: 200},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, storeErr := range []string{"", "timeout"} {
				n := serving()
				n.view.Server = pg.Status{Process: pg.ProcessCrashed, Health: pg.HealthDead}
				n.view.StoreErr, n.view.Disk.Clean, n.view.Check = storeErr, tc.clean, tc.check
				if tc.async {
					n.view.Quorum.K = 0
				}
				plan := n.state.Step(n.view, nil)
				require.Equal(t, tc.want, plan.Action, plan)
				require.Equal(t, tc.written, plan.Written.LSN)
			}
		})
	}
}
