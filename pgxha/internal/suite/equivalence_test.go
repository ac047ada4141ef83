package suite_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
)

const equivalenceSchema = `CREATE ROLE guest; GRANT guest TO app;
CREATE TABLE numbers (n int UNIQUE DEFERRABLE INITIALLY DEFERRED, note text); GRANT ALL ON numbers TO app, guest;
CREATE FUNCTION sign() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN UPDATE public.numbers SET note = current_user WHERE n = NEW.n; RETURN NULL; END$$;
CREATE CONSTRAINT TRIGGER sign AFTER INSERT ON numbers INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION sign()`

// transactor runs a function in a transaction. The function gets a function that runs a statement.
type transactor func(options pgx.TxOptions, fn func(exec func(string) error) error) error

// TestWriteIsLikeBeginTxFunc runs the same scripts with pgx.BeginTxFunc, Cluster.Write and DB.Write, and
// compares the errors and the resulting rows. Another session runs the steps that start with "other:".
func TestWriteIsLikeBeginTxFunc(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	f, _ := newGuidedFixture(t, nil)
	f.sql(equivalenceSchema)
	other, err := pgx.Connect(ctx, fmt.Sprintf("postgresql://app:app@%s/postgres?sslmode=disable", f.server.Address()))
	require.NoError(t, err)
	defer other.Close(ctx) //nolint:errcheck // the test has ended
	db := f.OpenDB(f.pool)
	defer db.Close() //nolint:errcheck // the test has ended

	withTx := func(fn func(func(string) error) error) func(pgx.Tx) error {
		return func(tx pgx.Tx) error {
			return fn(func(statement string) error { _, err := tx.Exec(ctx, statement); return err })
		}
	}
	plain := func(options pgx.TxOptions, fn func(func(string) error) error) error {
		return pgx.BeginTxFunc(ctx, f.pool, options, withTx(fn))
	}
	subjects := map[string]transactor{
		"Cluster.Write": func(options pgx.TxOptions, fn func(func(string) error) error) error {
			_, err := f.Write(ctx, f.pool, options, withTx(fn))
			return err
		},
		"DB.Write": func(options pgx.TxOptions, fn func(func(string) error) error) error {
			level := map[pgx.TxIsoLevel]sql.IsolationLevel{
				pgx.ReadCommitted: sql.LevelReadCommitted, pgx.RepeatableRead: sql.LevelRepeatableRead, pgx.Serializable: sql.LevelSerializable,
			}[options.IsoLevel]
			_, err := db.Write(ctx, &sql.TxOptions{Isolation: level, ReadOnly: options.AccessMode == pgx.ReadOnly}, func(tx *sql.Tx) error {
				return fn(func(statement string) error { _, err := tx.ExecContext(ctx, statement); return err })
			})
			return err
		},
	}
	outcome := func(run transactor, options pgx.TxOptions, script []string) string {
		var rows string
		var errs []string
		err := run(options, func(exec func(string) error) error {
			for _, step := range script {
				if statement, foreign := strings.CutPrefix(step, "other:"); foreign {
					_, err := other.Exec(ctx, statement)
					require.NoError(t, err)
				} else {
					errs = append(errs, sqlState(exec(step)))
				}
			}
			return nil
		})
		require.NoError(t, other.QueryRow(ctx, `WITH d AS (DELETE FROM numbers RETURNING *) SELECT coalesce(string_agg(d::text, ' ' ORDER BY n), '') FROM d`).Scan(&rows))
		return fmt.Sprintf("statements %q, result %v, rows %s", errs, err, rows)
	}

	const next = "INSERT INTO public.numbers SELECT coalesce(max(n), 0) + 1 FROM public.numbers"
	scripts := map[string][]string{
		"lock":                  {"other:" + next, "LOCK numbers", next},
		"snapshot":              {"SELECT", "other:INSERT INTO numbers VALUES (5)", next},
		"isolation level":       {"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", "other:" + next, "SELECT", "other:INSERT INTO numbers VALUES (5)", next},
		"savepoint":             {next, "SAVEPOINT pghad", next, "SELECT 1/0", "ROLLBACK TO pghad", "SAVEPOINT open", next},
		"failed statement":      {next, "SELECT 1/0"},
		"deferred constraint":   {"INSERT INTO numbers VALUES (1), (1)"},
		"repaired constraint":   {"INSERT INTO numbers VALUES (1), (1)", "DELETE FROM numbers WHERE ctid = (SELECT min(ctid) FROM numbers)"},
		"read-only":             {"SET TRANSACTION READ ONLY", "SELECT FROM numbers"},
		"read-only after write": {next, "SET CONSTRAINTS ALL IMMEDIATE", "SET TRANSACTION READ ONLY"},
		"made writable":         {"SET TRANSACTION READ WRITE", next},
		"role":                  {"SET LOCAL ROLE guest", next},
		"session authorization": {"SET LOCAL SESSION AUTHORIZATION guest", next},
		"search path":           {"SET LOCAL search_path = ''", next},
		"deallocation":          {"DEALLOCATE ALL", next},
	}
	require.Equal(t, `statements ["" ""], result <nil>, rows (1,app) (2,app)`, outcome(plain, pgx.TxOptions{IsoLevel: pgx.RepeatableRead}, scripts["lock"]))
	require.Equal(t, `statements ["" ""], result <nil>, rows (1,guest)`, outcome(plain, pgx.TxOptions{}, scripts["role"]))
	compare := func(options pgx.TxOptions) {
		for name, script := range scripts {
			want := outcome(plain, options, script)
			for subject, run := range subjects {
				// Start with prepared statements. Some scripts turn the pipeline off for their second run.
				require.NoError(t, f.pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
					clear(conn.Conn().PgConn().CustomData()) // The connection forgets its marker.
					return nil
				}))
				outcome(run, options, nil)
				for range 2 {
					require.Equal(t, want, outcome(run, options, script), "%s, %s, %+v", subject, name, options)
				}
			}
		}
	}
	for _, level := range []pgx.TxIsoLevel{pgx.ReadCommitted, pgx.RepeatableRead, pgx.Serializable} {
		compare(pgx.TxOptions{IsoLevel: level})
		compare(pgx.TxOptions{IsoLevel: level, AccessMode: pgx.ReadOnly})
	}
	for _, setting := range []string{"SUPERUSER", "SET default_transaction_isolation = 'repeatable read'", "SET default_transaction_read_only = on"} {
		f.sql("ALTER ROLE app " + setting)
		f.pool.Reset()
		compare(pgx.TxOptions{})
	}
}

// recorder records the traced statements and releases.
type recorder struct {
	mu     sync.Mutex
	events []string
}

func (r *recorder) add(event string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, event)
}

func (r *recorder) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	r.add(data.SQL)
	return ctx
}

func (r *recorder) TraceQueryEnd(_ context.Context, _ *pgx.Conn, data pgx.TraceQueryEndData) {
	r.add(data.CommandTag.String())
}

func (r *recorder) TraceRelease(*pgxpool.Pool, pgxpool.TraceReleaseData) { r.add("release") }

func TestWriteIsTraced(t *testing.T) {
	t.Parallel()
	traced := &recorder{}
	f, _ := newGuidedFixture(t, traced)
	_, err := f.insert(t.Context(), 1)
	require.NoError(t, err)
	require.Equal(t, []string{"begin", "BEGIN", "INSERT INTO rows VALUES ($1)", "INSERT 0 1", "commit", "COMMIT", "release"}, traced.events)
}
