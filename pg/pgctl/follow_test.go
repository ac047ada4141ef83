package pgctl_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// TestZeroFillIsRestored verifies that wal_init_zero is disabled when a standby is pointed at an
// upstream and is re-enabled soon afterward, even if the controller restarts.
func TestZeroFillIsRestored(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	require.Equal(t, "off", b.sql("SHOW wal_init_zero"))
	require.Equal(t, "on", a.sql("SHOW wal_init_zero"))
	require.NoError(t, b.Close())
	b.open()
	b.await("wal_init_zero is re-enabled", func() bool { return b.sql("SHOW wal_init_zero") == "on" })
	b.awaitStreaming(a)
}

// TestFollowRepeatedly verifies that a standby streams promptly after every change of its upstream.
// Before PostgreSQL 16, the postmaster misses about 2% of the requests for a new walreceiver unless
// it is woken.
func TestFollowRepeatedly(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	for i := range 150 {
		up := a.up(fmt.Sprint("b", i))
		require.NoError(t, b.Follow(b.ctx(), up))
		a.await("walsender for "+up.Name, func() bool {
			return a.sql("SELECT count(*) FROM pg_stat_replication WHERE application_name = '"+up.Name+"'") == "1"
		})
		require.Equal(t, "off", b.sql("SHOW wal_init_zero"), "streaming must start before the reload that restores wal_init_zero, which would also wake the postmaster")
	}
}

// TestZeroFillLeavesAnEmptyDirectoryAlone covers a standby whose data directory was emptied while
// wal_init_zero was still disabled.
func TestZeroFillLeavesAnEmptyDirectoryAlone(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	require.NoError(t, b.Close())
	require.NoError(t, os.Rename(b.cfg.DataDir, b.cfg.DataDir+".former-0"))
	require.NoError(t, os.Mkdir(b.cfg.DataDir, 0o700))
	owner, err := os.Stat(a.cfg.DataDir)
	require.NoError(t, err)
	require.NoError(t, chownLike(b.cfg.DataDir, owner))
	b.open()

	later := newStandby(t, "c", a) // its timer expires after that of b
	later.await("wal_init_zero is re-enabled", func() bool { return later.sql("SHOW wal_init_zero") == "on" })
	_, err = b.OnDisk(b.ctx())
	require.ErrorIs(t, err, pg.ErrNoData)
}
