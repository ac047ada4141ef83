package suite_test

import (
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// TestMarkersArePrunedWithoutAScan uses a large table that the application's role cannot alter, in
// which every second row has expired. Another session has locked some of those.
func TestMarkersArePrunedWithoutAScan(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	f, _ := newGuidedFixture(t, nil)
	f.sql(`CREATE SCHEMA pghad;
CREATE TABLE pghad.commit_markers (id text PRIMARY KEY, seq bigint NOT NULL, created timestamptz NOT NULL DEFAULT now())
  WITH (fillfactor = 20, autovacuum_enabled = off);
GRANT USAGE ON SCHEMA pghad TO app; GRANT SELECT, INSERT, UPDATE, DELETE ON pghad.commit_markers TO app;
INSERT INTO pghad.commit_markers SELECT upper(md5(i::text)), i, now() - interval '23 h' - i % 2 * interval '2 h' FROM generate_series(1, 20000) i`)
	count := func(condition string) int {
		n, err := strconv.Atoi(f.sql("SELECT count(*) FROM pghad.commit_markers WHERE " + condition))
		require.NoError(t, err)
		return n
	}
	other, err := pgx.Connect(ctx, "postgresql://app:app@"+f.server.Address()+"/postgres?sslmode=disable")
	require.NoError(t, err)
	defer other.Close(ctx) //nolint:errcheck // the test has ended
	_, err = other.Exec(ctx, "BEGIN; SELECT FROM pghad.commit_markers WHERE seq % 4 = 1 FOR UPDATE")
	require.NoError(t, err)

	// A session adds its counts to the statistics before it leaves pg_stat_activity.
	f.sql("SELECT pg_stat_reset()")
	for _, statistics := range []string{"SELECT 1", "ANALYZE pghad.commit_markers"} {
		f.sql(statistics)
		for range 5 {
			f.pool.Reset()
			_, err := f.insert(ctx, 1)
			require.NoError(t, err)
		}
	}
	f.pool.Reset()
	f.awaitSession("NOT EXISTS (SELECT FROM pg_stat_activity WHERE usename = 'app' AND state <> 'idle in transaction')", nil)
	read, err := strconv.Atoi(f.sql("SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'commit_markers'"))
	require.NoError(t, err)
	require.Less(t, read, 10*200)

	require.Less(t, count("seq % 4 = 3"), 5000, "expired rows must be deleted")
	require.Equal(t, 5000, count("seq % 4 = 1 AND created < now() - interval '1 day'"), "locked rows must be skipped")
	require.Equal(t, 10000, count("seq % 2 = 0"), "recent rows must remain")
}
