package pgctl

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/pgquote"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
)

func TestQuotes(t *testing.T) {
	t.Parallel()
	require.Equal(t, `'it''s a \\ back\nslash'`, conf.QuoteSetting("it's a \\ back\nslash"))
	require.Equal(t, `'it\'s a \\'`, pgquote.Conninfo(`it's a \`))
	require.Equal(t, `"a""b"`, pgquote.Identifier(`a"b`))
	require.Equal(t, ` E'it''s a \\'`, client.QuoteLiteral(`it's a \`))
}

func TestWithoutPassword(t *testing.T) {
	t.Parallel()
	require.Equal(t, "host=a  user=b", withoutPassword(`host=a password='se\'c ret' user=b`))
	require.Equal(t, "host=a", withoutPassword(`host=a password=secret`))
	require.Equal(t, "host=a passfile='/x'", withoutPassword(`host=a passfile='/x' sslpassword = x`))
}

func TestFenceSamples(t *testing.T) {
	t.Parallel()
	asleep := fenceSample{standby: true, upstreamCleared: true, wait: fenceWait, startup: 7, received: 100, replayed: 100}
	require.True(t, asleep.fenced(fenceSample{}))
	for name, breakFence := range map[string]func(*fenceSample){
		"primary":  func(l *fenceSample) { l.standby = false },
		"upstream": func(l *fenceSample) { l.upstreamCleared = false },
		"receiver": func(l *fenceSample) { l.receivers = []int{9} },
		"awake":    func(l *fenceSample) { l.wait = "" },
		"stream":   func(l *fenceSample) { l.wait = "RecoveryWalStream" },
		"paused":   func(l *fenceSample) { l.paused = true },
	} {
		look := asleep
		breakFence(&look)
		require.False(t, look.fenced(asleep), name)
	}
	half := asleep
	half.received, half.at = 120, time.Time{}
	require.False(t, half.fenced(fenceSample{}), "the first sleep may precede reading the remaining WAL")
	before := half
	before.counted = 40
	half.slept = 40
	require.False(t, half.fenced(before), "the same sleep must not count twice")
	half.slept = 41
	require.True(t, half.fenced(before))
	reconfigured, longer := half, half
	reconfigured.revision = "later"
	require.False(t, reconfigured.fenced(before), "the server may have had an upstream between the samples")
	longer.received++
	require.False(t, longer.fenced(before), "WAL arrived between the samples")
	before.replayed = 90
	require.False(t, half.fenced(before), "replay advanced between the samples")
	before.replayed, before.startup = 100, 8
	require.False(t, half.fenced(before), "the startup process changed between the samples")
}

// closedProcess is a postmaster whose handle was closed after it exited.
type closedProcess struct{ process.Process }

func (closedProcess) Stop(pg.StopMode) error { return os.ErrClosed }

// TestStopOfJustExitedServer verifies that a stop succeeds if the server exits at the same moment.
func TestStopOfJustExitedServer(t *testing.T) {
	t.Parallel()
	server := assemble(Config{}, nil).server
	server.postmaster = &postmaster{Process: closedProcess{}, gone: make(chan struct{})}
	require.ErrorIs(t, server.signalStop(pg.StopImmediate), os.ErrClosed)
	close(server.postmaster.gone)
	require.NoError(t, server.signalStop(pg.StopImmediate))
}

// pidOnlyProcess is a postmaster that implements only PID.
type pidOnlyProcess struct{ process.Process }

func (pidOnlyProcess) PID() int { return 2 }

// TestStopHonorsContext verifies that a stop returns when its context is done, even if no process
// remains and the postmaster's exit is never reported.
func TestStopHonorsContext(t *testing.T) {
	t.Parallel()
	server := assemble(Config{DataDir: filepath.Join(t.TempDir(), "none"), timeouts: timeouts{KillAfter: time.Millisecond}, Clock: clock.New()}, nil).server
	last := newPostmaster(pidOnlyProcess{})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, server.awaitKilled(ctx, last), context.Canceled)
	close(last.gone)
	require.NoError(t, server.awaitKilled(ctx, last))
}
