package suite_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/watch"
)

// TestDB keeps more idle connections than the pool has, and moves the primary.
func TestDB(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	f, agent := newGuidedFixture(t, nil)
	a, b := f.server, f.copyServer()
	db := f.OpenDB(f.pool)
	defer func() { require.NoError(t, db.Close()) }()
	db.SetMaxIdleConns(100)
	db.SetMaxOpenConns(2)

	_, err := db.PrepareContext(ctx, "SELECT missing") //nolint:sqlclosecheck // it fails
	require.Equal(t, "42703", sqlState(err))
	statement, err := db.PrepareContext(ctx, portSQL)
	require.NoError(t, err)
	defer func() { require.NoError(t, statement.Close()) }()
	var port int
	require.NoError(t, statement.QueryRowContext(ctx).Scan(&port))
	require.Equal(t, a.Port(), port)
	require.Positive(t, db.Stats().Idle)
	require.Zero(t, f.pool.Stat().AcquiredConns())

	// A sql.Conn keeps its session, and a drain holds only new requests.
	session, err := db.Conn(ctx)
	require.NoError(t, err)
	_, err = session.ExecContext(ctx, "CREATE TEMPORARY TABLE own ()")
	require.NoError(t, err)
	f.announce(agent, a, 1, watch.Draining)
	held := make(chan error, 1)
	go func() { held <- statement.QueryRowContext(ctx).Scan(&port) }()
	f.awaitWaiting(1)
	_, err = session.ExecContext(ctx, "DROP TABLE own")
	require.NoError(t, err)
	require.NoError(t, session.Close())
	f.announce(agent, b, 2, watch.Open)
	require.NoError(t, <-held)
	require.Equal(t, b.Port(), port)
	require.NoError(t, db.PingContext(ctx))

	// Write closes abandoned rows, and commits nothing if the function ends the transaction.
	f.server = b
	for want, fn := range map[string]func(*sql.Tx) error{
		"": func(tx *sql.Tx) error {
			_, err := tx.QueryContext(ctx, "SELECT generate_series(1, 10)") //nolint:rowserrcheck,sqlclosecheck // the subject of the test
			return err
		},
		endedByFunction:          func(tx *sql.Tx) error { _ = tx.Commit(); return nil },
		context.Canceled.Error(): func(*sql.Tx) error { return context.Canceled },
	} {
		_, err := db.Write(ctx, nil, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "INSERT INTO rows VALUES (7)")
			require.NoError(t, err)
			return fn(tx)
		})
		if want == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, want)
		}
	}
	f.requireRows(7, "1")
	_, err = db.Write(ctx, &sql.TxOptions{Isolation: sql.LevelLinearizable}, nil)
	require.Error(t, err)
	require.Zero(t, f.pool.Stat().AcquiredConns())
}
