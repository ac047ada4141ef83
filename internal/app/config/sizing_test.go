package config_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func TestSizeDefaults(t *testing.T) {
	t.Parallel()
	require.Equal(t, map[string]string{
		"shared_buffers": "4096MB", "effective_cache_size": "12288MB", "maintenance_work_mem": "1024MB", "max_wal_size": "2048MB",
	}, config.SizeDefaults(16<<30, 40<<30))
	small := config.SizeDefaults(0, 0)
	require.Equal(t, "128MB", small["shared_buffers"])
	require.Equal(t, small, config.Postgres{Defaults: small}.FittedDefaults())

	fitted := config.Postgres{Defaults: map[string]string{"shared_buffers": "99999999MB", "max_wal_size": "5GB"}}.FittedDefaults()
	require.NotEqual(t, "99999999MB", fitted["shared_buffers"], "a host that has shrunk must still start")
	require.Equal(t, "5GB", fitted["max_wal_size"])
}
