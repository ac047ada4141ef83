package daemon

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// twoVersions returns a postgres.bin_dir that selects between the installed binaries and a copy that
// reports another major version. It also returns the directory of the older version.
func twoVersions(t *testing.T) (binDir, older string) {
	t.Helper()
	older = testbed.NeedPostgres(t)
	version, err := bindir.Version(older)
	require.NoError(t, err)
	major := version / 10000
	root := testbed.Dir(t)
	require.NoError(t, os.Symlink(older, filepath.Join(root, strconv.Itoa(major))))
	newer := filepath.Join(root, strconv.Itoa(major+1))
	require.NoError(t, os.Mkdir(newer, 0o755))
	for _, name := range []string{"postgres", "initdb", "pg_rewind", "pg_basebackup"} {
		script := fmt.Sprintf("#!/bin/sh\n[ \"$1\" = --version ] && exec echo '%s (PostgreSQL) %d.0'\nexec '%s' \"$@\"\n",
			name, major+1, filepath.Join(older, name))
		require.NoError(t, os.WriteFile(filepath.Join(newer, name), []byte(script), 0o755))
	}
	return filepath.Join(root, "{major}"), older
}

// TestNodeStartsBeforeVersionIsKnown starts a replica that has lost its data while the primary is
// down, so that no record shows the cluster's version. The replica starts with the newest binaries,
// and must change them when the primary returns.
func TestNodeStartsBeforeVersionIsKnown(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	binDir, older := twoVersions(t)
	endpoint, store := startedStore(t)
	primary, _ := nodeConfig(t, endpoint, "PGHAD_POSTGRES_BIN_DIR="+older)
	replica, _ := nodeConfig(t, endpoint, "PGHAD_NODE=b", "PGHAD_BOOTSTRAP=false", "PGHAD_POSTGRES_BIN_DIR="+binDir)
	stopPrimary := runNodeOf(t, primary, store, open(1))
	stopReplica := runNodeOf(t, replica, store, inState("b", "streaming"))
	stopReplica()
	stopPrimary()
	require.NoError(t, os.RemoveAll(replica.Postgres.DataDir))

	runNodeOf(t, replica, store, inState("b", "stopped"))
	runNodeOf(t, primary, store, inState("b", "streaming"))
}

func inState(node, state string) func(clusterview.View) bool {
	return func(v clusterview.View) bool {
		return slices.ContainsFunc(v.Nodes, func(n view.Node) bool { return n.Name == node && n.State == state })
	}
}
