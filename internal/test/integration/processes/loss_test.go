package processes_test

import (
	"encoding/json"
	"os/exec"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
)

// TestFailoverWithDataLoss permanently removes the primary and one replica of a three-node cluster.
// The last node becomes the leader once an operator accepts the possible data loss, and writes
// resume when a replacement node has joined.
func TestFailoverWithDataLoss(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	c.stopWriters() // b then has all commits, although pghad cannot know that
	var lsn []string
	var err error
	lsn, err = c.Query(c.waitCtx(), "a", "SELECT pg_current_wal_flush_lsn()")
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		there, err := c.Query(c.waitCtx(), "b", "SELECT pg_last_wal_receive_lsn() >= '"+lsn[0]+"'")
		return err == nil && there[0] == "t"
	}, waitTimeout, ttl/50)
	require.NoError(t, c.KillNode("a"))
	require.NoError(t, c.KillNode("c"))
	c.awaitRecords("the vote of b", func(r stored.Cluster) bool {
		return !r.Leader.Held() && r.Failover.Value.Open() && len(r.ValidVotes()) == 1
	})
	why, err := c.Command(c.waitCtx(), "why")
	require.NoError(t, err)
	require.Contains(t, why, "1 of 2 required votes")
	require.Contains(t, why, "a is offline")

	t.Log("without --allow-data-loss, the command reports the risk and changes nothing")
	_, err = c.Command(c.waitCtx(), "failover", "--yes", "--timeout", "2s")
	requireRefused(t, err)
	require.ErrorContains(t, err, "stay down: a, c")
	require.ErrorContains(t, err, "--allow-data-loss")

	out, err := c.Command(c.waitCtx(), "failover", "--yes", "--timeout", "10s", "--candidate", "b", "--allow-data-loss", "-o", "json")
	require.NoError(t, err)
	var outcome struct {
		Outcome string   `json:"outcome"`
		Leader  string   `json:"leader"`
		Lossy   bool     `json:"lossy"`
		Missing []string `json:"missing"`
	}
	require.NoError(t, json.Unmarshal([]byte(out), &outcome))
	require.Equal(t, "done", outcome.Outcome)
	require.Equal(t, "b", outcome.Leader)
	require.True(t, outcome.Lossy)
	require.ElementsMatch(t, []string{"a", "c"}, outcome.Missing)
	loss := c.requireForcedTerm("b")
	require.Equal(t, "a", loss.Of)
	require.ElementsMatch(t, []string{"a", "c"}, loss.Missing)

	t.Log("commits on b wait until a replacement node acknowledges them")
	c.startWriters()
	c.requireNoCommitsFor(ttl / 2)
	for _, name := range []string{"a", "c"} {
		require.NoError(t, c.ReplaceNode(name))
		require.NoError(t, c.StartNode(name))
	}
	c.awaitHealthy("b")
	c.check("b")
}

// requireRefused asserts that a pghad command exited with status 1, which means that it was refused.
func requireRefused(t *testing.T, err error) {
	t.Helper()
	var exit *exec.ExitError
	require.ErrorAs(t, err, &exit)
	require.Equal(t, 1, exit.ExitCode(), err)
}

// requireForcedTerm asserts that `pghad history` shows a term in which an operator promoted the
// given node despite a possible data loss. It returns the recorded details of the loss.
func (c *cluster) requireForcedTerm(primary string) *clusterview.HistoryLoss {
	c.t.Helper()
	out, err := c.Command(c.waitCtx(), "history", "-o", "json")
	require.NoError(c.t, err)
	var history clusterview.History
	require.NoError(c.t, json.Unmarshal([]byte(out), &history))
	at := slices.IndexFunc(history.Terms, func(term clusterview.HistoryTerm) bool {
		return term.Cause == string(stored.CauseOperator) && term.Primary == primary
	})
	require.GreaterOrEqual(c.t, at, 0, out)
	require.NotNil(c.t, history.Terms[at].Loss, out)
	return history.Terms[at].Loss
}
