package clusterstate_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// TestRebuildRequiresEnoughReports verifies that the reporting nodes must include a voter of every
// election and a copy of every commit. Let k be the number of standbys that acknowledge a commit.
// With k = 1 and two standbys, an election needs two votes and a commit has two copies. With k = 2,
// a single vote decides an election, so all three nodes must report to be certain of including that
// voter.
func TestRebuildRequiresEnoughReports(t *testing.T) {
	t.Parallel()
	d := []quorum.Member{{Node: "a", Incarnation: "1"}, {Node: "b", Incarnation: "1"}, {Node: "c", Incarnation: "1"}}
	for _, c := range []struct {
		k, reports int
		enough     bool
	}{{1, 1, false}, {1, 2, true}, {2, 1, false}, {2, 2, false}, {2, 3, true}, {0, 2, false}, {0, 3, true}} {
		kept := stored.Remembered{
			SystemID: "1", Term: 7, TermNonce: "t", History: stored.History{{ID: 7, Primary: "a", Timeline: 1}},
			Quorum: stored.Quorum{Version: 5, Nonce: "q", Config: quorum.Config{Mode: quorum.ModeQuorum, Primary: d[0], Members: d[1:], K: c.k}},
		}
		var now stored.Cluster
		for _, m := range d[:c.reports] {
			now.Members = append(now.Members, host(m.Node, stored.Member{Incarnation: m.Incarnation, Pledge: 7, Remembers: &kept}))
		}
		_, err := clusterstate.ProposeRebuild(now, nil)
		if c.enough {
			require.NoError(t, err, "%+v", c)
		} else {
			require.ErrorContains(t, err, "not enough nodes", "%+v", c)
		}
	}
}

// TestRecordsOfACopyAreIgnored publishes the records of a staging cluster that was copied in term 7.
// They have higher numbers, but its term 1008 began before production's committed position.
func TestRecordsOfACopyAreIgnored(t *testing.T) {
	t.Parallel()
	d := []quorum.Member{{Node: "a", Incarnation: "1"}, {Node: "b", Incarnation: "1"}}
	config := quorum.Config{Mode: quorum.ModeQuorum, Primary: d[0], Members: d[1:], K: 1}
	shared := stored.Term{ID: 7, Primary: "a", Timeline: 1}
	staging := stored.Remembered{
		SystemID: "1", Term: 1008, TermNonce: "s", Quorum: stored.Quorum{Version: 1005, Nonce: "s", Config: config},
		History: stored.History{shared, {ID: 1008, Primary: "a", Timeline: 2, Parent: 1, SwitchAt: 200}},
	}
	production := func(committed pg.LSN) (now stored.Cluster) {
		now.Failover.Value.ID, now.History.Value = 7, stored.History{shared}
		now.Quorum.Value = stored.Quorum{Version: 5, Nonce: "q", Config: config}
		now.Status.Value.Committed = stored.Committed{Term: 7, Position: pg.Position{Timeline: 1, LSN: committed}}
		for _, m := range d {
			now.Members = append(now.Members, host(m.Node, stored.Member{Incarnation: m.Incarnation, Pledge: 1008, Remembers: &staging}))
		}
		return now
	}

	restored := production(200) // the store may be a backup from before term 1008
	require.Equal(t, []string{"a", "b"}, clusterstate.NodesAheadOfStore(restored))
	_, err := clusterstate.ProposeRebuild(restored, nil)
	require.NoError(t, err)

	forked := production(300)
	require.Empty(t, clusterstate.NodesAheadOfStore(forked))
	_, err = clusterstate.ProposeRebuild(forked, nil)
	require.Error(t, err)
}
