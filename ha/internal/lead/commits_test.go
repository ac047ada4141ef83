package lead_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/pg"
)

func TestObstaclesToCommits(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change  func(*lead.View)
		blocked bool
	}{
		"none":                 {func(*lead.View) {}, false},
		"closed client access": {func(v *lead.View) { v.Server.GateOpen = false }, true},
		"wraparound":           {func(v *lead.View) { v.Server.WritesRefused = "no transaction IDs" }, true},
		"a freeze in maintenance mode": {func(v *lead.View) {
			v.Maintenance = true
			v.Server.Health = pg.HealthUnknown
			v.Server.Role = pg.RoleUnknown
		}, true},
	} {
		n := serving()
		tc.change(&n.view)
		n.state.Step(n.view, checked)
		_, obstacle := n.state.Commits(n.view)
		require.Equal(t, tc.blocked, obstacle != "", "%s: %s", name, obstacle)
	}
}
