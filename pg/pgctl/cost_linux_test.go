package pgctl_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg/pgctl"
)

// This file tests the bounds in the package comment of internal/app/daemon.

// periodicCheck is a call that the node or the agent repeats. Server a has the fault, and b is its peer.
type periodicCheck struct {
	run      func(ctx context.Context, a, b *node)
	backends int // that the check may leave in a database that hangs
	logins   int // that may fail in one call
}

var periodicChecks = map[string]periodicCheck{
	"status":     {func(ctx context.Context, a, _ *node) { _, _ = a.Status(ctx) }, 2, 2},
	"self-check": {func(ctx context.Context, a, _ *node) { _ = a.SelfCheck(ctx) }, 2, 1},
	"quorum":     {func(ctx context.Context, a, _ *node) { _, _ = a.SyncView(ctx) }, 2, 1},
	"role":       {func(ctx context.Context, a, _ *node) { _ = a.KeepAccess(ctx) }, 2, 1},
	"slots":      {func(ctx context.Context, a, _ *node) { _ = a.EnsureSlots(ctx, nil) }, 2, 1},
	"warnings":   {func(ctx context.Context, a, _ *node) { _, _ = a.Warnings(ctx) }, 2, 1},
	"archive":    {func(ctx context.Context, a, _ *node) { _ = a.CheckArchiveQueue(ctx) }, 2, 1},
	"fitness":    {func(ctx context.Context, a, _ *node) { _, _ = a.CheckFitness(ctx, "localhost", nil) }, 2, 3},
	"password":   {func(ctx context.Context, a, _ *node) { _ = pgctl.Inspect(a.cfg).CheckPassword(ctx, "client", "") }, 2, 1},
	"warming":    {func(ctx context.Context, a, _ *node) { _, _ = a.Connect(ctx, "") }, 2, 1},
	// A new controller has no backoff yet.
	"rewind access": {func(ctx context.Context, a, b *node) { _ = pgctl.Inspect(b.cfg).CheckUpstream(ctx, a.up("b")) }, 2, 1},
	"identification": {func(ctx context.Context, a, b *node) {
		_, _ = b.Identify(ctx, a.up("b"))
		require.NoError(b.tb, b.Close())
		b.open()
	}, 2, 1},
	"replication access": {func(ctx context.Context, a, b *node) { _ = b.TryAccess(ctx, a.up("b"), false) }, 0, 0},
	"failure detector":   {func(ctx context.Context, a, b *node) { _ = b.Ping(ctx, a.up("b")) }, 0, 0},
	"transfer test":      {func(ctx context.Context, a, b *node) { _ = b.TestTransfer(ctx, a.up("b")) }, 0, 0},
	"ping":               {func(ctx context.Context, a, _ *node) { _ = pgctl.Ping(ctx, a.up("").Address()) }, 0, 0},
}

// repetitions is well above every bound.
const repetitions = 8

func (n *node) versionFile(database string) string {
	return filepath.Join(n.cfg.DataDir, "base", n.sql("SELECT oid FROM pg_database WHERE datname = '"+database+"'"), "PG_VERSION")
}

// hang makes each login that reads a file block as it does on lost storage, where SIGTERM has no effect.
func (n *node) hang(file string) {
	require.NoError(n.tb, os.Rename(file, file+".real"))
	require.NoError(n.tb, syscall.Mkfifo(file, 0o644))
}

// repair ends the effect of hang.
func (n *node) repair(file string) {
	require.NoError(n.tb, os.Rename(file, file+".fifo"))
	require.NoError(n.tb, os.Rename(file+".real", file))
	fifo, err := os.OpenFile(file+".fifo", os.O_RDWR, 0)
	require.NoError(n.tb, err)
	require.NoError(n.tb, fifo.Close())
}

// logins counts the backends that are logging in to a database whose name has the given prefix.
func logins(t *testing.T, postmaster int, prefix string) (count int) {
	t.Helper()
	pids, err := procfs.PIDs()
	require.NoError(t, err)
	for _, pid := range pids {
		stat, err := procfs.Read(pid)
		if err != nil || stat.Parent != postmaster {
			continue
		}
		// The title ends with the user, the database, the client and the activity.
		title := strings.Fields(strings.Join(procfs.Arguments(pid), " "))
		if len(title) > 3 && title[len(title)-1] == "startup" && strings.HasPrefix(title[len(title)-3], prefix) {
			count++
		}
	}
	return count
}

// reopen replaces the controller with one that has no sessions yet.
func (n *node) reopen() {
	require.NoError(n.tb, n.Close())
	n.open()
}

func TestCostOfHangingChecks(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for name, check := range periodicChecks {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newPrimary(t, "a")
			b := newNode(t, "b")
			postmaster := a.status().Postgres
			a.hang(a.versionFile("postgres"))
			a.reopen()
			a.CheckSessions() // A failed check would start this test anyway.
			a.await("the session test to hang", func() bool { return logins(t, postmaster, "") == 1 })
			for range repetitions {
				ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
				check.run(ctx, a, b)
				cancel()
			}
			a.await("only the allowed backends to remain", func() bool { return logins(t, postmaster, "") <= 1+check.backends })
		})
	}
}

// lineCounter counts the lines of a logger.
type lineCounter struct{ atomic.Int64 }

func (c *lineCounter) Write(line []byte) (int, error) {
	c.Add(1)
	return len(line), nil
}

func TestCostOfFailingChecks(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	var lines lineCounter
	countLines := func(cfg *pgctl.Config) { cfg.Logger = slog.New(slog.NewTextHandler(&lines, nil)) }
	a := newPrimary(t, "a", countLines)
	b := newNode(t, "b", countLines)
	require.NoError(t, os.WriteFile(a.versionFile("postgres"), []byte("damaged"), 0o600))
	a.reopen()
	for name, check := range periodicChecks {
		check.run(a.ctx(), a, b) // The first call may log the problem, and create a file.
		began := time.Now()
		linesBefore := lines.Load()
		failedBefore := strings.Count(a.log(), "FATAL:")
		for range repetitions {
			check.run(a.ctx(), a, b)
		}
		failed := strings.Count(a.log(), "FATAL:") - failedBefore
		sessionTests := 2 + int(time.Since(began)/(500*time.Millisecond))
		require.LessOrEqual(t, failed, repetitions*check.logins+sessionTests, name)
		require.Equal(t, linesBefore, lines.Load(), name)
	}
}

func TestCostOfHangingSessionTests(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	postmaster := a.status().Postgres
	a.hang(a.versionFile("postgres"))
	a.cfg.Timeouts().Connect = time.Millisecond // The fifth test would begin 256 ms after the fourth.
	a.reopen()
	a.await("four tests", func() bool {
		a.CheckSessions()
		return logins(t, postmaster, "") >= 4
	})
	began := time.Now()
	a.await("the time for more tests", func() bool {
		a.CheckSessions()
		return time.Since(began) > 2*time.Second
	})
	require.Equal(t, 4, logins(t, postmaster, ""))
}

// TestCostOfHangingDatabases covers a tablespace with several databases whose storage hangs.
func TestCostOfHangingDatabases(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withTemplates, func(cfg *pgctl.Config) { cfg.Timeouts().Connect = 0 })
	postmaster := a.status().Postgres
	databases := []string{"shop0", "shop1", "shop2"}
	var files []string
	for _, name := range databases {
		a.sql("CREATE DATABASE " + name)
		files = append(files, a.versionFile(name))
	}
	for _, file := range files {
		a.hang(file)
	}
	a.await("the limit", func() bool {
		a.fitness(databases...)
		return logins(t, postmaster, "shop") >= 4
	})
	a.await("only the hanging databases to be reported", func() bool {
		return slices.Equal(databases, slices.Sorted(maps.Keys(a.fitness(databases...).Unopened)))
	})
	require.Equal(t, 4, logins(t, postmaster, "shop"))
	require.NoError(t, a.SelfCheck(a.ctx()))

	for _, file := range files {
		a.repair(file)
	}
	a.awaitUnopened("")
}

func TestCostOfInvalidConfiguration(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	var runs atomic.Int64
	a := newPrimary(t, "a", func(cfg *pgctl.Config) {
		cfg.Hooks().Before = func(name string) {
			if name == "run postgres" {
				runs.Add(1)
			}
		}
	})
	path := filepath.Join(a.cfg.DataDir, "postgresql.auto.conf")
	a.fitness()
	files, err := filepath.Glob(filepath.Join(a.cfg.StateDir, "*"))
	require.NoError(t, err)
	for _, line := range []string{"work_mem = much", "default_text_search_config = 'a.b'", "shared_preload_libraries = missing"} {
		require.NoError(t, os.WriteFile(path, fmt.Appendln(nil, line), 0o600))
		began := time.Now()
		runs.Store(0)
		a.fitness()
		perVerdict := runs.Load()
		log := a.log()
		for range repetitions {
			a.fitness()
		}
		verdicts := 1 + int64(time.Since(began)/(30*time.Second))
		require.LessOrEqual(t, runs.Load(), verdicts*perVerdict, line)
		require.Equal(t, log, a.log(), line)
	}
	after, err := filepath.Glob(filepath.Join(a.cfg.StateDir, "*"))
	require.NoError(t, err)
	require.Equal(t, files, after)
}
