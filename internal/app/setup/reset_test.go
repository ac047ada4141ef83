package setup

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestStopStandbyLeavesPrimaryRunning(t *testing.T) {
	t.Parallel()
	dataDirs, err := testbed.StartPostgres(t, nil).Query(t.Context(), "SHOW data_directory")
	require.NoError(t, err)
	var cfg config.Config
	cfg.Postgres.DataDir = dataDirs[0]
	cfg.Postgres.StateDir = t.TempDir()
	stopStandby := func() (postmaster int) {
		require.NoError(t, StopStandby(t.Context(), &cfg, func(string) {}))
		postmaster, err := process.Running(cfg.Postgres.DataDir)
		require.NoError(t, err)
		return postmaster
	}

	require.NotZero(t, stopStandby(), "a primary without an agent must keep running")

	require.NoError(t, os.WriteFile(datadir.SignalPath(cfg.Postgres.DataDir), nil, 0o600))
	require.Zero(t, stopStandby())
}
