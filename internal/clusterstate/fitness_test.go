package clusterstate_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// checkedCluster returns a cluster whose nodes have all passed their checks.
func checkedCluster(names string) clusterstate.Reading {
	var replicas []stored.Host
	for node := range strings.SplitSeq(names, "") {
		replicas = append(replicas, host(node, stored.Member{State: "streaming", Incarnation: "1"}))
	}
	r := clusterstate.Reading{Cluster: clusterWithLeader(len(replicas)/2, replicas...)}
	for i := range r.Members {
		r.Members[i].Value.Fitness = &stored.Fitness{Recent: true, Parameters: map[string]string{"timezone": "1a"}}
	}
	return r
}

func TestHealthNeedsEvidence(t *testing.T) {
	t.Parallel()
	const degraded = "unfit standbys"
	for name, c := range map[string]struct {
		change         func(a, b, c *stored.Member)
		healthy, unfit bool // unfit concerns b
		codes          string
	}{
		"sound":                {func(_, _, _ *stored.Member) {}, true, false, ""},
		"no sessions":          {func(_, b, _ *stored.Member) { b.NoSessions = true }, false, true, degraded},
		"full disk":            {func(_, b, _ *stored.Member) { b.NoRoom = true }, false, true, degraded},
		"configuration":        {func(_, b, _ *stored.Member) { b.Fitness.ConfigProblem = "why" }, false, true, degraded},
		"database":             {func(_, b, _ *stored.Member) { b.Fitness.DatabaseProblem = "why" }, false, true, degraded},
		"collation":            {func(_, b, _ *stored.Member) { b.Fitness.CollationProblem = "why" }, false, true, degraded},
		"weak commits":         {func(a, _, _ *stored.Member) { a.Fitness.WeakCommits = []string{"role x"} }, true, false, "synchronous_commit"},
		"cannot be followed":   {func(_, _, c *stored.Member) { c.CannotFollow = []string{"b"} }, false, true, degraded},
		"earlier release":      {func(_, b, c *stored.Member) { b.Fitness, c.CannotFollow = nil, []string{"b"} }, true, false, ""},
		"no recent check":      {func(_, b, _ *stored.Member) { b.Fitness.Recent = false }, false, false, degraded},
		"stale record":         {func(a, _, _ *stored.Member) { a.StaleRecords = []string{"b"} }, false, false, degraded},
		"primary's files":      {func(a, _, _ *stored.Member) { a.Fitness.ConfigProblem = "why" }, false, false, "unfit"},
		"primary's database":   {func(a, _, _ *stored.Member) { a.Fitness.DatabaseProblem = "why" }, false, false, "unfit"},
		"broken everywhere":    {func(a, b, _ *stored.Member) { a.Fitness.Unopened, b.Fitness.Unopened = []string{"x"}, []string{"x"} }, true, false, "unfit"},
		"blocked commit":       {func(a, _, _ *stored.Member) { a.CommitBlocked = true }, false, false, "no_writes"},
		"different parameter":  {func(_, b, _ *stored.Member) { b.Fitness.Parameters["timezone"] = "2b" }, true, false, "config_differs"},
		"additional parameter": {func(_, b, _ *stored.Member) { b.Fitness.Parameters["work_mem"] = "2b" }, true, false, "config_differs"},
		"overridden parameter": {func(_, b, _ *stored.Member) { b.Fitness.Parameters["timezone"] = "" }, true, false, ""},
	} {
		r := checkedCluster("bc")
		c.change(&r.Members[0].Value, &r.Members[1].Value, &r.Members[2].Value)
		var codes []string
		for _, warning := range r.Health().Warnings {
			codes = append(codes, warning.Code)
		}
		require.Equal(t, c.codes, strings.Join(codes, " "), name)
		require.Equal(t, c.healthy, r.Health().Healthy, name)
		r.Leader, r.Members = stored.Lock{}, r.Members[1:]
		require.Equal(t, c.unfit, clusterstate.Unfit(r.Cluster, "b") != "", name)
	}
}

func TestAbandonedRecordsAreNoEvidence(t *testing.T) {
	t.Parallel()
	r := checkedCluster("bc")
	r.Abandoned = true
	require.Equal(t, clusterstate.Unreported, r.Judge().Code)
	require.False(t, r.Health().Healthy)
}

func TestIsolatedReplicaDoesNotDiscreditTheOthers(t *testing.T) {
	t.Parallel()
	r := checkedCluster("bcde")
	r.Members[1].Value.CannotFollow = []string{"c", "d", "e"}
	require.NotEmpty(t, clusterstate.Unfit(r.Cluster, "b"))
	require.Equal(t, 1, r.Health().Tolerated)
}

func TestSwitchoverPrefersFitTarget(t *testing.T) {
	t.Parallel()
	r := checkedCluster("bc")
	r.Members[1].Value.Priority, r.Members[1].Value.Fitness.ConfigProblem = 9, "why"
	var primary pg.Status
	for _, m := range r.Quorum.Value.Members {
		primary.Senders = append(primary.Senders, pg.Walsender{Name: m.String(), State: "streaming"})
	}
	for destination, want := range map[string]string{"": "c", "b": "b"} {
		target, _ := switchover.Choose(clusterstate.Candidates(r.Cluster, primary), destination)
		require.Equal(t, want, target.Node)
	}
}

func TestReplicaWithoutAccessToTheArchive(t *testing.T) {
	t.Parallel()
	lacksAccess := func(m *stored.Member) {
		m.Warnings = []string{"why"}
		m.WarningCodes = []string{"archive"}
	}
	for name, c := range map[string]struct {
		change func(primary, replica *stored.Member)
		unfit  bool
	}{
		"alone":            {func(_, _ *stored.Member) {}, true},
		"like the primary": {func(a, _ *stored.Member) { lacksAccess(a) }, false},
		"archiving fails":  {func(a, _ *stored.Member) { a.ArchiveProblem = "why" }, false},
		"it is a witness":  {func(_, b *stored.Member) { b.Witness = true }, false},
		"another warning":  {func(_, b *stored.Member) { b.WarningCodes[0] = "certificate" }, false},
	} {
		r := checkedCluster("bc")
		lacksAccess(&r.Members[1].Value)
		c.change(&r.Members[0].Value, &r.Members[1].Value)
		require.Equal(t, c.unfit, clusterstate.Unfit(r.Cluster, "b") != "", name)
	}
}
