package preflight

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestBinariesToJoin(t *testing.T) {
	t.Parallel()
	installed := testbed.NeedPostgres(t)
	version, err := bindir.Version(installed)
	require.NoError(t, err)
	running := func(version int) stored.Cluster {
		now := stored.Cluster{Members: []stored.Host{hostRecord("b", absent, "db2"), hostRecord("c", absent, "db3")}}
		now.Members[0].Value.Server = version
		return now
	}
	dir := t.TempDir()
	own := load(t, dir, "PGHAD_POSTGRES_BIN_DIR="+installed)

	found, err := binariesToJoin(load(t, dir), running(version))
	require.NoError(t, err)
	require.NotEmpty(t, found)
	require.False(t, BinariesInUse(load(t, dir), found).MustChange(t.Context(), running(version)))
	newer := Binaries{cfg: load(t, dir), dir: "/opt/newer/bin", major: 98}
	require.True(t, newer.MustChange(t.Context(), running(version)))
	require.False(t, newer.MustChange(t.Context(), stored.Cluster{}))
	require.False(t, newer.MustChange(t.Context(), running(970000)), "a restart would not find that version either")
	require.False(t, (&Binaries{cfg: own, major: 98}).MustChange(t.Context(), running(version)), "the directory is fixed")
	require.False(t, (&Binaries{cfg: load(t, dir), dir: found}).MustChange(t.Context(), running(version)), "a restart would choose the same directory")
	_, err = binariesToJoin(load(t, dir), running(980000))
	require.EqualError(t, err, "postgres.bin_dir: cluster orders runs PostgreSQL 98, which was not found on this host; "+
		"install that version, or specify the directory of its binaries")

	_, err = binariesToJoin(own, running(version))
	require.NoError(t, err)
	_, err = binariesToJoin(own, running(980000))
	require.ErrorContains(t, err, "postgres.bin_dir: "+installed+" contains PostgreSQL ")
	_, err = binariesToJoin(own, stored.Cluster{})
	require.NoError(t, err, "no cluster yet")

	undone := running(980000)
	undone.Generation.Value = stored.Generation{Number: 2, Term: 4, Node: "d", Major: version / 10000}
	undone.History.Value = stored.History{{ID: 4, Primary: "d", Cause: stored.CauseReplaced}}
	undone.Failover.Value.ID = 5
	_, err = binariesToJoin(own, undone)
	require.NoError(t, err, "the last data replacement takes precedence over replicas")

	undone.Quorum.Value.Primary.Node = "b"
	undone.Failover.Value.ID = 4
	_, err = binariesToJoin(own, undone)
	require.NoError(t, err, "the primary's record may predate the replacement")
	undone.Failover.Value.ID = 5
	_, err = binariesToJoin(own, undone)
	require.ErrorContains(t, err, "runs 98", "the primary of a later term takes precedence")

	// The version of existing data takes precedence over that of the other nodes.
	require.NoError(t, os.Mkdir(filepath.Join(dir, "data"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "data", "PG_VERSION"), []byte("97\n"), 0o600))
	_, err = binariesToJoin(own, running(980000))
	require.NoError(t, err)
	require.False(t, newer.MustChange(t.Context(), running(version)))

	ofData := BinariesInUse(load(t, dir), "")
	require.NoError(t, os.Remove(filepath.Join(dir, "data", "PG_VERSION")))
	require.True(t, ofData.MustChange(t.Context(), running(version)), "the cluster's version has changed during a re-clone")

	require.NoError(t, os.WriteFile(filepath.Join(dir, "data", "PG_VERSION"), fmt.Appendln(nil, version/10000), 0o600))
	ofData = BinariesInUse(load(t, dir), "")
	require.NoError(t, os.Remove(filepath.Join(dir, "data", "PG_VERSION")))
	require.False(t, ofData.MustChange(t.Context(), running(version)), "a re-clone of the same version must not be interrupted")
}
