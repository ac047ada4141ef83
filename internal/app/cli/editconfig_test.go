package cli_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/cli"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestEditConfigUsage(t *testing.T) {
	t.Parallel()
	const where = " --cluster x --dcs-endpoints http://127.0.0.1:1"
	for args, want := range map[string]string{
		"edit-config":                                   "cannot prompt for confirmation without a terminal; use --yes",
		"edit-config --yes --timeout 5s":                "--timeout requires --wait",
		"edit-config --yes --wait --timeout -1s":        "invalid --timeout -1s: must be positive",
		"edit-config --yes --replace x --set mode=sync": "--replace cannot be combined with --set or --unset",
		"edit-config --replace -":                       "--replace - requires --yes, because standard input is not available for confirmation",
		"edit-config --yes -o toml":                     `invalid --output "toml": expected table, json or yaml`,
		"show-config --record --local":                  "--record cannot be combined with --local or --explain",
		"show-config -o json":                           "--output requires --record",
	} {
		got := pghad(t.Context(), strings.Fields(args+where)...)
		require.Equal(t, result{2, "", "pghad: " + want + "; see pghad --help\n"}, got, args)
	}
	got := pghad(t.Context(), strings.Fields("edit-config --yes --set mode=async"+where)...)
	require.Equal(t, 3, got.code)
	require.Contains(t, got.err, "could not read cluster x from the store at http://127.0.0.1:1: ")
}

// TestEditConfig verifies that a change is validated, shown, confirmed and written exactly once.
func TestEditConfig(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	require.Equal(t, result{0, `# No cluster-wide configuration has been set.
# node a has applied version 0
# node b has applied version 0
# node c has applied version 0
`, ""}, s.run(t.Context(), "show-config", "--record"))

	got := s.run(t.Context(), "edit-config", "--yes", "-p", "work_mem=64MB", "--set", "mode=async", "--set", "timing.ttl=20s", "-o", "json")
	require.Equal(t, 0, got.code, got.err)
	require.Equal(t, `+ postgres.parameters.work_mem: "64MB"
+ timing.ttl: 20s
+ mode: async
timing.ttl takes effect on each node when pghad restarts.
Warning: in async mode, a failover may lose acknowledged commits.
`, got.err)
	require.JSONEq(t, `{"version": 1, "changed": true, "changes": [
		{"key": "postgres.parameters.work_mem", "before": null, "after": "64MB", "needs_agent_restart": false},
		{"key": "timing.ttl", "before": null, "after": "20s", "needs_agent_restart": true},
		{"key": "mode", "before": null, "after": "async", "needs_agent_restart": false}],
		"nodes": [{"name": "a", "version": 0}, {"name": "b", "version": 0}, {"name": "c", "version": 0}]}`, got.out)
	held := s.Records().Config.Value
	require.EqualValues(t, 1, held.Version)
	require.Regexp(t, "^jo@", held.By)

	require.Equal(t, result{0, "the cluster-wide configuration is at version 1\n", "No changes.\n"},
		s.run(t.Context(), "edit-config", "--yes", "--set", "mode=async", "--unset", "strict"))
	got = s.run(t.Context(), "edit-config", "--yes", "--unset", "mode")
	require.Equal(t, result{0, "the cluster-wide configuration is at version 2\n", "- mode: async\nThe current mode stays in effect; the mode in a node's file applies only to a new cluster.\n"}, got)

	for args, want := range map[string]string{
		"--set mode=semi":                      `--set: mode: invalid value "semi"; valid values are quorum, sync, async`,
		"--set mode":                           `pghad: --set "mode" is not in the form KEY=VALUE; see pghad --help`,
		"--set node=b":                         "--set: node: cannot be set cluster-wide; set it in the configuration file of each node",
		"--unset ttl":                          "--unset: ttl: unknown key; did you mean timing.ttl?",
		"--set timing.ttl=7s":                  "--set: timing: margin 2s + 2 × renew 3s = 8s ≥ ttl 7s: a lease would expire before its second renewal; raise ttl above 8s, or lower renew or margin",
		"--set postgres.parameters.fsync=off":  "--set: postgres.parameters: fsync = off: must be on: a crash would lose acknowledged commits",
		"--set postgres.rejoin.attempts=0":     "--set: postgres.rejoin.attempts: 0 allows no attempts; use a number greater than zero",
		"--replace /nowhere/x.yaml":            "pghad: --replace: open /nowhere/x.yaml: no such file or directory; see pghad --help",
		"--set mode=async --set strict=maybe=": `--set: strict: "maybe=" is not a valid boolean; use true or false`,
	} {
		require.Equal(t, result{2, "", want + "\n"}, s.run(t.Context(), append([]string{"edit-config", "--yes"}, strings.Fields(args)...)...), args)
	}
	require.EqualValues(t, 2, s.Records().Config.Value.Version, "nothing was written")

	got = s.runInteractive(t.Context(), "no\n", "edit-config", "--set", "strict=false")
	require.Equal(t, 1, got.code)
	require.Contains(t, got.err, "+ strict: false\n")
	require.EqualValues(t, 2, s.Records().Config.Value.Version)
	got = s.runInteractive(t.Context(), "yes\n", "edit-config", "--set", "strict=false")
	require.Equal(t, 0, got.code, got.err)
	require.EqualValues(t, 3, s.Records().Config.Value.Version)

	s.Put(map[string]any{
		s.keys.Member("a"): stored.Member{Format: 1, Config: &record.ConfigState{Version: 3, Pending: []string{"timing.ttl"}}, Pending: []string{"max_connections"}},
		s.keys.Member("b"): stored.Member{Format: 1, Config: &record.ConfigState{Version: 2, Problem: "version 3: it does\nnot fit"}},
		s.keys.Member("c"): nil,
	})
	got = s.run(t.Context(), "show-config", "--record")
	require.Equal(t, 0, got.code, got.err)
	require.Equal(t, `# Cluster-wide configuration: version 3, changed at TIME by jo@HOST.
# node a has applied version 3; pending a restart of pghad: timing.ttl; pending a restart of PostgreSQL: max_connections
# node b has applied version 2; version 3: it does not fit
postgres:
  parameters:
    work_mem: 64MB
timing:
  ttl: 20s
strict: false
`, regexp.MustCompile(`at [-0-9T:]+Z by [a-z]+@[^ ]+\.`).ReplaceAllString(got.out, "at TIME by jo@HOST."))
	s.Put(map[string]any{s.keys.Quorum(): stored.Quorum{Format: 1, Version: 1, Nonce: "n", Config: quorum.Config{Mode: quorum.ModeAsync, Primary: quorum.Member{Node: "a", Incarnation: "1"}}}})
	file, env := configFile(t)
	node := pghadEnv(t.Context(), env, append([]string{"show-config", "-c", file}, s.flags...)...)
	require.Equal(t, 0, node.code, node.err)
	require.Contains(t, node.out, "\nmode: async\n", "must show the effective mode, although neither the record nor the file sets it")
	require.Contains(t, node.err, "pghad edit-config --set mode=quorum")
	got = s.run(t.Context(), "show-config", "--record", "-o", "json")
	require.Equal(t, 0, got.code, got.err)
	require.Contains(t, compact(t, got.out), `"values":{"postgres.parameters":{"work_mem":"64MB"},"strict":false,"timing.ttl":"20s"}`)
}

// TestEditConfigReplace verifies replacement from a file and from standard input, and that an
// unreadable record can only be replaced.
func TestEditConfigReplace(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	file := filepath.Join(t.TempDir(), "cluster.yaml")
	require.NoError(t, os.WriteFile(file, []byte("mode: async\ntiming: {ttl: 20s}\n"), 0o600))
	got := s.run(t.Context(), "edit-config", "--yes", "--replace", file)
	require.Equal(t, 0, got.code, got.err)
	require.NoError(t, os.WriteFile(file, []byte("mode: async\nshiny: 1\n"), 0o600))
	got = s.run(t.Context(), "edit-config", "--yes", "--replace", file)
	require.Equal(t, 2, got.code)
	require.True(t, strings.HasPrefix(got.err, file+":2:1: shiny: unknown key; the cluster-wide keys are "), got.err)

	var out, errs strings.Builder
	code := cli.Run(t.Context(), append([]string{"edit-config", "--yes", "--replace", "-"}, s.flags...),
		cli.Streams{In: strings.NewReader("strict: false\n"), Out: &out, Err: &errs})
	require.Equal(t, 0, code, errs.String())
	require.Equal(t, "- timing.ttl: 20s\n- mode: async\n+ strict: false\n"+
		"timing.ttl takes effect on each node when pghad restarts.\nThe current mode stays in effect; the mode in a node's file applies only to a new cluster.\n", errs.String())

	s.Put(map[string]any{s.keys.Config(): `{"format":1,"version":7,"nonce":"x","changed":"2026-11-20T10:00:00Z","values":{"shiny":1}}`})
	got = s.run(t.Context(), "edit-config", "--yes", "--set", "strict=true")
	require.Equal(t, 1, got.code)
	require.Contains(t, got.err, "cluster-wide configuration, version 7: shiny: unknown key; ")
	require.Contains(t, got.err, "nothing was changed; use --replace")
	got = s.run(t.Context(), "show-config", "--record")
	require.Equal(t, 3, got.code)
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	got = s.run(t.Context(), "edit-config", "--yes", "--replace", file)
	require.Equal(t, 0, got.code, got.err)
	require.EqualValues(t, 8, s.Records().Config.Value.Version)
	require.Empty(t, s.Records().Config.Value.Values)

	s.Put(map[string]any{s.keys.Config(): `{"format":9}`})
	got = s.run(t.Context(), "edit-config", "--yes", "--replace", file)
	require.Equal(t, 1, got.code)
	require.Contains(t, got.err, "format 9, but this version supports up to 1; upgrade this node; nothing was changed")
}

// TestEditConfigInEditor verifies that the editor receives the record and that concurrent edits
// cannot overwrite each other.
func TestEditConfigInEditor(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	dir := t.TempDir()
	editor := func(name, script string) []string {
		path := filepath.Join(dir, name)
		require.NoError(t, testbed.WriteExecutable(path, []byte("#!/bin/sh\n"+script+"\n")))
		return []string{"EDITOR=" + path, "PATH=" + os.Getenv("PATH"), "TMPDIR=" + dir}
	}
	edit := func(env []string, more ...string) result {
		return pghadEnv(t.Context(), env, append(append([]string{"edit-config", "--yes"}, more...), s.flags...)...)
	}
	got := edit(editor("first", `cp "$1" `+dir+`/seen; echo "mode: async" >> "$1"`))
	require.Equal(t, result{0, "the cluster-wide configuration is at version 1\n", "+ mode: async\nWarning: in async mode, a failover may lose acknowledged commits.\n"}, got)
	seen, err := os.ReadFile(filepath.Join(dir, "seen"))
	require.NoError(t, err)
	require.Contains(t, string(seen), "# Cluster-wide configuration of orders, version 0. It overrides each node's file and environment.\n")
	require.Contains(t, string(seen), "#   maximum_lag_on_failover: ")
	require.Equal(t, result{0, "the cluster-wide configuration is at version 1\n", "No changes.\n"}, edit(editor("idle", "exit 0")))

	got = edit(editor("wrong", `echo "shiny: 1" >> "$1"`))
	require.Equal(t, 2, got.code)
	kept := regexp.MustCompile(`Your changes were saved in (.*); apply them with --replace\.`).FindStringSubmatch(got.err)
	require.NotNil(t, kept, got.err)
	require.Contains(t, got.err, kept[1]+":")
	require.Contains(t, got.err, ": shiny: unknown key; ")
	text, err := os.ReadFile(kept[1])
	require.NoError(t, err)
	require.Contains(t, string(text), "mode: async\nshiny: 1\n")
	require.NoError(t, os.Remove(kept[1]))

	got = edit(editor("fails", "exit 7"))
	require.Equal(t, 3, got.code)
	require.Contains(t, got.err, "exit status 7; nothing was changed\n")

	// Another user changes the configuration while this editor is open.
	slow := editor("slow", `touch `+dir+`/open; while [ ! -e `+dir+`/go ]; do sleep 0.01; done; echo "strict: false" >> "$1"`)
	done := make(chan result, 1)
	go func() { done <- edit(slow) }()
	require.Eventually(t, func() bool {
		_, err := os.Stat(filepath.Join(dir, "open"))
		return err == nil
	}, testTimeout, 10*time.Millisecond)
	require.Equal(t, 0, s.run(t.Context(), "edit-config", "--yes", "--set", "maximum_lag_on_failover=5").code)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go"), nil, 0o600))
	got = <-done
	require.Equal(t, 1, got.code)
	require.Regexp(t, `pghad: the configuration was changed concurrently \(now version 2, by jo@[^;]*\); nothing was written; review it and try again\n$`, got.err)
	require.NotContains(t, string(s.Records().Config.Value.Values["strict"]), "false")
}

// TestEditConfigWhileTheLeaderWrites verifies that only a change of the values counts as a conflict.
func TestEditConfigWhileTheLeaderWrites(t *testing.T) {
	t.Parallel()
	endpoint := testbed.StartEtcd(t)
	for name, test := range map[string]struct {
		written string
		code    int
	}{
		"created":    {written: ""},
		"paused":     {written: `{"pause":true}`},
		"patronictl": {written: `{"ttl":60}`, code: 1},
		"unreadable": {written: `{`, code: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newFakeCluster(t, endpoint, name)
			dir := t.TempDir()
			editor := filepath.Join(dir, "editor")
			const script = "#!/bin/sh\ncd \"$TMPDIR\"; touch open; until [ -e go ]; do sleep 0.01; done; echo 'strict: false' >>\"$1\"\n"
			require.NoError(t, testbed.WriteExecutable(editor, []byte(script)))
			env := []string{"EDITOR=" + editor, "PATH=" + os.Getenv("PATH"), "TMPDIR=" + dir}
			done := make(chan result, 1)
			go func() { done <- pghadEnv(t.Context(), env, append([]string{"edit-config", "--yes"}, s.flags...)...) }()
			require.Eventually(t, func() bool {
				_, err := os.Stat(filepath.Join(dir, "open"))
				return err == nil
			}, testTimeout, 10*time.Millisecond)
			s.Put(map[string]any{s.keys.Config(): test.written})
			require.True(t, s.Records().Config.Exists())
			require.NoError(t, os.WriteFile(filepath.Join(dir, "go"), nil, 0o600))

			got := <-done
			require.Equal(t, test.code, got.code, got.err)
			now := s.Records().Config.Value
			require.Equal(t, test.code == 0, now.Values["strict"] != nil)
			require.Equal(t, name == "paused", now.Pause)
		})
	}
}

// TestEditConfigWaits verifies that --wait waits for the nodes and names those that have not
// applied the change.
func TestEditConfigWaits(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	got := s.interruptAt("waiting for a, b, c\n", "edit-config", "--yes", "--set", "strict=false", "--wait")
	require.Equal(t, 3, got.code)
	require.Contains(t, got.err, "pghad: interrupted; version 1 was written, but these nodes have not applied it yet: a, b, c\n")
	state := func(version uint64, problem string) stored.Member {
		return stored.Member{Format: 1, Config: &record.ConfigState{Version: version, Problem: problem}}
	}
	wait := s.when(func(now stored.Cluster) bool { return now.Config.Value.Version == 2 }, func() {
		s.Put(map[string]any{s.keys.Member("a"): state(2, ""), s.keys.Member("b"): state(2, ""), s.keys.Member("c"): state(2, "")})
	})
	got = s.run(t.Context(), "edit-config", "--yes", "--set", "strict=true", "--wait")
	wait()
	require.Equal(t, 0, got.code, got.err)
	require.Contains(t, got.out, "the cluster-wide configuration is at version 2\n# node a has applied version 2\n")
	wait = s.when(func(now stored.Cluster) bool { return now.Config.Value.Version == 3 }, func() {
		s.Put(map[string]any{s.keys.Member("a"): state(3, ""), s.keys.Member("b"): state(2, "version 3: no"), s.keys.Member("c"): state(3, "")})
	})
	got = s.run(t.Context(), "edit-config", "--yes", "--set", "strict=false", "--wait")
	wait()
	require.Equal(t, 3, got.code)
	require.Contains(t, got.err, "pghad: version 3 was written, but node b could not apply it: version 3: no\n")
	got = s.run(t.Context(), "edit-config", "--yes", "--set", "strict=true", "--wait", "--timeout", "1ms")
	require.Equal(t, 3, got.code)
	require.Contains(t, got.err, "pghad: timed out after 1ms; version 4 was written, but these nodes have not applied it yet: ")
}

func TestEditConfigWaitsUntilAsyncModeHasEnded(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	now, err := ha.ReadRecords(t.Context(), s.store, s.keys)
	require.NoError(t, err)
	safe := now.Quorum.Value
	leaving := safe
	leaving.K = 0
	s.Put(map[string]any{s.keys.Quorum(): leaving})
	// edit changes the mode, which the nodes apply. It calls react if the command then still waits.
	edit := func(version uint64, mode string, react func()) result {
		applied := stored.Member{Format: 1, Config: &record.ConfigState{Version: version}}
		defer s.when(func(now stored.Cluster) bool { return now.Config.Value.Version == version }, func() {
			s.Put(map[string]any{s.keys.Member("a"): applied, s.keys.Member("b"): applied, s.keys.Member("c"): applied})
		})()
		args := []string{"edit-config", "--yes", "--wait", "--set", "mode=" + mode}
		if react == nil {
			return s.run(t.Context(), append(args, "--timeout", "1s")...)
		}
		return s.runAndReact(t.Context(), "second copy", react, args...)
	}
	got := edit(1, "async", func() { t.Error("async mode needs no wait") })
	require.Equal(t, 0, got.code, got.err)
	got = edit(2, "sync", nil)
	require.Equal(t, 3, got.code, got.err)
	got = edit(3, "quorum", func() { s.Put(map[string]any{s.keys.Quorum(): safe}) })
	require.Equal(t, 0, got.code, got.err)
}

func TestEditConfigRefusesAgentsThatIgnoreIt(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	ignores := stored.Member{Format: 1, Config: &record.ConfigState{Unsupported: true}}
	s.Put(map[string]any{s.keys.Member("a"): ignores, s.keys.Member("b"): ignores, s.keys.Member("c"): ignores})
	got := s.run(t.Context(), "edit-config", "--yes", "--set", "failover=manual")
	require.Equal(t, 1, got.code, got.err)

	s.Put(map[string]any{s.keys.Member("c"): stored.Member{Format: 1}})
	got = s.run(t.Context(), "edit-config", "--yes", "--set", "failover=manual")
	require.Zero(t, got.code, got.err)
	require.Contains(t, got.out, "version 1")
}

func TestRestartRefusesANodeWithoutAnAPI(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	s.Put(map[string]any{s.keys.Member("c"): stored.Member{Format: 1}})
	got := s.run(t.Context(), "restart", "--yes", "c")
	require.Equal(t, 1, got.code, got.err)
	require.Contains(t, got.err, "api.listen")
}

// TestEditConfigTriesParameters verifies that, on a node's host, PostgreSQL validates parameters
// before they are stored.
func TestEditConfigTriesParameters(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	file, env := configFile(t)
	env = append(env, "PGHAD_DCS_ENDPOINTS="+s.address)
	edit := func(args ...string) result {
		return pghadEnv(t.Context(), env, append([]string{"edit-config", "-c", file, "--yes"}, args...)...)
	}
	got := edit("-p", "work_mem=8MX")
	require.Equal(t, 2, got.code, got.err)
	require.Contains(t, got.err, `invalid value for parameter "work_mem": "8MX"`)
	require.Contains(t, got.err, "correct postgres.parameters")
	got = edit("-p", "work_mem=8\u00a0MB")
	require.Equal(t, 2, got.code, got.err)
	require.Contains(t, got.err, "U+00A0")
	require.Zero(t, s.run(t.Context(), "show-config", "--record", "-o", "json").code)
	require.Equal(t, 0, edit("-p", "work_mem=8MB").code)
}

// TestEditConfigPreventsAccidents covers changes that would silently do more, or less, than they
// appear to.
func TestEditConfigPreventsAccidents(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	file := func(text string) string {
		path := t.TempDir() + "/file.yaml"
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	node := file("postgres: {hba: [host all app all md5, host all ops all md5]}")
	got := s.run(t.Context(), "edit-config", "-c", node, "--yes", "--set", "postgres.hba=[host all ops all md5]")
	require.Equal(t, 0, got.code, got.err)
	require.Contains(t, got.err, "- postgres.hba: host all app all md5")
	require.NotContains(t, got.err, "- postgres.hba: host all ops")

	for _, text := range []string{"", "# only a comment\n"} {
		require.Equal(t, 2, s.run(t.Context(), "edit-config", "--yes", "--replace", file(text)).code)
	}
	require.Equal(t, 0, s.run(t.Context(), "edit-config", "--yes", "--replace", file("{}\n")).code)

	args := []string{"edit-config", "--yes"}
	for name := range strings.SplitSeq("abcdefghijklmnopq", "") {
		args = append(args, "--set", "postgres.slots.slot_"+name+"=physical")
	}
	got = s.run(t.Context(), args...)
	require.Equal(t, 2, got.code)
	require.Contains(t, got.err, "max_replication_slots")
	got = s.run(t.Context(), append(args, "--pg", "max_replication_slots=32")...)
	require.Equal(t, 0, got.code, got.err)
}

func TestEditConfigWarnsAboutPastedCharacter(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	got := s.run(t.Context(), "edit-config", "--yes", "--pg", "log_line_prefix=%m\u00a0")
	require.Zero(t, got.code, got.err)
	require.Contains(t, got.err, "U+00A0")
}

func TestEditConfigReportsAlterSystem(t *testing.T) {
	t.Parallel()
	s := newFakeCluster(t, testbed.StartEtcd(t), "orders")
	applied := &record.ConfigState{Version: 100}
	s.Put(map[string]any{s.keys.Member("c"): nil})
	got := s.run(t.Context(), "edit-config", "--yes", "--pg", "work_mem=64MB")
	require.Zero(t, got.code, got.err)
	s.Put(map[string]any{
		s.keys.Member("a"): stored.Member{Format: 1, Config: applied},
		s.keys.Member("b"): stored.Member{
			Format: 1, Config: applied,
			Warnings:     []string{"low space", "work_mem is overridden"},
			WarningCodes: []string{"disk_space", "config_differs"},
		},
	})
	got = s.run(t.Context(), "edit-config", "--yes", "--wait", "--pg", "work_mem=64MB", "-o", "json")
	require.Zero(t, got.code, got.err)
	require.Contains(t, got.err, "node b: work_mem is overridden")
	require.Contains(t, compact(t, got.out), `"overridden":{"b":"work_mem is overridden"}`)
}
