package cli_test

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/cli"
)

// result holds the exit code and output of one command.
type result struct {
	code     int
	out, err string
}

func pghad(ctx context.Context, args ...string) result {
	return pghadEnv(ctx, nil, args...)
}

func pghadEnv(ctx context.Context, env []string, args ...string) result {
	var out, errs bytes.Buffer
	code := cli.Run(ctx, args, cli.Streams{In: strings.NewReader(""), Out: &out, Err: &errs, Env: env})
	return result{code, out.String(), errs.String()}
}

func TestUsage(t *testing.T) {
	t.Parallel()
	config := filepath.Join(t.TempDir(), "pghad.yaml")
	require.NoError(t, os.WriteFile(config, []byte("cluster: x\nnode: a\ndcs: {endpoints: [\"http://127.0.0.1:1\"]}\ntiming:\n  ttl: 10\n"), 0o600))
	tests := []struct {
		name string
		args string
		env  []string
		want result
	}{
		{"unknown command", "frobnicate", nil, result{2, "", "pghad: unknown command \"frobnicate\" for \"pghad\"; see pghad --help\n"}},
		{"unknown flag", "run --fast", nil, result{2, "", "pghad: unknown flag: --fast; see pghad run --help\n"}},
		{"too many arguments", "version now", nil, result{2, "", "pghad: unknown command \"now\" for \"pghad version\"; see pghad --help\n"}},
		{"invalid output format", "list -o toml --cluster x --dcs-endpoints http://x:1", nil, result{2, "", "pghad: invalid --output \"toml\": expected table, json or yaml; see pghad --help\n"}},
		{"no such file", "run -c /nowhere/pghad.yaml", nil, result{2, "", "/nowhere/pghad.yaml: no such file\n"}},
		{
			"problem in the file", "run -c " + config, nil,
			result{
				2, "",
				config + ":5:8: timing.ttl: 10 has no unit; did you mean 10s?\n" +
					config + ": postgres.data_dir: is required (PostgreSQL data directory, on every node except a witness); set it in the file, or set PGHAD_POSTGRES_DATA_DIR\n",
			},
		},
		{
			"problem in a flag", "list --cluster X --dcs-endpoints http://x:1", nil,
			result{2, "", "--cluster: cluster: \"X\": must have 1 to 63 characters from a-z, 0-9, - and _, starting with a letter or digit\n"},
		},
		{
			"problem in the environment", "list --cluster x",
			[]string{"PGHAD_DCS_ENDPOINTS=x"},
			result{2, "", "PGHAD_DCS_ENDPOINTS: dcs.endpoints: \"x\" is not a valid URL; use the form http://10.0.0.1:2379\n"},
		},
		{"unknown script", "demo --script x", nil, result{2, "", "pghad: invalid --script \"x\": expected one of dcs-freeze, dcs-outage, freeze-agent, freeze-node, hang-agent, kill-agent, kill-node, kill-postmaster, rejoin, restart-agent, routes, stop-each, stop-haproxy, stop-leader, stop-replica, stop-store, switchover; see pghad --help\n"}},
		{
			"unknown sabotage", "demo --script rejoin --sabotage x", nil,
			result{2, "", "pghad: invalid --sabotage \"x\": expected one of fail-write, lose, two-writers; see pghad --help\n"},
		},
		{"unknown store", "demo --dcs redis", nil, result{2, "", "pghad: invalid --dcs \"redis\": expected one of embedded, etcd, zookeeper, kubernetes, consul, s3, dynamodb; see pghad --help\n"}},
		{"two servers", "demo --dcs etcd --dcs-members 2", nil, result{2, "", "pghad: invalid --dcs-members 2: expected 1 or 3; see pghad --help\n"}},
		{
			"three embedded", "demo --dcs-members 3", nil,
			result{2, "", "pghad: --dcs-members 3 requires --dcs etcd or zookeeper; the embedded store always has one member; see pghad --help\n"},
		},
		{
			"another kind of store", "list --cluster x --dcs-type zookeeper --dcs-endpoints http://x:1", nil,
			result{2, "", "--dcs-endpoints: dcs.endpoints: \"http://x:1\" is a URL, but ZooKeeper needs host:port, as in 10.0.0.1:2181\n"},
		},
		{"no HAProxy to stop", "demo --script stop-haproxy", nil, result{2, "", "pghad: --script stop-haproxy requires --haproxy; see pghad --help\n"}},
		{"empty flag value", "switchover --at= --yes", nil, result{2, "", "pghad: --at must not be empty; provide a value or omit the flag; see pghad --help\n"}},
		{"invalid duration", "restart --yes --timeout soon", nil, result{2, "", "pghad: invalid argument \"soon\" for \"--timeout\" flag: invalid duration \"soon\"; use a value like 90s or 5m; see pghad restart --help\n"}},
		{"cluster without a name", "init --nodes n1=127.0.0.1", nil, result{2, "", "pghad: --cluster is required; see pghad --help\n"}},
		{"cluster without nodes", "init --cluster x", nil, result{2, "", "pghad: --nodes is required; see pghad --help\n"}},
		{"no bundle", "join", nil, result{2, "", "pghad: join requires one argument: the bundle file, such as n2.bundle; see pghad --help\n"}},
		{"file is not a bundle", "join " + config, nil, result{2, "", "pghad: " + config + " is not a join bundle, or is incomplete; copy it again, or create one with pghad bundle\n"}},
		{"result without a script", "demo --json", nil, result{2, "", "pghad: --json and --sabotage require --script; see pghad --help\n"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, tt.want, pghadEnv(t.Context(), tt.env, strings.Fields(tt.args)...))
		})
	}
}

func TestHelp(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"", "--help", "help", "help run", "run --help", "list --help", "demo --help"} {
		got := pghad(t.Context(), strings.Fields(args)...)
		require.Equal(t, 0, got.code, args)
		require.Contains(t, got.out, "Usage:", args)
		require.NotContains(t, got.out, "demo-etcd", args)
		require.Empty(t, got.err, args)
	}
	got := pghad(t.Context(), "help", "config")
	require.Equal(t, 0, got.code)
	require.Contains(t, got.out, "PGHAD_POSTGRES_DATA_DIR")
}

func TestVersion(t *testing.T) {
	t.Parallel()
	got := pghad(t.Context(), "version")
	require.Equal(t, 0, got.code)
	require.Regexp(t, `^pghad \S+ \(go1\S*, \w+/\w+\)\n$`, got.out)
}

// TestListOfUnreachableStore verifies that list fails after the request timeout, both if nothing
// listens and if the server never responds.
func TestListOfUnreachableStore(t *testing.T) {
	t.Parallel()
	deaf, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, deaf.Close()) })
	for name, address := range map[string]string{"deaf": deaf.Addr().String(), "gone": "127.0.0.1:1"} {
		for kind, endpoint := range map[string]string{"etcd": "http://" + address, "zookeeper": address} {
			t.Run(name+" "+kind, func(t *testing.T) {
				t.Parallel()
				got := pghadEnv(t.Context(), []string{"PGHAD_TIMING_REQUEST=200ms"}, "list", "--cluster", "x", "--dcs-type", kind, "--dcs-endpoints", endpoint)
				require.Equal(t, 3, got.code)
				require.Empty(t, got.out)
				require.Contains(t, got.err, "pghad: could not read cluster x from the store at "+endpoint+": ")
				require.Contains(t, got.err, "; check that the store is running and that dcs.endpoints is correct\n")
				require.Equal(t, 1, strings.Count(got.err, "\n"), got.err)
			})
		}
	}
}

// compact removes insignificant whitespace from JSON.
func compact(t *testing.T, text string) string {
	t.Helper()
	var out bytes.Buffer
	require.NoError(t, json.Compact(&out, []byte(text)))
	return out.String()
}

// TestDSNWithoutStore verifies that dsn uses the addresses that the local agent has saved.
func TestDSNWithoutStore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	env := []string{"PGHAD_CLUSTER=orders", "PGHAD_DCS_ENDPOINTS=http://127.0.0.1:1", "PGHAD_TIMING_REQUEST=50ms", "PGHAD_POSTGRES_STATE_DIR=" + dir}
	require.Equal(t, 3, pghadEnv(t.Context(), env, "dsn").code)
	saved := `{"cluster": "service/orders", "conn_urls": {"a": "postgres://a:1", "b": "postgres://b:2", "c": ""}}`
	require.NoError(t, os.WriteFile(filepath.Join(dir, "servers.json"), []byte(saved), 0o600))
	got := pghadEnv(t.Context(), env, "dsn")
	require.Equal(t, 0, got.code, got.err)
	require.Contains(t, got.out, "host=a,b port=1,2 ")
	require.Contains(t, got.err, "warning")
}
