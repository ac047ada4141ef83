package pgctl_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// recyclingWAL configures a node with 1 MB segments, which it recycles at every requested checkpoint.
func recyclingWAL(cfg *pgctl.Config) {
	cfg.InitArgs = append(fullSegmentArgs(), "--wal-segsize=1")
	cfg.Parameters["min_wal_size"], cfg.Parameters["max_wal_size"], cfg.Parameters["wal_keep_size"] = "200MB", "1GB", "0"
}

// newFencedAfterLoad returns a fenced standby that has replayed 80 MB of WAL, and has recycled that
// WAL if requested. Its primary has crashed.
func newFencedAfterLoad(t *testing.T, recycled bool) *node {
	t.Helper()
	a := newPrimary(t, "a", recyclingWAL, keepWAL)
	b := newStandby(t, "b", a, recyclingWAL)
	a.sql("SELECT count(pg_logical_emit_message(true, 'load', repeat('x', 1 << 20))) FROM generate_series(1, 80)")
	if recycled {
		a.sql("CHECKPOINT")
		b.awaitStreaming(a)
		b.sql("CHECKPOINT")
	}
	b.awaitStreaming(a)
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	require.NoError(t, b.Fence(b.ctx()))
	return b
}

// openWALFiles returns the number of the node's WAL files that this process has open.
func (n *node) openWALFiles() (count int) {
	descriptors, err := filepath.Glob("/proc/self/fd/*")
	require.NoError(n.tb, err)
	for _, descriptor := range descriptors {
		if path, _ := os.Readlink(descriptor); strings.HasPrefix(path, n.walFile("0")) {
			count++
		}
	}
	return count
}

// observedLease is a write lease that calls a function at every check.
type observedLease struct {
	warrant
	checked func()
}

func (l observedLease) Check() error {
	l.checked()
	return l.warrant.Check()
}

func TestPromotionHoldsRecycledWALOpen(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	b := newFencedAfterLoad(t, true)
	var open int
	_, err := b.Promote(b.ctx(), observedLease{checked: func() { open = b.openWALFiles() }}, 2, pg.Position{})
	require.NoError(t, err)
	require.Greater(t, open, 70)
	require.Equal(t, "t", b.sql("SELECT count(*) < 20 FROM pg_ls_waldir()"), "PostgreSQL no longer deletes the files during a promotion")
	b.await("the files are closed", func() bool { return b.openWALFiles() == 0 })
}

// TestFailoverRecyclesNoWAL verifies that the checkpoint after a failover leaves no recycled
// files for pg_rewind to copy, and that recycling resumes even if the controller restarts.
func TestFailoverRecyclesNoWAL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	b := newFencedAfterLoad(t, false)
	if atoi(t, b.sql("SHOW server_version_num")) >= 190000 {
		testbed.Skipf(t, "since PostgreSQL 19, a promotion waits for a frozen checkpointer")
	}
	thaw := b.freeze(atoi(t, b.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	b.await("wal_recycle is off", func() bool { return b.sql("SHOW wal_recycle") == "off" })
	require.NoError(t, b.Close())
	thaw()
	b.open()
	b.await("wal_recycle is on", func() bool { return b.sql("SHOW wal_recycle") == "on" })
	require.Equal(t, "t", b.sql("SELECT count(*) < 20 FROM pg_ls_waldir()"))
}
