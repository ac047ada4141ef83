package callbacks

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// fixture holds commands that append to a log file.
type fixture struct {
	t   *testing.T
	log string
	cfg Config
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	s := &fixture{t: t, log: filepath.Join(t.TempDir(), "log")}
	echo := []string{"sh", "-c", `echo "$@" >> ` + s.log, "-", "ran"}
	s.cfg = Config{
		Cluster: "orders", Timeout: time.Minute,
		OnStart: echo, OnStop: echo, OnRestart: echo, OnReload: echo, OnRoleChange: echo,
	}
	return s
}

// expect waits until the log consists of the given lines.
func (s *fixture) expect(lines ...string) {
	s.t.Helper()
	require.EventuallyWithT(s.t, func(c *assert.CollectT) {
		text, _ := os.ReadFile(s.log)
		require.Equal(c, lines, strings.Split(strings.TrimSpace(string(text)), "\n"))
	}, time.Minute, 10*time.Millisecond)
}

// start runs r until the test finishes or the returned function is called.
func (s *fixture) start(r *Runner) (end func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var wait sync.WaitGroup
	wait.Go(func() { r.Run(ctx) })
	end = func() { cancel(); wait.Wait() }
	s.t.Cleanup(end)
	return end
}

func TestCallbacks(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	r := New(s.cfg, slog.New(slog.DiscardHandler))
	end := s.start(r)
	r.SetState(Stopped) // The server has never run, so no callback is due.
	r.SetState(Replica)
	s.expect("ran on_start replica orders")
	r.SetState(Unknown) // An unresponsive server does not count as stopped.
	r.SetState(Primary)
	s.expect("ran on_start replica orders", "ran on_role_change primary orders")
	r.Reloaded()
	s.expect("ran on_start replica orders", "ran on_role_change primary orders", "ran on_reload primary orders")
	require.NoError(t, os.Remove(s.log))
	r.SetState(Stopped)
	s.expect("ran on_stop primary orders")
	r.SetState(Primary)
	s.expect("ran on_stop primary orders", "ran on_restart primary orders")
	require.NoError(t, os.Remove(s.log))
	end()
	r.Finish(t.Context(), Stopped)
	s.expect("ran on_stop primary orders")
}

// TestOutdatedCommandIsKilled verifies that a state change kills the running callback and its
// children, so that the new callback does not wait for it.
func TestOutdatedCommandIsKilled(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.cfg.OnStart = []string{"sh", "-c", "echo begun >> " + s.log + "; sleep 3600 & wait"}
	var log bytes.Buffer
	r := New(s.cfg, slog.New(slog.NewTextHandler(&log, nil)))
	end := s.start(r)
	r.SetState(Replica)
	s.expect("begun")
	r.SetState(Primary)
	s.expect("begun", "ran on_role_change primary orders")
	end()
	require.Contains(t, log.String(), "killed: the server's state has changed")
}

func TestTimeout(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	r := New(Config{}, slog.New(slog.NewTextHandler(&log, nil)))
	err := r.run(t.Context(), 50*time.Millisecond, "on_start", []string{"sh", "-c", "sleep 3600; true"}, func(State) bool { return false })
	require.EqualError(t, err, "killed: timed out after 50ms")
	require.Error(t, r.run(t.Context(), time.Minute, "on_start", []string{"sh", "-c", "echo why; kill -KILL $$"}, func(State) bool { return false }))
	require.Contains(t, log.String(), "output=why")
	require.Error(t, r.run(t.Context(), time.Minute, "on_start", []string{"/nowhere"}, func(State) bool { return false }))
	require.Contains(t, log.String(), "/nowhere: no such file")
}

// TestBackgroundProcess verifies that a command succeeds if it leaves a process with its output open.
func TestBackgroundProcess(t *testing.T) {
	t.Parallel()
	r := New(Config{}, slog.New(slog.DiscardHandler))
	command := []string{"sh", "-c", "while echo running; do sleep 0.1; done &"} // ends when the pipe closes
	require.NoError(t, r.run(t.Context(), time.Minute, "on_start", command, func(State) bool { return false }))
}

// TestPooler verifies that the pooler is closed on any node that is not a primary, including at
// startup, and that opening it is retried until it succeeds.
func TestPooler(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.cfg = Config{Timeout: time.Minute, PoolerClose: []string{"sh", "-c", "echo closed >> " + s.log}}
	s.cfg.PoolerOpen = []string{"sh", "-c", "test -e " + s.log + ".once && echo open >> " + s.log + " || { touch " + s.log + ".once; exit 1; }"}
	r := New(s.cfg, slog.New(slog.DiscardHandler))
	s.start(r)
	r.SetState(Replica)
	s.expect("closed")
	r.SetState(Primary)
	s.expect("closed", "open")
	r.SetState(Stopped)
	s.expect("closed", "open", "closed")
	r.SetState(Replica)
	r.SetState(Primary)
	s.expect("closed", "open", "closed", "open")
}

func TestPoolerClosedUntilOpenHasRun(t *testing.T) {
	t.Parallel()
	require.False(t, New(Config{}, slog.New(slog.DiscardHandler)).PoolerClosed(), "no pooler is configured")
	for _, command := range []string{"true", "false"} {
		r := New(Config{Timeout: time.Minute, PoolerOpen: []string{command}}, slog.New(slog.DiscardHandler))
		for range 2 {
			r.SetState(Primary)
			require.True(t, r.PoolerClosed(), command)
			r.syncPooler(t.Context())
			require.False(t, r.PoolerClosed(), command)
			r.SetState(Replica)
			r.syncPooler(t.Context())
		}
	}
}
