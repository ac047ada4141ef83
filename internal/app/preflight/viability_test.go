package preflight

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
)

// TestCheckOrphan verifies that the check rejects a node that would wait indefinitely. It must
// accept a node that is waiting for the bootstrap node, or for pghad to adopt its primary.
func TestCheckOrphan(t *testing.T) {
	t.Parallel()
	with := func(files ...string) string {
		dir := testbed.Dir(t)
		require.NoError(t, os.MkdirAll(filepath.Join(dir, "data"), 0o700))
		for _, name := range files {
			require.NoError(t, os.WriteFile(filepath.Join(dir, "data", name), []byte("15\n"), 0o600))
		}
		return dir
	}
	for _, tt := range []struct {
		name, dir string
		stored    storeView
		warnings  int
		refused   bool
	}{
		{"no data, no cluster", with(), storeView{}, 1, false},
		{"data of a primary, no cluster", with("PG_VERSION"), storeView{}, 0, true},
		{"data of a replica, no cluster", with("PG_VERSION", "standby.signal"), storeView{}, 1, false},
		{"data and a cluster", with("PG_VERSION"), storeView{created: true}, 0, false},
		{"data, store unavailable", with("PG_VERSION"), storeView{err: errors.New("away")}, 0, false},
	} {
		warnings, err := checkOrphan(load(t, tt.dir), tt.stored)
		require.Len(t, warnings, tt.warnings, tt.name)
		if !tt.refused {
			require.NoError(t, err, tt.name)
			continue
		}
		require.ErrorContains(t, err, "set bootstrap: true and bootstrap_from: existing", tt.name)
	}
}

// TestJoinWarnings verifies the warning for a bootstrap node that would join an existing cluster.
func TestJoinWarnings(t *testing.T) {
	t.Parallel()
	cfg := load(t, testbed.Dir(t))
	there := storeView{created: true, primary: pg.Upstream{Host: "10.0.0.2", Port: 5432}}
	require.Empty(t, joinWarnings(cfg, there), "a node without bootstrap is meant to join")
	cfg.Bootstrap = true
	require.Empty(t, joinWarnings(cfg, storeView{}))
	warnings := joinWarnings(cfg, there)
	require.Len(t, warnings, 1)
	require.Contains(t, warnings[0].Sentence, "with its primary at 10.0.0.2:5432, so this node will join it as a replica and bootstrap has no effect")
	cfg.BootstrapFrom = config.FromBackup
	require.Equal(t, "bootstrap_from", joinWarnings(cfg, there)[0].Key)
}

// TestCheckFreeSpace verifies that a full file system is reported.
func TestCheckFreeSpace(t *testing.T) {
	t.Parallel()
	cfg := load(t, testbed.Dir(t))
	require.NoError(t, checkFreeSpace(cfg, storeView{}))
	cfg.Postgres.DataDir = "/proc/self" // a file system with no free space
	require.ErrorContains(t, checkFreeSpace(cfg, storeView{}), "0 MB is free in /proc/self, but PostgreSQL needs at least 16 MB")
}

func TestPrimaryOf(t *testing.T) {
	t.Parallel()
	cfg := load(t, t.TempDir())
	b := stored.Host{Name: "b"}
	b.Value.ConnURL = "postgres://10.0.0.2:5433/postgres"
	now := stored.Cluster{Members: []stored.Host{b}}
	require.Zero(t, primaryOf(cfg, now))
	now.Leader.Holder = "b"
	require.Equal(t, pg.Upstream{Host: "10.0.0.2", Port: 5433, Name: "a"}, primaryOf(cfg, now))
	now.Leader.Holder = "a"
	require.Zero(t, primaryOf(cfg, now))
}
