package clusterview

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
)

func TestAddressBook(t *testing.T) {
	t.Parallel()
	cfg := &config.Config{Cluster: "orders", Postgres: config.Postgres{StateDir: t.TempDir()}}
	require.Nil(t, SavedAddresses(cfg))
	book := NewAddressBook(cfg)
	records := stored.Cluster{Members: []stored.Host{{Name: "a"}}}
	records.Members[0].Value.ConnURL = "postgres://a:1"
	records.Status.Value.Nodes = map[string]stored.NodeStatus{"b": {ConnURL: "postgres://b:2"}}
	require.NoError(t, book.Update(records))
	require.NoError(t, book.Update(stored.Cluster{}), "an empty store")
	require.Equal(t, map[string]string{"a": "postgres://a:1", "b": "postgres://b:2"}, SavedAddresses(cfg))

	records.Status.Value.Nodes = nil
	require.NoError(t, book.Update(records))
	require.Equal(t, map[string]string{"a": "postgres://a:1"}, SavedAddresses(cfg), "b was removed")
	cfg.Cluster = "other"
	require.Nil(t, SavedAddresses(cfg))
}
