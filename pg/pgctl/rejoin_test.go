package pgctl_test

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// failingClone makes every clone fail.
func failingClone(cfg *pgctl.Config) { cfg.CloneCommand = []string{"false"} }

func TestTooManyClonesFail(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	for _, then := range []pgctl.RejoinThen{pgctl.RejoinAlert, pgctl.RejoinClone, pgctl.RejoinHold} {
		t.Run(string(then), func(t *testing.T) {
			t.Parallel()
			b := newNode(t, "b", failingClone, func(cfg *pgctl.Config) {
				cfg.Rejoin = pgctl.RejoinPolicy{Attempts: 2, Within: time.Hour, Then: then}
			})
			for range 2 {
				_, err := b.Clone(b.ctx(), a.up("b"))
				require.ErrorContains(t, err, "false")
			}
			for range 2 {
				_, err := b.Clone(b.ctx(), a.up("b"))
				requireFault(t, err, pg.ErrTooManyAttempts, b.cfg.DataDir)
			}
			require.NoError(t, b.Close())
			b.cfg.CloneCommand = nil
			b.open()
			_, err := b.Clone(b.ctx(), a.up("b"))
			require.ErrorIs(t, err, pg.ErrTooManyAttempts, "the limit must survive a restart of the controller")
			require.NoError(t, b.ReleaseRejoin(b.ctx()))
			_, err = b.Clone(b.ctx(), a.up("b"))
			require.NoError(t, err)
			require.NoFileExists(t, filepath.Join(b.cfg.StateDir, "attempts.json"), "a success must reset the failure count")
		})
	}
}

// TestCloneBackoff verifies that failed clones back off, so that a temporary problem does not use
// up all attempts.
func TestCloneBackoff(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newNode(t, "b", failingClone)
	failed := func(ago ...time.Duration) error {
		var at []time.Time
		for _, d := range ago {
			at = append(at, time.Now().Add(-d))
		}
		text, err := json.Marshal(map[string]any{"clone": at})
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(b.cfg.StateDir, "attempts.json"), text, 0o600)) // overwrites the existing file and keeps its owner
		_, err = b.Clone(b.ctx(), a.up("b"))
		return err
	}
	for range 2 {
		_, err := b.Clone(b.ctx(), a.up("b"))
		require.ErrorContains(t, err, "false", "the second attempt must not be delayed")
	}
	requireFault(t, failed(time.Hour/2, 0), pg.ErrTooManyAttempts, b.cfg.DataDir)
	require.ErrorContains(t, failed(time.Hour/2, time.Second), "the next attempt is at ")
	require.NotErrorIs(t, failed(time.Hour/2, 8*time.Second), pg.ErrTooManyAttempts)
	require.NotErrorIs(t, failed(-9000*time.Hour, -9001*time.Hour), pg.ErrTooManyAttempts, "timestamps in the future must be ignored")
	nine := []time.Duration{0: 50 * time.Minute, 8: 14 * time.Minute}
	for i := 1; i < 8; i++ {
		nine[i] = nine[0] - time.Duration(i)*time.Minute
	}
	require.ErrorIs(t, failed(nine...), pg.ErrTooManyAttempts)
	nine[8] = 16 * time.Minute
	require.NotErrorIs(t, failed(nine...), pg.ErrTooManyAttempts, "the last attempt of the hour must be allowed after its backoff")
}

// TestFailedClonesExpire verifies that a failed clone stops counting toward the attempt limit after
// RejoinPolicy.Within, unless RejoinHold has suspended further attempts.
func TestFailedClonesExpire(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	for _, then := range []pgctl.RejoinThen{pgctl.RejoinAlert, pgctl.RejoinHold} {
		b := newNode(t, "b", failingClone, func(cfg *pgctl.Config) {
			cfg.Rejoin = pgctl.RejoinPolicy{Attempts: 1, Within: 10 * time.Millisecond, Then: then}
		})
		_, err := b.Clone(b.ctx(), a.up("b"))
		require.ErrorContains(t, err, "false")
		if then == pgctl.RejoinHold {
			require.NoError(t, b.Close())
			b.cfg.Rejoin.Within = time.Hour
			b.open()
			_, err = b.Clone(b.ctx(), a.up("b"))
			require.ErrorIs(t, err, pg.ErrTooManyAttempts)
			require.NoError(t, b.Close())
			b.cfg.Rejoin.Within = 10 * time.Millisecond
			b.open()
			_, err = b.Clone(b.ctx(), a.up("b"))
			require.ErrorIs(t, err, pg.ErrTooManyAttempts, "attempts must stay on hold")
			continue
		}
		b.await("the clone is retried", func() bool {
			_, err = b.Clone(b.ctx(), a.up("b"))
			require.Error(t, err)
			return !errors.Is(err, pg.ErrTooManyAttempts)
		})
	}
}

// TestCanceledClonesDoNotCount verifies that a canceled clone does not count as a failure.
func TestCanceledClonesDoNotCount(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newNode(t, "b", func(cfg *pgctl.Config) {
		cfg.CloneCommand = []string{"sleep", "3600"}
		cfg.Rejoin = pgctl.RejoinPolicy{Attempts: 1}
	})
	for range 3 {
		ctx, cancel := context.WithCancel(b.ctx())
		done := make(chan error, 1)
		go func() {
			_, err := b.Clone(ctx, a.up("b"))
			done <- err
		}()
		b.await("the clone starts", func() bool {
			copying, ok := b.Copying()
			return ok && copying.How == "clone" && copying.From == a.up("b").Address()
		})
		cancel()
		require.ErrorIs(t, <-done, context.Canceled)
	}
	_, ok := b.Copying()
	require.False(t, ok)
}

// TestTooManyRewindsFail verifies the fallback to a clone after too many failed rewinds.
func TestTooManyRewindsFail(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := diverge(t, func(cfg *pgctl.Config) { cfg.Rejoin.Attempts = 1 })
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	a.place(filepath.Join(a.cfg.StateDir, "attempts.json"), `{"rewind":["`+time.Now().Format(time.RFC3339)+`"]}`)
	_, err := a.Rewind(a.ctx(), b.up("a"))
	requireFault(t, err, pg.ErrRewindImpossible, a.cfg.DataDir)
	_, err = a.Clone(a.ctx(), b.up("a"))
	require.NoError(t, err)
	require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
	a.awaitStreaming(b)
}

// TestCloneCommand verifies that a CloneCommand creates the copy, and that its result is checked
// before the old data is replaced.
func TestCloneCommand(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	backup := a.baseBackup()
	a.sql("INSERT INTO t VALUES (1)")
	b := newStandby(t, "b", a)
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	use := func(command ...string) {
		require.NoError(t, b.Close())
		b.cfg.CloneCommand = command
		b.open()
		require.NoError(t, b.ReleaseRejoin(b.ctx()), "reset the failures of the previous command")
	}
	use("sh", "-c", "echo 15 > {dir}/PG_VERSION")
	_, err := b.Clone(b.ctx(), a.up("b"))
	require.ErrorContains(t, err, "check cloned data")
	use("sh", "-c", "cp -a "+backup+"/. {dir} && echo 12 > {dir}/PG_VERSION")
	_, err = b.Clone(b.ctx(), a.up("b"))
	require.ErrorIs(t, err, pg.ErrUnsupported)
	disk, err := b.OnDisk(b.ctx())
	require.NoError(t, err)
	require.True(t, disk.Clean, "the old data must be intact")

	use("sh", "-c", `test -r {passfile} && test {host}:{port} = `+a.up("b").Address()+` && echo "10/20 kB (50%), 0/1 tablespace" && cp -a `+backup+"/. {dir}")
	_, err = b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
	b.awaitStreaming(a)
	require.Equal(t, "1", b.sql("SELECT count(*) FROM t"))
}

// TestCloneReportsProgress verifies that Copying reports the progress of a clone. A small copy can
// finish between two calls, so pg_basebackup does not exit until the test has seen its progress.
func TestCloneReportsProgress(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a, b := newPrimary(t, "a"), newNode(t, "b")
	programs, dir := b.cfg.BinDir, testbed.Dir(t)
	require.NoError(t, os.Chmod(dir, 0o755))
	for _, name := range []string{"postgres", "initdb", "pg_rewind"} {
		require.NoError(t, os.Symlink(filepath.Join(programs, name), filepath.Join(dir, name)))
	}
	seen := filepath.Join(dir, "seen")
	script := "#!/bin/sh\n" + programs + "/pg_basebackup \"$@\" || exit\n[ \"$1\" = --version ] || until [ -e " + seen + " ]; do sleep 0.05; done\n"
	require.NoError(t, testbed.WriteExecutable(filepath.Join(dir, "pg_basebackup"), []byte(script)))
	require.NoError(t, b.Close())
	b.cfg.BinDir = dir
	b.open()

	done := make(chan error, 1)
	go func() {
		_, err := b.Clone(b.ctx(), a.up("b"))
		done <- err
	}()
	for copying := (pg.Copying{}); copying.Done == 0 || copying.Total == 0; copying, _ = b.Copying() {
		select {
		case err := <-done:
			t.Fatalf("the clone ended without progress: %v", err)
		case <-time.After(10 * time.Millisecond):
		}
	}
	require.NoError(t, os.WriteFile(seen, nil, 0o644))
	require.NoError(t, <-done)
}

func TestMemberSlotsTTL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.MemberSlotsTTL = time.Hour })
	a.sql("SELECT pg_create_physical_replication_slot('somebody', true)")
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: "x"}, {Name: "y"}}))
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: "x"}}))
	require.Equal(t, []string{"somebody", "x", "y"}, a.status().Slots, "slot y must be kept until its TTL expires")

	note := filepath.Join(a.cfg.StateDir, "slots.json")
	long := time.Now().Add(-2 * time.Hour).Format(time.RFC3339)
	a.place(note, `{"x":"`+long+`","y":"`+long+`"}`)
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: "x"}}))
	require.Equal(t, []string{"somebody", "x"}, a.status().Slots, "a slot that was never requested must be left alone")
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: "x"}, {Name: "y"}}))
	require.Equal(t, []string{"somebody", "x", "y"}, a.status().Slots)

	// The slot of a removed node is dropped without waiting for the TTL.
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: "x"}, {Name: "y", Absent: true}, {Name: "never", Absent: true}}))
	require.Equal(t, []string{"somebody", "x"}, a.status().Slots)
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: "y"}}))

	// An active slot is never dropped.
	b := newStandby(t, "b", a)
	require.NoError(t, b.Follow(b.ctx(), pg.Upstream{Host: "127.0.0.1", Port: a.cfg.Port, Name: "b", Slot: "y"}))
	a.await("slot in use", func() bool { return a.sql("SELECT active FROM pg_replication_slots WHERE slot_name = 'y'") == "t" })
	a.place(note, `{"y":"`+long+`"}`)
	require.NoError(t, a.EnsureSlots(a.ctx(), []pg.Slot{{Name: "x"}, {Name: "y", Absent: true}}))
	require.Equal(t, []string{"somebody", "x", "y"}, a.status().Slots)
}

// TestLostSlotIsRecreated verifies that a slot that has lost its WAL is re-created. Such a slot
// retains nothing, and newer PostgreSQL versions refuse to use it.
func TestLostSlotIsRecreated(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.InitArgs = append(cfg.InitArgs, "--wal-segsize=1")
		cfg.Parameters["max_slot_wal_keep_size"] = "1MB"
		cfg.Parameters["wal_keep_size"] = "0"
		cfg.Parameters["min_wal_size"] = "2MB"
		cfg.Parameters["max_wal_size"] = "4MB"
	})
	slots := []pg.Slot{{Name: "x"}}
	require.NoError(t, a.EnsureSlots(a.ctx(), slots))
	state := func() string { return a.sql("SELECT wal_status FROM pg_replication_slots") }
	a.await("the slot loses its WAL", func() bool {
		a.sql("INSERT INTO t SELECT generate_series(1, 20000)")
		require.NoError(t, a.Checkpoint(a.ctx()))
		return state() == "lost"
	})
	require.Zero(t, a.status().SlotsFrom["x"])
	require.NoError(t, a.EnsureSlots(a.ctx(), slots))
	require.Equal(t, "reserved", state())
	require.NotZero(t, a.status().SlotsFrom["x"])
}
