package lead

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
)

func TestMayWaive(t *testing.T) {
	t.Parallel()
	healthy := Member{FastFailover: true, Available: true}
	node := func(name string) quorum.Member { return quorum.Member{Node: name, Incarnation: "1"} }
	for _, tt := range []struct {
		name    string
		mode    quorum.Mode
		k       int
		members []Member
		why     string
	}{
		{"three nodes", quorum.ModeQuorum, 1, []Member{healthy, healthy}, ""},
		{"five nodes", quorum.ModeQuorum, 2, []Member{healthy, healthy, healthy, healthy}, ""},
		{"five nodes, two down", quorum.ModeQuorum, 2, []Member{healthy, healthy, {}, {}}, "2 members have fast failover enabled, but an election needs 3"},
		{"five nodes, one down", quorum.ModeQuorum, 2, []Member{healthy, healthy, healthy, {}}, ""},
		{"two nodes", quorum.ModeQuorum, 1, []Member{healthy}, "1 replicas are available, but 2 are needed for a new primary to commit"},
		{"one of two does not stream", quorum.ModeQuorum, 1, []Member{healthy, {FastFailover: true}}, "1 replicas are available, but 2 are needed for a new primary to commit"},
		{"async mode", quorum.ModeAsync, 0, []Member{healthy, healthy}, "commits do not wait for any standby"},
		{"no member left", quorum.ModeQuorum, 0, nil, "commits do not wait for any standby"},
		{"member runs an older release", quorum.ModeQuorum, 1, []Member{healthy, {Available: true}}, "1 members have fast failover enabled, but an election needs 2"},
		{"no member may be promoted", quorum.ModeQuorum, 1, []Member{{FastFailover: true, Available: true, NoFailover: true}, {FastFailover: true, Available: true, NoFailover: true}}, "no member with fast failover enabled may be promoted"},
		{"a member suspects the leader", quorum.ModeQuorum, 1, []Member{healthy, {FastFailover: true, Available: true, Suspects: true}}, "a member suspects that the leader has failed"},
	} {
		recorded := quorum.Config{Mode: tt.mode, Primary: node("a"), K: tt.k}
		for n := range tt.members {
			recorded.Members = append(recorded.Members, node(string(rune('b'+n))))
		}
		require.NoError(t, recorded.Validate(), tt.name)
		require.Equal(t, tt.why, MayWaive(recorded, tt.members, 0), tt.name)
	}
	syncMode := quorum.Config{Mode: quorum.ModeSync, Primary: node("a"), K: 1, Members: []quorum.Member{node("b")}}
	require.Empty(t, MayWaive(syncMode, []Member{healthy}, 1), "the other replica can acknowledge the commits of b")
}
