package processes_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

const (
	monitoring        = "../../../../examples/monitoring"
	installPrometheus = "apt-get install prometheus"
)

// TestAlertRules checks the example alert rules and runs their unit tests with promtool.
func TestAlertRules(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	program := testbed.Need(t, "promtool", installPrometheus)
	for _, args := range [][]string{{"check", "rules", "alerts.yml"}, {"test", "rules", "alerts_test.yml", "proxy-alerts_test.yml"}} {
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Dir = monitoring
		output, err := cmd.CombinedOutput()
		require.NoError(t, err, string(output))
	}
}

// prometheus is a Prometheus server that scrapes a cluster.
type prometheus struct {
	c   *cluster
	url string
}

// startPrometheus starts Prometheus with the example files, replacing only the addresses and the
// intervals.
func startPrometheus(c *cluster) prometheus {
	c.t.Helper()
	t := c.t
	program := testbed.Need(t, "prometheus", installPrometheus)
	records, err := c.Records(c.waitCtx())
	require.NoError(t, err)
	var targets []string
	for _, m := range records.Members {
		api, err := url.Parse(m.Value.APIURL)
		require.NoError(t, err)
		targets = append(targets, strconv.Quote(api.Host))
	}
	require.Len(t, targets, 3)

	dir := t.TempDir()
	text, err := os.ReadFile(filepath.Join(monitoring, "prometheus.yml"))
	require.NoError(t, err)
	config := strings.NewReplacer(
		`"10.0.0.11:8008", "10.0.0.12:8008", "10.0.0.13:8008"`, strings.Join(targets, ", "),
		"_interval: 15s", "_interval: 1s",
	).Replace(string(text))
	require.NotRegexp(t, `10\.0\.0|/etc|15s`, config)
	rules, err := os.ReadFile(filepath.Join(monitoring, "alerts.yml"))
	require.NoError(t, err)
	for path, content := range map[string]string{"prometheus.yml": config, "alerts.yml": string(rules)} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, path), []byte(content), 0o600))
	}

	ports, err := testbed.FreePorts(1)
	require.NoError(t, err)
	address := "127.0.0.1:" + strconv.Itoa(ports[0])
	output, err := os.Create(filepath.Join(dir, "log"))
	require.NoError(t, err)
	t.Cleanup(func() { _ = output.Close() })
	cmd := exec.Command(program, "--config.file="+filepath.Join(dir, "prometheus.yml"), "--storage.tsdb.path="+filepath.Join(dir, "data"), "--web.listen-address="+address)
	cmd.Stdout, cmd.Stderr = output, output
	child, err := testbed.StartChild(cmd, 9)
	require.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("=== prometheus\n%s", testbed.Tail(output.Name()))
		}
		require.NoError(t, child.Kill())
	})
	return prometheus{c: c, url: "http://" + address}
}

// get calls the Prometheus API and decodes the data field of the response.
func (p prometheus) get(path string, query url.Values, data any) error {
	request, err := http.NewRequestWithContext(p.c.waitCtx(), http.MethodGet, p.url+path+"?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	answer := struct {
		Status string `json:"status"`
		Error  string `json:"error"`
		Data   any    `json:"data"`
	}{Data: data}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		return err
	}
	if answer.Status != "success" {
		return fmt.Errorf("%s: %s", answer.Status, answer.Error)
	}
	return nil
}

// await waits until a query returns a result.
func (p prometheus) await(query, what string) {
	p.c.t.Helper()
	require.EventuallyWithT(p.c.t, func(now *assert.CollectT) {
		var found struct {
			Result []json.RawMessage `json:"result"`
		}
		require.NoError(now, p.get("/api/v1/query", url.Values{"query": {query}}, &found))
		require.NotEmpty(now, found.Result)
	}, waitTimeout, ttl/20, "%s: %s", what, query)
}

// TestPrometheus verifies that a real Prometheus loads the example files, raises an alert, and has data
// for every dashboard panel.
func TestPrometheus(t *testing.T) {
	t.Parallel()
	prove.Only(t, "faults")
	c := start(t, "etcd", 3)
	p := startPrometheus(c)
	p.await("count(patroni_version) == 3", "all nodes are scraped")

	c.command("switchover", "--to", "b", "--yes")()
	c.awaitHealthy("b")
	p.await(`patroni_primary{name="b"} == 1`, "the new primary")
	require.NoError(t, c.KillNode("b"))
	leader := c.awaitLeader("b")
	p.await(`increase(pghad_outage_duration_seconds_count{cause="failover"}[1h]) > 0`, "the failover")
	require.NoError(t, c.StartNode("b"))
	c.awaitHealthy(leader)
	c.command("maintenance", "enable")()
	p.await("patroni_is_paused == 1", "maintenance")
	p.await(`ALERTS{alertname="PghadMaintenance"}`, "the alert")
	c.command("maintenance", "disable")()
	p.await("max(patroni_is_paused) == 0", "the end of maintenance")

	require.NoError(t, c.store.Kill())
	p.await("patroni_failsafe_mode_is_active == 1 and pghad_write_lease_remaining_seconds > 0", "the primary keeps serving without the store")
	p.await(`last_over_time(pghad_store_errors_total{operation="list"}[1m]) > 0`, "store errors")
	require.NoError(t, c.store.Start(c.waitCtx()))
	p.await("max(patroni_failsafe_mode_is_active) == 0", "the store is available again")
	c.awaitHealthy(leader)

	text, err := os.ReadFile(filepath.Join(monitoring, "dashboard.json"))
	require.NoError(t, err)
	var dashboard struct {
		Panels []struct {
			Title   string `json:"title"`
			Targets []struct {
				Expr string `json:"expr"`
			} `json:"targets"`
		} `json:"panels"`
	}
	require.NoError(t, json.Unmarshal(text, &dashboard))
	require.NotEmpty(t, dashboard.Panels)
	variables := strings.NewReplacer("$scope", c.Name(), "$__rate_interval", "1h", "$__range", "1h")
	for _, panel := range dashboard.Panels {
		require.NotEmpty(t, panel.Targets, panel.Title)
		for _, target := range panel.Targets {
			p.await(variables.Replace(target.Expr), panel.Title)
		}
	}

	c.check(leader)
}
