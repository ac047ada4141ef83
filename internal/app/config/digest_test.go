package config_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func TestDigests(t *testing.T) {
	t.Parallel()
	digests := func(dir string, more ...string) map[string]string {
		cfg, err := config.Load(config.Options{Client: true, Env: append([]string{
			"PGHAD_CLUSTER=orders", "PGHAD_DCS_ENDPOINTS=http://127.0.0.1:1", "PGHAD_POSTGRES_DATA_DIR=" + dir,
		}, more...)})
		require.NoError(t, err)
		return cfg.Digests()
	}
	const archive = "PGHAD_POSTGRES_ARCHIVE_COMMAND=archive %p --data "
	require.Empty(t, digests("/one"))
	require.Empty(t, digests("/one", "PGHAD_POSTGRES_PARAMETERS={recovery_min_apply_delay: 1h}"))
	require.NotEmpty(t, digests("/one", "PGHAD_POSTGRES_PARAMETERS={recovery_min_apply_delay: 1h, work_mem: 1GB}"))
	one := digests("/one", archive+"/one")
	require.Regexp(t, "^[0-9a-f]{4}$", one["postgres.archive.command"])
	require.Equal(t, one, digests("/two", archive+"/two"))
	require.NotEqual(t, one, digests("/one", archive+"/two"))
	require.Equal(t, digests("/one", archive+"/one/wal -D/one"), digests("/two", archive+"/two/wal -D/two"))
	for _, shared := range []string{"/onetime/wal", "/backup/one/wal"} {
		require.Equal(t, digests("/one", archive+shared), digests("/two", archive+shared), shared)
	}
}
