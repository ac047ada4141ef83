package postgres_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/postgres"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestPasswordFileIsReread(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server, file := testbed.StartPostgres(t, nil), filepath.Join(t.TempDir(), "pgpass")
	require.NoError(t, os.WriteFile(file, []byte("*:*:*:*:expired"), 0o600))
	store, err := postgres.Open(postgres.Config{ConnString: "postgres://" + server.Superuser + "@" + server.Address() + "?passfile=" + file})
	require.NoError(t, err)
	defer store.Close() //nolint:errcheck // cleanup
	require.ErrorIs(t, store.Migrate(t.Context()), dcs.ErrDenied)
	require.NoError(t, os.WriteFile(file, []byte("*:*:*:*:"+server.Password), 0o600))
	require.NoError(t, store.Migrate(t.Context()))
}
