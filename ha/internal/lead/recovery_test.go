package lead_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/switchover"
)

// TestSuccessor verifies that another node takes over only if the members have enough votes and
// little WAL to replay.
func TestSuccessor(t *testing.T) {
	t.Parallel()
	const mb = 1 << 20
	recorded := func(k int, members ...string) quorum.Config {
		c := quorum.Config{Mode: quorum.ModeQuorum, K: k, Primary: quorum.Member{Node: "a", Incarnation: "1"}}
		for _, name := range members {
			c.Members = append(c.Members, quorum.Member{Node: name, Incarnation: "1"})
		}
		return c
	}
	member := func(name string, change func(*switchover.Candidate)) switchover.Candidate {
		c := switchover.Candidate{Member: quorum.Member{Node: name, Incarnation: "1"}, Streams: true}
		if change != nil {
			change(&c)
		}
		return c
	}
	gone := func(c *switchover.Candidate) { c.Streams = false }
	for name, tc := range map[string]struct {
		recorded quorum.Config
		alone    bool
		members  []switchover.Candidate
		want     string
	}{
		"both members stream":                    {recorded(1, "b", "c"), false, []switchover.Candidate{member("b", nil), member("c", nil)}, "b"},
		"this node's vote is needed":             {recorded(1, "b", "c"), true, []switchover.Candidate{member("b", nil), member("c", gone)}, ""},
		"no member would be left to acknowledge": {recorded(1, "b"), false, []switchover.Candidate{member("b", nil)}, ""},
		"two nodes in relaxed mode":              {recorded(1, "b"), true, []switchover.Candidate{member("b", nil)}, "b"},
		"commits are on this node only":          {recorded(0, "b"), true, []switchover.Candidate{member("b", nil)}, ""},
		"member not consistent":                  {recorded(1, "b"), true, []switchover.Candidate{member("b", func(c *switchover.Candidate) { c.BelowFloor = true })}, ""},
		"member has nofailover":                  {recorded(1, "b"), true, []switchover.Candidate{member("b", func(c *switchover.Candidate) { c.NoFailover = true })}, ""},
		"one member only votes":                  {recorded(1, "b", "c"), true, []switchover.Candidate{member("b", func(c *switchover.Candidate) { c.NoFailover = true }), member("c", nil)}, "c"},
		"member has as much WAL to replay":       {recorded(1, "b"), true, []switchover.Candidate{member("b", func(c *switchover.Candidate) { c.ReplayLag = 900 * mb })}, ""},
		"member has less WAL to replay":          {recorded(1, "b"), true, []switchover.Candidate{member("b", func(c *switchover.Candidate) { c.ReplayLag = 90 * mb })}, "b"},
		"no members":                             {recorded(1), true, nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, tc.want, lead.Successor(tc.recorded, tc.alone, tc.members, 1000*mb))
		})
	}
}
