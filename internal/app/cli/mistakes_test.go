package cli_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

func TestMistypedCommands(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	s := newFakeCluster(t, server, "orders")
	newFakeCluster(t, server, "stock")
	before, err := s.store.List(t.Context(), "/")
	require.NoError(t, err)
	for line, want := range map[string]result{
		"history stock":                         {},
		"maintenance disable b":                 {code: 1, err: "orders"},
		"maintenance disable --cluster ordrs":   {code: 1, err: "orders"},
		"edit-config b --yes --set mode=async":  {code: 1, err: "orders"},
		"failover b --yes":                      {code: 1, err: "--to b"},
		"switchover b --yes":                    {code: 1, err: "--to b"},
		"upgrade 18":                            {code: 1, err: "--to 18"},
		"why node_down":                         {code: 1, err: "runbooks.md#node_down"},
		"upgrade --to 18.1":                     {code: 2, err: "major version"},
		"upgrade --dry-run":                     {code: 2, err: "--check; see pghad upgrade --help"},
		"list --json":                           {code: 2, err: "-o json"},
		"edit-config --yes --set work_mem=64MB": {code: 2, err: "postgres.parameters.work_mem"},
		"rotate":                                {code: 2},
		"help upgade":                           {code: 2, err: "pghad upgrade"},
		"help store membres":                    {code: 2},
		"help store members":                    {},
	} {
		got := pghadEnv(t.Context(), []string{"PGHAD_CLUSTER=orders", "PGHAD_DCS_ENDPOINTS=" + s.address}, strings.Fields(line)...)
		require.Equal(t, want.code, got.code, "%s: %s", line, got.err)
		require.Contains(t, got.err, want.err, line)
		require.NotRegexp(t, `--help.*--help|rebuild-records|bootstrap`, got.err, line)
	}
	after, err := s.store.List(t.Context(), "/")
	require.NoError(t, err)
	require.Equal(t, before, after)
}
