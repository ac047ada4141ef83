package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

func TestCheckState(t *testing.T) {
	t.Parallel()
	states := []string{waitLeader, waitNodes, waitHealthy}
	for _, c := range []struct {
		code    warn.Code
		healthy bool
		reached int // the number of states that hold
	}{
		{warn.NoWrites, false, 0},
		{warn.NodeDown, false, 1},
		{warn.NodeDown, true, 1}, // Five nodes are healthy without one, but the next must not be stopped yet.
		{warn.Unfit, false, 2},
		{warn.ConfigDiffers, true, 3},
	} {
		health := clusterstate.Health{Healthy: c.healthy, Warnings: []pg.Warning{c.code.Newf("text")}}
		for i, state := range states {
			require.Equal(t, i < c.reached, checkState(health, state) == nil, "%s: %+v", state, c)
		}
	}
}
