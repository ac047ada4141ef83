package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
)

// elect removes the leader and starts election 9, in which only b has voted.
func (s *fakeCluster) elect() {
	members := []quorum.Member{{Node: "a", Incarnation: "1"}, {Node: "b", Incarnation: "1"}, {Node: "c", Incarnation: "1"}}
	s.Put(map[string]any{s.keys.Leader(): nil})
	s.Put(map[string]any{
		s.keys.FailoverState(): stored.FailoverState{
			Format: 1, ID: 9, Nonce: "nine", Phase: stored.PhaseFencing, Electorate: members, Cause: "no-leader", Reason: "there is no leader",
			QuorumRevision: uint64(s.Records().Quorum.Revision),
		},
		s.keys.Vote(9, "b"): stored.Vote{
			Format: 1, ID: 9, Nonce: "nine", Member: members[1], Position: pg.Position{Timeline: 4, LSN: 0x5FFF000}, HasPosition: true, MayWin: true,
		},
	})
}

func TestFailover(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)

	t.Run("cluster has a leader", func(t *testing.T) {
		t.Parallel()
		got := newFakeCluster(t, server, "leads").run(t.Context(), "failover", "--yes")
		require.Equal(t, 1, got.code)
		require.Contains(t, got.err, "--depose")
	})
	t.Run("data loss  not allowed", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "notpermitted")
		s.elect()
		got := s.run(t.Context(), "failover", "--yes", "--timeout", "300ms", "-o", "json")
		require.Equal(t, 1, got.code, got.err)
		require.Contains(t, got.err, `cluster notpermitted, election 9 (last primary a; commits waited for 1 of b, c)`)
		require.Contains(t, got.err, `
  a          no vote; last known position 0/6000000 on timeline 4
  b          voted at 0/5FFF000 on timeline 4: chosen
  c          no vote; last known position 0/5000000 on timeline 4
  candidate  b at 0/5FFF000 on timeline 4, with 1 of 2 required votes
  data loss  4096 B of WAL up to 0/6000000 on timeline 4, the last known position of a, plus anything it wrote later
  archive    could not be checked (this host is not a database server of the cluster); it may have commits that b lacks. To avoid its timelines, the new primary skips 16 timeline IDs
  down       you confirm that these nodes are down and will stay down: a, c
`)
		require.Contains(t, got.out, `"outcome": "refused"`)
		require.Contains(t, got.out, `"archive": "unchecked"`)
		require.Equal(t, stored.PhaseFencing, s.Records().Failover.Value.Phase, "nothing was decided")
	})
	t.Run("data loss  allowed", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "permitted")
		s.elect()
		got := s.run(t.Context(), "failover", "--yes", "--timeout", "300ms", "--allow-data-loss", "--candidate", "b")
		require.Equal(t, 4, got.code, "no agent is running to take over: %s", got.err)
		won := s.Records().Failover.Value
		require.Equal(t, stored.PhaseWon, won.Phase)
		require.Equal(t, "b.1", won.Winner.String())
		require.Equal(t, uint64(4096), won.Loss.Bytes)
		require.Equal(t, "a.1", won.Loss.Of.String())
		require.Len(t, won.Loss.Missing, 2)
		require.Contains(t, won.Report.By, "jo@")
		require.Equal(t, pg.Timeline(4+16), s.Records().Timeline.Value, "the archive could not be checked")
	})
	t.Run("a node takes over", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "takesover")
		s.elect()
		got := s.runAndReact(t.Context(), "election 9 is in progress", s.HandOver, "failover", "--yes")
		require.Equal(t, 0, got.code, got.err)
		require.Equal(t, "done: b is the primary (timeline 5)\n", got.out)
	})
	t.Run("the nodes win the election that the command opened", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "opened")
		s.Put(map[string]any{s.keys.Leader(): nil})
		got := s.runAndReact(t.Context(), "election 9 is in progress", s.HandOver, "failover", "--yes", "-o", "json")
		require.Equal(t, 0, got.code, got.err)
		require.Contains(t, got.out, `"election": 9`)
	})
	t.Run("a failover that was not forced reports no archive", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "unforced")
		s.elect()
		got := s.runAndReact(t.Context(), "election 9 is in progress", s.HandOver, "failover", "--yes", "-o", "json")
		require.Equal(t, 0, got.code, got.err)
		require.NotContains(t, got.out, `"archive"`)
	})
	t.Run("the promotion does not finish", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "unpromoted")
		s.elect()
		unpromoted := func() { s.HandOverWith(stored.Term{ID: 9, Primary: "b", Timeline: 5, Parent: 4}) }
		got := s.runAndReact(t.Context(), "election 9 is in progress", unpromoted, "failover", "--yes", "--timeout", "3s")
		require.Equal(t, 4, got.code, got.err)
		require.Contains(t, got.err, "b is the leader, but its promotion has not finished")
	})
	t.Run("no recorded data is left", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "noneleft")
		s.Put(map[string]any{s.keys.Leader(): nil})
		for name, lsn := range map[string]uint64{"a": 0x5000000, "b": 0x5001000, "c": 0x4000000} {
			s.Put(map[string]any{s.keys.Member(name): stored.Member{
				Format: 1, Role: "replica", State: "running", Incarnation: "2", Timeline: 4, XlogLSN: lsn, Pledge: 8,
			}})
		}
		got := s.run(t.Context(), "failover", "--yes", "--timeout", "300ms")
		require.Equal(t, 1, got.code, got.err)
		require.Contains(t, got.err, `
  a          is running with data that is not in the quorum record, at 0/5000000 on timeline 4
  c          is running with data that is not in the quorum record, at 0/4000000 on timeline 4
  candidate  b at 0/5001000 on timeline 4; it has no valid vote, and its data will replace the recorded data
  data loss  16 MB of WAL up to 0/6000000 on timeline 4, the last known position of a
`)
		require.Equal(t, "a.1", s.Records().Quorum.Value.Primary.String(), "nothing was decided")

		got = s.run(t.Context(), "failover", "--yes", "--timeout", "300ms", "--allow-data-loss", "--to", "c")
		require.Equal(t, 4, got.code, "no agent is running to take over: %s", got.err)
		now := s.Records()
		require.Equal(t, quorum.Config{Mode: quorum.ModeQuorum, Primary: quorum.Member{Node: "c", Incarnation: "2"}, AwaitReplica: true}, now.Quorum.Value.Config)
		require.EqualValues(t, 13, now.Quorum.Value.Version)
		term, ok := now.History.Value.Find(9)
		require.True(t, ok)
		require.Equal(t, stored.CauseOperator, term.Cause)
		require.Equal(t, uint64(0x2000000), term.Loss.Bytes)
	})
	t.Run("no election is open, and nobody votes", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "nobodyvotes")
		s.Put(map[string]any{s.keys.Leader(): nil})
		got := s.run(t.Context(), "failover", "--yes", "--timeout", "300ms", "--allow-data-loss")
		require.Equal(t, 1, got.code, got.err)
		require.Contains(t, got.err, "no node can be promoted: no voter has a data directory with a valid WAL position")
		opened := s.Records().Failover.Value
		require.Equal(t, stored.PhaseFencing, opened.Phase)
		require.Equal(t, "operator", opened.Cause)
	})
}
