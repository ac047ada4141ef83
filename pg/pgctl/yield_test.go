package pgctl_test

import (
	"context"
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// receiver returns the PID of a standby's walreceiver.
func (n *node) receiver() int {
	return atoi(n.tb, n.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver'"))
}

// freeze suspends a process until thaw is called or the test ends.
func (n *node) freeze(pid int) (thaw func()) {
	n.tb.Helper()
	require.NoError(n.tb, syscall.Kill(pid, syscall.SIGSTOP))
	thaw = func() { _ = syscall.Kill(pid, syscall.SIGCONT) } // the process may have exited
	n.tb.Cleanup(thaw)
	return thaw
}

// requireFlushed checks that another server has flushed exactly up to a position.
func (n *node) requireFlushed(end pg.Position, by *node) {
	n.tb.Helper()
	remote, err := n.Identify(n.ctx(), by.up("x"))
	require.NoError(n.tb, err)
	require.True(n.tb, remote.Standby)
	held := pg.Position{Timeline: remote.Lineage.Timeline, LSN: remote.Flushed}
	require.Equal(n.tb, end, held)
}

// noStreamTimeout keeps a server's walsenders from timing out.
func noStreamTimeout(cfg *pgctl.Config) { cfg.StreamTimeout = time.Hour }

func TestYield(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	client, err := a.connect("client")
	require.NoError(t, err)
	defer client.Close(a.ctx()) //nolint:errcheck // the server closes the connection
	a.sql("INSERT INTO t VALUES (1)")
	require.NoError(t, a.Checkpoint(a.ctx()))
	seen := a.status().Generation

	end, err := a.Yield(a.ctx(), "b")
	require.NoError(t, err)
	a.requireFlushed(end, b)
	status := a.status()
	require.Equal(t, pg.HealthDead, status.Health)
	require.Equal(t, pg.ProcessStopped, status.Process)
	require.Equal(t, seen+1, status.Generation)
	disk, err := a.OnDisk(a.ctx())
	require.NoError(t, err)
	require.Equal(t, "shut down", disk.State)

	// Abort the switchover: the primary restarts on the same timeline.
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	status = a.status()
	require.Equal(t, pg.Timeline(1), status.Timeline)
	require.GreaterOrEqual(t, status.Flushed, end.LSN)
	b.awaitStreaming(a)
	require.Equal(t, "1", a.sql("SELECT count(*) FROM t"))
}

func TestYieldRequiresPrimaryAndStandby(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.Timeouts().Yield = 20 * time.Millisecond })
	b := newStandby(t, "b", a)
	_, err := b.Yield(b.ctx(), "c")
	require.ErrorContains(t, err, "not a primary")
	require.ErrorIs(t, err, pg.ErrNotStopped)
	_, err = a.Yield(a.ctx(), "c")
	require.ErrorContains(t, err, "is not streaming")

	thaw := a.freeze(b.receiver())
	_, err = a.Yield(a.ctx(), "b")
	require.ErrorIs(t, err, pg.ErrNotStopped)
	require.Equal(t, pg.HealthAlive, a.status().Health)
	require.Equal(t, pg.ProcessRunning, a.status().Process)
	thaw()
	b.awaitStreaming(a)

	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	_, err = a.Yield(a.ctx(), "b")
	require.ErrorIs(t, err, pg.ErrNotRunning)
}

// TestYieldWithFrozenStandbys verifies that a frozen standby does not delay a switchover to another
// standby, whether or not its connection's buffer is full.
func TestYieldWithFrozenStandbys(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", noStreamTimeout)
	b, c := newStandby(t, "b", a), newStandby(t, "c", a)
	for _, load := range []string{
		"SELECT 1",
		"INSERT INTO t SELECT generate_series(1, 1000)",
		"INSERT INTO t SELECT generate_series(1, 200000)",
	} {
		thaw := c.freeze(c.receiver())
		a.sql(load)
		b.awaitStreaming(a)
		require.NoError(t, a.Checkpoint(a.ctx()))
		end, err := a.Yield(a.ctx(), "b")
		require.NoError(t, err, load)
		a.requireFlushed(end, b)
		thaw()
		require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
		b.awaitStreaming(a)
		c.awaitStreaming(a)
	}
}

// TestYieldWithAStandbyThatFreezesLate verifies that a standby that freezes during the shutdown
// does not delay it for long.
func TestYieldWithAStandbyThatFreezesLate(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", noStreamTimeout, func(cfg *pgctl.Config) { cfg.Timeouts().Yield = time.Second })
	b, c := newStandby(t, "b", a), newStandby(t, "c", a)
	// Keep Yield waiting for the target until the other standby has caught up.
	thaw := b.freeze(b.receiver())
	receiver := c.receiver()
	flushed := func() string {
		return a.sql("SELECT flush_lsn FROM pg_stat_replication WHERE application_name = 'c'")
	}
	before := flushed()
	var end pg.Position
	yielded := make(chan error, 1)
	go func() {
		var err error
		end, err = a.Yield(a.ctx(), "b")
		yielded <- err
	}()
	a.await("c flushes the marker record", func() bool { return flushed() != before })
	c.freeze(receiver)
	thaw()
	require.NoError(t, <-yielded)
	a.requireFlushed(end, b)
}

// TestYieldWithASlowCheckpoint verifies that healthy standbys are not blamed for the time that the
// primary's own checkpoint takes. They all receive the shutdown checkpoint.
func TestYieldWithASlowCheckpoint(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	const patience = time.Second
	a := newPrimary(t, "a", noStreamTimeout, func(cfg *pgctl.Config) { cfg.Timeouts().Yield = patience })
	b, c := newStandby(t, "b", a), newStandby(t, "c", a)
	thaw := a.freeze(atoi(t, a.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")))
	var end pg.Position
	yielded := make(chan error, 1)
	go func() {
		var err error
		end, err = a.Yield(a.ctx(), "b")
		yielded <- err
	}()
	a.await("the server is stopping", func() bool { return a.status().Process == pg.ProcessStopping })
	work := a.Work()
	time.Sleep(2 * patience)
	require.Equal(t, work.Bytes, a.Work().Bytes, "a stuck checkpoint makes no progress")
	require.True(t, c.status().Streams(), "the walsender was terminated")
	thaw()
	require.NoError(t, <-yielded)
	a.requireFlushed(end, b)
}

// TestYieldWithoutATarget verifies that no standby can delay the shutdown for a restart.
func TestYieldWithoutATarget(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", noStreamTimeout)
	b := newStandby(t, "b", a)
	b.freeze(b.receiver())
	_, err := a.Yield(a.ctx(), "")
	require.NoError(t, err)
	disk, err := a.OnDisk(a.ctx())
	require.NoError(t, err)
	require.True(t, disk.Clean)
}

// TestYieldWithASlowConsumer verifies that the standbys receive the shutdown checkpoint, which a
// consumer of logical changes delays until it has confirmed them all.
func TestYieldWithASlowConsumer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", noStreamTimeout, withLogical, func(cfg *pgctl.Config) { cfg.Timeouts().Yield = time.Second })
	b := newStandby(t, "b", a)
	a.sql("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')")
	program := exec.CommandContext(t.Context(), filepath.Join(a.cfg.BinDir, "pg_recvlogical"), "--start", "--slot=cdc", "--file=-",
		"--host="+a.cfg.StateDir, "--port="+strconv.Itoa(a.cfg.Port), "--username=postgres", "--dbname=postgres")
	require.NoError(t, program.Start())
	t.Cleanup(func() { _ = program.Wait() }) // it was killed
	a.await("the consumer streams", func() bool {
		return a.sql("SELECT count(*) FROM pg_stat_replication WHERE application_name = 'pg_recvlogical' AND state = 'streaming'") == "1"
	})
	require.NoError(t, program.Process.Signal(syscall.SIGSTOP))
	a.sql("INSERT INTO t VALUES (1)")

	end, err := a.Yield(a.ctx(), "")
	require.NoError(t, err)
	a.requireFlushed(end, b)
}

// TestWorkFollowsTheCheckpointer verifies that a checkpoint counts as work, and a query does not.
func TestWorkFollowsTheCheckpointer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	a.sql("INSERT INTO t SELECT generate_series(1, 20000)")
	before := a.Work()
	require.NoError(t, a.Checkpoint(a.ctx()))
	after := a.Work()
	require.NotEqual(t, before.Checkpoint, after.Checkpoint)
	require.Greater(t, after.Bytes, before.Bytes+100<<10)
	for range 20 { // each sample is taken while a session exits
		a.sql("INSERT INTO t SELECT generate_series(1, 5000)")
		require.Less(t, a.Work().Bytes, after.Bytes+100<<10)
	}
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.Zero(t, a.Work())
}

// TestYieldToATargetThatHangs verifies that Yield returns when its context is done if the target
// hangs. The shutdown stays in progress until an immediate shutdown ends it.
func TestYieldToATargetThatHangs(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", noStreamTimeout, func(cfg *pgctl.Config) { cfg.Timeouts().Yield = 3 * time.Second })
	b, c := newStandby(t, "b", a), newStandby(t, "c", a)
	// Use a frozen session to hold up the shutdown until the target has been frozen too.
	client, err := a.connect("client")
	require.NoError(t, err)
	defer client.Close(a.ctx()) //nolint:errcheck // the server closes the connection
	thaw := a.freeze(int(client.PID()))
	ctx, cancel := context.WithCancel(a.ctx())
	defer cancel()
	yielded := make(chan error, 1)
	go func() {
		_, err := a.Yield(ctx, "b")
		yielded <- err
	}()
	a.await("the server is stopping", func() bool { return a.status().Process == pg.ProcessStopping })
	b.freeze(b.receiver())
	thaw()
	c.await("the shutdown checkpoint is written", func() bool {
		disk, err := a.controlState()
		return err == nil && disk == 1
	})
	cancel()
	require.ErrorIs(t, <-yielded, context.Canceled)
	require.Equal(t, pg.ProcessStopping, a.status().Process)
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	require.Equal(t, pg.HealthDead, a.status().Health)

	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.Equal(t, pg.Timeline(1), a.status().Timeline)
	c.awaitStreaming(a)
}

// TestSwitchoversInARow runs consecutive switchovers among three servers, one of which is frozen
// each time. No server may need a rewind, regardless of when and how the old primary becomes a
// standby.
func TestSwitchoversInARow(t *testing.T) {
	t.Parallel()
	prove.Only(t, "servers")
	a := newPrimary(t, "a", noStreamTimeout)
	primary, target, third := a, newStandby(t, "b", a, noStreamTimeout), newStandby(t, "c", a, noStreamTimeout)
	for next := pg.Timeline(2); next <= 5; next++ {
		primary.sql("INSERT INTO t VALUES (" + strconv.Itoa(int(next)) + ")")
		target.awaitStreaming(primary)
		thaw := third.freeze(third.receiver())
		require.NoError(t, primary.Checkpoint(primary.ctx()))
		end, err := primary.Yield(primary.ctx(), target.name)
		require.NoError(t, err)
		primary.requireFlushed(end, target)

		up := target.up(primary.name)
		switch next {
		case 3: // start as a fenced standby before the target is promoted
			require.NoError(t, primary.StartStandby(primary.ctx(), pg.Upstream{}))
		case 4: // start as a standby of the target before it is promoted
			require.NoError(t, primary.StartStandby(primary.ctx(), up))
		}
		require.NoError(t, target.SetSync(target.ctx(), pg.SyncSetting{}))
		require.NoError(t, target.Fence(target.ctx()))
		promotion, err := target.Promote(target.ctx(), warrant{}, next, pg.Position{})
		require.NoError(t, err)
		require.Equal(t, end.LSN, promotion.SwitchAt)
		require.NoError(t, target.OpenGate(target.ctx()))

		if next == 3 {
			require.NoError(t, primary.Follow(primary.ctx(), up))
		} else {
			require.NoError(t, primary.StartStandby(primary.ctx(), up))
		}
		thaw()
		require.NoError(t, third.Follow(third.ctx(), target.up(third.name)))
		primary.awaitStreaming(target)
		third.awaitStreaming(target)
		require.Equal(t, strconv.Itoa(int(next)-1), primary.sql("SELECT count(*) FROM t"))
		require.Equal(t, next, primary.status().Timeline)
		remote, err := third.Identify(third.ctx(), primary.up("x"))
		require.NoError(t, err)
		require.Len(t, remote.Lineage.History, int(next)-1)
		primary, target = target, primary
	}
}

// TestStopInterruptsYield verifies that an immediate shutdown interrupts a blocked Yield.
func TestStopInterruptsYield(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", noStreamTimeout)
	b := newStandby(t, "b", a)
	client, err := a.connect("client")
	require.NoError(t, err)
	defer client.Close(a.ctx()) //nolint:errcheck // the server closes the connection
	a.freeze(int(client.PID()))
	yielded := make(chan error, 1)
	go func() {
		_, err := a.Yield(a.ctx(), b.name)
		yielded <- err
	}()
	a.await("the server is stopping", func() bool { return a.status().Process == pg.ProcessStopping })
	require.NoError(t, a.Stop(a.ctx(), pg.StopImmediate))
	require.ErrorContains(t, <-yielded, "being stopped")
	require.Equal(t, pg.HealthDead, a.status().Health)
}

// controlState returns the state in the control file.
func (n *node) controlState() (uint32, error) {
	content, err := os.ReadFile(filepath.Join(n.cfg.DataDir, "global", "pg_control"))
	if err != nil {
		return 0, err
	}
	return binary.NativeEndian.Uint32(content[16:]), nil
}
