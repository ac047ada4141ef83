package pgctl_test

import (
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

func TestFenceWhileStreaming(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)

	_, err := b.Position(b.ctx())
	require.ErrorIs(t, err, pg.ErrNotFenced)

	stop := make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() {
		conn, err := a.connect("client")
		if err != nil {
			return // the test fails below because nothing is written
		}
		defer conn.Close(a.ctx()) //nolint:errcheck // a failed close loses no data
		for {
			select {
			case <-stop:
				return
			default:
				_, _ = conn.Exec(a.ctx(), "INSERT INTO t SELECT generate_series(1, 100)").ReadAll()
			}
		}
	})
	a.await("writes", func() bool { return a.sql("SELECT count(*) > 500 FROM t") == "t" })
	require.NoError(t, b.Fence(b.ctx()))
	require.NoError(t, b.Fence(b.ctx()), "Fence must be idempotent")
	first, err := b.Position(b.ctx())
	require.NoError(t, err)
	written := a.sql("SELECT count(*) FROM t")
	a.await("more writes", func() bool { return a.sql("SELECT count(*) FROM t") != written })
	second, err := b.Position(b.ctx())
	require.NoError(t, err)
	close(stop)
	writer.Wait()
	require.Equal(t, first, second, "the position of a fenced standby must not change")
	require.Equal(t, pg.Timeline(1), first.Timeline)

	// Only Follow lifts the fence.
	require.NoError(t, b.Follow(b.ctx(), a.up("b")))
	b.awaitStreaming(a)
	_, err = b.Position(b.ctx())
	require.ErrorIs(t, err, pg.ErrNotFenced)
}

// TestFenceWithReplayPaused covers rule X1 in package pgtest: a standby with paused replay keeps
// acknowledging WAL after its upstream is cleared, because only the startup process stops the
// walreceiver.
func TestFenceWithReplayPaused(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	b.sql("SELECT pg_wal_replay_pause()")
	b.await("pause", b.replayIsPaused)
	require.True(t, b.status().ReplayPaused)
	a.requireSync("b")
	a.sql("INSERT INTO t VALUES (1)") // acknowledged while replay is paused
	require.NoError(t, b.Fence(b.ctx()))
	require.Equal(t, "0", b.sql("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walreceiver'"))
	require.Equal(t, "1", b.sql("SELECT count(*) FROM t"), "all local WAL must be replayed")
	position, err := b.Position(b.ctx())
	require.NoError(t, err)
	require.NotZero(t, position)
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
}

// TestFenceWhileReceiverConnects covers rule X2 in package pgtest: a walreceiver that is still
// connecting does not appear in pg_stat_wal_receiver, but its connection can still succeed.
func TestFenceWhileReceiverConnects(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)

	listener, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never responds
	require.NoError(t, err)
	defer listener.Close() //nolint:errcheck // a failed close loses no data
	_, port, err := net.SplitHostPort(listener.Addr().String())
	require.NoError(t, err)
	require.NoError(t, b.Follow(b.ctx(), pg.Upstream{Host: "127.0.0.1", Port: atoi(t, port), Name: "b"}))
	b.await("the walreceiver is connecting", func() bool {
		return b.sql("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walreceiver'") == "1" && b.status().Receiver == nil
	})
	require.NoError(t, b.Fence(b.ctx()))
	require.Equal(t, "0", b.sql("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walreceiver'"))
	_, err = b.Position(b.ctx())
	require.NoError(t, err)
}

// TestFenceWithFrozenStartupProcess verifies that Fence restarts the server if the startup process
// is stuck, for example on a stalled disk, because the fence cannot be verified then.
func TestFenceWithFrozenStartupProcess(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	startup := atoi(t, b.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"))
	require.NoError(t, syscall.Kill(startup, syscall.SIGSTOP))
	a.requireSync("b")
	a.sql("INSERT INTO t VALUES (1)")
	require.NoError(t, b.Fence(b.ctx()))
	require.NotEqual(t, strconv.Itoa(startup), b.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"))
	require.Equal(t, "1", b.sql("SELECT count(*) FROM t"), "the acknowledged row must be replayed from local WAL")
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
}

// TestFenceDuringSmartShutdown covers a server in a smart shutdown, which rejects new connections
// and waits for existing sessions, including the controller's.
func TestFenceDuringSmartShutdown(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	require.NoError(t, syscall.Kill(b.status().Postgres, syscall.SIGTERM))
	b.await("new sessions are refused", func() bool {
		client, err := b.connect("postgres")
		if err == nil {
			_ = client.Close(b.ctx()) // the shutdown has not begun yet
		}
		return err != nil
	})
	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.Position(b.ctx())
	require.NoError(t, err)
}

// TestPositionAfterRestart covers rule X6 in package pgtest: after a restart, the received position
// is unknown. The standby then reports the end of local replay, which must include all WAL that it
// has acknowledged.
func TestPositionAfterRestart(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	b.sql("SELECT pg_wal_replay_pause()")
	a.requireSync("b")
	a.sql("INSERT INTO t SELECT generate_series(1, 1000)")
	acknowledged, err := pg.ParseLSN(a.sql("SELECT pg_current_wal_flush_lsn()"))
	require.NoError(t, err)
	require.GreaterOrEqual(t, b.status().Received, acknowledged)
	require.NoError(t, b.Stop(b.ctx(), pg.StopImmediate))

	require.NoError(t, b.Fence(b.ctx()), "Fence must start a stopped server")
	require.False(t, b.status().ReceivedValid)
	position, err := b.Position(b.ctx())
	require.NoError(t, err)
	require.GreaterOrEqual(t, position.LSN, acknowledged)
	require.Equal(t, "1000", b.sql("SELECT count(*) FROM t"))
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
}

// TestFenceAfterPartialRecord covers a stream that ends in the middle of a record. The partial
// record can never be replayed and must not count toward the position. It is so long that the
// startup process is busy reading it for several polls after every wakeup.
func TestFenceAfterPartialRecord(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	const arrives = 60 << 20
	require.NoError(t, b.Follow(b.ctx(), stallingAfter(t, a.up("b"), arrives)))
	a.sql("SET synchronous_commit = local; SELECT pg_logical_emit_message(true, 'test', repeat('x', 70 << 20))")
	b.await("most of the record has arrived", func() bool {
		status := b.status()
		return status.Received > status.Replayed+arrives*2/3
	})
	startup := b.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'")
	require.NoError(t, b.Fence(b.ctx()))
	require.Equal(t, startup, b.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'"), "no restart is needed")
	a.kill9()
	status := b.status()
	position, err := b.Position(b.ctx())
	require.NoError(t, err)
	require.Equal(t, status.Replayed, position.LSN)
}

// stallingAfter returns an upstream that forwards only the first bytes that up sends on a connection.
func stallingAfter(t *testing.T, up pg.Upstream, bytes int64) pg.Upstream {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	target := net.JoinHostPort(up.Host, strconv.Itoa(up.Port))
	go func() {
		for {
			standby, err := listener.Accept()
			if err != nil {
				return
			}
			if primary, err := net.Dial("tcp", target); err == nil {
				go func() { _, _ = io.CopyN(standby, primary, bytes) }()
				_, _ = io.Copy(primary, standby)
				_ = primary.Close()
			}
			_ = standby.Close()
		}
	}()
	up.Port = int(netip.MustParseAddrPort(listener.Addr().String()).Port())
	return up
}

func TestFenceRejectsPrimary(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	require.ErrorContains(t, a.Fence(a.ctx()), "primary")
	_, err := a.Position(a.ctx())
	require.ErrorIs(t, err, pg.ErrNotFenced)
	require.Equal(t, pg.RolePrimary, a.status().Role)
	require.True(t, strings.HasPrefix(a.sql("SHOW server_version_num"), strconv.Itoa(a.status().Version/10000)))
	require.WithinDuration(t, time.Now(), a.status().StartedAt, time.Hour)
}

// TestCascade verifies that a cascading standby can stream, can be fenced while its upstream keeps
// streaming, and can then follow the primary.
func TestCascade(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	c := newNode(t, "c")
	_, err := c.Clone(c.ctx(), b.up("c"))
	require.NoError(t, err, "a standby must work as a clone source")
	require.NoError(t, c.SetSync(c.ctx(), anyOf(1, "nobody")))
	require.NoError(t, c.StartStandby(c.ctx(), b.up("c")))
	a.sql("INSERT INTO t SELECT generate_series(1, 100)")
	c.awaitStreaming(a)
	require.Equal(t, b.cfg.Port, c.status().Receiver.Port)
	require.Len(t, b.status().Senders, 1)
	require.NoError(t, c.Fence(c.ctx()))
	before, err := c.Position(c.ctx())
	require.NoError(t, err)
	a.sql("INSERT INTO t SELECT generate_series(1, 100)")
	b.awaitStreaming(a)
	after, err := c.Position(c.ctx())
	require.NoError(t, err)
	require.Equal(t, before, after)
	require.NoError(t, c.Follow(c.ctx(), a.up("c")))
	c.awaitStreaming(a)
}
