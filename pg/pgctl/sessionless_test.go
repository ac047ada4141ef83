package pgctl_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// overflowSubtransactions opens a transaction with 100 subtransactions on the primary, and restarts
// the standbys from a checkpoint that was taken during it. It returns a function that commits the
// transaction.
func overflowSubtransactions(primary *node, standbys ...*node) (commit func()) {
	t := primary.tb
	t.Helper()
	batch, err := primary.connect("client")
	require.NoError(t, err)
	t.Cleanup(func() { _ = batch.Close(primary.ctx()) }) // the server may be gone
	_, err = batch.Exec(primary.ctx(), "BEGIN;"+strings.Repeat("SAVEPOINT s; INSERT INTO t VALUES (-1);", 100)).ReadAll()
	require.NoError(t, err)
	primary.sql("CHECKPOINT")
	for _, standby := range standbys {
		standby.awaitStreaming(primary)
		require.NoError(t, standby.Stop(standby.ctx(), pg.StopFast))
		primary.sql("INSERT INTO t VALUES (0)") // a WAL receiver shows that it streams only when it gets new WAL
		require.NoError(t, standby.StartStandby(standby.ctx(), primary.up(standby.name)))
		standby.awaitStreaming(primary)
		_, err := standby.connect("client")
		require.Error(t, err, "the test needs a standby that refuses sessions")
		require.True(t, standby.status().NoSessions)
		for _, probe := range []func(context.Context, pg.Upstream) error{primary.Ping, primary.TestTransfer} {
			var response interface{ SQLState() string }
			require.ErrorAs(t, probe(primary.ctx(), standby.up(primary.name)), &response)
			require.Equal(t, "57P03", response.SQLState())
		}
	}
	return func() {
		_, err := batch.Exec(primary.ctx(), "COMMIT; CHECKPOINT").ReadAll()
		require.NoError(t, err)
	}
}

func TestFailoverWithoutSessions(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	a.sql("ALTER ROLE client SUPERUSER")
	b := newStandby(t, "b", a)
	c := newStandby(t, "c", a, func(cfg *pgctl.Config) { cfg.Parameters["recovery_min_apply_delay"] = "1ms" })
	overflowSubtransactions(a, b, c)
	a.requireSync("c")
	a.sql("INSERT INTO t VALUES (1)")
	b.awaitStreaming(a)
	_, err := c.Position(c.ctx())
	require.ErrorIs(t, err, pg.ErrNotFenced)

	// A restarted controller does not know which upstreams the server has had.
	require.NoError(t, b.Close())
	b.open()
	require.NoError(t, b.Fence(b.ctx()))
	behind, err := b.Position(b.ctx())
	require.NoError(t, err)
	a.sql("INSERT INTO t VALUES (2)")
	require.NoError(t, c.Fence(c.ctx()))
	ahead, err := c.Position(c.ctx())
	require.NoError(t, err)
	require.Positive(t, ahead.Compare(behind))
	again, err := b.Position(b.ctx())
	require.NoError(t, err)
	require.Equal(t, behind, again, "a fenced standby must receive no WAL")
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))

	require.NoError(t, c.SetSync(c.ctx(), anyOf(1, "b")))
	require.NoError(t, c.DropSenders(c.ctx()))
	promotion, err := c.Promote(c.ctx(), warrant{}, 3, ahead)
	require.NoError(t, err)
	require.Equal(t, ahead.LSN, promotion.SwitchAt)
	require.False(t, promotion.GateOpen)
	_, err = c.connect("client")
	require.Error(t, err)
	require.Equal(t, anyOf(1, "b"), c.status().Sync)

	require.NoError(t, b.Follow(b.ctx(), c.up("b")))
	require.NoError(t, c.OpenGate(c.ctx()))
	c.sql("INSERT INTO t VALUES (3)")
	require.Equal(t, "6", c.sql("SELECT sum(i) FROM t"))
	b.await("sessions", func() bool { return b.status().GateOpen })
}

func TestDisconnectWithoutSessions(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	a.sql("ALTER ROLE client SUPERUSER")
	b := newStandby(t, "b", a)
	overflowSubtransactions(a, b)
	generation := b.status().Generation
	require.NoError(t, b.Follow(b.ctx(), pg.Upstream{}))
	a.await("the standby has disconnected", func() bool { return len(a.status().Senders) == 0 })
	_, err := b.Position(b.ctx())
	require.ErrorIs(t, err, pg.ErrNotFenced, "nothing proves that the reload has taken effect")
	require.NoError(t, b.Follow(b.ctx(), a.up("b")))
	a.await("the standby has connected", func() bool { return len(a.status().Senders) == 1 })
	require.Equal(t, generation, b.status().Generation, "the server was restarted")
}

func TestCloneBesideWithoutSessions(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	a.sql("ALTER ROLE client SUPERUSER")
	b := newStandby(t, "b", a)
	overflowSubtransactions(a, b)
	floor, err := b.CloneBeside(b.ctx(), a.up("b"))
	require.NoError(t, err)
	a.sql("INSERT INTO t VALUES (1)")
	require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
	b.await("the minimum recovery point", func() bool { return b.status().Held().Covers(floor) })
}

func TestSessionsReturnWhenTheTransactionEnds(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	a.sql("ALTER ROLE client SUPERUSER")
	b := newStandby(t, "b", a)
	commit := overflowSubtransactions(a, b)
	require.NoError(t, b.SetSync(b.ctx(), anyOf(1, "a")))
	commit()
	b.await("sessions", func() bool { return b.status().GateOpen })
	require.False(t, b.status().NoSessions)
	require.Equal(t, anyOf(1, "a"), b.status().Sync)
}
