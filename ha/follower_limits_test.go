package ha

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

func TestRestartObstacle(t *testing.T) {
	t.Parallel()
	b, c := quorum.Member{Node: "b", Incarnation: "1"}, quorum.Member{Node: "c", Incarnation: "1"}
	onlyMember := func(mode quorum.Mode, noSync bool) func(*Records) {
		return func(r *Records) {
			r.Quorum.Value.Mode = mode
			r.Quorum.Value.Members = []quorum.Member{b}
			r.Members = []stored.Host{{Name: "c", Rec: record.Rec[stored.Member]{Value: stored.Member{NoSync: noSync}}}}
		}
	}
	switchover := func(due time.Time) func(*Records) {
		return func(r *Records) {
			r.SwitchoverState.Value = record.SwitchoverScheduled
			r.Switchover.Value.Due = due
		}
	}
	for name, test := range map[string]struct {
		change     func(*Records)
		mayRestart bool
	}{
		"c streams":                  {func(*Records) {}, true},
		"commits need both":          {func(r *Records) { r.Quorum.Value.K = 2 }, false},
		"c has released its lock":    {func(r *Records) { r.QuorumMembers = []quorum.Member{b} }, false},
		"c is catching up":           {func(r *Records) { r.Status.Value.Nodes["c"] = stored.NodeStatus{Stream: "catchup"} }, false},
		"status of an earlier term":  {func(r *Records) { r.Failover.Value.ID++ }, false},
		"c is not a member":          {onlyMember(quorum.ModeQuorum, false), false},
		"c is the spare":             {onlyMember(quorum.ModeSync, false), true},
		"c may not be synchronous":   {onlyMember(quorum.ModeSync, true), false},
		"commits wait for no one":    {func(r *Records) { *r = Records{} }, true},
		"maintenance":                {func(r *Records) { r.Maintenance.Mode.Value = record.MaintenanceOn }, false},
		"switchover":                 {switchover(time.Time{}), false},
		"switchover at a later time": {switchover(time.Unix(1, 0)), true},
	} {
		records := Records{QuorumMembers: []quorum.Member{b, c}}
		records.Quorum.Value.Config = quorum.Config{Mode: quorum.ModeQuorum, K: 1, Members: []quorum.Member{b, c}}
		records.Status.Value.Nodes = map[string]stored.NodeStatus{"b": {Stream: stateStreaming}, "c": {Stream: stateStreaming}}
		test.change(&records)
		f := follower{env: &env{cfg: NodeConfig{Name: "b"}}}
		require.Equal(t, test.mayRestart, f.restartObstacle(records) == "", name)
	}
}
