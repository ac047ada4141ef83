package pgctl_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

func (n *node) lsn(query string) pg.LSN {
	n.tb.Helper()
	at, err := pg.ParseLSN(n.sql(query))
	require.NoError(n.tb, err)
	return at
}

func (n *node) segmentSize() pg.LSN {
	n.tb.Helper()
	size, err := strconv.ParseUint(n.sql("SELECT pg_size_bytes(current_setting('wal_segment_size'))"), 10, 64)
	require.NoError(n.tb, err)
	return pg.LSN(size)
}

func (n *node) fingerprint(at pg.Position) pg.Fingerprint {
	n.tb.Helper()
	f, err := n.Fingerprint(n.ctx(), at)
	require.NoError(n.tb, err)
	return f
}

// emit commits a logical message whose content is the given SQL expression, and returns the
// position after the message.
func (n *node) emit(content string) pg.LSN {
	n.tb.Helper()
	return n.lsn("SELECT pg_logical_emit_message(true, 'test', " + content + ")")
}

// waldump runs pg_waldump and returns its output. The program also fails at the end of the WAL, so
// the caller must check the output instead of the exit status.
func (n *node) waldump(args ...string) string {
	n.tb.Helper()
	out, _ := exec.CommandContext(n.ctx(), filepath.Join(n.cfg.BinDir, "pg_waldump"), args...).CombinedOutput()
	return string(out)
}

// recordEnds returns the ends of the records in a range of WAL, according to pg_waldump.
func (n *node) recordEnds(from, to pg.LSN) (ends []pg.LSN) {
	n.tb.Helper()
	const pageSize, shortHeader, longHeader = 8192, 24, 40
	segment := n.segmentSize()
	dump := n.waldump("-p", n.walFile(""), "-s", from.String(), "-e", to.String())
	for _, found := range regexp.MustCompile(`lsn: (\w+/\w+), prev`).FindAllStringSubmatch(dump, -1) {
		start, err := pg.ParseLSN(found[1])
		require.NoError(n.tb, err)
		if start%pageSize == shortHeader || start%segment == longHeader {
			start -= start % pageSize
		}
		ends = append(ends, start)
	}
	require.NotEmpty(n.tb, ends, dump)
	return ends
}

func TestFingerprintFindsTheLastCompleteRecord(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", keepWAL)
	at := func(lsn pg.LSN) pg.Position { return pg.Position{Timeline: 1, LSN: lsn} }
	from := a.emit("'first'")
	a.sql("INSERT INTO t SELECT generate_series(1, 500)")
	a.sql("SELECT pg_switch_wal()")
	a.emit("repeat('a', 700000)")
	a.emit("repeat('b', 700000)") // crosses the end of a 1 MB segment
	a.sql("SELECT pg_switch_wal()")
	to := a.emit("'last'")
	ends := append(a.recordEnds(from, to), to)
	var positions []pg.LSN
	for _, end := range slices.Concat(ends[1:3], ends[len(ends)-12:]) {
		positions = append(positions, end-1, end, end+1)
	}
	step := a.segmentSize() / 16 // every step is a page boundary
	for lsn := from/step*step + step; lsn+4000 < to; lsn += step {
		positions = append(positions, lsn, lsn+10, lsn+4000)
	}
	for _, lsn := range positions {
		next, _ := slices.BinarySearch(ends, lsn+1)
		require.Equal(t, at(ends[next-1]), a.fingerprint(at(lsn)).Position, "at %s", lsn)
	}
	for _, end := range ends[len(ends)-10:] {
		require.NoError(t, a.CompareWAL(a.ctx(), a.up(""), a.fingerprint(at(end))), "at %s", end)
	}

	_, err := a.Fingerprint(a.ctx(), at(a.emit("repeat('c', 3000000)")))
	require.ErrorIs(t, err, pg.ErrWALRemoved, "the search for the start of a record is bounded")
	_, err = a.Fingerprint(a.ctx(), at(1<<40))
	require.ErrorIs(t, err, pg.ErrWALRemoved)

	last := a.fingerprint(a.status().Held())
	for _, digest := range []string{"", "nonsense", last.Digest[:len(last.Digest)-1]} {
		err := a.CompareWAL(a.ctx(), a.up(""), pg.Fingerprint{Position: last.Position, Digest: digest})
		require.ErrorContains(t, err, "invalid digest")
	}
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.Equal(t, last, a.fingerprint(last.Position), "the server may be stopped")
	require.ErrorIs(t, a.CompareWAL(a.ctx(), a.up(""), last), pg.ErrUnreachable)
}

const readFileFunction = "FUNCTION pg_read_binary_file(text, bigint, bigint, boolean)"

// requireComparison checks the result of CompareWAL against a primary, both with and without the
// privilege to read files.
func (n *node) requireComparison(primary *node, f pg.Fingerprint, want error) {
	n.tb.Helper()
	require.ErrorIs(n.tb, n.CompareWAL(n.ctx(), primary.up(n.name), f), want)
	primary.sql("REVOKE EXECUTE ON " + readFileFunction + " FROM replicator")
	require.ErrorIs(n.tb, n.CompareWAL(n.ctx(), primary.up(n.name), f), want, "with the replication protocol")
	primary.sql("GRANT EXECUTE ON " + readFileFunction + " TO replicator")
}

func TestCompareWALAcrossAFailover(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", keepWAL)
	a.sql("INSERT INTO t VALUES (1)")
	beforeClone := a.fingerprint(a.status().Held())
	b := newStandby(t, "b", a, keepWAL)
	require.Equal(t, b.sql("SELECT pid FROM pg_stat_wal_receiver"), strconv.Itoa(b.status().Receiver.PID))
	require.ErrorIs(t, a.CompareWAL(a.ctx(), b.up("a"), beforeClone), pg.ErrWALRemoved)
	size := a.segmentSize()
	oldest := a.lsn("SELECT redo_lsn FROM pg_control_checkpoint()") / size * size
	first := a.fingerprint(pg.Position{Timeline: 1, LSN: oldest + 120})
	require.Greater(t, first.Position.LSN, oldest)
	require.NoError(t, a.CompareWAL(a.ctx(), b.up("a"), first), "the clone has the record, but not the segment before it")

	a.sql("INSERT INTO t VALUES (2)")
	b.awaitStreaming(a)
	require.NoError(t, b.Fence(b.ctx()))
	vote, err := b.Position(b.ctx())
	require.NoError(t, err)
	shared := b.fingerprint(vote)
	require.Equal(t, vote, shared.Position)
	require.NoError(t, b.CompareWAL(b.ctx(), a.up("b"), shared))
	a.sql("INSERT INTO t VALUES (3)")
	lost := a.fingerprint(a.status().Held())
	require.ErrorIs(t, a.CompareWAL(a.ctx(), b.up("a"), lost), pg.ErrDiverged, "the standby's WAL ends earlier")

	_, err = b.Promote(b.ctx(), warrant{}, 3, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, b.SetSync(b.ctx(), pg.SyncSetting{}))
	b.sql("INSERT INTO t SELECT generate_series(1, 100)")
	promoted := b.fingerprint(b.status().Held())
	require.Equal(t, pg.Timeline(3), promoted.Position.Timeline)
	require.Equal(t, shared, b.fingerprint(pg.Position{Timeline: 3, LSN: vote.LSN + 8}))
	a.requireComparison(b, shared, nil)
	a.requireComparison(b, promoted, nil)
	a.requireComparison(b, beforeClone, pg.ErrWALRemoved)

	// The old timeline's file may continue past the switch point, be renamed, or be missing.
	name := a.sql(fmt.Sprintf("SELECT pg_walfile_name('%s')", vote.LSN))
	content, err := os.ReadFile(a.walFile(name))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(b.walFile(name), content, 0o600))
	a.requireComparison(b, lost, pg.ErrDiverged)
	require.NoError(t, os.Rename(b.walFile(name), b.walFile(name+".partial")))
	require.Equal(t, shared, b.fingerprint(vote))
	require.NoError(t, os.Remove(b.walFile(name+".partial")))
	require.Equal(t, shared, b.fingerprint(vote))
	a.requireComparison(b, shared, nil)

	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	a.rejoinByRewind(b)
	require.Equal(t, promoted, a.fingerprint(promoted.Position))
	require.NoError(t, b.CompareWAL(b.ctx(), a.up("b"), shared))
	require.NoError(t, b.CompareWAL(b.ctx(), a.up("b"), promoted))
	require.ErrorIs(t, b.CompareWAL(b.ctx(), a.up("b"), lost), pg.ErrDiverged)
}

func (n *node) rejoinByRewind(source *node) {
	n.tb.Helper()
	_, err := n.Rewind(n.ctx(), source.up(n.name))
	require.NoError(n.tb, err)
	require.NoError(n.tb, n.StartStandby(n.ctx(), source.up(n.name)))
	n.awaitStreaming(source)
}

// TestCompareWALOfADiskCopy covers two primaries that write records of the same sizes on the same
// timeline.
func TestCompareWALOfADiskCopy(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", keepWAL)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	b := newNode(t, "b", keepWAL, func(cfg *pgctl.Config) {
		out, err := exec.CommandContext(t.Context(), "cp", "-a", a.cfg.DataDir, cfg.DataDir).CombinedOutput()
		require.NoError(t, err, string(out))
	})
	// The two servers write one different byte, and then only identical records.
	write := func(n *node) (ends []pg.LSN) {
		n.lead(pg.SyncSetting{})
		message := func(content string) string { return "SELECT pg_logical_emit_message(false, 'test', " + content + ")" }
		n.sql("SELECT pg_switch_wal()")
		ends = append(ends, n.lsn(message("'"+n.name+"' || repeat('x', 100000)")))
		n.sql("SELECT pg_switch_wal()")
		n.sql(message("'" + n.name + "'"))
		ends = append(ends, n.lsn(message("'same'")))
		n.sql("SELECT pg_switch_wal()")
		ends = append(ends, ends[1]/n.segmentSize()*n.segmentSize()+n.segmentSize(), n.lsn(message("'same'")))
		n.sql("SELECT pg_switch_wal()")
		return ends
	}
	ends := write(a)
	write(b)
	for _, end := range ends {
		f := a.fingerprint(pg.Position{Timeline: 1, LSN: end})
		require.Equal(t, end, f.Position.LSN)
		require.NoError(t, b.CompareWAL(b.ctx(), a.up("b"), f))
		a.requireComparison(b, f, pg.ErrDiverged)
	}
}

func BenchmarkFingerprint(b *testing.B) {
	a := newPrimary(b, "a", fullSegments)
	run := func(name string) {
		at := a.status().Held()
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				_, err := a.Fingerprint(b.Context(), at)
				require.NoError(b, err)
			}
		})
	}
	a.sql("INSERT INTO t SELECT generate_series(1, 10000)")
	run("commit")
	a.sql("SELECT pg_switch_wal()")
	run("switch")
}
