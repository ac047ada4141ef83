package postgres_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/postgres"
)

func TestExposure(t *testing.T) {
	t.Parallel()
	for connString, exposed := range map[string]bool{
		"host=/run/postgresql":                     false,
		"host=localhost sslmode=disable":           false,
		"host=192.0.2.1 sslmode=verify-full":       false,
		"host=192.0.2.1 sslmode=prefer":            true,
		"host=127.0.0.1,192.0.2.1 sslmode=disable": true,
	} {
		store, err := postgres.Open(postgres.Config{ConnString: connString})
		require.NoError(t, err)
		require.Equal(t, exposed, dcs.Exposure(store) != nil, connString)
		require.NoError(t, store.Close())
	}
}
