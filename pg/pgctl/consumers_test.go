package pgctl_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

func withLogical(cfg *pgctl.Config) { cfg.Parameters["wal_level"] = "logical" }

func needFailoverSlots(t *testing.T) {
	t.Helper()
	version, err := bindir.Version(needPostgres(t))
	require.NoError(t, err)
	if version < 170000 {
		t.Skip("failover slots require PostgreSQL 17")
	}
}

// TestLogicalStatus verifies that Status lists the slots and subscriptions of all databases.
func TestLogicalStatus(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withTemplates, withLogical)
	a.sql("CREATE DATABASE app")
	a.sql("SELECT pg_create_logical_replication_slot('own', 'pgoutput')")
	a.sql("CREATE SUBSCRIPTION s CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false, synchronous_commit = local)")
	a.sql("UPDATE pg_subscription SET subdbid = (SELECT oid FROM pg_database WHERE datname = 'app')")
	a.sql("CREATE SUBSCRIPTION r CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false, synchronous_commit = 'ON')")
	a.sql("CREATE SUBSCRIPTION w CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false, synchronous_commit = remote_write)")
	status := a.status()
	require.Equal(t, pg.Logical{
		FailoverSlots: status.Version >= 170000,
		Slots:         []pg.LogicalSlot{{Name: "own", Database: "postgres"}},
		Subscriptions: []pg.Subscription{{Name: "s", Database: "app"}, {Name: "r", Database: "postgres", Waits: true}, {Name: "w", Database: "postgres"}},
	}, status.Logical)
}

// consumer is a pg_recvlogical process that reads the failover slot cdc of a primary.
type consumer struct {
	*node
	output    string
	confirmed atomic.Uint64
}

func newConsumer(t *testing.T) *consumer {
	t.Helper()
	needFailoverSlots(t)
	c := &consumer{node: newPrimary(t, "a", withLogical), output: filepath.Join(t.TempDir(), "changes")}
	c.sql("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)")
	c.keep()
	program := exec.CommandContext(t.Context(), filepath.Join(c.cfg.BinDir, "pg_recvlogical"), "--start", "--slot=cdc", "--file="+c.output,
		"--host="+c.cfg.StateDir, "--port="+strconv.Itoa(c.cfg.Port), "--username=postgres", "--dbname=postgres")
	require.NoError(t, program.Start())
	t.Cleanup(func() { _ = program.Wait() }) // it was killed
	return c
}

func (c *consumer) keep() {
	require.NoError(c.tb, c.KeepConsumers(c.ctx(), pg.Consumers{Confirmed: func(pg.SyncView) pg.LSN { return pg.LSN(c.confirmed.Load()) }}))
}

func (c *consumer) has(row string) bool {
	changes, _ := os.ReadFile(c.output) // it does not exist before the first change
	return strings.Contains(string(changes), ":"+row+"\n")
}

// insertHeldBack inserts a row, and verifies that the consumer waits for it.
func (c *consumer) insertHeldBack(row string) {
	c.sql("INSERT INTO t VALUES (" + row + ")")
	c.await("the consumer to wait", func() bool {
		return c.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'WaitForStandbyConfirmation'") == "1"
	})
	require.False(c.tb, c.has(row))
}

// release confirms the primary's position until the consumer has a row.
func (c *consumer) release(row string) {
	c.await("row "+row, func() bool {
		c.confirmed.Store(uint64(c.status().Flushed))
		return c.has(row)
	})
}

func TestConsumersWaitForConfirmation(t *testing.T) {
	t.Parallel()
	c := newConsumer(t)
	c.insertHeldBack("101")
	c.release("101")
	status := c.status()
	require.Len(t, status.Senders, 1, "the controller's connection must not be listed")
	require.Equal(t, []string{pg.QuorumSlot}, status.Logical.StandbySlots)
	require.Empty(t, status.Logical.Inactive)

	c.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE application_name = '" + pg.QuorumSlot + "'")
	c.insertHeldBack("102")
	c.release("102")

	c.sql("SELECT pg_create_physical_replication_slot('b', true)")
	require.NoError(t, c.KeepConsumers(c.ctx(), pg.Consumers{StandbySlots: []string{"b"}}))
	require.Zero(t, c.status().SlotsFrom[pg.QuorumSlot], "the unused slot must retain no WAL")
	c.insertHeldBack("103")
	require.Equal(t, []string{"b"}, c.status().Logical.Inactive)
	c.await("row 103", func() bool {
		c.sql("SELECT pg_replication_slot_advance('b', pg_current_wal_flush_lsn())")
		return c.has("103")
	})
}

// TestConsumersAfterAnIdleTimeout verifies that pg.QuorumSlot is replaced after PostgreSQL has
// invalidated it while no controller was running.
func TestConsumersAfterAnIdleTimeout(t *testing.T) {
	t.Parallel()
	c := newConsumer(t)
	if c.status().Version < 180000 {
		t.Skip("idle_replication_slot_timeout requires PostgreSQL 18")
	}
	c.insertHeldBack("101")
	c.release("101")
	require.NoError(t, c.Close())
	c.sql("ALTER SYSTEM SET idle_replication_slot_timeout = 1")
	c.sql("SELECT pg_reload_conf()")
	c.await("the invalidation", func() bool {
		c.sql("CHECKPOINT")
		return c.sql("SELECT invalidation_reason FROM pg_replication_slots WHERE slot_name = '"+pg.QuorumSlot+"'") != ""
	})
	c.open()
	c.keep()
	c.insertHeldBack("102")
	c.release("102")
}

// TestConsumersDoNotBlockAShutdown also verifies that the shutdown releases no unconfirmed change.
func TestConsumersDoNotBlockAShutdown(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*consumer){
		"controller": func(c *consumer) { require.NoError(c.tb, c.Stop(c.ctx(), pg.StopFast)) },
		"switchover": func(c *consumer) {
			newStandby(c.tb, "b", c.node, withLogical)
			_, err := c.Yield(c.ctx(), c.up("b").Name)
			require.NoError(c.tb, err)
		},
		"operator": func(c *consumer) {
			require.NoError(c.tb, syscall.Kill(c.status().Postgres, syscall.SIGINT))
			c.await("the shutdown", func() bool { return c.status().Ended() })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newConsumer(t)
			c.insertHeldBack("101")
			stop(c)
			disk, err := c.OnDisk(c.ctx())
			require.NoError(t, err)
			require.True(t, disk.Clean)
			require.False(t, c.has("101"))
		})
	}
}

// TestConsumersWithUserSettings verifies that the user's settings are respected, and that one that
// prevents synchronization is reported.
func TestConsumersWithUserSettings(t *testing.T) {
	t.Parallel()
	c := newConsumer(t)
	path := filepath.Join(c.cfg.DataDir, "postgresql.conf")
	original, err := os.ReadFile(path)
	require.NoError(t, err)
	shows := func(text, want string) {
		require.NoError(t, os.WriteFile(path, append([]byte(text), original...), 0o600))
		c.keep()
		require.Equal(t, want, c.sql("SHOW synchronized_standby_slots"))
	}
	shows("synchronized_standby_slots = ''\n", "")
	shows("", pg.QuorumSlot)

	b := newStandby(t, "b", c.node, withLogical, func(cfg *pgctl.Config) { cfg.Parameters["hot_standby_feedback"] = "off" })
	require.NoError(t, b.KeepConsumers(b.ctx(), pg.Consumers{}))
	require.Equal(t, "off", b.sql("SHOW sync_replication_slots"))
	require.ErrorContains(t, b.KeepConsumers(b.ctx(), pg.Consumers{Synchronize: true}), "hot_standby_feedback")
	require.Equal(t, "on", b.sql("SHOW sync_replication_slots"))
	require.Equal(t, map[string]pg.LSN{pg.QuorumSlot: 0}, b.status().SlotsFrom, "the slot must retain no WAL on a standby")
}
