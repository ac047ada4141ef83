package clusterstate_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
)

func TestReadReportsAStoreError(t *testing.T) {
	t.Parallel()
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	cluster := memory.New(memory.Config{})
	store := cluster.Client("test")
	cluster.Close()
	_, err = clusterstate.Read(t.Context(), store, keys)
	require.ErrorIs(t, err, dcs.ErrClosed)
	require.ErrorContains(t, err, "list /service/orders/: ")
}
