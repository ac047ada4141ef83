package clusterview

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
)

func TestAddressBook(t *testing.T) {
	t.Parallel()
	cfg := &config.Config{Cluster: "orders", Postgres: config.Postgres{StateDir: t.TempDir()}}
	require.Nil(t, SavedAddresses(cfg))
	book := NewAddressBook(cfg)
	records := record.Cluster{Members: []record.Host{{Name: "a"}}}
	records.Members[0].Value.ConnURL = "postgres://a:1"
	records.Status.Value.Nodes = map[string]record.NodeStatus{"b": {ConnURL: "postgres://b:2"}}
	require.NoError(t, book.Update(records))
	require.NoError(t, book.Update(record.Cluster{}), "an empty store")
	require.Equal(t, map[string]string{"a": "postgres://a:1", "b": "postgres://b:2"}, SavedAddresses(cfg))

	records.Status.Value.Nodes = nil
	require.NoError(t, book.Update(records))
	require.Equal(t, map[string]string{"a": "postgres://a:1"}, SavedAddresses(cfg), "b was removed")
	cfg.Cluster = "other"
	require.Nil(t, SavedAddresses(cfg))
}
