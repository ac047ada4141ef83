package stored_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// TestSeenByCountsOnlyStandbys verifies that positions reported by other replication clients are
// ignored.
func TestSeenByCountsOnlyStandbys(t *testing.T) {
	t.Parallel()
	var c stored.Cluster
	c.History.Value = stored.History{{ID: 1, Primary: "a", Timeline: 1}}
	c.Quorum.Value.Config = quorum.Config{
		Mode: quorum.ModeQuorum, K: 1, Primary: quorum.Member{Node: "a", Incarnation: "1"},
		Members: []quorum.Member{{Node: "b", Incarnation: "1"}, {Node: "c", Incarnation: "1"}},
	}
	c.Replics.Value.Seen = map[string]pg.Position{"a.1": {Timeline: 1, LSN: 900}, "c.1": {Timeline: 1, LSN: 80}}
	const flushed = 200
	require.Equal(t, c.Replics.Value.Seen, c.SeenBy(1, 0, nil), "an unresponsive server must not change anything")
	rebuilt := c
	rebuilt.Replics.Value.Seen = nil
	require.Equal(t, pg.LSN(150), rebuilt.SeenBy(1, flushed, []pg.Walsender{{Name: "b.1", Replay: 150}, {Name: "sales", Replay: 190}})["a.1"].LSN)
	for name, test := range map[string]struct {
		senders []pg.Walsender
		a, b, c pg.LSN
	}{
		"a standby":                          {[]pg.Walsender{{Name: "b.1", Replay: 150}}, 200, 150, 80},
		"a subscriber that was ahead":        {[]pg.Walsender{{Name: "b.1", Replay: 150}, {Name: "sales", Replay: 700}}, 200, 150, 80},
		"a receiver under a member's name":   {[]pg.Walsender{{Name: "b.1", Replay: 700}}, 200, 200, 80},
		"duplicate name":                     {[]pg.Walsender{{Name: "b.1", Replay: 150}, {Name: "b.1", Replay: 100}}, 200, 0, 80},
		"another incarnation":                {[]pg.Walsender{{Name: "b.2", Replay: 150}}, 200, 0, 80},
		"no position reported yet":           {[]pg.Walsender{{Name: "b.1"}}, 200, 0, 80},
		"a member reports an older position": {[]pg.Walsender{{Name: "c.1", Replay: 60}}, 200, 0, 80},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			want := map[string]pg.Position{}
			for member, lsn := range map[string]pg.LSN{"a.1": test.a, "b.1": test.b, "c.1": test.c} {
				if lsn != 0 {
					want[member] = pg.Position{Timeline: 1, LSN: lsn}
				}
			}
			require.Equal(t, want, c.SeenBy(1, flushed, test.senders))
		})
	}
}

// TestSeenByWithoutStandbys verifies that a primary is known to have reached its own timeline.
func TestSeenByWithoutStandbys(t *testing.T) {
	t.Parallel()
	var c stored.Cluster
	c.History.Value = stored.History{{ID: 1, Primary: "a", Timeline: 1}, {ID: 2, Primary: "a", Timeline: 2, Parent: 1, SwitchAt: 100}}
	c.Quorum.Value.Config = quorum.Config{Mode: quorum.ModeAsync, Primary: quorum.Member{Node: "a", Incarnation: "1"}}
	require.Equal(t, map[string]pg.Position{"a.1": {Timeline: 2, LSN: 100}}, c.SeenBy(2, 200, nil))
}
