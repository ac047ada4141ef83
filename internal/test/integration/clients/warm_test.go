package clients_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
)

// TestSwitchoverKeepsSpeed verifies that a switchover's target has the primary's buffers and counts
// the dead rows again, and that the command names what it aborts.
func TestSwitchoverKeepsSpeed(t *testing.T) {
	prove.OnlyExhaustive(t)
	c := startCluster(t)
	session := connect(t, c.url)
	var file int
	_, err := session.Exec(t.Context(), `CREATE TABLE hot (id int, pad text) WITH (fillfactor = 10, autovacuum_analyze_threshold = 100000,
  autovacuum_vacuum_threshold = 100000, autovacuum_vacuum_insert_threshold = -1);
INSERT INTO hot SELECT generate_series(1, 1000), repeat('x', 500); DELETE FROM hot WHERE id <= 100;
CREATE TABLE manual WITH (autovacuum_enabled = off) AS SELECT 1 AS id; ANALYZE hot, manual;
CREATE UNLOGGED TABLE scratch AS SELECT 1 AS id`)
	require.NoError(t, err)
	require.NoError(t, session.QueryRow(t.Context(), "SELECT pg_relation_filenode('hot')::int").Scan(&file))
	query := func(node, database, sql string) string {
		return c.Must(node, "psql", "--node", node, "--", "-d", database, "-Atc", sql)
	}
	query("n1", "postgres", "CREATE EXTENSION pg_buffercache")
	query("n1", "postgres", "CHECKPOINT")
	query("n1", "postgres", "SET synchronous_commit = remote_apply; CREATE TABLE later ()")
	c.Must("n1", "restart", "--yes", "n2")
	c.awaitHealthy()
	cached := fmt.Sprintf("SELECT count(*) >= 900 FROM pg_buffercache WHERE relfilenode = %d", file)
	require.Equal(t, "f", query("n2", "postgres", cached))
	require.Empty(t, query("n1", "orders", "SELECT to_regproc('pg_toast.pghad_prewarm')"), "warming is off by default")

	_, err = session.Exec(t.Context(), "BEGIN; SELECT pg_sleep(2), 'confidential'")
	require.NoError(t, err)
	c.Must("n1", "edit-config", "--yes", "--wait", "--set", "postgres.warm_replicas=true")
	c.await("n2 to publish its warmth", func(context.Context) error {
		if view := c.Must("n1", "list", "-o", "json"); strings.Count(view, `"warm`) < 2 {
			return fmt.Errorf("not in %s", view)
		}
		return nil
	})
	_, warnings, err := c.Output("n1", "switchover", "--yes", "--to", "n2")
	require.NoError(t, err)
	require.Equal(t, "t", query("n2", "postgres", cached))
	require.Equal(t, 2, strings.Count(warnings, fmt.Sprintf("pid %d,", session.PgConn().PID())), warnings)
	require.NotContains(t, warnings, "confidential")

	c.await("the count of dead rows", func(context.Context) error {
		if counts := query("n2", "orders", "SELECT relname, n_dead_tup FROM pg_stat_user_tables WHERE analyze_count > 0"); counts != "hot|100" {
			return fmt.Errorf("the counts are %q", counts)
		}
		return nil
	})

	c.Must("n2", "edit-config", "--yes", "--wait", "--set", "postgres.warm_replicas=false")
	c.await("the new primary to drop the function", func(context.Context) error {
		if function := query("n2", "orders", "SELECT to_regproc('pg_toast.pghad_prewarm')"); function != "" {
			return fmt.Errorf("%s still exists", function)
		}
		return nil
	})
}
