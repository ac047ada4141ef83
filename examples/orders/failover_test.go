package main

import (
	"io"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/agent/agenttest"
	"github.com/pghad/pghad/pgxha"
)

// TestFailover places an order after each change of a real cluster.
func TestFailover(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("needs PostgreSQL")
	}
	nodes := agenttest.Start(t)
	config, err := pgxpool.ParseConfig(nodes.URL)
	require.NoError(t, err)
	cluster, err := pgxha.Follow(config, pgxha.Config{})
	require.NoError(t, err)
	defer cluster.Close()
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	defer pool.Close()
	_, err = pool.Exec(t.Context(), schema)
	require.NoError(t, err)

	for _, event := range []func(){nodes.Switchover, nodes.KillPrimary, nodes.Recover} {
		event()
		require.NoError(t, order(t.Context(), cluster, pool, io.Discard))
	}
	var orders int
	require.NoError(t, pool.QueryRow(t.Context(), "SELECT count(*) FROM orders").Scan(&orders))
	require.Equal(t, 3, orders)
}
