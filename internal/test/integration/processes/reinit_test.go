package processes_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestReinitFails verifies that a failed re-clone is not reported as a success. The replica keeps
// its old data, reports the failure, and retries until the clone succeeds.
func TestReinitFails(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	broken := filepath.Join(testbed.Dir(t), "broken")
	programs, err := testbed.PostgresBinDir()
	require.NoError(t, err)
	command := `[/bin/sh, -c, 'test ! -e ` + broken + ` && exec ` + programs + `/pg_basebackup --pgdata="$0" --dbname="$1" --wal-method=stream --checkpoint=fast', '{dir}', '{conninfo}']`
	c := startAs(t, testbed.ClusterConfig{Env: []string{"PGHAD_POSTGRES_CLONE_COMMAND=" + command}}, testbed.StoreEtcd, 3)
	c.awaitHealthy("a")
	before := c.incarnation("c")
	require.NoError(t, os.WriteFile(broken, nil, 0o600))
	_, err = c.Command(c.waitCtx(), "reinit", "c", "--yes")
	require.ErrorContains(t, err, "c: re-clone failed")
	require.ErrorContains(t, err, "exit status 3")
	c.awaitHealthy("a")
	why, err := c.Command(c.waitCtx(), "why")
	require.NoError(t, err)
	require.Contains(t, why, "the requested re-clone failed")

	require.NoError(t, os.Remove(broken))
	c.awaitRecords("the re-clone", func(now stored.Cluster) bool {
		published, _ := now.Member("c")
		return published.State == "streaming" && published.CopyFailed == "" && published.Incarnation != before
	})
	c.check("a")
}

func (c *cluster) incarnation(node string) string {
	c.t.Helper()
	records, err := c.Records(c.waitCtx())
	require.NoError(c.t, err)
	published, _ := records.Member(node)
	return published.Incarnation
}
