package pgctl_test

import (
	"bytes"
	"net/netip"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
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

// TestCloneOnCongestedLink delays the WAL stream of a clone beyond wal_sender_timeout, as a backlog
// on a slow link does. The source's requests for a reply are delayed with it.
func TestCloneOnCongestedLink(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	const timeout = 4 * time.Second
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.StreamTimeout = timeout })
	b := newNode(t, "b")

	copyBothResponse := []byte("W\x00\x00\x00\x07\x00\x00\x00")
	var delayed atomic.Bool
	source := a.up("b")
	link, err := testbed.NewProxy(source.Address(), func() func([]byte) int {
		streaming := false
		return func(chunk []byte) int {
			if streaming && !delayed.Swap(true) {
				time.Sleep(timeout + 2*time.Second)
			}
			streaming = streaming || bytes.HasPrefix(chunk, copyBothResponse)
			return 1
		}
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, link.Close()) })
	source.Port = int(netip.MustParseAddrPort(link.Address()).Port())

	_, err = b.Clone(b.ctx(), source)
	require.NoError(t, err)
	require.True(t, delayed.Load(), "the proxy did not recognize the WAL stream")
}
