package pgctl_test

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

func (n *node) hangs() bool {
	ctx, cancel := context.WithTimeout(n.ctx(), 100*time.Millisecond)
	defer cancel()
	return n.CheckProgress(ctx) != nil
}

func TestCheckProgressFindsHungProcesses(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	require.NoError(t, a.SelfCheck(a.ctx()))
	require.False(t, a.hangs())

	backend, err := strconv.Atoi(a.sql("SELECT pid FROM pg_stat_activity WHERE query LIKE 'SELECT txid_current()%'"))
	require.NoError(t, err)
	for _, pid := range []int{a.status().Postgres, backend} {
		require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
		checked := make(chan struct{})
		go func() {
			defer close(checked)
			_ = a.SelfCheck(a.ctx()) // It may time out.
		}()
		require.Eventually(t, a.hangs, time.Minute, time.Millisecond)
		require.NoError(t, syscall.Kill(pid, syscall.SIGCONT))
		<-checked
		require.Eventually(t, func() bool { return !a.hangs() }, time.Minute, time.Millisecond)
	}
	require.NoFileExists(t, filepath.Join(a.cfg.DataDir, "pg_wal", "pgsql_tmp.pghad"), "pg_wal is on the same disk")
}

func TestSelfCheckProvesThatTheFilesAreGone(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	require.NoError(t, a.SelfCheck(a.ctx()))
	require.NoError(t, os.RemoveAll(filepath.Join(a.cfg.DataDir, "base")))
	require.ErrorIs(t, a.SelfCheck(a.ctx()), pg.ErrNoData)
}
