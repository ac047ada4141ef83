package guarded_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/guarded"
	"github.com/pghad/pghad/dcs/memory"
)

// interrupted is a store that runs a hook before each commit.
type interrupted struct {
	dcs.Store
	before func()
}

func (s *interrupted) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	s.before()
	return s.Store.Commit(ctx, txn)
}

func TestSettle(t *testing.T) {
	t.Parallel()
	cluster := memory.New(memory.Config{})
	t.Cleanup(cluster.Close)
	s, ctx := cluster.Client("a"), t.Context()
	_, err := guarded.Settle(ctx, s, "/k")
	require.ErrorIs(t, err, dcs.ErrNotFound)
	session, err := s.NewSession(ctx, 1e9)
	require.NoError(t, err)
	before, err := dcs.Create(ctx, s, "/k", []byte("1"), session.ID())
	require.NoError(t, err)

	settled, err := guarded.Settle(ctx, s, "/k")
	require.NoError(t, err)
	kv, err := s.Get(ctx, "/k")
	require.NoError(t, err)
	require.Equal(t, kv, settled)
	require.Equal(t, session.ID(), settled.Session)
	_, err = dcs.CompareAndSwap(ctx, s, "/k", before, []byte("lost"), "")
	require.ErrorIs(t, err, dcs.ErrConflict, "a delayed write must conflict")

	racing := &interrupted{Store: s, before: func() {
		_, err := dcs.Put(ctx, s, "/k", []byte("2"))
		require.NoError(t, err)
	}}
	_, err = guarded.Settle(ctx, racing, "/k")
	require.ErrorIs(t, err, dcs.ErrConflict)
}
