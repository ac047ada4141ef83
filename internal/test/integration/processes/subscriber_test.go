package processes_test

import (
	"context"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestSubscriberWasAhead covers a logical subscriber that is ahead of all synchronous standbys when
// the primary fails, and that reports its position to the new primary. The test then kills the new
// primary and removes the disk of its only synchronous standby. The new primary restarts with
// intact data and must become the leader again without an operator.
func TestSubscriberWasAhead(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := startAs(t, testbed.ClusterConfig{Parameters: map[string]string{"wal_level": "logical"}}, "etcd", 3)
	c.stopWriters()
	target := c.Target()
	from := func(node string) string {
		for _, n := range target.Nodes {
			if n.Name == node {
				return fmt.Sprintf("'host=127.0.0.1 port=%d user=%s password=%s dbname=postgres'", n.Port, target.User, target.Password)
			}
		}
		return ""
	}
	c.superuser("a", "ALTER ROLE "+target.User+" REPLICATION")
	c.superuser("a", "CREATE TABLE big (id bigint, t text); GRANT ALL ON big TO "+target.User)
	c.superuser("a", "CREATE PUBLICATION p FOR TABLE big")
	subscriber := testbed.StartPostgres(t, map[string]string{"wal_level": "logical"})
	ask := func(statement string) []string {
		rows, err := subscriber.Query(c.waitCtx(), statement)
		require.NoError(t, err, statement)
		return rows
	}
	awaitRows := func(n string) {
		require.Eventually(t, func() bool { return ask("SELECT count(*)::text FROM big")[0] == n }, waitTimeout, ttl/50)
	}
	ask("CREATE TABLE big (id bigint, t text)")
	ask("CREATE SUBSCRIPTION s CONNECTION " + from("a") + " PUBLICATION p WITH (copy_data = false)")
	c.superuser("a", "INSERT INTO big VALUES (0, '')")
	awaitRows("1")

	t.Log("the subscriber gets ahead of all quorum members, and the primary fails permanently")
	var receivers []testbed.Process
	for _, name := range []string{"b", "c"} {
		receiver, err := c.Process(name, "receiver")
		require.NoError(t, err)
		require.NoError(t, receiver.Signal(syscall.SIGSTOP))
		receivers = append(receivers, receiver)
	}
	waits, cancel := context.WithCancel(t.Context())
	defer cancel()
	go c.Query(waits, "a", "INSERT INTO big SELECT g, repeat('x', 100) FROM generate_series(1, 100000) g") //nolint:errcheck // the commit is never acknowledged
	awaitRows("100001")
	require.NoError(t, c.KillNode("a"))
	for _, receiver := range receivers {
		_ = receiver.Signal(syscall.SIGCONT) // may have exited already
	}
	leader := c.awaitLeader("a")
	other := c.other("a", leader)
	c.superuser(leader, "SELECT pg_create_logical_replication_slot('s', 'pgoutput')")
	ask("ALTER SUBSCRIPTION s CONNECTION " + from(leader))
	require.Eventually(t, func() bool {
		rows, err := c.Query(c.waitCtx(), leader, "SELECT (replay_lsn > pg_current_wal_flush_lsn())::text FROM pg_stat_replication WHERE application_name = 's' AND replay_lsn IS NOT NULL")
		return err == nil && len(rows) == 1 && rows[0] == "true"
	}, waitTimeout, ttl/50, "the subscriber did not report a position ahead of the primary")
	later := time.Now()
	c.superuser(leader, "CREATE TABLE later AS SELECT generate_series(1, 10000)")
	led := uint64(0)
	c.awaitRecords("the primary to remove a from the quorum and publish new positions", func(r stored.Cluster) bool {
		led = r.Failover.Value.ID
		return len(r.Quorum.Value.Members) == 1 && r.Replics.Value.Sampled.After(later)
	})

	require.NoError(t, c.KillNode(leader))
	require.NoError(t, c.ReplaceNode(other))
	require.NoError(t, c.StartNode(leader))
	require.NoError(t, c.StartNode(other))
	c.awaitRecords("the primary to be elected again", func(r stored.Cluster) bool {
		term, err := r.InOffice()
		return err == nil && term.ID > led && term.Primary == leader
	})
	c.awaitLeader()
	c.superuser(leader, "INSERT INTO later VALUES (0)")
}
