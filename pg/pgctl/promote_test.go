package pgctl_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

const placeholder = "1\t0/1\treserved by pghad, not a timeline\n"

func (n *node) walFile(name string) string { return filepath.Join(n.cfg.DataDir, "pg_wal", name) }

// place writes a file that is owned by the server's user.
func (n *node) place(path, content string) {
	n.tb.Helper()
	data, err := os.Stat(filepath.Join(n.cfg.DataDir, "PG_VERSION"))
	require.NoError(n.tb, err)
	require.NoError(n.tb, os.WriteFile(path, []byte(content), 0o600))
	require.NoError(n.tb, chownLike(path, data))
}

// TestPromoteToReservedTimeline covers rule X5 in package pgtest: a promotion uses the reserved
// timeline ID, and placeholder history files fill the gap in the IDs so that standbys can follow.
func TestPromoteToReservedTimeline(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	c := newStandby(t, "c", a)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))

	_, err := b.Promote(b.ctx(), warrant{}, 4, pg.Position{})
	require.ErrorIs(t, err, pg.ErrNotFenced)
	require.NoError(t, b.Fence(b.ctx()))
	_, err = b.Promote(b.ctx(), nil, 4, pg.Position{})
	require.ErrorIs(t, err, pg.ErrNoWarrant)
	_, err = b.Promote(b.ctx(), warrant{}, 1, pg.Position{})
	require.Error(t, err)

	client, err := b.connect("client")
	require.NoError(t, err, "a standby must accept clients")
	position, err := b.Position(b.ctx())
	require.NoError(t, err)
	promotion, err := b.Promote(b.ctx(), warrant{}, 4, pg.Position{})
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(4), promotion.Timeline)
	require.LessOrEqual(t, promotion.SwitchAt, position.LSN)
	_, err = client.Exec(b.ctx(), "SELECT 1").ReadAll()
	require.Error(t, err, "client sessions must be terminated")
	_, err = b.connect("client")
	require.ErrorContains(t, err, "pg_hba", "client access must be closed")

	again, err := b.Promote(b.ctx(), warrant{}, 4, pg.Position{})
	require.NoError(t, err, "Promote must be idempotent")
	require.Equal(t, promotion, again)
	_, err = b.Promote(b.ctx(), warrant{}, 5, pg.Position{})
	require.Error(t, err)

	status := b.status()
	require.Equal(t, pg.RolePrimary, status.Role)
	require.Equal(t, pg.Timeline(4), status.Timeline)
	require.True(t, status.Sync.Equal(anyOf(1, "nobody")), "the setting from before the promotion must be in effect")
	remote, err := c.Identify(c.ctx(), b.up("c"))
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(4), remote.Lineage.Timeline)
	require.False(t, remote.Standby)
	require.Equal(t, status.SystemID, remote.SystemID)
	require.True(t, remote.Lineage.Contains(position) || position.LSN > promotion.SwitchAt)

	require.NoError(t, c.Follow(c.ctx(), b.up("c")))
	c.awaitStreaming(b)
	require.Equal(t, pg.Timeline(4), c.status().Timeline)

	// The placeholders in the gap survive restarts, on both the primary and the standby.
	for _, n := range []*node{b, c} {
		require.NoError(t, n.Stop(n.ctx(), pg.StopFast))
		require.NoError(t, n.StartStandby(n.ctx(), pg.Upstream{}))
		require.FileExists(t, n.walFile("00000002.history"))
		require.Equal(t, pg.Timeline(4), n.status().Timeline)
	}
}

// countedWarrant is a write lease that expires after a given number of checks.
type countedWarrant struct {
	warrant
	checks *int
	until  int
}

func (w countedWarrant) Check() error {
	*w.checks++
	if *w.checks > w.until {
		return errors.New("lease expired")
	}
	return nil
}

func TestPromoteRechecksWriteLease(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	require.NoError(t, b.Fence(b.ctx()))
	for until := range 2 {
		checks := 0
		_, err := b.Promote(b.ctx(), countedWarrant{checks: &checks, until: until}, 3, pg.Position{})
		require.ErrorIs(t, err, pg.ErrNoWarrant)
		require.Equal(t, pg.RoleStandby, b.status().Role)
		require.NoFileExists(t, b.walFile("00000002.history"), "the placeholder must be removed")
		_, err = b.Position(b.ctx())
		require.NoError(t, err, "the standby must still be fenced")
	}
	require.NoError(t, b.Follow(b.ctx(), a.up("b")))
	b.awaitStreaming(a)
}

// TestPromotionWithAStuckSession verifies that a session that cannot be terminated delays a
// promotion only until a timeout. Otherwise the node would keep renewing the leader lock, and no
// other node could be promoted.
func TestPromotionWithAStuckSession(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a, func(cfg *pgctl.Config) { cfg.Timeouts().Promote = 2 * time.Second })
	client, err := b.connect("client")
	require.NoError(t, err)
	b.freeze(int(client.PID()))
	require.NoError(t, b.Fence(b.ctx()))
	ctx := b.ctx()
	_, err = b.Promote(ctx, warrant{}, 3, pg.Position{})
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.NoError(t, ctx.Err(), "the timeout must come from the controller, not from the caller")
	require.Equal(t, pg.RoleStandby, b.status().Role)
}

// TestLeftOverPlaceholderIsRemoved covers rules X13 and X14 in package pgtest: a placeholder
// history file left by an interrupted promotion either prevents a standby from starting or makes it
// follow a timeline that does not exist.
func TestLeftOverPlaceholderIsRemoved(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	note := filepath.Join(b.cfg.StateDir, "placeholders.json")

	// The agent died after writing the placeholder, and the server is still running.
	require.NoError(t, b.Fence(b.ctx()))
	require.NoError(t, b.Close())
	b.place(b.walFile("00000002.history"), placeholder)
	b.place(note, `{"next":3,"files":["00000002.history"]}`)
	b.open()
	pid := b.status().Postgres
	require.NoError(t, b.Follow(b.ctx(), a.up("b")))
	require.NoFileExists(t, b.walFile("00000002.history"))
	require.NoFileExists(t, note)
	require.NotEqual(t, pid, b.status().Postgres, "a server that ran with the placeholder must be restarted")
	b.awaitStreaming(a)

	// The whole host went down.
	require.NoError(t, b.Stop(b.ctx(), pg.StopImmediate))
	b.place(b.walFile("00000002.history"), placeholder)
	require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
	require.NoFileExists(t, b.walFile("00000002.history"))
	b.awaitStreaming(a)

	// The promotion to the reserved timeline still works later.
	require.NoError(t, b.Fence(b.ctx()))
	promotion, err := b.Promote(b.ctx(), warrant{}, 3, pg.Position{})
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(3), promotion.Timeline)
}

func TestPromoteRejectsUsedTimeline(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, a.Fence(a.ctx()))
	a.place(a.walFile("00000002.history"), "1\t0/100000\treal\n")
	_, err := a.Promote(a.ctx(), warrant{}, 2, pg.Position{})
	require.ErrorIs(t, err, pg.ErrWrongTimeline)
	require.NoError(t, os.Remove(a.walFile("00000002.history")))
	_, err = a.Promote(a.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
}

// TestPromoteIgnoresUnreachedTimeline covers a standby that fetched its upstream's history file but
// was disconnected before it received that timeline's WAL. It must not branch off that timeline.
// Otherwise the new history would have decreasing switch points, and a standby that requested the
// intermediate timeline would be sent WAL that does not exist.
func TestPromoteIgnoresUnreachedTimeline(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	c := newStandby(t, "c", a)
	require.NoError(t, c.Fence(c.ctx()))
	a.sql("CREATE TABLE more AS SELECT generate_series(1, 1000) AS n")
	b.awaitStreaming(a)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)

	require.NoError(t, c.Stop(c.ctx(), pg.StopFast))
	c.place(c.walFile("00000002.history"), b.read("pg_wal/00000002.history"))
	require.NoError(t, c.StartStandby(c.ctx(), pg.Upstream{}))
	require.NoError(t, c.Fence(c.ctx()))
	held, err := c.Position(c.ctx())
	require.NoError(t, err)
	require.Equal(t, pg.Timeline(1), held.Timeline)
	promotion, err := c.Promote(c.ctx(), warrant{}, 4, pg.Position{})
	require.NoError(t, err)
	require.LessOrEqual(t, promotion.SwitchAt, held.LSN)
	history, err := pg.ParseHistory(c.read("pg_wal/00000004.history"))
	require.NoError(t, err)
	require.Len(t, history, 1, "%s", history)
	require.Equal(t, pg.Timeline(1), history[0].Timeline)
	require.Contains(t, c.read("pg_wal/00000002.history"), "reserved", "the timeline ID must still be reserved")

	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	d := newStandby(t, "d", c)
	d.awaitStreaming(c)
	require.Equal(t, pg.Timeline(4), d.status().Timeline)
}

// TestSwitchSegment verifies that the first commit of a new primary is not in the segment of its switch
// point, of which another standby may have more.
func TestSwitchSegment(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	b := newStandby(t, "b", newPrimary(t, "a"))
	require.NoError(t, b.Fence(b.ctx()))
	promotion, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	inLaterSegment := func() bool {
		const query = "SELECT pg_walfile_name(pg_current_wal_insert_lsn()) > pg_walfile_name('%s'::pg_lsn + 1)"
		return b.sql(fmt.Sprintf(query, promotion.SwitchAt)) == "t"
	}
	require.False(t, inLaterSegment())
	require.NoError(t, b.SwitchSegment(b.ctx()))
	require.True(t, inLaterSegment())
}
