package cli_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/cli"
	"github.com/pghad/pghad/internal/test/testbed"
)

// readOnlyCommands lists the commands that change neither a cluster nor a host, and the services.
var readOnlyCommands = []string{
	"dsn", "history", "list", "maintenance show", "open", "psql", "report", "show-config", "store members", "topology", "version", "wait", "why",
	"demo", "pgbouncer", "proxy", "run",
}

// TestEveryChangeIsReported fails for a new command until it either uses app.changes or is listed above.
func TestEveryChangeIsReported(t *testing.T) {
	t.Parallel()
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		name := strings.TrimPrefix(cmd.CommandPath(), "pghad ")
		if cmd.Hidden {
			return
		}
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
		if cmd.Runnable() && !cmd.HasSubCommands() {
			_, reports := cmd.Annotations["changes"]
			require.NotEqual(t, slices.Contains(readOnlyCommands, name), reports, name)
		}
	}
	visit(cli.Command())
}

// changed runs a command with JSON output, which must succeed, and returns the field of that name.
func (s *fakeCluster) changed(args ...string) bool {
	s.t.Helper()
	got := s.run(s.t.Context(), append(args, "-o", "json")...)
	require.Zero(s.t, got.code, "%v: %s", args, got.err)
	var document struct {
		Changed *bool `json:"changed"`
	}
	require.NoError(s.t, json.Unmarshal([]byte(got.out), &document), args)
	require.NotNil(s.t, document.Changed, args)
	return *document.Changed
}

// TestTargetStates verifies that a command succeeds without a change if its target state holds.
func TestTargetStates(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "targets")
	for _, command := range []string{
		"switchover --to a --yes", "switchover --from b --to a --yes", "switchover --cancel", "failover --to a --yes",
		"promote-cluster --yes", "maintenance disable",
	} {
		require.False(t, s.changed(strings.Fields(command)...), command)
	}
	for _, command := range []string{"edit-config --set strict=false --yes", "maintenance enable", "maintenance disable"} {
		require.True(t, s.changed(strings.Fields(command)...), command)
		require.False(t, s.changed(strings.Fields(command)...), command)
	}
}

func TestWaitTimesOut(t *testing.T) {
	t.Parallel()
	got := pghad(t.Context(), "wait", "--cluster", "x", "--dcs-endpoints", "http://127.0.0.1:1", "--timeout", "200ms", "-o", "json")
	require.Equal(t, 3, got.code, got.err)
	require.Contains(t, compact(t, got.out), `"exit":3`)
	require.Equal(t, 2, pghad(t.Context(), "wait", "--for", "ever").code)
}

func TestEditConfigDryRun(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "drift")
	const one, two, three = "host a a 10.0.0.1/32 scram-sha-256", "host b b 10.0.0.2/32 scram-sha-256", "host c c 10.0.0.3/32 scram-sha-256"
	file := filepath.Join(t.TempDir(), "cluster.yaml")
	write := func(rules ...string) string {
		text := "postgres:\n  hba:\n    - " + strings.Join(rules, "\n    - ") + "\n"
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		return text
	}
	text := write(one, three)
	require.Equal(t, 5, s.run(t.Context(), "edit-config", "--replace", file, "--dry-run").code)
	require.True(t, s.changed("edit-config", "--replace", file, "--yes"), "the dry run must not write")
	require.False(t, s.changed("edit-config", "--replace", file, "--dry-run"))
	require.Contains(t, s.run(t.Context(), "show-config", "--record").out, text)

	write(one, two, three)
	got := s.run(t.Context(), "edit-config", "--replace", file, "--dry-run")
	require.Equal(t, 5, got.code)
	require.Equal(t, "+ postgres.hba[2]: "+two+"\n", got.out)
	got = s.run(t.Context(), "edit-config", "--set", "strict=false", "--dry-run", "-o", "json")
	require.Equal(t, 5, got.code)
	require.Contains(t, compact(t, got.out), `"changed":false`)
	require.Contains(t, compact(t, got.out), `"key":"strict","before":null,"after":false`)

	by := pghadEnv(t.Context(), []string{"USER=root", "SUDO_USER=kim"}, append([]string{"edit-config", "--replace", file, "--yes"}, s.flags...)...)
	require.Zero(t, by.code, by.err)
	require.Contains(t, s.run(t.Context(), "show-config", "--record").out, "kim@")
}
