package processes_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// patronictl runs the real patronictl against a cluster on etcd.
type patronictl struct {
	*cluster

	program, config string
}

// run runs a command and returns its combined output.
func (p patronictl) run(command string, args ...string) (string, error) {
	cmd := exec.CommandContext(p.waitCtx(), p.program, append([]string{"-c", p.config, command, p.Name()}, args...)...)
	cmd.Env = []string{"PATH=/usr/bin:/bin", "LC_ALL=C.UTF-8", "HOME=" + filepath.Dir(p.config)}
	output, err := cmd.CombinedOutput()
	p.t.Logf("patronictl %s: %v\n%s", command, err, output)
	return string(output), err
}

// must is like run, but fails the test if the command fails.
func (p patronictl) must(command string, args ...string) string {
	p.t.Helper()
	output, err := p.run(command, args...)
	require.NoError(p.t, err, output)
	return output
}

// roles returns the role of each member according to patronictl list.
func (p patronictl) roles() map[string]string {
	p.t.Helper()
	var members []struct {
		Name string `json:"Member"`
		Role string `json:"Role"`
	}
	require.NoError(p.t, json.Unmarshal([]byte(p.must("list", "-f", "json")), &members))
	roles := map[string]string{}
	for _, m := range members {
		roles[m.Name] = m.Role
	}
	return roles
}

// TestPatronictl verifies the behavior that docs/patroni.md documents for each patronictl command.
func TestPatronictl(t *testing.T) {
	t.Parallel()
	prove.Only(t, "patroni")
	program := testbed.Need(t, "patronictl", "apt-get install patroni python3-etcd")
	p := patronictl{cluster: start(t, "etcd", 3), program: program, config: filepath.Join(t.TempDir(), "patroni.yml")}
	config := "scope: " + p.Name() + "\netcd3:\n  hosts: " + strings.TrimPrefix(p.store.Endpoints[0], "http://") + "\n"
	require.NoError(t, os.WriteFile(p.config, []byte(config), 0o600))

	require.Equal(t, map[string]string{"a": "Leader", "b": "Replica", "c": "Replica"}, p.roles())
	require.Regexp(t, `(?s)\| a .*\| \+ b .*\| \+ c `, p.must("topology"))

	p.checkPause()

	reply := ""
	for ctx := p.waitCtx(); p.awaitHealthy("") != "b"; { // a switchover can time out on a busy host; see moveTo
		require.NoError(t, ctx.Err(), "b did not become the primary")
		reply = p.must("switchover", "--leader", "a", "--candidate", "b", "--force")
	}
	require.Contains(t, reply, "Successfully switched over to")
	require.Equal(t, "Leader", p.roles()["b"])

	at := time.Now().Add(time.Hour).UTC().Truncate(time.Second)
	require.Contains(t, p.must("switchover", "--leader", "b", "--candidate", "a", "--scheduled", at.Format(time.RFC3339), "--force"), "Switchover scheduled")
	p.awaitRecords("the failover record to contain the switchover", func(now stored.Cluster) bool { return now.PatroniFailover.Value != "" })
	require.Contains(t, p.must("list"), "Switchover scheduled at: "+at.Format("2006-01-02T15:04:05-07:00"))
	require.Contains(t, p.must("flush", "switchover", "--force"), "Success")
	p.awaitRecords("the failover record to be cleared", func(now stored.Cluster) bool { return now.PatroniFailover.Value == "" })
	require.NotContains(t, p.must("list"), "scheduled")

	before := p.postmaster("c")
	require.Contains(t, p.must("restart", "c", "--force"), "Success: restart on member c")
	require.NotEqual(t, before, p.postmaster("c"))
	p.awaitHealthy("b")

	require.Contains(t, p.must("reinit", "c", "--force"), "Success: reinitialize for member c")
	p.awaitHealthy("b")

	_, err := p.Command(p.waitCtx(), "edit-config", "--set", "postgres.parameters.work_mem=8MB", "--yes", "--wait")
	require.NoError(t, err)
	require.Contains(t, p.must("show-config"), "work_mem: 8MB")
	p.checkPause() // the record now also contains settings
	require.Contains(t, p.must("show-config"), "work_mem: 8MB")

	p.checkEditConfig()

	var history [][]string
	for line := range strings.Lines(p.must("history", "-f", "tsv")) {
		history = append(history, strings.Split(strings.TrimSpace(line), "\t"))
	}
	require.Equal(t, []string{"TL", "LSN", "Reason", "Timestamp", "New Leader"}, history[0])
	last := history[len(history)-1]
	require.Equal(t, "b", last[4])
	_, err = strconv.ParseUint(last[1], 10, 64)
	require.NoError(t, err, "%q", last)

	p.check("b")
}

// checkEditConfig changes the configuration with patronictl and verifies that settings from pghad
// edit-config are preserved.
func (p patronictl) checkEditConfig() {
	p.t.Helper()
	p.must("edit-config", "--force", "--set", "ttl=20", "--pg", "random_page_cost=1.5")
	var now stored.Cluster
	p.awaitRecords("the nodes to convert patronictl's settings", func(next stored.Cluster) bool {
		now = next
		return now.ConfigErr == nil && now.Config.Value.Patroni == nil && now.Config.Value.Values["timing.ttl"] != nil
	})
	require.JSONEq(p.t, `{"timing.ttl":"20s","postgres.parameters":{"work_mem":"8MB","random_page_cost":"1.5"}}`, string(stored.Encode(now.Config.Value.Values)))
	p.awaitRecords("all nodes to apply the settings", func(now stored.Cluster) bool {
		return !slices.ContainsFunc(now.Members, func(h stored.Host) bool {
			return h.Value.Config == nil || h.Value.Config.Version != now.Config.Value.Version
		})
	})

	version := now.Config.Value.Version
	p.must("edit-config", "--force", "--set", "ttl=1") // an invalid value
	p.awaitRecords("the nodes to remove the invalid value", func(next stored.Cluster) bool {
		now = next
		return now.ConfigErr == nil && now.Config.Value.Patroni == nil && now.Config.Value.Version > version
	})
	require.JSONEq(p.t, `"20s"`, string(now.Config.Value.Values["timing.ttl"]))
}

// checkPause enables and disables maintenance mode.
func (p patronictl) checkPause() {
	p.t.Helper()
	const footer = "Maintenance mode: on"
	require.NotContains(p.t, p.must("list"), footer)
	require.Contains(p.t, p.must("pause", "--wait"), "Success: cluster management is paused")
	require.Contains(p.t, p.must("list"), footer)
	output, err := p.run("pause")
	require.Error(p.t, err)
	require.Contains(p.t, output, "already paused")
	require.Contains(p.t, p.must("resume", "--wait"), "Success: cluster management is resumed")
	require.NotContains(p.t, p.must("list"), footer)

	_, err = p.Command(p.waitCtx(), "pause", "--wait")
	require.NoError(p.t, err)
	p.awaitRecords("config to show maintenance", func(now stored.Cluster) bool { return now.Config.Value.Pause })
	require.Contains(p.t, p.must("resume"), "Success: cluster management is resumed")
	output, err = p.run("resume")
	require.Error(p.t, err)
	require.Contains(p.t, output, "not paused")
}
