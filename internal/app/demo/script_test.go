package demo_test

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/demo"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// limit is the time limit for a script. It is far longer than any script needs, so that a busy host
// causes no failure.
const limit = 5 * time.Minute

// buildProgram builds pghad and pghad-guard into one directory.
func buildProgram(tb testing.TB) string {
	tb.Helper()
	path, err := testbed.Build(tb.Context(), testbed.Dir(tb), "pghad", "pghad-guard")
	require.NoError(tb, err)
	return path
}

// planted is the number of writes that SabotageFailWrite causes to fail: one for each of the four
// writers and one for the pinned writer.
const planted = 5

// TestScripts runs scripts on real nodes. The verdict must detect each sabotage, and the script's
// other expectations must still hold. The cases run sequentially, because concurrent clusters would
// overload the host.
func TestScripts(t *testing.T) {
	prove.Only(t, "demo")
	testbed.NeedPostgres(t)
	program := buildProgram(t)
	tests := []scriptTest{
		{script: "rejoin", want: workload.VerdictOK},
		{script: "switchover", want: workload.VerdictOK},
		{script: "dcs-outage", defaultTiming: true, want: workload.VerdictOK},
		{script: "kill-agent", want: workload.VerdictOK},
		{script: "hang-agent", mode: demo.ModeAsync, want: workload.VerdictOK},
		{script: "stop-each", haproxy: true, want: workload.VerdictOK},
		{script: "kill-postmaster", sabotage: demo.SabotageLose, want: workload.VerdictLost},
		{script: "dcs-freeze", sabotage: demo.SabotageTwoWriters, defaultTiming: true, want: workload.VerdictTwoWriters},
		{script: "restart-agent", sabotage: demo.SabotageFailWrite, defaultTiming: true, want: workload.VerdictBroken},
	}
	for _, test := range tests {
		t.Run(test.script+" "+test.sabotage, func(t *testing.T) { test.run(t, program) })
	}
}

// TestScriptsOnOtherStores runs scripts on the installed stores. It uses the default timing,
// because the additional servers slow down a loaded host.
func TestScriptsOnOtherStores(t *testing.T) {
	prove.Only(t, "demo-stores")
	testbed.NeedPostgres(t)
	testbed.NeedEtcd(t)
	testbed.NeedZooKeeper(t)
	program := buildProgram(t)
	for _, test := range []scriptTest{
		{dcs: demo.DCSZooKeeper, members: 1, script: "kill-postmaster", want: workload.VerdictOK},
		{dcs: demo.DCSZooKeeper, members: 1, script: "switchover", want: workload.VerdictOK},
		{dcs: demo.DCSEtcd, members: 3, script: "restart-agent", want: workload.VerdictOK},
	} {
		test.defaultTiming = true
		t.Run(test.dcs+" "+test.script, func(t *testing.T) { test.run(t, program) })
	}
}

// scriptTest is one run of a script.
type scriptTest struct {
	dcs              string
	members          int
	mode             string
	script, sabotage string
	haproxy          bool
	defaultTiming    bool // use the default timing, so that load cannot cause an election
	want             workload.Verdict
}

func (test scriptTest) run(t *testing.T, program string) {
	t.Helper()
	if test.haproxy {
		testbed.NeedHAProxy(t)
	}
	temp := testbed.Dir(t)
	t.Setenv("TMPDIR", temp)
	var out, progress bytes.Buffer
	result, err := demo.Run(t.Context(), demo.Options{
		DCS: test.dcs, DCSMembers: test.members, Mode: test.mode, Script: test.script, Sabotage: test.sabotage, HAProxy: test.haproxy,
		JSON: true, Quick: !test.defaultTiming, Limit: limit, Program: program, Stdout: &out, Stderr: &progress,
	})
	require.NoError(t, err, "%s", &progress)
	require.Equal(t, test.want, result.Verdict, "%s", &progress)
	require.Equal(t, 1, strings.Count(out.String(), "\n"), "one line of JSON")
	require.Positive(t, result.Acknowledged)
	require.Equal(t, test.want == workload.VerdictOK, result.OK())
	require.True(t, result.Rejoined)
	if test.sabotage != demo.SabotageLose {
		require.Equal(t, test.sabotage == demo.SabotageTwoWriters, result.Lost > 0)
	}
	require.Equal(t, test.sabotage == demo.SabotageTwoWriters, result.TwoWriters > 0)
	if test.sabotage == "" { // A sabotage may break expectations.
		require.Empty(t, result.Broken)
	}
	checkDetails(t, result)
	nothingIsLeft(t, temp)
}

// TestMissingServer verifies that a missing store server produces a one-line error that names its
// package, and that nothing is left behind.
func TestMissingServer(t *testing.T) {
	t.Parallel()
	testbed.NeedPostgres(t)
	program := buildProgram(t)
	for dcs, want := range map[string]string{
		demo.DCSEtcd:      "pghad: demo: etcd is not installed; on Debian it is in the package etcd-server: apt-get install etcd-server\n",
		demo.DCSZooKeeper: "pghad: demo: java is not installed, but ZooKeeper requires it; on Debian it comes with the package zookeeper: apt-get install zookeeper\n",
	} {
		t.Run(dcs, func(t *testing.T) {
			t.Parallel()
			temp := testbed.Dir(t)
			cmd := exec.Command(program, "demo", "--dcs", dcs, "--script", "rejoin")
			cmd.Env = []string{"PATH=/nowhere", "TMPDIR=" + temp}
			var errs bytes.Buffer
			cmd.Stderr = &errs
			require.Error(t, cmd.Run())
			require.Equal(t, 3, cmd.ProcessState.ExitCode())
			require.Equal(t, want, errs.String())
			nothingIsLeft(t, temp)
		})
	}
}

func TestOptionsOfStores(t *testing.T) {
	t.Parallel()
	for want, o := range map[string]demo.Options{
		`unknown store "redis"; use one of embedded, etcd, zookeeper, kubernetes, consul, s3, dynamodb`: {DCS: "redis"},
		"a store with 2 members is not supported; use 1 or 3":                                           {DCS: demo.DCSEtcd, DCSMembers: 2},
		"the embedded store supports only one member; for 3 members, use etcd or zookeeper":             {DCSMembers: 3},
	} {
		_, err := demo.Run(t.Context(), o)
		require.EqualError(t, err, want)
	}
}

// checkDetails verifies the script-specific fields of a result.
func checkDetails(t *testing.T, result demo.Result) {
	t.Helper()
	switch result.Scenario {
	case "switchover":
		require.Len(t, result.Switchovers, 3)
		require.NotEmpty(t, result.Switchovers[0].To, "the first target is named")
		require.Empty(t, result.Switchovers[1].To, "the second target is the best candidate")
		for _, s := range result.Switchovers {
			require.True(t, s.Followed, "%s", s)
			require.NotEqual(t, s.From, s.Leader)
		}
	case "dcs-outage", "dcs-freeze":
		if result.OK() { // A sabotage may cause failed writes.
			require.Zero(t, result.Failed+result.Unknown)
		}
		require.Empty(t, result.Promoted)
		require.True(t, result.Lock.Kept)
	case "restart-agent":
		if !result.OK() { // The sabotage was detected.
			require.Len(t, result.Broken, 1, "the term and the postmaster must not change")
			require.Contains(t, result.Broken[0], "writes failed")
		}
		require.LessOrEqual(t, result.Failed+result.Unknown, planted)
		require.Empty(t, result.Promoted)
		require.True(t, result.Lock.Kept)
	case "stop-each":
		require.Len(t, result.Notices, 4)
		for _, n := range result.Notices {
			require.Zero(t, n.Lost, "%s", n)
		}
		require.Positive(t, result.Notices[1].PauseMS, "%s", result.Notices[1])
		require.Positive(t, result.Notices[3].PauseMS, "%s", result.Notices[3])
		require.Positive(t, result.Notices[3].Errors, "%s", result.Notices[3])
		require.NotEmpty(t, result.Promoted)
	case "kill-postmaster":
		require.Positive(t, result.OutageMS)
	case "kill-agent":
		require.NotEmpty(t, result.Promoted)
	case "hang-agent":
		require.NotEmpty(t, result.Promoted)
		require.Positive(t, result.Hang.DeposedMS)
	}
}

func nothingIsLeft(t *testing.T, temp string) {
	t.Helper()
	require.Empty(t, testbed.Running(temp))
	left, err := os.ReadDir(temp)
	require.NoError(t, err)
	require.Empty(t, left)
}

// TestLiveWithoutTerminal verifies that the live demo prints plain lines without a terminal, and
// verifies the data after an interrupt.
func TestLiveWithoutTerminal(t *testing.T) {
	testbed.NeedPostgres(t)
	program := buildProgram(t)
	temp := testbed.Dir(t)
	t.Setenv("TMPDIR", temp)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	lines, out := io.Pipe()
	var seen bytes.Buffer
	reading := make(chan struct{})
	go func() {
		defer close(reading)
		for scanner := bufio.NewScanner(lines); scanner.Scan(); {
			_, _ = seen.WriteString(scanner.Text() + "\n") // Writing to a buffer cannot fail.
			if strings.Contains(scanner.Text(), "s  leader ") && !strings.Contains(scanner.Text(), " 0 acknowledged") {
				interrupt()
			}
		}
	}()
	var progress bytes.Buffer
	result, err := demo.Run(ctx, demo.Options{Quick: true, Program: program, Stdout: out, Stderr: &progress})
	require.NoError(t, out.Close())
	<-reading
	require.NoError(t, err, "%s", &progress)
	require.True(t, result.OK(), "%s%s", &seen, &progress)
	require.Positive(t, result.Acknowledged)
	require.Contains(t, seen.String(), "live: ok")
	nothingIsLeft(t, temp)
}

// TestNothingIsLeft verifies that no files or processes survive the demo, including an orphaned
// server or a frozen etcd. The demo cleans up after SIGINT, and the sweeper after SIGKILL.
func TestNothingIsLeft(t *testing.T) {
	t.Parallel()
	prove.Only(t, "demo")
	testbed.NeedPostgres(t)
	program := buildProgram(t)
	tests := []struct {
		sig         syscall.Signal
		script, say string // The signal is sent when this text is printed.
	}{
		{sig: syscall.SIGINT, script: "kill-agent", say: "killed the agent of a"},
		{sig: syscall.SIGKILL, script: "kill-agent", say: "killed the agent of a"},
		{sig: syscall.SIGKILL, script: "dcs-freeze", say: "etcd will be frozen"},
	}
	for _, test := range tests {
		t.Run(test.script+" "+test.sig.String(), func(t *testing.T) {
			t.Parallel()
			temp := testbed.Dir(t)
			cmd := exec.Command(program, "demo", "--script", test.script, "--json", "--quick")
			cmd.Env = append(os.Environ(), "TMPDIR="+temp)
			progress, err := cmd.StderrPipe()
			require.NoError(t, err)
			require.NoError(t, cmd.Start())
			lines := bufio.NewReader(progress)
			for {
				line, err := lines.ReadString('\n')
				require.NoError(t, err, "the demo exited before it printed %q", test.say)
				if strings.Contains(line, test.say) {
					break
				}
			}
			require.NotEmpty(t, testbed.Running(temp))
			require.NoError(t, cmd.Process.Signal(test.sig))
			_, err = cmd.Process.Wait()
			require.NoError(t, err)
			if test.sig == syscall.SIGKILL {
				require.Eventually(t, func() bool {
					left, err := os.ReadDir(temp)
					return err == nil && len(left) == 0 && len(testbed.Running(temp)) == 0 // The sweeper exits last.
				}, limit, 50*time.Millisecond)
			}
			nothingIsLeft(t, temp)
		})
	}
}
