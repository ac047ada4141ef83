package pgctl_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// controllerWalsenders returns the number of replication connections that controllers have open to
// this server.
func (n *node) controllerWalsenders() string {
	return n.sql("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walsender' AND application_name = 'pghad'")
}

// TestIdentifyReusesConnection verifies that the connection of one Identify is reused once, and is
// not reported as a standby.
func TestIdentifyReusesConnection(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newNode(t, "b")
	first, err := b.Identify(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.Equal(t, "1", a.controllerWalsenders())
	require.Empty(t, a.status().Senders)
	a.sql("INSERT INTO t VALUES (1)")
	second, err := b.Identify(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.Greater(t, second.Flushed, first.Flushed)
	a.await("the connection is closed", func() bool { return a.controllerWalsenders() == "0" })

	// After a server restart, Identify uses a new connection.
	_, err = b.Identify(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	_, err = b.Identify(b.ctx(), a.up("b"))
	require.Error(t, err)
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	third, err := b.Identify(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.True(t, third.Standby)
	require.GreaterOrEqual(t, third.Flushed, second.Flushed)

	// An idle connection is closed after a while.
	require.Equal(t, "1", a.controllerWalsenders())
	a.await("the connection is closed", func() bool { return a.controllerWalsenders() == "0" })
}

// TestIdentifyIsNeverTooHigh verifies that a standby never reports more WAL than exists on the
// reported timeline, even during writes and a switchover.
func TestIdentifyIsNeverTooHigh(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	a := newPrimary(t, "a")
	b, c := newStandby(t, "b", a), newStandby(t, "c", a)
	observer := newNode(t, "d")
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 200 {
			if _, err := a.trySQL("INSERT INTO t SELECT generate_series(1, 500)"); err != nil {
				return // the primary has stopped
			}
		}
	}()
	look := func() pg.Remote {
		remote, err := observer.Identify(observer.ctx(), c.up("d"))
		require.NoError(t, err)
		require.True(t, remote.Standby)
		return remote
	}
	written := func() pg.LSN {
		at, err := pg.ParseLSN(a.sql("SELECT pg_current_wal_flush_lsn()"))
		require.NoError(t, err)
		return at
	}
	for range 50 {
		remote := look()
		require.Equal(t, pg.Timeline(1), remote.Lineage.Timeline)
		require.LessOrEqual(t, remote.Flushed, written(), "the standby must not report more than the primary has written")
	}
	<-done
	end, err := a.Yield(a.ctx(), "b")
	require.NoError(t, err)
	require.NoError(t, b.Fence(b.ctx()))
	promotion, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, c.Follow(c.ctx(), b.up("c")))
	for {
		remote := look()
		if remote.Lineage.Timeline == 1 {
			require.LessOrEqual(t, remote.Flushed, end.LSN, "the position must not be past the end of timeline 1")
			continue
		}
		require.Equal(t, pg.Timeline(2), remote.Lineage.Timeline)
		require.Equal(t, promotion.SwitchAt, remote.Lineage.History[0].At)
		break
	}
}
