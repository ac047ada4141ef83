package memory_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
)

// TestSnapshot verifies that restoring a snapshot brings back deleted keys, including those of
// ended sessions, and removes newer ones.
func TestSnapshot(t *testing.T) {
	t.Parallel()
	cluster := memory.New(memory.Config{})
	defer cluster.Close()
	store := cluster.Client("test")
	session, err := store.NewSession(t.Context(), time.Hour)
	require.NoError(t, err)
	first, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: "/lock", Value: []byte("a"), Session: session.ID()}, {Key: "/x", Value: []byte("1")}}})
	require.NoError(t, err)
	copied := cluster.Snapshot()

	require.NoError(t, session.Close(t.Context()))
	later, err := store.NewSession(t.Context(), time.Hour)
	require.NoError(t, err)
	newest, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: "/y", Value: []byte("2"), Session: later.ID()}, {Key: "/x", Delete: true}}})
	require.NoError(t, err)

	cluster.Restore(copied)
	kvs, err := store.List(t.Context(), "/")
	require.NoError(t, err)
	require.Len(t, kvs, 2)
	require.Equal(t, dcs.KV{Key: "/lock", Value: []byte("a"), Revision: first, Created: first, Session: session.ID()}, kvs[0])
	require.NoError(t, session.Renew(t.Context()))
	require.ErrorIs(t, later.Renew(t.Context()), dcs.ErrSessionLost)
	next, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: "/x", Value: []byte("3")}}})
	require.NoError(t, err)
	require.Greater(t, next, newest)
}
