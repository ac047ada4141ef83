package pgctl_test

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// noticeHangsSoon shortens the timeouts that a hung session must exceed.
func noticeHangsSoon(cfg *pgctl.Config) {
	cfg.Timeouts().Connect, cfg.Timeouts().Statement = 5*time.Second, 5*time.Second
}

func (n *node) awaitSessionFailure(code string) {
	n.tb.Helper()
	n.await("the session check reports "+strconv.Quote(code), func() bool {
		n.CheckSessions()
		return n.status().SessionFailure.Code == code
	})
}

// TestFailoverUnderCatalogLock verifies a failover of standbys that have replayed a lock that blocks
// every login to the controller's database.
func TestFailoverUnderCatalogLock(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", noticeHangsSoon)
	a.sql("ALTER ROLE client SUPERUSER")
	b, c := newStandby(t, "b", a, noticeHangsSoon), newStandby(t, "c", a, noticeHangsSoon)
	holder, err := a.connect("client")
	require.NoError(t, err)
	t.Cleanup(func() { _ = holder.Close(a.ctx()) }) // the server is gone
	_, err = holder.Exec(a.ctx(), "BEGIN; LOCK pg_class, pg_attribute; SELECT pg_switch_wal()").ReadAll()
	require.NoError(t, err)
	for _, n := range []*node{b, c} {
		n.awaitSessionFailure(pg.SessionTimeout)
		require.True(t, n.status().StreamsFrom(a.up(n.name)))
	}
	remote, err := b.Identify(b.ctx(), a.up("b"))
	require.NoError(t, err, "a physical connection suffices")
	require.False(t, remote.Standby)

	require.NoError(t, c.Fence(c.ctx()))
	require.NoError(t, b.Fence(b.ctx()))
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	position, err := b.Position(b.ctx())
	require.NoError(t, err)
	require.NoError(t, b.SetSync(b.ctx(), anyOf(1, "c")))
	promotion, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.Equal(t, position.LSN, promotion.SwitchAt)
	require.NoError(t, c.Follow(c.ctx(), b.up("c")))
	require.NoError(t, b.OpenGate(b.ctx()))
	b.sql("INSERT INTO t VALUES (1)")
	c.awaitSessionFailure("")
}

// TestRefusedSessionsAreNoticed verifies that an older session does not hide the failure of new ones.
func TestRefusedSessionsAreNoticed(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	a.sql("ALTER ROLE client SUPERUSER")
	b := newStandby(t, "b", a)
	admin, err := a.connect("client")
	require.NoError(t, err)
	t.Cleanup(func() { _ = admin.Close(a.ctx()) }) // the server may be gone
	_, err = admin.Exec(a.ctx(), "ALTER ROLE postgres NOLOGIN").ReadAll()
	require.NoError(t, err)
	a.awaitSessionFailure("28000")
	b.awaitSessionFailure("28000")
	require.True(t, b.status().NoSessions)
	require.False(t, a.status().NoSessions)

	require.NoError(t, a.Close())
	a.open()
	a.awaitSessionFailure("28000")
	require.Equal(t, pg.HealthUnknown, a.status().Health, "a primary must not be mistaken for a standby")
	require.ErrorIs(t, a.SelfCheck(a.ctx()), pg.ErrNoSessions)

	require.NoError(t, b.Fence(b.ctx()))
	_, err = b.Position(b.ctx())
	require.NoError(t, err)
	_, err = admin.Exec(a.ctx(), "ALTER ROLE postgres LOGIN").ReadAll()
	require.NoError(t, err)
	require.NoError(t, b.Follow(b.ctx(), a.up("b")))
	b.awaitSessionFailure("")
}

// TestPromotionWithoutSessionsEndsClients verifies that a client cannot stay connected through a
// promotion just because the controller has no session with which to terminate it.
func TestPromotionWithoutSessionsEndsClients(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	socketDir := b.sql("SHOW unix_socket_directories")
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	require.NoError(t, b.StartStandby(b.ctx(), pg.Upstream{}))
	reader, err := b.connect("client")
	require.NoError(t, err)
	t.Cleanup(func() { _ = reader.Close(b.ctx()) }) // the session is gone
	require.NoError(t, os.Remove(filepath.Join(socketDir, ".s.PGSQL."+strconv.Itoa(b.up("a").Port))))
	b.awaitSessionFailure(pg.SessionBroken)

	_, err = b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	_, err = reader.Exec(b.ctx(), "SELECT 1").ReadAll()
	require.Error(t, err)
	_, err = b.connect("client")
	require.Error(t, err)
}

func TestFollowingNeedsNoDatabase(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	require.NoError(t, b.Fence(b.ctx()))
	position, err := b.Position(b.ctx())
	require.NoError(t, err)
	last, err := b.Fingerprint(b.ctx(), position)
	require.NoError(t, err)
	a.sql("ALTER DATABASE postgres SET session_preload_libraries = missing")
	require.Error(t, b.TryAccess(b.ctx(), a.up("b"), true), "the test needs a database that refuses the replication role")

	remote, err := b.Identify(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.False(t, remote.Standby)
	require.NoError(t, b.CompareWAL(b.ctx(), a.up("b"), last))
	require.NoError(t, b.CheckStream(b.ctx(), a.up("b"), position))
}

// TestStoppedPositionResumes verifies that repeated calls find the position although each has too
// little time to read all WAL.
func TestStoppedPositionResumes(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.Parameters["max_wal_size"] = "1GB" })
	a.sql("INSERT INTO t SELECT generate_series(1, 2000000)")
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	began := time.Now()
	want, _, err := a.StoppedPosition(a.ctx())
	require.NoError(t, err)
	share := time.Since(began) / 4
	a.await("the scan has finished", func() bool {
		ctx, cancel := context.WithTimeout(a.ctx(), share)
		defer cancel()
		got, _, err := a.StoppedPosition(ctx)
		require.True(t, err != nil || got == want, "%s instead of %s", got, want)
		return err == nil
	})
}

func TestBrokenStandbyIsWithdrawn(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	relationMap := filepath.Join(b.sql("SHOW data_directory"), "global", "pg_filenode.map")
	require.NoError(t, os.Chmod(relationMap, 0))
	b.awaitSessionFailure("42501")
	require.NoError(t, b.Fence(b.ctx()))
	require.NoError(t, b.Follow(b.ctx(), a.up("b")))
	require.Error(t, pgctl.Ping(b.ctx(), b.up("a").Address()))
	a.requireSync("b")
	a.sql("INSERT INTO t VALUES (1)")

	require.NoError(t, os.Chmod(relationMap, 0o600))
	b.awaitSessionFailure("")
	require.False(t, b.status().GateOpen)
	require.NoError(t, b.OpenGate(b.ctx()))
	b.await("the listener", func() bool { return b.status().GateOpen && pgctl.Ping(b.ctx(), b.up("a").Address()) == nil })
}
