package pgctl_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// witness is a witness of the primary of a test.
type witness struct {
	*pgctl.Witness
	primary *node
	cfg     pgctl.WitnessConfig
}

// newWitness starts a witness with the name w that has all of the primary's WAL.
func newWitness(t *testing.T, primary *node) *witness {
	dir := t.TempDir()
	w := &witness{primary: primary, cfg: pgctl.WitnessConfig{
		Dir: filepath.Join(dir, "wal"), StateDir: filepath.Join(dir, "state"), ListenHost: "127.0.0.1", Port: freePort(t),
		ReplicationPassword: primary.cfg.ReplicationPassword,
	}}
	w.open(t)
	_, err := w.OnDisk(primary.ctx())
	require.ErrorIs(t, err, pg.ErrNoData)
	_, err = w.Clone(primary.ctx(), primary.up(""))
	require.NoError(t, err)
	require.NoError(t, w.StartStandby(primary.ctx(), primary.up("w")))
	w.awaitCaughtUp(t)
	return w
}

func (w *witness) open(t *testing.T) {
	opened, err := pgctl.NewWitness(w.cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, opened.Close()) })
	w.Witness = opened
}

func (w *witness) up(standby string) pg.Upstream {
	return pg.Upstream{Host: w.cfg.ListenHost, Port: w.cfg.Port, Name: standby, Slot: "ignored"}
}

func (w *witness) status(t *testing.T) pg.Status {
	status, err := w.Status(w.primary.ctx())
	require.NoError(t, err)
	return status
}

func (w *witness) awaitCaughtUp(t *testing.T) {
	end := w.primary.status().Held()
	w.primary.await("the witness has caught up", func() bool { s := w.status(t); return s.Streams() && s.Held().Compare(end) >= 0 })
}

func (w *witness) vote(t *testing.T) pg.Position {
	require.NoError(t, w.Fence(w.primary.ctx()))
	position, err := w.Position(w.primary.ctx())
	require.NoError(t, err)
	return position
}

// damage overwrites eight bytes of the stored WAL of timeline 1. The name is that of the segment.
func (w *witness) damage(t *testing.T, name string, offset int64) {
	file, err := os.OpenFile(filepath.Join(w.cfg.Dir, "active", "pg_wal", name), os.O_WRONLY, 0)
	require.NoError(t, err)
	_, err = file.WriteAt([]byte("damaged!"), offset)
	require.NoError(t, err)
	require.NoError(t, file.Close())
}

// TestWitnessFailover verifies that a standby gets the commits that only a witness has, also across
// a change of the timeline, and that the witness acknowledges commits on the new timeline.
func TestWitnessFailover(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	b, c := newStandby(t, "b", a), newStandby(t, "c", a)
	w := newWitness(t, a)
	require.NoError(t, b.Fence(b.ctx()))
	require.NoError(t, c.Fence(c.ctx()))
	a.requireSync("w")
	a.sql("SET synchronous_commit = on; CREATE TABLE kept AS SELECT generate_series(1, 1000) i; SELECT pg_switch_wal()")
	a.sql("SET synchronous_commit = on; SELECT pg_logical_emit_message(true, 'test', repeat('x', 3000000)); INSERT INTO kept VALUES (0)")
	require.Equal(t, "t", a.sql("SELECT replay_lsn IS NULL FROM pg_stat_replication WHERE application_name = 'w'"), "a witness must not satisfy remote_apply")
	_, err := a.StandbyEnd(a.ctx(), w.up(""))
	require.Error(t, err, "the position of a witness that streams is not final")
	require.NoError(t, b.TestTransfer(b.ctx(), w.up("")))
	a.crash()

	end := w.vote(t)
	final, err := a.StandbyEnd(a.ctx(), w.up(""))
	require.NoError(t, err)
	require.Equal(t, end, final)
	catchUp := func(n *node, end pg.Position) {
		require.NoError(t, n.Follow(n.ctx(), w.up(n.cfg.Name)))
		n.await("the standby has caught up from the witness", func() bool { return n.status().Held().Compare(end) >= 0 })
		require.NoError(t, n.Fence(n.ctx()))
		position, err := n.Position(n.ctx())
		require.NoError(t, err)
		require.Equal(t, end, position)
	}
	catchUp(b, end)
	last, err := b.Fingerprint(b.ctx(), end)
	require.NoError(t, err)
	require.NoError(t, b.CompareWAL(b.ctx(), w.up(""), last))
	require.NoError(t, b.SetSync(b.ctx(), anyOf(1, "w")))
	require.NoError(t, w.Follow(b.ctx(), b.up("w"))) // before the promotion, as in a switchover
	_, err = b.Promote(b.ctx(), warrant{}, 3, pg.Position{})
	require.NoError(t, err)
	w.primary = b
	b.sql("SET synchronous_commit = on; INSERT INTO kept VALUES (-1)")

	end = w.vote(t)
	require.EqualValues(t, 3, end.Timeline)
	require.NoError(t, w.Close())
	w.open(t)
	require.Equal(t, end, w.vote(t))
	catchUp(c, end)
	require.Equal(t, "1002", c.sql("SELECT count(*) FROM kept"))
}

// TestWitnessAfterTwoPromotions verifies that a witness can stream and clone a segment with three
// timelines from a server that archives, and so has renamed the file of the second timeline.
func TestWitnessAfterTwoPromotions(t *testing.T) {
	prove.OnlyExhaustive(t)
	t.Parallel()
	keep := func(cfg *pgctl.Config) { cfg.Parameters["wal_keep_size"] = "128MB" }
	a := newPrimary(t, "a", keep)
	b, c := newStandby(t, "b", a, keep), newStandby(t, "c", a, keep, newArchive(t).command)
	a.sql("INSERT INTO t SELECT generate_series(1, 10000)")
	early := newWitness(t, a)
	require.NoError(t, early.Fence(a.ctx()))
	a.sql("SELECT pg_switch_wal(); INSERT INTO t VALUES (1)")
	late := newWitness(t, a)
	require.NoError(t, late.Fence(a.ctx()))
	promote := func(n, upstream *node, timeline pg.Timeline) {
		end := upstream.status().Held()
		require.NoError(t, n.Follow(n.ctx(), upstream.up(n.cfg.Name)))
		n.await("the standby has caught up", func() bool { return n.status().Held().Compare(end) >= 0 })
		require.NoError(t, n.Fence(n.ctx()))
		_, err := n.Promote(n.ctx(), warrant{}, timeline, pg.Position{})
		require.NoError(t, err)
	}
	require.NoError(t, c.Fence(c.ctx()))
	promote(b, a, 2)
	promote(c, b, 3)
	renamed, err := filepath.Glob(filepath.Join(c.cfg.DataDir, "pg_wal", "00000002*.partial"))
	require.NoError(t, err)
	require.Len(t, renamed, 1)

	for _, w := range []*witness{early, late} {
		w.primary = c
		require.NoError(t, w.Follow(c.ctx(), c.up("w")))
	}
	for _, w := range []*witness{early, late, newWitness(t, c)} {
		w.awaitCaughtUp(t)
		last, err := w.Fingerprint(c.ctx(), w.vote(t))
		require.NoError(t, err)
		require.NoError(t, w.CompareWAL(c.ctx(), c.up(""), last))
	}
}

// TestWitnessRetention verifies that a full witness stops acknowledging instead of removing needed
// WAL.
func TestWitnessRetention(t *testing.T) {
	prove.OnlyExhaustive(t)
	t.Parallel()
	a := newPrimary(t, "a")
	a.sql("SELECT pg_create_physical_replication_slot('all', true)")
	w := newWitness(t, a)
	oldest := w.status(t).OldestWAL
	w.SetMaxWALSize(1)
	for range 8 {
		a.sql("INSERT INTO t VALUES (1); SELECT pg_switch_wal()")
	}
	a.await("the witness is full", func() bool { return w.status(t).DiskFull != "" })
	full := w.status(t)
	require.False(t, full.Streams())
	require.Equal(t, oldest, full.OldestWAL)
	require.ErrorIs(t, w.CheckStream(a.ctx(), a.up("w"), full.Held()), pg.ErrDiskFull)

	a.sql("INSERT INTO t VALUES (1)")
	needed := a.status().Flushed
	w.KeepWAL(a.ctx(), needed)
	w.awaitCaughtUp(t)
	require.Empty(t, w.status(t).DiskFull)
	require.Greater(t, w.status(t).OldestWAL, oldest)
	require.Less(t, w.status(t).OldestWAL, needed)
	last, err := w.Fingerprint(a.ctx(), w.vote(t)) // in a recycled file
	require.NoError(t, err)
	require.NoError(t, w.CompareWAL(a.ctx(), a.up(""), last))
}

// TestWitnessCloneStartsWithRecord verifies that a clone has the whole record in which the needed
// position lies.
func TestWitnessCloneStartsWithRecord(t *testing.T) {
	prove.OnlyExhaustive(t)
	t.Parallel()
	a := newPrimary(t, "a")
	a.sql("SELECT pg_create_physical_replication_slot('all', true)")
	w, size := newWitness(t, a), a.segmentSize()
	require.NoError(t, w.Stop(a.ctx(), pg.StopFast))
	a.sql("SELECT pg_switch_wal(); INSERT INTO t VALUES (1)")
	start := a.status().Flushed
	a.sql(fmt.Sprintf("SELECT pg_logical_emit_message(true, 'test', repeat('x', %d))", 4*size))
	w.KeepWAL(a.ctx(), start+3*size)
	_, err := w.Clone(a.ctx(), a.up(""))
	require.NoError(t, err)
	require.NoError(t, w.Fence(a.ctx()))
	require.Equal(t, start-start%size, w.status(t).OldestWAL)
}

// TestWitnessFollowsPromotionInsideRecord streams from a standby that has forwarded several segments
// of a record when it is promoted.
func TestWitnessFollowsPromotionInsideRecord(t *testing.T) {
	prove.OnlyExhaustive(t)
	t.Parallel()
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	w, size := newWitness(t, a), a.segmentSize()
	require.NoError(t, w.Follow(b.ctx(), b.up("w")))
	start := a.status().Flushed
	// A directory in place of a segment stops the walreceiver there.
	obstacle := b.walFile(a.sql(fmt.Sprintf("SELECT pg_walfile_name('%s')", start+3*size+1)))
	require.NoError(t, os.Mkdir(obstacle, 0o755))
	a.sql(fmt.Sprintf("SELECT pg_logical_emit_message(true, 'test', repeat('x', %d))", 5*size))
	b.await("the witness has a part of the record", func() bool { return w.status(t).Received > start+2*size })
	a.crash()
	require.NoError(t, os.Remove(obstacle))
	b.promoteTo(2)

	w.primary = b
	b.sql("INSERT INTO t VALUES (1)")
	w.awaitCaughtUp(t)
	last, err := w.Fingerprint(b.ctx(), w.vote(t))
	require.NoError(t, err)
	require.NoError(t, w.CompareWAL(b.ctx(), b.up(""), last))
}

// TestWitnessDamage verifies that damaged or missing WAL never results in a lower vote, and is not
// sent.
func TestWitnessDamage(t *testing.T) {
	prove.OnlyExhaustive(t)
	t.Parallel()
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	w := newWitness(t, a)
	require.NoError(t, b.Fence(b.ctx()))
	write := func() string {
		a.sql("SELECT pg_switch_wal(); INSERT INTO t SELECT generate_series(1, 1000)")
		w.awaitCaughtUp(t)
		return a.sql("SELECT pg_walfile_name(pg_current_wal_flush_lsn())")
	}
	older, last := write(), write()
	end := w.vote(t)

	w.damage(t, older, 10000)
	require.Equal(t, end, w.vote(t))
	require.NoError(t, b.Follow(b.ctx(), w.up("b")))
	b.await("the witness refuses to send the damaged WAL", func() bool { return strings.Contains(b.log(), "the WAL of the witness is damaged") })

	require.NoError(t, w.Stop(a.ctx(), pg.StopFast))
	w.damage(t, last, 10000)
	require.ErrorIs(t, w.Fence(a.ctx()), pg.ErrCorrupt)

	// A clone alongside the damaged WAL can be rolled back.
	_, err := w.CloneBeside(a.ctx(), a.up(""))
	require.NoError(t, err)
	require.GreaterOrEqual(t, w.vote(t).Compare(end), 0)
	require.NoError(t, w.TakeBack(a.ctx()))
	require.ErrorIs(t, w.Fence(a.ctx()), pg.ErrCorrupt)

	_, err = w.Clone(a.ctx(), a.up(""))
	require.NoError(t, err)
	require.NoError(t, w.StartStandby(a.ctx(), a.up("w")))
	w.awaitCaughtUp(t)
	require.NoError(t, os.RemoveAll(filepath.Join(w.cfg.Dir, "active")))
	a.sql("INSERT INTO t VALUES (1)")
	a.await("the witness notices that its files are gone", func() bool { return w.status(t).Ended() })
	_, err = w.OnDisk(a.ctx())
	require.ErrorIs(t, err, pg.ErrNoData)
}

// TestWitnessAuthentication verifies who may connect to a witness.
func TestWitnessAuthentication(t *testing.T) {
	prove.OnlyExhaustive(t)
	t.Parallel()
	a := newPrimary(t, "a")
	w, password := newWitness(t, a), a.cfg.ReplicationPassword
	state := func(user, password, replication string) string {
		config, err := pgconn.ParseConfig(fmt.Sprintf("host=127.0.0.1 port=%d user=%s replication=%s", w.cfg.Port, user, replication))
		require.NoError(t, err)
		config.Password = password
		conn, err := pgconn.ConnectConfig(a.ctx(), config)
		if err == nil {
			require.NoError(t, conn.Close(a.ctx()))
			return ""
		}
		var refusal *pgconn.PgError
		require.ErrorAs(t, err, &refusal)
		return refusal.Code
	}
	require.NoError(t, pgctl.Ping(a.ctx(), w.up("").Address()))
	require.Empty(t, state("replicator", password, "true"))
	require.Equal(t, "28P01", state("replicator", "wrong", "true"))
	require.Equal(t, "28P01", state("postgres", password, "true"))
	require.Equal(t, "57P03", state("replicator", password, "false"))

	require.NoError(t, w.SetReplicationPassword("new"))
	require.Empty(t, state("replicator", password, "true"))
	require.Empty(t, state("replicator", "new", "true"))
	a.sql("SET password_encryption = 'scram-sha-256'; ALTER ROLE replicator PASSWORD 'new'")
	require.NoError(t, w.TryAccess(a.ctx(), a.up(""), false))
	require.Equal(t, "28P01", state("replicator", password, "true"))
}
