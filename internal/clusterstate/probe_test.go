package clusterstate_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

// TestProbesCorrectTheVerdict verifies that probing the servers detects a failed primary, which
// stays in the records until its lease expires.
func TestProbesCorrectTheVerdict(t *testing.T) {
	t.Parallel()
	b := host("b", stored.Member{State: "streaming", Incarnation: "2"})
	c := host("c", stored.Member{State: "streaming", Incarnation: "3"})
	for name, tc := range map[string]struct {
		by, down string // the probing node, and the nodes that do not respond
		k        int
		want     string
		text     string
	}{
		"all servers respond":                       {"", "", 1, clusterstate.Accepting, "Accepting writes. Primary: a"},
		"primary is down":                           {"", "a", 1, clusterstate.Unreachable, "not reachable from this host"},
		"replica cannot reach the primary":          {"b", "a", 1, clusterstate.Unreachable, "not reachable from b"},
		"replica is down":                           {"", "b", 1, clusterstate.Accepting, "Accepting writes. Primary: a"},
		"command reaches no server":                 {"", "abc", 1, clusterstate.Accepting, "no PostgreSQL server is reachable from this host"},
		"primary reaches enough replicas":           {"a", "b", 1, clusterstate.Accepting, "Accepting writes. Primary: a"},
		"primary reaches no replica":                {"a", "bc", 1, clusterstate.Stalled, "Commits are probably blocked"},
		"primary reaches no replica and needs none": {"a", "bc", 0, clusterstate.Accepting, "Accepting writes"},
	} {
		r := clusterstate.Reading{Cluster: clusterWithLeader(tc.k, b, c)}
		for i, name := range []string{"a", "b", "c"} {
			r.Members[i].Value.SetAddress(name, 5432)
		}
		r.Probe(t.Context(), tc.by, func(_ context.Context, address string) error {
			if strings.Contains(tc.down, strings.TrimSuffix(address, ":5432")) {
				return errors.New("no response")
			}
			return nil
		})
		verdict := r.Judge()
		require.Equal(t, tc.want, verdict.Code, name)
		require.Contains(t, verdict.Text, tc.text, name)
	}
}
