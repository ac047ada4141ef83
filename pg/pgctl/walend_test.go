package pgctl_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// cutWAL replaces a stopped standby's WAL on timeline 1 from a position onward with the content of a
// recycled file, as if its stream had ended there.
func (n *node) cutWAL(at, size pg.LSN) {
	n.tb.Helper()
	for geometry := (wal.Geometry{Segment: uint64(size)}); ; at += size - at%size {
		path := filepath.Join(n.cfg.DataDir, "pg_wal", geometry.FileName(1, at))
		data, err := os.ReadFile(path)
		if os.IsNotExist(err) {
			return
		}
		require.NoError(n.tb, err)
		copy(data[at%size:], bytes.Repeat([]byte{0xA5}, int(size)))
		require.NoError(n.tb, os.WriteFile(path, data, 0o600))
	}
}

// fencedAt fences a stopped standby, and requires that its files and its server agree on the position.
func (n *node) fencedAt() pg.Position {
	n.tb.Helper()
	inFiles, lineage, err := n.StoppedPosition(n.ctx())
	require.NoError(n.tb, err)
	require.NoError(n.tb, n.Fence(n.ctx()))
	position, err := n.Position(n.ctx())
	require.NoError(n.tb, err)
	require.Equal(n.tb, position, inFiles)
	require.Equal(n.tb, position.Timeline, lineage.Timeline)
	_, _, err = n.StoppedPosition(n.ctx())
	require.Error(n.tb, err, "the files of a running server can change")
	return position
}

func TestPositionAfterAnInterruptedSegmentSwitch(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	size := a.segmentSize()
	a.sql("SELECT pg_switch_wal()")
	a.sql("INSERT INTO t VALUES (1)")
	switched := a.lsn("SELECT pg_switch_wal()")
	b.awaitStreaming(a)
	require.NoError(t, b.Stop(b.ctx(), pg.StopImmediate))
	b.cutWAL(switched, size)
	want := pg.Position{Timeline: 1, LSN: switched - switched%size + size}
	require.Equal(t, want, b.fencedAt())
	require.Equal(t, want, b.status().Held())

	var copies [][]byte
	for _, n := range []*node{a, b} {
		data, err := os.ReadFile(filepath.Join(n.cfg.DataDir, "pg_wal", wal.Geometry{Segment: uint64(size)}.FileName(1, switched)))
		require.NoError(t, err)
		copies = append(copies, data)
	}
	require.True(t, bytes.Equal(copies[0], copies[1]), "both servers may archive the segment")
}

// TestFollowAfterARecordAcrossSegments ends the WAL of two standbys at a segment boundary inside a
// record. The new primary stays idle, so it never writes as far as that boundary.
func TestFollowAfterARecordAcrossSegments(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b, c := newStandby(t, "b", a), newStandby(t, "c", a)
	size := a.segmentSize()
	for _, standby := range []*node{b, c} {
		standby.sql("SELECT pg_wal_replay_pause()")
		standby.await("pause", standby.replayIsPaused)
	}
	end := a.lsn(fmt.Sprintf("SELECT pg_logical_emit_message(true, 'test', repeat('x', %d))", 2*uint64(size)))
	for _, standby := range []*node{b, c} {
		standby.await("the record", func() bool { return standby.status().Received >= end })
		require.NoError(t, standby.Stop(standby.ctx(), pg.StopImmediate))
		standby.cutWAL(end-end%size, size)
	}
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	position := b.fencedAt()
	require.Equal(t, position, c.fencedAt())
	require.Less(t, position.LSN, end-2*size)

	require.NoError(t, b.SetSync(b.ctx(), anyOf(1, "c")))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, c.Follow(c.ctx(), b.up("c")))
	c.awaitStreaming(b)
	require.Less(t, b.status().Flushed, end-size)
}

// TestFollowASiblingOfAnUnreachedTimeline covers two standbys that fetched the history of timeline 2
// but none of its records before its primary failed.
func TestFollowASiblingOfAnUnreachedTimeline(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b, c := newStandby(t, "b", a), newStandby(t, "c", a)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	var position pg.Position
	for _, standby := range []*node{b, c} {
		require.NoError(t, standby.Stop(standby.ctx(), pg.StopFast))
		var err error
		position, _, err = standby.StoppedPosition(standby.ctx())
		require.NoError(t, err)
		history := pg.History{{Timeline: 1, At: position.LSN, Reason: "test"}}.String()
		require.NoError(t, os.WriteFile(filepath.Join(standby.cfg.DataDir, "pg_wal", wal.HistoryName(2)), []byte(history), 0o644))
		require.Equal(t, position, standby.fencedAt())
	}
	_, err := b.Promote(b.ctx(), warrant{}, 3, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, c.Follow(c.ctx(), b.up("c")))
	c.awaitStreaming(b)
	require.Equal(t, pg.Timeline(3), c.status().Timeline)
}
