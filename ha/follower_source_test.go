package ha

import (
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
)

// TestTargets verifies that a standby tests its connections only to other nodes whose servers are
// running.
func TestTargets(t *testing.T) {
	t.Parallel()
	f := &follower{env: &env{memory: &Memory{}, cfg: NodeConfig{Name: "a", Clock: clock.NewMock()}}}
	shows := observation{records: record.Cluster{Alive: []string{"a", "b", "c"}}}
	for _, name := range []string{"a", "b", "c", "d"} {
		member := record.Member{Format: 1, State: stateStreaming}
		member.SetAddress(name, 5432)
		shows.records.Members = append(shows.records.Members, record.Host{Name: name, Rec: record.Rec[record.Member]{Value: member}})
	}
	targets := f.targets(shows, followedTerm{Term: record.Term{Primary: "b"}})
	require.Len(t, targets, 2)
	require.Equal(t, "b", targets[0].Node)
	require.True(t, targets[0].Primary)
	require.Equal(t, "c", targets[1].Server.Host)
	require.False(t, targets[1].Primary)
}
