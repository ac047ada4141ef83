package lead_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/pg"
)

// TestBlockedLeaderResigns repeats one view, as if the plan's action kept failing, and checks when
// the leader gives up.
func TestBlockedLeaderResigns(t *testing.T) {
	t.Parallel()
	const never = 60
	closed := func(v *lead.View) { v.Server.GateOpen = false }
	unsaved := func(v *lead.View) { v.StoreErr, v.Unsaved = "read-only file system", true }
	crashed := func(v *lead.View) {
		v.Server.Process, v.Server.Health, v.Server.Role, v.Server.GateOpen = pg.ProcessCrashed, pg.HealthDead, pg.RoleUnknown, false
	}
	for name, tc := range map[string]struct {
		faults  []func(*lead.View)
		seconds int
	}{
		"client access cannot be opened":     {[]func(*lead.View){closed}, 10},
		"the switch point is never recorded": {[]func(*lead.View){closed, func(v *lead.View) { v.Switched = false }}, 10},
		"the quorum cannot be rewritten":     {[]func(*lead.View){crashed, func(v *lead.View) { v.Settled = false }}, 10},
		"the quorum cannot be saved":         {[]func(*lead.View){closed, unsaved, func(v *lead.View) { v.Saved = false }}, 10},
		"the disk is read-only":              {[]func(*lead.View){crashed, unsaved}, lead.MaxStarts},
		"only the state cannot be saved":     {[]func(*lead.View){unsaved}, never},
		"the members are late":               {[]func(*lead.View){closed, func(v *lead.View) { v.Server.Senders = nil }}, never},
		"maintenance mode":                   {[]func(*lead.View){crashed, func(v *lead.View) { v.Maintenance = true }}, never},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := serving()
			v := &n.view
			require.Equal(t, lead.Serve, n.state.Step(*v, checked).Action)
			for _, fault := range tc.faults {
				fault(v)
			}
			seconds := 0
			for ; seconds < never && n.state.Step(*v, checked).Action != lead.Resign; seconds++ {
				v.Now = v.Now.Add(time.Second)
			}
			require.Equal(t, tc.seconds, seconds)
		})
	}
}
