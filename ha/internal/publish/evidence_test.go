package publish

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// evidenceView returns a node's view of a cluster with the primary a and the replica b.
func evidenceView(name string) View {
	v := View{Name: name, Now: time.Unix(1000, 0), Timing: timing.Timing{}.Defaults()}
	v.Server = pg.Status{Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true}
	v.Records.Quorum.Value.Primary.Node = "a"
	for _, node := range []string{"a", "b"} {
		h := stored.Host{
			Name:  node,
			Value: stored.Member{Fitness: &stored.Fitness{Recent: true}, TTL: record.Duration(v.Timing.TTL)},
		}
		v.Records.Members = append(v.Records.Members, h)
	}
	return v
}

func TestFailureNeedsTwoChecks(t *testing.T) {
	t.Parallel()
	for other, node := range []string{"b", "a"} {
		var e Evidence
		v := evidenceView(node)
		check := func(found pg.Fitness) *stored.Fitness {
			e.Complete(v, found)
			return e.Record(v.Now)
		}
		broken := pg.Fitness{ConfigProblem: "typo", Unopened: map[string]string{"shop": "damaged"}}
		require.Equal(t, &stored.Fitness{Unopened: []string{"shop"}, CollationsMatch: true}, check(broken))
		second := check(broken)
		require.Equal(t, "typo", second.ConfigProblem)
		require.NotEmpty(t, second.DatabaseProblem)
		v.Records.Members[other].Value.Fitness.Unopened = []string{"shop"}
		require.Empty(t, check(broken).DatabaseProblem, "the other node cannot open it either")
		require.Equal(t, &stored.Fitness{Recent: true, CollationsMatch: true}, check(pg.Fitness{}))
		require.False(t, e.Record(v.Now.Add(evidenceLifetime)).Recent)
		v.Records.Members[other].Value.Fitness.TLS = true
		require.Equal(t, node == "b", check(pg.Fitness{}).ConfigProblem != "", "a replica needs TLS if the primary has it")
	}
}

func TestCheckSchedule(t *testing.T) {
	t.Parallel()
	var e Evidence
	v := evidenceView("a")
	dueAfter := func(d time.Duration) bool {
		v.Now = v.Now.Add(d)
		_, due := e.Begin(v)
		return due
	}
	require.True(t, dueAfter(0))
	e.Complete(v, pg.Fitness{})
	require.False(t, dueAfter(recheckInterval))
	require.True(t, dueAfter(checkInterval))
	e.Complete(v, pg.Fitness{ConfigProblem: "typo"})
	require.True(t, dueAfter(recheckInterval))
	v.Records.Members[1].Value.Fitness.Unopened = []string{"shop"}
	require.True(t, dueAfter(0), "a new suspect")
	require.False(t, dueAfter(0))
	v.Server.Generation++
	require.True(t, dueAfter(0), "a restart")
	v.Records.Failover.Value.Phase = stored.PhaseFencing
	require.False(t, dueAfter(time.Hour))
}

func TestStaleRecordsAndBlockedCommits(t *testing.T) {
	t.Parallel()
	var s State
	v := evidenceView("a")
	v.Server.WaitingCommit = 7
	require.Empty(t, s.staleRecords(v))
	require.False(t, s.commitBlocked(v))
	v.Now = v.Now.Add(time.Minute)
	require.Equal(t, []string{"b"}, s.staleRecords(v))
	require.True(t, s.commitBlocked(v))
	v.Records.Members[1].Revision++
	v.Server.WaitingCommit++
	require.Empty(t, s.staleRecords(v))
	require.False(t, s.commitBlocked(v), "a busy primary always has some waiting commit")

	v.Server.Senders = []pg.Walsender{{Replay: 100}}
	for i := range uint64(8) { // each client gives up after two seconds
		v.Now = v.Now.Add(time.Second)
		v.Server.WaitingCommit = 10 + i/2
		s.commitBlocked(v)
	}
	require.True(t, s.commitBlocked(v))
	v.Server.Senders[0].Replay++
	require.False(t, s.commitBlocked(v))
}

func TestCollationMismatchCountsOnlyIfTheLeaderHasNone(t *testing.T) {
	t.Parallel()
	var e Evidence
	v := evidenceView("b")
	isUnfit := func(leader *stored.Fitness, miscollated ...string) bool {
		v.Records.Members[0].Value.Fitness = leader
		e.Complete(v, pg.Fitness{Miscollated: miscollated})
		return e.Record(v.Now).CollationProblem != ""
	}
	matches := &stored.Fitness{Recent: true, CollationsMatch: true}
	require.False(t, isUnfit(nil, "shop"))
	require.True(t, isUnfit(matches, "shop"))
	require.True(t, isUnfit(nil, "shop"), "the leader has failed")
	require.False(t, isUnfit(&stored.Fitness{Recent: true}, "shop"), "the leader has a mismatch, or runs an earlier release")
	require.False(t, isUnfit(matches))
}
