package pgctl_test

import (
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// This file tests the safety rules for a server on which the controller has no session.

// loseSessions makes new sessions fail until the server restarts, or until restore is called.
func (n *node) loseSessions() (restore func()) {
	socket := filepath.Join(n.cfg.StateDir, ".s.PGSQL."+strconv.Itoa(n.cfg.Port))
	require.NoError(n.tb, os.Rename(socket, socket+".away"))
	n.awaitSessionFailure(pg.SessionBroken)
	return func() {
		require.NoError(n.tb, os.Rename(socket+".away", socket))
		n.awaitSessionFailure("")
	}
}

// newIsolatedStandby returns a standby that has had no upstream since it started, so that a fence needs
// no restart.
func newIsolatedStandby(t *testing.T, primary *node, edit ...func(*pgctl.Config)) *node {
	t.Helper()
	b := newStandby(t, "b", primary, edit...)
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	require.NoError(t, b.StartStandby(b.ctx(), pg.Upstream{}))
	return b
}

// TestOnlyASealedServerHasNoSessionsToEnd verifies when the controller may assume that a server has
// neither clients nor walsenders with an outdated setting.
func TestOnlyASealedServerHasNoSessionsToEnd(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	b := newIsolatedStandby(t, newPrimary(t, "a"))
	b.loseSessions()
	require.ErrorIs(t, b.DropSenders(b.ctx()), pg.ErrNoSessions, "it started with open access")

	require.NoError(t, b.RestartSealed(b.ctx()))
	b.loseSessions()
	require.NoError(t, b.DropSenders(b.ctx()))
	require.NoError(t, b.SetSync(b.ctx(), anyOf(2, "a", "c")))
	require.ErrorIs(t, b.DropSenders(b.ctx()), pg.ErrNoSessions, "a walsender may have the previous setting")

	require.NoError(t, b.RestartSealed(b.ctx()))
	require.NoError(t, b.OpenGate(b.ctx()))
	b.loseSessions()
	require.ErrorIs(t, b.CloseGate(b.ctx()), pg.ErrNoSessions, "a client may have connected")
}

func TestPromotionRestartsAfterAnUnverifiedSyncView(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	b := newIsolatedStandby(t, newPrimary(t, "a"))
	postmaster := b.status().Postgres
	restore := b.loseSessions()
	_, err := b.SyncView(b.ctx())
	require.NoError(t, err)
	restore()
	require.NoError(t, b.Fence(b.ctx()))
	require.Equal(t, postmaster, b.status().Postgres)
	_, err = b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NotEqual(t, postmaster, b.status().Postgres, "the view may have missed a walsender")
}

func TestPromotionRechecksThePositionAfterARestart(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	var addWAL atomic.Pointer[func()]
	b := newIsolatedStandby(t, a, func(cfg *pgctl.Config) {
		cfg.Hooks().Before = func(name string) {
			if add := addWAL.Load(); add != nil && name == "start postgres" {
				(*add)()
			}
		}
	})
	held := a.sql("SELECT pg_walfile_name('" + b.status().Replayed.String() + "'::pg_lsn + 1)")
	a.sql("INSERT INTO t VALUES (1)")
	content, err := os.ReadFile(filepath.Join(a.cfg.DataDir, "pg_wal", held))
	require.NoError(t, err)
	addWAL.Store(new(func() { require.NoError(t, b.WriteDataFile(filepath.Join("pg_wal", held), content)) }))
	b.loseSessions()
	_, err = b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.Error(t, err)
	require.Equal(t, "t", b.sql("SELECT pg_is_in_recovery() AND EXISTS (SELECT FROM t)"))
}

func TestPromotedServerWithoutSessionsIsStopped(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	a.sql("ALTER ROLE postgres NOLOGIN")
	b.awaitSessionFailure("28000")
	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.Error(t, err)
	require.Equal(t, pg.ProcessStopped, b.status().Process)
	require.Contains(t, b.log(), "database system is shut down")
	require.NotContains(t, b.log(), "immediate shutdown", "a crash would cast doubt on the next vote")
}

// TestFilesMustAgreeOnAStandby verifies that neither the signal file nor the control file alone makes a
// server count as a standby.
func TestFilesMustAgreeOnAStandby(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newIsolatedStandby(t, a)
	require.NoError(t, a.WriteDataFile("standby.signal", nil))
	require.NoError(t, os.Remove(filepath.Join(b.cfg.DataDir, "standby.signal"))) // as at the end of a promotion
	for _, n := range []*node{a, b} {
		n.loseSessions()
		require.NoError(t, n.Close())
		n.open()
		n.awaitSessionFailure(pg.SessionBroken)
		require.Equal(t, pg.HealthUnknown, n.status().Health, n.name)
	}
}

func TestFollowingWithoutSessionsRestarts(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	postmaster := b.status().Postgres
	b.loseSessions()
	require.NoError(t, b.Follow(b.ctx(), pg.Upstream{Host: "127.0.0.1", Port: freePort(t), Name: "b"}))
	require.NotEqual(t, postmaster, b.status().Postgres, "nothing else proves that it has left its upstream")
}

// TestWithdrawnStandbyListensInAnElection verifies that other nodes can reach a voter and a winner.
func TestWithdrawnStandbyListensInAnElection(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	relationMap := filepath.Join(b.cfg.DataDir, "global", "pg_filenode.map")
	withdraw := func() {
		require.NoError(t, os.Chmod(relationMap, 0))
		b.awaitSessionFailure("42501")
		require.NoError(t, b.Follow(b.ctx(), a.up("b")))
		require.Error(t, pgctl.Ping(b.ctx(), b.up("a").Address()))
		require.NoError(t, os.Chmod(relationMap, 0o600))
		b.awaitSessionFailure("")
	}
	withdraw()
	require.NoError(t, b.Fence(b.ctx()))
	require.NoError(t, pgctl.Ping(b.ctx(), b.up("a").Address()))

	withdraw()
	require.NoError(t, b.Follow(b.ctx(), pg.Upstream{}))
	b.await("the fence", func() bool { _, err := b.Position(b.ctx()); return err == nil })
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.NoError(t, pgctl.Ping(b.ctx(), b.up("a").Address()))
}

// TestStoppedPositionForgetsReplacedWAL verifies that a scan continues only in the files that it has read.
func TestStoppedPositionForgetsReplacedWAL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	require.NoError(t, a.InterruptScanAt(1<<32))
	a.sql("CHECKPOINT") // changes the control file, as a rewind or a clone does
	a.sql("SELECT pg_switch_wal()")
	a.sql("INSERT INTO t VALUES (1)")
	last := a.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	complete, _, err := a.StoppedPosition(a.ctx())
	require.NoError(t, err)
	require.Less(t, complete.LSN, pg.LSN(1<<32))

	require.NoError(t, os.Remove(filepath.Join(a.cfg.DataDir, "pg_wal", last)))
	damaged, _, err := a.StoppedPosition(a.ctx())
	require.NoError(t, err)
	require.Less(t, damaged.LSN, complete.LSN)
}

func TestRestartForAPromotionKeepsDelayedWAL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	b.cfg.Parameters["recovery_min_apply_delay"] = "1h"
	require.NoError(t, b.Reconfigure(b.ctx(), pgctl.Settings{Parameters: b.cfg.Parameters, HBA: b.cfg.HBA}))
	a.requireSync("b")
	a.sql("INSERT INTO t VALUES (1)")
	require.NoError(t, b.Fence(b.ctx()))
	restore := b.loseSessions()
	_, err := b.SyncView(b.ctx())
	require.NoError(t, err)
	restore()
	_, err = b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.NoError(t, err)
	require.Equal(t, "1", b.sql("SELECT count(*) FROM t"))
}

// TestStoppedPromotionRequestsNothing verifies that a canceled request is not repeated with a signal.
func TestStoppedPromotionRequestsNothing(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	var b *node
	b = newIsolatedStandby(t, newPrimary(t, "a"), func(cfg *pgctl.Config) {
		cfg.Hooks().Before = func(name string) {
			if name == "promote" {
				b.CancelOperation()
			}
		}
	})
	require.NoError(t, b.Fence(b.ctx()))
	_, err := b.Promote(b.ctx(), warrant{}, 2, pg.Position{})
	require.Error(t, err)
	require.NoFileExists(t, filepath.Join(b.cfg.DataDir, "promote"))
	require.NotContains(t, b.log(), "received promote request")
}

// A controller does not know the upstreams that its predecessor has given the server.
func TestAdoptedStandbyWithoutSessionsRestartsForAFence(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	postmaster := b.status().Postgres
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate)) // Without a walreceiver, the standby looks fenced.
	b.loseSessions()
	require.NoError(t, b.Close())
	b.open()
	b.awaitSessionFailure(pg.SessionBroken)
	require.NoError(t, b.Fence(b.ctx()))
	require.NotEqual(t, postmaster, b.status().Postgres, "nothing else proves that it has left its upstream")
}
