package cli_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestInitRefusesAnUnprotectedStore(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	for _, store := range []string{"http://192.0.2.1:2379", "https://192.0.2.1:2379", "zookeeper://192.0.2.1:2181"} {
		dir := testbed.Dir(t)
		r := pghad(t.Context(), "init", "--cluster", "x", "--nodes", "a=127.0.0.1", "--store", store,
			"-c", filepath.Join(dir, "pghad.yaml"), "--data-dir", filepath.Join(dir, "data"))
		require.Equal(t, task.ExitUsage, r.code, r.err)
		require.Contains(t, r.err, "--trusted-network")
		left, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, left)
	}
}

func TestMigrateReportsAnUnprotectedStore(t *testing.T) {
	t.Parallel()
	file := filepath.Join(testbed.Dir(t), "patroni.yml")
	require.NoError(t, os.WriteFile(file, []byte(`{scope: x, name: a, etcd3: {hosts: '192.0.2.1:2379'},
  postgresql: {listen: '127.0.0.1:5432', data_dir: /data, authentication: {replication: {username: r, password: p}}}}`), 0o644))
	r := pghad(t.Context(), "migrate", "--from-patroni", file)
	require.Contains(t, r.err, "--trusted-network")
	require.NotContains(t, r.out, "trusted_network")

	r = pghad(t.Context(), "migrate", "--from-patroni", file, "--trusted-network")
	require.NotContains(t, r.err, "--trusted-network")
	require.Contains(t, r.out, "trusted_network: true")
}
