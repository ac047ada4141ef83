package warm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
)

func TestSubtract(t *testing.T) {
	t.Parallel()
	at := func(number, mask uint64) chunk { return chunk{chunkNumber: number, blockMask: mask} }
	missing, total := subtract([]chunk{at(9, 0b111), at(2, 0b11), at(1, 0b1), at(0, 0b11)}, []chunk{at(9, 0b1010), at(2, 0b11)}, 7)
	require.Equal(t, []chunk{at(1, 0b1), at(9, 0b101)}, missing)
	require.Equal(t, 6, total, "the least used chunk does not fit")
}

func TestRanges(t *testing.T) {
	t.Parallel()
	c := chunk{chunkNumber: 1, blockMask: 1<<63 | 0b1110_0110}
	require.Equal(t, []blockRange{{65, 66}, {69, 71}, {127, 127}}, c.ranges(128))
	require.Equal(t, []blockRange{{65, 66}, {69, 69}}, c.ranges(70), "the file was truncated")
	require.Equal(t, []blockRange{{0, 63}}, chunk{blockMask: 1<<64 - 1}.ranges(100))
}

func sessionsOf(s *testbed.PostgresServer) client.Server {
	return func(ctx context.Context, database string) (*pgconn.PgConn, error) {
		return pgconn.Connect(ctx, fmt.Sprintf("postgres://%s:%s@%s/%s?application_name=pghad", s.Superuser, s.Password, s.Address(), database))
	}
}

func startServer(t *testing.T) (_ *testbed.PostgresServer, _ client.Server, query func(sql string) [][]string) {
	t.Helper()
	s := testbed.StartPostgres(t, map[string]string{"autovacuum": "on", "autovacuum_naptime": "1h"})
	server := sessionsOf(s)
	return s, server, func(sql string) [][]string {
		rows, err := server.Query(t.Context(), "", sql)
		require.NoError(t, err)
		return rows
	}
}

func TestBuffersStopsAfterAFailedList(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	_, server, _ := startServer(t)
	refused := errors.New("too many connections")
	sessions := 0
	w := &Warmer{
		Server: func(ctx context.Context, database string) (*pgconn.PgConn, error) {
			sessions++
			if sessions == 2 { // The first session creates the function, and the second lists the buffers.
				return nil, refused
			}
			return server(ctx, database)
		},
		Status: func() ha.NodeStatus {
			return ha.NodeStatus{Server: pg.Status{Health: pg.HealthAlive, Role: pg.RolePrimary}}
		},
		Settings: func() (on, onDemand bool) { return true, false },
	}
	_, err := w.Buffers(t.Context(), 0)
	require.ErrorIs(t, err, refused)
	require.Equal(t, 2, sessions)
}

func TestCanceledListIsNotKept(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	_, server, query := startServer(t)
	query("CREATE TABLE hot AS SELECT 1 AS id")
	first, cancel := context.WithCancel(t.Context())
	defer cancel()
	w := &Warmer{
		Server: func(ctx context.Context, database string) (*pgconn.PgConn, error) {
			if database != "" { // Only the creation of the loading function names a database.
				cancel()
			}
			return server(ctx, database)
		},
		Status: func() ha.NodeStatus {
			return ha.NodeStatus{Server: pg.Status{Health: pg.HealthAlive, Role: pg.RolePrimary}}
		},
		Settings: func() (on, onDemand bool) { return true, false },
		Logger:   slog.New(slog.DiscardHandler),
	}
	_, err := w.Buffers(first, 0)
	require.ErrorIs(t, err, context.Canceled)
	_, err = w.Buffers(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, [][]string{{"t"}}, query("SELECT to_regproc('pg_toast.pghad_prewarm') IS NOT NULL"))
}

func TestLoadSkipsChangedRelations(t *testing.T) {
	t.Parallel()
	s, server, query := startServer(t)
	require.NoError(t, listFunction.create(t.Context(), server, ""))
	require.NoError(t, loadFunction.create(t.Context(), server, ""))
	for _, name := range []string{"dropped", "locked", "shortened", "intact"} {
		// CREATE TABLE AS would add empty blocks on some versions.
		query("CREATE TABLE " + name + " (id int, pad text) WITH (fillfactor = 10)")
		query("INSERT INTO " + name + " SELECT generate_series(1, 100), repeat('x', 500)")
	}
	wanted, err := listBuffers(t.Context(), server)
	require.NoError(t, err)
	query("DROP TABLE dropped; DELETE FROM shortened WHERE id > 30")
	query("VACUUM shortened")
	require.NoError(t, s.Stop())
	require.NoError(t, s.Start(t.Context()))
	holder, err := server(t.Context(), "")
	require.NoError(t, err)
	defer holder.Close(t.Context()) //nolint:errcheck // cleanup
	require.NoError(t, holder.Exec(t.Context(), "BEGIN; LOCK locked").Close())

	missing, total := subtract(wanted, nil, maxChunks)
	l := loader{Warmer: &Warmer{Server: server, Status: func() ha.NodeStatus { return ha.NodeStatus{} }}, total: total, missing: total}
	require.NoError(t, l.load(t.Context(), "", missing))
	require.Equal(t, [][]string{{"intact", "100"}, {"shortened", "30"}}, query(`SELECT relname, count(*) FROM pg_toast.pghad_buffers()
JOIN pg_class ON relfilenode = file WHERE oid >= 16384 AND relkind = 'r' AND fork = 0 GROUP BY 1 ORDER BY 1`))
	require.InDelta(t, 75, l.percent.Load(), 2, "the locked table does not count as warm")
}

func TestRecountSparesChildrenWithoutAutovacuum(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	_, server, query := startServer(t)
	query(`CREATE TABLE parent AS SELECT 1 AS id;
CREATE TABLE child () INHERITS (parent) WITH (autovacuum_enabled = off); INSERT INTO child VALUES (2)`)
	query("VACUUM parent") // sets relpages
	require.NoError(t, recount(t.Context(), server, time.Now().Add(-coldTimeout)))
	require.Equal(t, [][]string{{"parent"}}, query("SELECT DISTINCT tablename FROM pg_stats WHERE schemaname = 'public'"))
}

func TestRecountYields(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	_, server, query := startServer(t)
	query(`CREATE FUNCTION slow(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
CREATE TABLE t AS SELECT 1 AS id; CREATE INDEX ON t (slow(id));
CREATE OR REPLACE FUNCTION slow(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(3600); END'`)
	since, done := time.Now().Add(-coldTimeout), make(chan error, 1)
	go func() { done <- recount(t.Context(), server, since) }()
	require.Eventually(t, func() bool {
		return len(query("SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'")) > 0
	}, time.Minute, 20*time.Millisecond)
	query("SET lock_timeout = '1min'; DROP FUNCTION slow CASCADE")
	require.Error(t, <-done)
	require.NoError(t, recount(t.Context(), server, since))
	require.Len(t, query("SELECT FROM pg_stats WHERE tablename = 't'"), 1)
}
