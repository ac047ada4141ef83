package replace

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestMayResumePrimary(t *testing.T) {
	t.Parallel()
	self, other := quorum.Member{Node: "a", Incarnation: "1"}, quorum.Member{Node: "b", Incarnation: "2"}
	failed := func(now *stored.Cluster) {
		now.Generation.Value, now.Maintenance.Mode.Value = stored.Generation{}, record.MaintenanceOn
	}
	for name, c := range map[string]struct {
		change        func(*stored.Cluster)
		stopped, want bool
	}{
		"upgraded":                {func(*stored.Cluster) {}, false, true},
		"a later term":            {func(now *stored.Cluster) { now.Failover.Value.ID++ }, true, false},
		"another primary":         {func(now *stored.Cluster) { now.Quorum.Value.Primary = other }, true, false},
		"another system":          {func(now *stored.Cluster) { now.Initialize.Value = "8" }, true, false},
		"restored":                {func(now *stored.Cluster) { now.Generation.Value.Cause = record.GenerationRestored }, true, false},
		"a failed upgrade":        {failed, true, true},
		"a failed online upgrade": {func(now *stored.Cluster) { now.Generation.Value, now.ReplacementLock.Holder = stored.Generation{}, "a" }, true, true},
		"the lock has expired":    {func(now *stored.Cluster) { now.Generation.Value = stored.Generation{} }, true, false},
		"restored online": {func(now *stored.Cluster) {
			now.Generation.Value.Cause, now.ReplacementLock.Holder = record.GenerationRestored, "a"
		}, true, false},
		"maintenance without an upgrade": {failed, false, false},
	} {
		var now stored.Cluster
		now.Initialize.Value, now.Quorum.Value.Primary = "7", self
		now.Failover.Value = stored.FailoverState{ID: 5, Phase: stored.PhaseTaken}
		now.Generation.Value = stored.Generation{Number: 1, Cause: record.GenerationUpgraded, Term: 5}
		c.change(&now)
		require.Equal(t, c.want, mayResumePrimary(now, self, pg.OnDisk{SystemID: "7"}, c.stopped), name)
	}
}
