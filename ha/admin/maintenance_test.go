package admin_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
)

// TestMaintenanceAfterSwitchover verifies that the members can follow the new primary before
// maintenance mode begins, and that one that never does cannot prevent it.
func TestMaintenanceAfterSwitchover(t *testing.T) {
	t.Parallel()
	for _, follows := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			d := newFakeCluster(t)
			o, _ := d.operator("o")
			d.HandOver()
			enabled := make(chan error)
			go func() { enabled <- o.EnableMaintenance(t.Context(), "") }()
			time.Sleep(time.Second)
			require.False(t, d.Records().Maintenance.On())

			following := stored.Member{Format: 1, Incarnation: "1", Pledge: 9, Upstream: "b"}
			former := following
			if !follows {
				former.Upstream = ""
			}
			d.Put(map[string]any{d.keys.Member("a"): former, d.keys.Member("c"): following})
			time.Sleep(time.Second)
			require.Equal(t, follows, d.Records().Maintenance.On())
			require.NoError(t, <-enabled)
			require.True(t, d.Records().Maintenance.On())
		})
	}
}
