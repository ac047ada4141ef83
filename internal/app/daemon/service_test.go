package daemon

import (
	"context"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/pg"
)

// fakeSystemd listens on NOTIFY_SOCKET and returns a channel of the notifications it receives.
func fakeSystemd(t *testing.T, watchdog string) <-chan string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	t.Setenv("NOTIFY_SOCKET", path)
	t.Setenv("WATCHDOG_USEC", watchdog)
	messages := make(chan string, 100)
	go func() {
		buffer := make([]byte, 4096)
		for {
			n, err := conn.Read(buffer)
			if err != nil {
				close(messages)
				return
			}
			messages <- string(buffer[:n])
		}
	}()
	return messages
}

// fakeNode returns the status that the test sets.
type fakeNode struct {
	mu     sync.Mutex
	status ha.NodeStatus
}

func (n *fakeNode) Status() ha.NodeStatus {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.status
}

func (n *fakeNode) update(change func(*ha.NodeStatus)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(&n.status)
}

// TestSystemdNotifications is not parallel, because it sets environment variables.
func TestSystemdNotifications(t *testing.T) {
	messages := fakeSystemd(t, "30000") // microseconds
	node := &fakeNode{}
	s := newService(quiet, ha.Timing{}.Defaults())
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { s.run(ctx, node) })

	node.update(func(status *ha.NodeStatus) {
		*status = ha.NodeStatus{At: time.Now().Add(time.Hour), Plan: "lead", Term: 3, Server: pg.Status{Timeline: 2}}
	})
	require.Equal(t, "READY=1\nSTATUS=primary in term 3, timeline 2\nWATCHDOG=1", <-messages, "the first status makes the service ready")
	require.Equal(t, "WATCHDOG=1", <-messages)

	node.update(func(status *ha.NodeStatus) {
		status.Term, status.Leader, status.Plan, status.Why = 0, "b", "follow", "client access\nis closed"
	})
	for text := range messages {
		if strings.HasPrefix(text, "STATUS=") {
			require.Equal(t, "STATUS=follow, the primary is b; client access is closed\nWATCHDOG=1", text)
			break
		}
	}
	cancel()
	running.Wait()
	s.stopping()
	text := <-messages
	for text == "WATCHDOG=1" { // sent before the cancellation
		text = <-messages
	}
	require.Equal(t, "STOPPING=1", text)
}

func TestStopTimeoutIsExtendedWhileTheNodeIsActive(t *testing.T) {
	t.Parallel()
	s, now := newService(quiet, ha.Timing{}.Defaults()), time.Now()
	active := ha.NodeStatus{At: now.Add(-time.Second)}
	require.False(t, s.stopsPostgres(now, active), "the service is not stopping")
	s.exiting = true
	require.True(t, s.stopsPostgres(now, active))
	require.False(t, s.stopsPostgres(now.Add(time.Minute), active), "the node hangs")
}

func TestWatchdogRequiresProgress(t *testing.T) {
	t.Parallel()
	timing := ha.Timing{}.Defaults()
	s := newService(quiet, timing)
	now := time.Now()
	statusFrom := func(ago time.Duration) ha.NodeStatus { return ha.NodeStatus{At: now.Add(-ago)} }
	require.True(t, s.makesProgress(now, statusFrom(time.Second)))
	require.True(t, s.makesProgress(now, statusFrom(timing.TTL+timing.ElectionTimeout)), "an election or a server start can take this long")
	require.False(t, s.makesProgress(now, statusFrom(time.Hour)))
	for _, effect := range []string{"rejoin/clone", "rejoin/rewind", "bootstrap/init", "server/promote"} {
		s.effects().Before(effect)
		require.True(t, s.makesProgress(now, statusFrom(time.Hour)), "%s has no time limit", effect)
		s.effects().After(effect)
		require.False(t, s.makesProgress(now, statusFrom(time.Hour)))
	}
	s.effects().Before("server/stop")
	require.False(t, s.makesProgress(now, statusFrom(time.Hour)))
}

func TestWithoutSystemd(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	s := newService(quiet, ha.Timing{}.Defaults())
	s.stopping()
}
