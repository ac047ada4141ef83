package cli_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestPatronictlSyntax verifies command lines in patronictl's style. The store is unreachable, so
// the error shows which cluster and store were selected.
func TestPatronictlSyntax(t *testing.T) {
	t.Parallel()
	const store = " --dcs http://127.0.0.1:1"
	for args, want := range map[string]string{
		"list orders" + store:            "could not read cluster orders from the store at http://127.0.0.1:1: ",
		"pause orders --wait" + store:    "could not read cluster orders",
		"resume orders" + store:          "could not read cluster orders",
		"history orders -f json" + store: "could not read cluster orders",
		"switchover orders --leader a --candidate b --scheduled 03:00 --force" + store: "could not read cluster orders",
		"list orders --cluster orders" + store:                                         "could not read cluster orders",
		"list orders --cluster stock" + store:                                          "conflicting cluster names: stock in --cluster and orders as an argument of list; use a flag to specify a node; see pghad --help",
		"psql --cluster orders" + store + " -- -c select":                              "could not read cluster orders",
		"psql orders" + store:                                                          "arguments for psql must follow --",
		"edit-config orders -s mode=async -p work_mem=8MB --force" + store:             "could not read cluster orders",
		"list orders stock" + store:                                                    "accepts at most 1 arg(s), received 2",
		"list orders --dcs zookeeper://127.0.0.1:1/db":                                 "could not read cluster orders from the store at 127.0.0.1:1: ",
		"list orders --dcs 127.0.0.1:2379":                                             "expected http://HOST:PORT or https://HOST:PORT for etcd",
		"list orders --dcs http://127.0.0.1:2379/x":                                    "expected http://HOST:PORT",
		"list orders --dcs http://127.0.0.1:2379,":                                     "expected http://HOST:PORT",
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			got := pghadEnv(t.Context(), []string{"PGHAD_TIMING_REQUEST=200ms"}, strings.Fields(args)...)
			require.Contains(t, got.err, want)
			if strings.Contains(args, "json") {
				require.Contains(t, got.out, `"error": "could not read cluster orders`, "JSON output must include the error")
			} else {
				require.Empty(t, got.out)
			}
		})
	}
	for _, flag := range []string{"--version", "-v", "-V"} {
		require.Equal(t, pghad(t.Context(), "version"), pghad(t.Context(), flag))
	}
	for args, want := range map[string]string{
		"status":       `pghad: unknown command "status"; try pghad list, or pghad why; see pghad --help`,
		"query orders": `pghad: unknown command "query"; try pghad psql -- -c 'select 1'; see pghad --help`,
		"swichover":    `pghad: unknown command "swichover"; try pghad switchover; see pghad --help`,
		"frobnicate":   `pghad: unknown command "frobnicate" for "pghad"; see pghad --help`,
	} {
		require.Equal(t, want+"\n", pghad(t.Context(), strings.Fields(args)...).err)
	}
}
