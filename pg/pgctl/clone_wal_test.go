package pgctl_test

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg/pgctl"
)

// TestCloneReservesWAL runs checkpoints while pg_basebackup has no slot of its own yet.
func TestCloneReservesWAL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.Parameters["wal_keep_size"] = "0" })
	var first string
	b := newNode(t, "b", func(cfg *pgctl.Config) {
		cfg.Hooks().Before = func(name string) {
			if name != "run pg_basebackup" {
				return
			}
			first = a.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")
			for range 2 {
				a.sql("SELECT pg_switch_wal(); CHECKPOINT")
			}
		}
	})
	_, err := b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.FileExists(t, filepath.Join(a.cfg.DataDir, "pg_wal", first))
	a.await("the reservation is released", func() bool { return a.sql("SELECT count(*) FROM pg_replication_slots") == "0" })
}
