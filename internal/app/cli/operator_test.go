package cli_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/app/cli"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/records"
	"github.com/pghad/pghad/internal/test/testbed"
)

// fakeCluster is a cluster that consists only of records in the store. Node a is the leader in term
// 8, and nodes b and c are streaming. The test writes the records that the agents would write.
type fakeCluster struct {
	records.Cluster
	t       *testing.T
	store   dcs.Store
	keys    record.Keys
	address string
	name    string
	flags   []string
}

func newFakeCluster(t *testing.T, server *testbed.EtcdServer, name string) *fakeCluster {
	t.Helper()
	keys, err := record.NewKeys("service", name)
	require.NoError(t, err)
	s := &fakeCluster{t: t, store: openStore(t, server), keys: keys, address: server.Endpoints()[0], name: name}
	s.flags = []string{"--dcs-endpoints", s.address, "--cluster", name}
	s.Cluster = records.New(t, s.store, keys)
	return s
}

// when calls the play function in the background once the wanted function returns true for the
// records.
func (s *fakeCluster) when(wanted func(stored.Cluster) bool, play func()) (wait func()) {
	ctx, cancel := context.WithTimeout(s.t.Context(), testTimeout)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()
		for range s.store.Watch(ctx, s.keys.Prefix()) {
			if now, err := ha.ReadRecords(ctx, s.store, s.keys); err == nil && wanted(now) {
				play()
				return
			}
		}
	}()
	return func() { <-done }
}

func scheduled(now stored.Cluster) bool {
	return now.SwitchoverState.Value == record.SwitchoverScheduled && !now.SwitchoverLock.Held()
}

// run runs a command against the cluster.
func (s *fakeCluster) run(ctx context.Context, args ...string) result {
	return pghadEnv(ctx, []string{"USER=jo"}, append(args, s.flags...)...)
}

// runAndReact is like run, but calls the react function once the command has written the given text
// to standard error.
func (s *fakeCluster) runAndReact(ctx context.Context, text string, react func(), args ...string) result {
	var out bytes.Buffer
	errs := &lineWriter{wanted: text, seen: make(chan struct{})}
	ended := make(chan int, 1)
	go func() {
		ended <- cli.Run(ctx, append(args, s.flags...), cli.Streams{In: strings.NewReader(""), Out: &out, Err: errs, Env: []string{"USER=jo"}})
	}()
	select {
	case <-errs.seen:
		react()
		return result{<-ended, out.String(), errs.text()}
	case code := <-ended:
		return result{code, out.String(), errs.text()}
	}
}

// interruptAt runs a command and interrupts it once it has written the given text to standard
// error. Unlike a short --timeout, this cannot end the command before it has read the store.
func (s *fakeCluster) interruptAt(text string, args ...string) result {
	ctx, interrupt := context.WithCancel(s.t.Context())
	defer interrupt()
	return s.runAndReact(ctx, text, interrupt, args...)
}

func TestSwitchoverUsage(t *testing.T) {
	t.Parallel()
	const where = " --cluster x --dcs-endpoints http://127.0.0.1:1"
	for args, want := range map[string]string{
		"switchover":                              "cannot prompt for confirmation without a terminal; use --yes",
		"switchover --yes -o toml":                `invalid --output "toml": expected table, json or yaml`,
		"switchover --yes --timeout 5x":           `invalid argument "5x" for "--timeout" flag: invalid duration "5x"; use a value like 90s or 5m`,
		"switchover --timeout -1s":                "invalid --timeout -1s: must be positive",
		"switchover --cancel --to b":              "--cancel cannot be combined with --to",
		"switchover --cancel --at 03:00":          "--cancel cannot be combined with --at",
		"switchover --at 03:00 --timeout 1m":      "--timeout cannot be combined with --at, because the command does not wait for a scheduled switchover",
		"switchover --at 25:00":                   `invalid --at "25:00": use a time like 2026-05-01T03:00:00Z or 03:00`,
		"switchover --tolerance 1m":               "--tolerance requires --at",
		"switchover --at 03:00 --tolerance -1m":   "invalid --tolerance -1m0s: must be positive",
		"switchover b":                            "conflicting cluster names: x in --cluster and b as an argument of switchover; use a flag to specify a node",
		"maintenance":                             "maintenance requires a subcommand: enable, disable or show",
		"remove c":                                "cannot prompt for confirmation without a terminal; use --yes",
		"remove c --yes --timeout -1s":            "invalid --timeout -1s: must be positive",
		"maintenance begin":                       `unknown command "begin" for "pghad maintenance"`,
		"maintenance off --yes":                   "--yes requires --force",
		"maintenance enable --force":              "unknown flag: --force",
		"maintenance disable --force":             "cannot prompt for confirmation without a terminal; use --yes",
		"maintenance disable --yes":               "--yes requires --force",
		"maintenance show --wait":                 "unknown flag: --wait",
		"maintenance enable --timeout 1s":         "--timeout requires --wait",
		"maintenance enable --wait --timeout -1s": "invalid --timeout -1s: must be positive",
		"why b": "conflicting cluster names: x in --cluster and b as an argument of why; use a flag to specify a node",
	} {
		if args != "maintenance" && args != "maintenance begin" {
			args += where
		}
		got := pghad(t.Context(), strings.Fields(args)...)
		got.err, _, _ = strings.Cut(got.err, "; see pghad ")
		require.Equal(t, result{2, "", "pghad: " + want}, got, args)
	}
}

// TestOperatorWithoutStore verifies that all commands report an unreachable store with the same
// error.
func TestOperatorWithoutStore(t *testing.T) {
	t.Parallel()
	for _, args := range []string{
		"switchover --yes", "switchover --cancel", "maintenance show", "maintenance enable", "maintenance disable", "maintenance disable --force --yes", "why", "remove c --yes",
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			got := pghadEnv(t.Context(), []string{"PGHAD_TIMING_REQUEST=200ms"},
				append(strings.Fields(args), "--cluster", "x", "--dcs-endpoints", "http://127.0.0.1:1")...)
			require.Equal(t, 3, got.code, got.err)
			require.Empty(t, got.out)
			require.Contains(t, got.err, "pghad: could not read cluster x from the store at http://127.0.0.1:1: ")
			require.Contains(t, got.err, "; check that the store is running and that dcs.endpoints is correct\n")
		})
	}
}

func TestSwitchover(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)

	t.Run("done", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "done")
		wait := s.when(scheduled, func() {
			s.Advance(record.SwitchoverPreparing, "b has 256 bytes of WAL to replay")
			s.Advance(record.SwitchoverStopping, "")
			s.Advance(record.SwitchoverCommitted, "")
			s.HandOver()
			s.Advance(record.SwitchoverDone, "")
		})
		got := s.run(t.Context(), "switchover", "--to", "b", "--yes")
		wait()
		require.Equal(t, 0, got.code, got.err)
		require.Regexp(t, `^done: b is the primary \(timeline 5\); took \d+\.\ds\n$`, got.out)
		require.Contains(t, got.err, `cluster done: switchover from a to b
  from      a: primary on timeline 4
  to        b: flush lag 0 B, replay lag 256 B
  replica   c: flush lag 16 MB, replay lag 32 MB
  impact    writes continue while b catches up (at most 1m0s); then all sessions on a are terminated, and
            writes are unavailable until b is promoted (usually a second or two)
  not kept  unlogged tables will be empty on b, and settings made with ALTER SYSTEM on a do not apply there
  on error  a remains the primary; if b fails after the handover, an election follows
  timeout   1m25s without progress
`)
		request := s.Records().Switchover.Value
		require.Equal(t, "b", request.Destination)
		require.True(t, strings.HasPrefix(request.By, "jo@"), request.By)
	})

	t.Run("done, as JSON", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "json")
		wait := s.when(scheduled, func() {
			s.Advance(record.SwitchoverCommitted, "")
			s.HandOver()
			s.Advance(record.SwitchoverDone, "")
		})
		got := s.run(t.Context(), "switchover", "--yes", "-o", "json")
		wait()
		require.Equal(t, 0, got.code, got.err)
		require.Contains(t, got.err, "  to        b (currently the best candidate): ")
		text := regexp.MustCompile(`"seconds": [\d.e-]+`).ReplaceAllString(got.out, `"seconds": 1`)
		require.JSONEq(t, `{"changed": true, "id": "`+s.Records().Switchover.Value.ID+`", "outcome": "done", "phase": "done", "from": "a", "target": "b",
			"leader": "b", "term": 9, "timeline": 5, "reason": "", "seconds": 1}`, text)
	})

	t.Run("rolled back", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "back")
		wait := s.when(scheduled, func() { s.Advance(record.SwitchoverFailed, "not ready in 10s: b does not stream") })
		got := s.run(t.Context(), "switchover", "--to", "b", "--yes")
		wait()
		require.Equal(t, 1, got.code)
		require.Empty(t, got.out)
		require.Equal(t, "pghad: the switchover did not happen, and a is still the primary: not ready in 10s: b does not stream", lastLine(got.err))
	})

	t.Run("failed with another leader", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "other")
		wait := s.when(scheduled, func() {
			s.HandOver()
			s.Advance(record.SwitchoverFailed, "test reason")
		})
		got := s.run(t.Context(), "switchover", "--yes", "-o", "json")
		wait()
		require.Equal(t, 3, got.code)
		require.Contains(t, got.out, `"outcome": "failed"`)
		require.Equal(t, "pghad: the switchover failed, and b is the primary: test reason", lastLine(got.err))
	})

	t.Run("failed without a leader", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "none")
		wait := s.when(scheduled, func() {
			s.Put(map[string]any{s.keys.Leader(): nil})
			s.Advance(record.SwitchoverFailed, "")
		})
		got := s.run(t.Context(), "switchover", "--yes")
		wait()
		require.Equal(t, 3, got.code)
		require.Equal(t, "pghad: the switchover failed, and there is no leader: no reason recorded; see pghad why", lastLine(got.err))
	})

	t.Run("replaced by another switchover", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "replaced")
		wait := s.when(scheduled, func() {
			s.Put(map[string]any{s.keys.SwitchoverState(): "scheduled", s.keys.SwitchoverMaster(): stored.Switchover{ID: "other"}})
		})
		got := s.run(t.Context(), "switchover", "--yes")
		wait()
		require.Equal(t, 4, got.code)
		require.Contains(t, lastLine(got.err), "pghad: the outcome of the switchover is unknown: ")
	})

	t.Run("refused", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "refused")
		got := s.run(t.Context(), "switchover", "--to", "unknown", "--yes")
		require.Equal(t, 1, got.code)
		require.False(t, s.Records().SwitchoverState.Exists(), "nothing was written")
	})

	t.Run("no cluster", func(t *testing.T) {
		t.Parallel()
		got := pghad(t.Context(), "switchover", "--yes", "--cluster", "nowhere", "--dcs-endpoints", server.Endpoints()[0])
		require.Equal(t, result{1, "", "pghad: switchover refused: no node holds the leader lock\n"}, got)
	})
}

func TestSwitchoverAtATime(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	s := newFakeCluster(t, server, "orders")
	got := s.run(t.Context(), "switchover", "--to", "b", "--yes", "--at", "2026-01-02T03:04:05+01:00")
	require.Equal(t, 1, got.code)
	require.Regexp(t, `^pghad: switchover refused: 2026-01-02T02:04:05Z is in the past \(the current time is \S+Z\)\n$`, got.err)
	require.False(t, s.Records().SwitchoverState.Exists(), "nothing was written")

	got = s.run(t.Context(), "switchover", "--to", "b", "--yes", "--at", "2126-01-02T03:04:05+01:00", "--tolerance", "10m")
	require.Equal(t, 0, got.code, got.err)
	require.Equal(t, "scheduled: switchover to b at 2126-01-02T02:04:05Z (to cancel: pghad switchover --cancel)\n", got.out)
	require.Regexp(t, `^cluster orders: switchover at .*2126-01-02T02:04:05Z\)? to b; current state:\n`, got.err)
	require.Contains(t, got.err, " by the primary's clock, or at most 10m0s later\n")
	now := s.Records()
	require.Equal(t, record.SwitchoverScheduled, now.SwitchoverState.Value)
	require.Equal(t, time.Date(2126, 1, 2, 2, 4, 5, 0, time.UTC), now.Switchover.Value.Due)
	require.Equal(t, record.Duration(10*time.Minute), now.Switchover.Value.Tolerance)
	require.Empty(t, now.Switchover.Value.Hostname)

	for command, want := range map[string]string{
		"list": "scheduled, from the leader at that time to b, at 2126-01-02T02:04:05Z, requested at",
		"why":  "A switchover to b is scheduled for 2126-01-02T02:04:05Z; the leader at that time will start it at most 10m0s late.",
	} {
		require.Contains(t, s.run(t.Context(), command).out, want)
		require.Contains(t, s.run(t.Context(), command, "-o", "json").out, `"due": "2126-01-02T02:04:05Z"`)
	}

	got = s.run(t.Context(), "switchover", "--yes")
	require.Equal(t, result{1, "", "pghad: switchover refused: another switchover from the leader at that time to b at 2126-01-02T02:04:05Z is in phase scheduled\n"}, got)
	require.Equal(t, 0, s.run(t.Context(), "switchover", "--cancel").code)
	require.Equal(t, record.SwitchoverFailed, s.Records().SwitchoverState.Value)

	got = s.run(t.Context(), "switchover", "--yes", "--at", "2126-01-02T02:04:05Z", "-o", "json")
	require.Equal(t, 0, got.code, got.err)
	text := regexp.MustCompile(`"seconds": [\d.e-]+`).ReplaceAllString(got.out, `"seconds": 1`)
	require.JSONEq(t, `{"changed": true, "id": "`+s.Records().Switchover.Value.ID+`", "outcome": "scheduled", "phase": "scheduled", "from": "", "target": "",
		"leader": "", "term": 0, "timeline": 0, "reason": "", "seconds": 1, "due": "2126-01-02T02:04:05Z"}`, text)
}

// TestSwitchoverAbandoned verifies the result when the command stops waiting before the switchover
// has finished.
func TestSwitchoverAbandoned(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)

	t.Run("not requested", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "timeout")
		got := s.run(t.Context(), "switchover", "--yes", "--timeout", "1ns")
		require.Equal(t, 1, got.code, got.err)
		require.Equal(t, "pghad: timed out after 1ns: the switchover was not requested; nothing was changed", lastLine(got.err))
		require.False(t, s.Records().SwitchoverState.Exists())
	})

	t.Run("not started", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "waiting")
		got := s.interruptAt("requested; waiting for a to start the switchover\n", "switchover", "--yes", "-o", "json")
		require.Equal(t, 1, got.code, got.err)
		require.Contains(t, got.out, `"outcome": "cancelled"`)
		require.Equal(t, "pghad: interrupted: canceled the switchover before it started; nothing was changed", lastLine(got.err))
		now := s.Records()
		require.Equal(t, record.SwitchoverFailed, now.SwitchoverState.Value)
		require.Contains(t, now.Switchover.Value.Reason, "canceled before it started, by jo@")
	})

	t.Run("in progress", func(t *testing.T) {
		t.Parallel()
		s := newFakeCluster(t, server, "underway")
		wait := s.when(scheduled, func() { s.Advance(record.SwitchoverPreparing, "b is far behind") })
		got := s.interruptAt("b is far behind", "switchover", "--yes", "-o", "json")
		wait()
		require.Equal(t, 4, got.code, got.err)
		require.Contains(t, got.out, `"outcome": "unknown"`)
		require.Contains(t, got.out, `"phase": "preparing"`)
		require.Equal(t, "pghad: interrupted: the switchover continues in the background (phase: preparing); see pghad why", lastLine(got.err))
		require.Equal(t, record.SwitchoverPreparing, s.Records().SwitchoverState.Value)
	})
}

func TestSwitchoverCancel(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	s := newFakeCluster(t, server, "orders")
	s.Put(map[string]any{s.keys.SwitchoverState(): "scheduled", s.keys.SwitchoverMaster(): stored.Switchover{Hostname: "a", Destination: "b"}})
	require.Equal(t, result{0, "canceled: the switchover had not started\n", ""}, s.run(t.Context(), "switchover", "--cancel"))
	require.Equal(t, record.SwitchoverFailed, s.Records().SwitchoverState.Value)

	s.Put(map[string]any{s.keys.SwitchoverState(): "scheduled", s.keys.SwitchoverMaster(): stored.Switchover{Hostname: "a", Destination: "b"}})
	got := s.run(t.Context(), "switchover", "--cancel", "-o", "json")
	require.Equal(t, 0, got.code, got.err)
	require.Contains(t, got.out, `"outcome": "cancelled"`)

	s.Put(map[string]any{s.keys.SwitchoverState(): "stopping", s.keys.SwitchoverMaster(): stored.Switchover{Hostname: "a", Destination: "b"}})
	require.Equal(t, result{1, "", "pghad: cancellation refused: the switchover from a to b is already in phase stopping; only the primary can end it\n"},
		s.run(t.Context(), "switchover", "--cancel"))
}

// openTerminal opens a pseudo-terminal. Input that is written to the first file can be read from
// the second.
func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	t.Helper()
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("SKIPPED: could not open a pseudo-terminal: %v", err)
	}
	t.Cleanup(func() { _ = keyboard.Close() })
	fd := int(keyboard.Fd())
	require.NoError(t, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	require.NoError(t, err)
	terminal, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	require.NoError(t, err)
	t.Cleanup(func() { _ = terminal.Close() })
	return keyboard, terminal
}

// runInteractive runs a command on a terminal and types the answer at the prompt. If the answer is
// empty, it interrupts the command instead.
func (s *fakeCluster) runInteractive(ctx context.Context, answer string, args ...string) result {
	s.t.Helper()
	keyboard, terminal := openTerminal(s.t)
	ctx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	var out bytes.Buffer
	errs := &lineWriter{wanted: "Type yes to continue: ", seen: make(chan struct{})}
	ended := make(chan int, 1)
	go func() {
		ended <- cli.Run(ctx, append(args, s.flags...), cli.Streams{In: terminal, Out: &out, Err: errs})
	}()
	select {
	case <-errs.seen:
		if answer == "" {
			interrupt()
		} else {
			_, err := keyboard.WriteString(answer)
			require.NoError(s.t, err)
		}
	case code := <-ended:
		return result{code, out.String(), errs.text()}
	}
	code := <-ended
	if answer == "" { // unblock the pending terminal read
		_, _ = keyboard.WriteString("\n")
	}
	return result{code, out.String(), errs.text()}
}

func TestSwitchoverConfirmation(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	s := newFakeCluster(t, server, "asked")
	for _, answer := range []string{"no\n", "\n", "yesterday\n"} {
		got := s.runInteractive(t.Context(), answer, "switchover")
		require.Equal(t, 1, got.code, answer)
		require.Contains(t, got.err, "Switch over? Type yes to continue: pghad: not confirmed; nothing was changed\n")
	}
	got := s.runInteractive(t.Context(), "", "switchover")
	require.Equal(t, 1, got.code)
	require.Equal(t, "pghad: not confirmed; nothing was changed", lastLine(got.err))
	require.False(t, s.Records().SwitchoverState.Exists(), "nothing was written")

	wait := s.when(scheduled, func() { s.Advance(record.SwitchoverFailed, "test reason") })
	got = s.runInteractive(t.Context(), "yes\n", "switchover", "--to", "c")
	wait()
	require.Equal(t, 1, got.code)
	require.Contains(t, lastLine(got.err), "pghad: the switchover did not happen, and a is still the primary: test reason")

	got = s.runInteractive(t.Context(), "yes\n", "switchover", "--to", "x")
	require.Equal(t, 1, got.code)
	require.NotContains(t, got.err, "Type yes", "an impossible request must be refused before the prompt")
}

func TestMaintenance(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	s := newFakeCluster(t, server, "orders")
	keep := func(keeps bool, nodes ...string) {
		for _, node := range nodes {
			s.Put(map[string]any{s.keys.Member(node): stored.Member{Format: 1, Incarnation: "1", Maintenance: keeps, Why: "rests"}})
		}
	}
	s.Put(map[string]any{s.keys.Member("c"): nil})
	require.Equal(t, result{0, `maintenance mode is off
`, ""}, s.run(t.Context(), "maintenance", "show"))

	got := s.run(t.Context(), "maintenance", "enable")
	require.Equal(t, 0, got.code, got.err)
	require.Regexp(t, `^maintenance mode is on since 20\d\d-\d\d-\d\dT\d\d:\d\d:\d\dZ \(primary at that time: a\)\n`, got.out)
	since := s.Records().Maintenance.Since.Value

	got = s.run(t.Context(), "maintenance", "enable", "--wait", "--timeout", "1ms")
	require.Equal(t, 3, got.code)
	require.Contains(t, got.err, "pghad: timed out after 1ms; the request remains in effect: ")
	got = s.interruptAt("waiting for a, b\n", "maintenance", "enable", "--wait")
	require.Equal(t, result{3, "", "waiting for a, b\npghad: interrupted; the request remains in effect: waiting for a, b\n"}, got)
	wait := s.when(func(now stored.Cluster) bool { return now.Maintenance.On() }, func() { keep(true, "a", "b") })
	got = s.run(t.Context(), "maintenance", "enable", "--wait", "-o", "json")
	wait()
	require.Equal(t, 0, got.code, got.err)
	require.JSONEq(t, `{"changed": false, "mode": "enable", "since": "`+since+`", "primary": "a", "nodes": [
		{"name": "a", "present": true, "keeps": true, "why": "rests"},
		{"name": "b", "present": true, "keeps": true, "why": "rests"},
		{"name": "c", "present": false, "keeps": false, "why": ""}]}`, got.out)

	got = s.run(t.Context(), "switchover", "--yes")
	require.Equal(t, result{1, "", "pghad: switchover refused: maintenance mode is on\n"}, got)

	got = s.run(t.Context(), "maintenance", "disable")
	require.Equal(t, 0, got.code, got.err)
	require.Contains(t, got.out, "maintenance mode is ending; waiting for a to confirm\n")
	got = s.run(t.Context(), "maintenance", "disable", "--force", "--yes")
	require.Equal(t, result{1, "", "pghad: force refused: the agent on a is running and can confirm the end of maintenance; to force it, stop the agent and PostgreSQL there first\n"}, got)

	wait = s.when(func(now stored.Cluster) bool { return now.Maintenance.Mode.Value == record.MaintenanceLeaving }, func() {
		keep(false, "b", "a")
		s.Put(map[string]any{s.keys.Maintenance(): "", s.keys.MaintenanceTS(): "", s.keys.MaintenanceMaster(): ""})
	})
	got = s.run(t.Context(), "maintenance", "disable", "--wait")
	wait()
	require.Equal(t, 0, got.code, got.err)
	require.True(t, strings.HasPrefix(got.out, "maintenance mode is off\n"), got.out)

	require.Equal(t, 0, s.run(t.Context(), "maintenance", "enable").code)
	s.Put(map[string]any{s.keys.Member("a"): nil, s.keys.Alive("a"): nil})
	got = s.runInteractive(t.Context(), "no\n", "maintenance", "disable", "--force")
	require.Equal(t, 1, got.code)
	require.Contains(t, got.err, "Maintenance mode will end without confirmation from a. PostgreSQL on a must be stopped and unable to start by itself.\n")
	require.True(t, s.Records().Maintenance.On())
	got = s.runInteractive(t.Context(), "YES\n", "maintenance", "disable", "--force")
	require.Equal(t, 0, got.code, got.err)
	require.False(t, s.Records().Maintenance.On())
	got = s.run(t.Context(), "maintenance", "disable", "--force", "--yes", "--wait")
	require.Equal(t, 0, got.code, got.err)
}

func TestWhy(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	s := newFakeCluster(t, server, "orders")
	got := s.run(t.Context(), "why")
	require.Equal(t, 0, got.code, got.err)
	require.True(t, strings.HasPrefix(got.out, "Accepting writes. Primary: a (timeline 4). Commits wait for 1 of b, c.\n"), got.out)

	s.Put(map[string]any{s.keys.Leader(): nil})
	file := filepath.Join(t.TempDir(), "pghad.yaml")
	require.NoError(t, os.WriteFile(file, []byte("cluster: orders\ndcs: {endpoints: [\""+s.address+"\"]}\n"), 0o600))
	got = pghad(t.Context(), "why", "-c", file, "-o", "json")
	require.Equal(t, 0, got.code, got.err)
	var explanation view.Explanation
	require.NoError(t, json.Unmarshal([]byte(got.out), &explanation))
	require.Equal(t, clusterstate.Leaderless, explanation.Verdict.Code)
}
