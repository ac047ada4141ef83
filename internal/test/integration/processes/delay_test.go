package processes_test

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
)

// delayedCluster is a cluster in which node c is a delayed replica.
type delayedCluster struct{ *cluster }

// startDelayed starts a delayedCluster. If nosync is true, c is kept out of the quorum.
func startDelayed(t *testing.T, nosync bool) delayedCluster {
	t.Helper()
	c := delayedCluster{start(t, "etcd", 3)}
	if nosync {
		c.configure("\npostgres:", "\ntags:\n  nosync: true\npostgres:")
		c.awaitRecords("a quorum without c", func(r stored.Cluster) bool { return len(r.Quorum.Value.Members) == 1 })
	}
	c.configure("shared_buffers: ", "recovery_min_apply_delay: 1h\n    shared_buffers: ")
	require.Eventually(t, c.isDelayed, waitTimeout, ttl/50)
	return c
}

// configure edits the configuration file of c and makes its agent reload it.
func (c delayedCluster) configure(from, to string) {
	c.t.Helper()
	path, err := c.ConfigFile("c")
	require.NoError(c.t, err)
	text, err := os.ReadFile(path)
	require.NoError(c.t, err)
	require.Contains(c.t, string(text), from)
	require.NoError(c.t, os.WriteFile(path, []byte(strings.Replace(string(text), from, to, 1)), 0o600))
	agent, err := c.Agent("c")
	require.NoError(c.t, err)
	require.NoError(c.t, syscall.Kill(agent, syscall.SIGHUP))
}

func (c delayedCluster) isDelayed() bool { return c.replayWaitsFor("RecoveryApplyDelay") }

func (c delayedCluster) replayWaitsFor(event string) bool {
	rows, err := c.Query(c.waitCtx(), "c", "SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup'")
	return err == nil && len(rows) == 1 && rows[0] == event
}

// lastReplayed returns the commit time of the last transaction that c has replayed.
func (c delayedCluster) lastReplayed() string {
	c.t.Helper()
	rows, err := c.Query(c.waitCtx(), "c", "SELECT pg_last_xact_replay_timestamp()")
	require.NoError(c.t, err)
	return rows[0]
}

// TestDelaySurvivesElection verifies that an election does not make a delayed replica replay
// further. Replay resumes only when the delay is removed.
func TestDelaySurvivesElection(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := startDelayed(t, true)
	before := c.lastReplayed()
	c.awaitWrites()
	require.NoError(t, c.KillNode("a"))
	c.awaitRecords("another primary", func(r stored.Cluster) bool { return r.Leader.Holder == "b" })
	require.NoError(t, c.StartNode("a"))
	c.awaitWrites()
	c.awaitUpstream("a", "b")
	require.True(t, c.isDelayed())
	require.Equal(t, before, c.lastReplayed())
	require.EventuallyWithT(t, func(t *assert.CollectT) { // c publishes its reason after its next step
		why, err := c.Command(c.waitCtx(), "why")
		require.NoError(t, err, why)
		require.Contains(t, why, "recovery_min_apply_delay")
	}, waitTimeout, ttl/50)

	c.configure("recovery_min_apply_delay: 1h", "recovery_min_apply_delay: 0")
	c.configure("nosync: true", "nosync: false")
	c.check(c.awaitHealthy("b"))
	c.requireNotCopied("c")
	c.requireNotRestarted("c")
}

// TestDelayYieldsToWaitingCommits verifies that a delayed replica does not block writes when it is
// the only replica left.
func TestDelayYieldsToWaitingCommits(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := startDelayed(t, false)
	require.NoError(t, c.KillNode("a"))
	require.Equal(t, "b", c.awaitLeader("a"))
	c.awaitUpstream("c", "b")
	c.awaitWrites()
	require.Eventually(t, c.isDelayed, waitTimeout, ttl/50, "the delay should take effect again")
	c.awaitWrites()
	c.configure("recovery_min_apply_delay: 1h", "recovery_min_apply_delay: 0")
	require.NoError(t, c.StartNode("a"))
	c.check(c.awaitHealthy("b"))
}

// TestLongQuerySurvivesBrokenStream covers a long reporting query that blocks replay on a replica,
// which also keeps the replica from reconnecting after its stream breaks. The query continues until
// commits depend on this replica. It is then canceled, without a restart.
func TestLongQuerySurvivesBrokenStream(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := delayedCluster{start(t, "etcd", 3)}
	c.configure("shared_buffers: ", "max_standby_streaming_delay: -1\n    max_standby_archive_delay: -1\n    shared_buffers: ")
	c.superuser("a", "CREATE TABLE report AS SELECT generate_series(1, 1000); GRANT SELECT ON report TO PUBLIC")
	require.Eventually(t, func() bool {
		rows, err := c.Query(c.waitCtx(), "c", "SELECT count(*) FROM report")
		return err == nil && rows[0] == "1000"
	}, waitTimeout, ttl/50)
	require.Eventually(t, func() bool {
		rows, err := c.Query(c.waitCtx(), "c", "SHOW max_standby_streaming_delay")
		return err == nil && rows[0] == "-1"
	}, waitTimeout, ttl/50)
	report := c.report()
	require.NoError(t, report())

	c.superuser("a", "DELETE FROM report")
	require.Eventually(t, func() bool {
		c.superuser("a", "VACUUM report")
		return c.replayWaitsFor("RecoveryConflictSnapshot")
	}, waitTimeout, ttl/5)
	c.superuser("a", "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE application_name LIKE 'c.%'")
	c.awaitRecords("a quorum without c", func(r stored.Cluster) bool { return len(r.Quorum.Value.Members) == 1 })
	require.Never(t, func() bool { return report() != nil }, 3*timing.ElectionTimeout, ttl/5, "the query was canceled")
	c.awaitWrites()
	why, err := c.Command(c.waitCtx(), "why")
	require.NoError(t, err, why)
	require.Contains(t, why, "max_standby_streaming_delay")

	require.NoError(t, c.KillNode("b"))
	c.awaitUpstream("c", "a")
	require.Error(t, report())
	c.awaitWrites()
	require.NoError(t, c.StartNode("b"))
	c.check(c.awaitHealthy("a"))
	c.requireNotCopied("c")
	c.requireNotRestarted("c")
}

// report starts a repeatable read transaction on c. The returned function queries its snapshot.
func (c delayedCluster) report() (query func() error) {
	c.t.Helper()
	target := c.Target()
	port := 0
	for _, node := range target.Nodes {
		if node.Name == "c" {
			port = node.Port
		}
	}
	ctx := c.t.Context()
	conn, err := pgconn.Connect(ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=%s password=%s dbname=%s sslmode=prefer", port, target.User, target.Password, target.Database))
	require.NoError(c.t, err)
	_, err = conn.Exec(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ").ReadAll()
	require.NoError(c.t, err)
	return func() error {
		results, err := conn.Exec(ctx, "SELECT count(*) FROM report").ReadAll()
		if err == nil && string(results[0].Rows[0][0]) != "1000" {
			err = fmt.Errorf("the query returned %s rows", results[0].Rows[0][0])
		}
		return err
	}
}
