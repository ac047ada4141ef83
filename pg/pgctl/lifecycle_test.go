package pgctl_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

func TestInitStartStatusStop(t *testing.T) {
	t.Parallel()
	n := newNode(t, "a")

	_, err := n.OnDisk(n.ctx())
	require.ErrorIs(t, err, pg.ErrNoData)
	require.ErrorIs(t, n.StartStandby(n.ctx(), pg.Upstream{}), pg.ErrNoData)
	require.NoError(t, n.Init(n.ctx()))
	require.ErrorContains(t, n.Init(n.ctx()), "not empty")

	disk, err := n.OnDisk(n.ctx())
	require.NoError(t, err)
	require.True(t, disk.Clean)
	require.False(t, disk.Standby)
	require.NotEmpty(t, disk.SystemID)
	require.Equal(t, pg.ProcessStopped, n.status().Process)
	require.Equal(t, pg.HealthDead, n.status().Health)

	generation := n.status().Generation
	require.NoError(t, n.StartPrimary(n.ctx(), warrant{}, anyOf(1, "b", "c")))
	grown, err := n.WaitChange(n.ctx(), generation)
	require.NoError(t, err)
	require.Greater(t, grown, generation)

	status := n.status()
	require.Equal(t, pg.HealthAlive, status.Health)
	require.Equal(t, pg.ProcessRunning, status.Process)
	require.Equal(t, pg.RolePrimary, status.Role)
	require.Equal(t, pg.Timeline(1), status.Timeline)
	require.NotZero(t, status.Flushed)
	require.Equal(t, disk.SystemID, status.SystemID)
	require.True(t, status.Sync.Equal(anyOf(1, "b", "c")))
	require.False(t, status.GateOpen)
	require.Empty(t, status.Pending)
	require.NoError(t, n.SelfCheck(n.ctx()), "a local commit must not wait for a standby")

	require.NoError(t, n.Stop(n.ctx(), pg.StopFast))
	require.NoError(t, n.Stop(n.ctx(), pg.StopFast), "Stop must succeed on a stopped server")
	status = n.status()
	require.Equal(t, pg.ProcessStopped, status.Process)
	require.Equal(t, pg.HealthDead, status.Health)
	require.ErrorIs(t, n.SelfCheck(n.ctx()), pg.ErrNotRunning)
}

// TestStopWhenProcessListFails verifies that an immediate shutdown kills the postmaster even if the
// server's processes cannot be listed.
func TestStopWhenProcessListFails(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	postmaster := a.status().Postgres
	a.freeze(postmaster)
	aside := a.cfg.DataDir + ".aside"
	require.NoError(t, os.Rename(a.cfg.DataDir, aside))
	require.NoError(t, os.Symlink(a.cfg.DataDir, a.cfg.DataDir)) // a symlink loop makes every access fail
	require.ErrorContains(t, a.Stop(a.ctx(), pg.StopImmediate), "list processes")
	a.await("the postmaster is killed", func() bool { return !alive(postmaster) })
	require.NoError(t, os.Remove(a.cfg.DataDir))
	require.NoError(t, os.Rename(aside, a.cfg.DataDir))
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
}

func TestStandbyPromoteFollowRewind(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	c := newStandby(t, "c", a)

	a.kill9()
	require.NoError(t, b.Fence(b.ctx()))
	require.NoError(t, c.Fence(c.ctx()))
	position, err := b.Position(b.ctx())
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(1), position.Timeline)

	promotion, err := b.Promote(b.ctx(), warrant{}, 5, pg.Position{})
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(5), promotion.Timeline)
	require.GreaterOrEqual(t, position.LSN, promotion.SwitchAt)
	require.NoError(t, b.SetSync(b.ctx(), pg.SyncSetting{}))
	b.sql("INSERT INTO t VALUES (1)")

	require.NoError(t, c.Follow(c.ctx(), b.up("c")))
	c.awaitStreaming(b)
	require.Equal(t, pg.Timeline(5), c.status().Timeline)

	// The former primary restarts, diverges, and is rewound.
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	a.sql("INSERT INTO t SELECT generate_series(1, 1000)")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	floor, err := a.Rewind(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(5), floor.Timeline)
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	a.awaitStreaming(b)
	require.Equal(t, "1", a.sql("SELECT count(*) FROM t"))
}

// TestCloseGate verifies that a standby keeps streaming while client access is closed, and that a
// promotion leaves client access closed.
// PostgreSQL checks a connection against the rules that were loaded when it was accepted.
func TestCloseGateEndsLoginsInProgress(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	cfg, err := pgconn.ParseConfig(fmt.Sprintf("host=%s port=%d user=client dbname=postgres sslmode=disable", a.cfg.StateDir, a.cfg.Port))
	require.NoError(t, err)
	require.NoError(t, a.OpenGate(a.ctx()))
	dial := cfg.DialFunc
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		early, err := dial(ctx, network, address)
		require.NoError(t, err)
		later, err := a.connect("client") // PostgreSQL accepts connections in order.
		require.NoError(t, err)
		require.NoError(t, later.Close(ctx))
		require.NoError(t, a.CloseGate(ctx))
		return early, nil
	}
	_, err = pgconn.ConnectConfig(a.ctx(), cfg)
	require.Error(t, err, "the client must not be admitted")
	require.Equal(t, pg.HealthAlive, a.status().Health)
}

func TestCloseGate(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	reader, err := b.connect("client")
	require.NoError(t, err)
	require.NoError(t, b.CloseGate(b.ctx()))
	require.False(t, b.status().GateOpen)
	_, err = reader.Exec(b.ctx(), "SELECT 1").ReadAll()
	require.Error(t, err, "the client session must have been terminated")
	_, err = b.connect("client")
	require.ErrorContains(t, err, "pg_hba.conf")
	require.NotNil(t, b.status().Receiver)
	require.NoError(t, b.CloseGate(b.ctx()), "again")

	require.NoError(t, b.OpenGate(b.ctx()))
	reader, err = b.connect("client")
	require.NoError(t, err)
	require.NoError(t, reader.Close(b.ctx()))

	require.NoError(t, b.CloseGate(b.ctx()))
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, b.Fence(b.ctx()))
	_, err = b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.False(t, b.status().GateOpen)
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	require.ErrorIs(t, b.CloseGate(b.ctx()), pg.ErrNotRunning)
}
