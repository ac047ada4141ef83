package walarchive_test

import (
	"context"
	"errors"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/walarchive"
)

func TestRelay(t *testing.T) {
	t.Parallel()
	f, outage := newFixture(t), errors.New("outage")
	dir := f.path("it's 100%f odd")
	require.NoError(t, os.Mkdir(dir, 0o700))
	relay, err := walarchive.StartRelay(t.Context(), f.shell.User, dir, func(_ context.Context, name, destination string) (bool, error) {
		if name == second {
			return false, outage
		}
		return name == first && destination == "pg_wal/RECOVERYXLOG", nil
	})
	require.NoError(t, err)
	request := func(name string) error { return f.shell.Run(t.Context(), relay.Command(), name, "pg_wal/RECOVERYXLOG") }
	requireAbort := func(err error) {
		require.Error(t, err)
		require.NotErrorIs(t, err, walarchive.ErrDeclined, "PostgreSQL would take this for a missing file")
	}

	require.NoError(t, request(first))
	require.ErrorIs(t, request(absent), walarchive.ErrDeclined)
	require.Equal(t, absent, relay.LastRequest())
	require.NoError(t, relay.Err())
	requireAbort(request(second))
	require.ErrorIs(t, relay.Err(), outage)

	require.NoError(t, relay.Close())
	requireAbort(request(first))
	require.NoError(t, os.Remove(dir), "no file may remain")
}
