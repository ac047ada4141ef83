package processes_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
)

// archiveNow waits until everything that was committed is in the archive.
func (c *initCluster) archiveNow() {
	c.t.Helper()
	c.Must("n1", "check", "--archive")
}

// exitCode returns the exit code of a command that must fail.
func (s site) exitCode(host string, args ...string) int {
	s.t.Helper()
	_, err := s.Run(host, args...)
	var exit *exec.ExitError
	require.ErrorAs(s.t, err, &exit)
	return exit.ExitCode()
}

// TestOpen reads a backup and a data directory, and verifies a sound and a damaged backup.
func TestOpen(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := newInitCluster(t, "127.78.51")
	const query = "SELECT sum(i), current_setting('archive_command') IN ('', '(disabled)'), current_setting('max_logical_replication_workers') FROM t"
	read := []string{"--", "psql", "-XAtc", query}
	c.sql("INSERT INTO t VALUES (2)")
	target := c.sql("SELECT now()")
	c.sql("INSERT INTO t VALUES (4)")
	require.Equal(t, "3|t|0", c.Must("n1", append([]string{"open", "--backup", "--time", target}, read...)...), "the WAL is not archived yet")

	c.archiveNow()
	verify := []string{"open", "--backup", "--verify"}
	c.Must("n2", verify...)
	require.NoDirExists(t, filepath.Join(c.Dir, "n2", "pghad.copy", "data"))
	require.Equal(t, 3, c.exitCode("n2", append(verify, "--max-age", "1ms")...))
	table, err := os.OpenFile(filepath.Join(c.backup, "base", c.sql("SELECT pg_relation_filepath('pg_language')")), os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = table.WriteAt([]byte("damaged"), 4096)
	require.NoError(t, err)
	require.NoError(t, table.Close())
	require.Equal(t, 3, c.exitCode("n2", verify...))

	directory := []string{"open", c.Data("n1")}
	require.Equal(t, 1, c.exitCode("n1", slices.Concat(directory, read)...), "the server is running")
	c.sql("INSERT INTO t VALUES (8)")
	c.Kill(initNodes...)
	require.Equal(t, "15|t|0", c.Must("n1", slices.Concat(directory, read)...))
	require.Equal(t, 7, c.exitCode("n1", append(directory, "--", "sh", "-c", "exit 7")...))
}

// TestInitFromBackup creates a drill while the old cluster runs, and then replaces that cluster.
func TestInitFromBackup(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := newInitCluster(t, "127.78.52")
	c.Must("n1", "edit-config", "--yes", "--wait", "--set", "postgres.parameters.work_mem=16MB", "--set", "failover=manual",
		"--set", "postgres.hba=hostssl all postgres all cert\nhostssl orders orders 127.0.0.0/8 scram-sha-256")
	// This has the effect of a new backup.
	require.NoError(t, c.Account.Command("cp", filepath.Join(c.Data("n1"), "pghad.json"), c.backup+"/base").Run())
	c.sql("INSERT INTO t VALUES (2)")
	c.archiveNow()
	const state = "SELECT (SELECT sum(i) FROM t), current_setting('work_mem'), string_agg((database, user_name, address)::text, ' ' ORDER BY line_number) FROM pg_hba_file_rules"
	before := c.sql(state)
	settings := filepath.Join(c.Dir, "backup.yaml")
	require.NoError(t, os.WriteFile(settings, fmt.Appendf(nil, `
postgres: {archive: {command: 'test ! -f %[1]s/wal/%%f && cp %%p %[1]s/wal/%%f || cmp -s %%p %[1]s/wal/%%f'}}
backup: {command: [/bin/cp, -a, %[1]s/base/., '{dir}'], restore_command: 'cp %[1]s/wal/%%f %%p'}`, c.backup), 0o644))
	fromBackup := func(host, nodes string, flags ...string) []string {
		require.NoError(t, os.MkdirAll(filepath.Join(c.Dir, host), 0o755))
		require.NoError(t, c.Account.Own(filepath.Join(c.Dir, host)))
		return append([]string{"init", "--from-backup", "--settings", settings, "--yes", "-o", "json", "--cluster", "orders", "--nodes", nodes, "--data-dir", c.Data(host)}, flags...)
	}
	changed := func(output string) bool {
		var result struct{ Changed *bool }
		require.NoError(t, json.Unmarshal([]byte(output), &result)) //nolint:musttag // one field of the output
		return *result.Changed
	}
	awaitRestored := func(host, archiveMode string) {
		c.until("the restored cluster", func() error {
			got, err := c.Run(host, psql(state)...)
			if err == nil && got != before {
				err = fmt.Errorf("it has %q instead of %q", got, before)
			}
			return err
		})
		require.Equal(t, archiveMode, c.Must(host, psql("SHOW archive_mode")...))
		require.Contains(t, c.Must(host, "show-config", "--record"), "failover: manual")
		require.False(t, changed(c.Must(host, "restore", "--finish", "--yes", "-o", "json")), "there is no earlier data")
	}

	const alone = "d=127.78.52.10"
	require.Equal(t, 2, c.exitCode("d", fromBackup("d", alone)...), "--yes does not confirm that the old cluster is gone")
	require.Equal(t, 3, c.exitCode("d", fromBackup("d", alone, "--drill", "--name", "unknown")...))
	require.NoFileExists(t, c.File("d"))
	c.Must("d", fromBackup("d", alone, "--drill")...)
	c.Start("d")
	awaitRestored("d", "off")
	c.Kill("d", "n1", "n2", "n3")

	require.True(t, changed(c.Must("m1", fromBackup("m1", "m1=127.78.52.11,m2=127.78.52.12,m3=127.78.52.13", "--old-cluster-gone")...)))
	require.False(t, changed(c.Must("m1", fromBackup("m1", "m3=127.78.52.13,m1=127.78.52.11,m2=127.78.52.12", "--old-cluster-gone")...)))
	c.Join("m2", "m2")
	c.Join("m3", "m3")
	c.Start("m2", "m3", "m1")
	awaitRestored("m1", "on")
	c.repeat("m1", "check", "--archive")
}
