package pgctl_test

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
)

// TestPowerFailure damages each file that is written while a server runs, as a power failure could.
// It verifies that the server starts again with its data and its configured parameters.
func TestPowerFailure(t *testing.T) {
	t.Parallel()
	a := newPrimary(t, "a")
	socketLock := filepath.Join(a.cfg.StateDir, ".s.PGSQL."+strconv.Itoa(a.cfg.Port)+".lock")
	a.sql("ALTER SYSTEM SET work_mem = '5MB'")
	state := func(name string) string { return filepath.Join(a.cfg.StateDir, name) }
	data := func(name string) string { return filepath.Join(a.cfg.DataDir, name) }
	files := []string{
		socketLock, data("postmaster.pid"), data("pghad.conf"), data("pg_hba.conf"), data("pg_ident.conf"), data("postgresql.conf"), data("postgresql.auto.conf"),
		state("settings.json"), state("identity.json"), state("attempts.json"), state("placeholders.json"), state("passfile"), state("lock"),
	}
	damages := map[string]func(string) string{
		"empty":      func(string) string { return "" },
		"truncated":  func(old string) string { return old[:len(old)/2] },
		"only zeros": func(old string) string { return strings.Repeat("\x00", len(old)) },
		"ends in zeros": func(old string) string {
			return old[:len(old)/2] + strings.Repeat("\x00", len(old)-len(old)/2)
		},
	}
	a.sql("INSERT INTO t VALUES (7)")
	for name, damage := range damages {
		t.Log(name)
		a.crash()
		require.NoError(t, a.Close())
		for _, path := range files {
			old, err := os.ReadFile(path)
			if err != nil {
				require.ErrorIs(t, err, os.ErrNotExist)
				old = []byte(`{"next": 1}`)
			}
			a.place(path, damage(string(old)))
		}
		a.open()
		require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
		require.NoError(t, a.OpenGate(a.ctx()))
		require.True(t, a.admitsClients())
		require.Equal(t, "7", a.sql("SELECT i FROM t"))
		require.Equal(t, "30", a.sql("SHOW max_connections"))
		require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	}
}

// otherProgram starts an unrelated process as the server's user and returns its PID.
func otherProgram(tb testing.TB) string {
	tb.Helper()
	cmd := exec.Command("cat") // runs until stdin is closed
	asServer(tb, cmd)
	input, err := cmd.StdinPipe()
	require.NoError(tb, err)
	require.NoError(tb, cmd.Start())
	tb.Cleanup(func() {
		_ = input.Close()
		_ = cmd.Wait() // the exit status is irrelevant
	})
	return strconv.Itoa(cmd.Process.Pid)
}

// TestLockFilesWithReusedPID covers lock files whose PID belongs to an unrelated process after a
// reboot, including those of a server that used another data directory.
func TestLockFilesWithReusedPID(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	paths := []string{filepath.Join(a.cfg.DataDir, "postmaster.pid"), filepath.Join(a.cfg.StateDir, ".s.PGSQL."+strconv.Itoa(a.cfg.Port)+".lock")}
	other := otherProgram(t)
	for _, elsewhere := range []bool{false, true} {
		a.crash()
		for _, path := range paths {
			text, err := os.ReadFile(path)
			require.NoError(t, err)
			_, rest, _ := strings.Cut(string(text), "\n")
			if elsewhere {
				rest = strings.Replace(rest, a.cfg.DataDir, a.cfg.DataDir+"-of-another-server", 1)
			}
			a.place(path, other+"\n"+rest)
		}
		require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}), elsewhere)
	}
}

// TestLockFilesOfAHiddenServer verifies that no lock file is modified, even a corrupt one, while a
// server that is not visible in /proc is listening on the socket.
func TestLockFilesOfAHiddenServer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	a.crash()
	socket := filepath.Join(a.cfg.StateDir, ".s.PGSQL."+strconv.Itoa(a.cfg.Port))
	require.NoError(t, os.RemoveAll(socket))
	hidden, err := net.Listen("unix", socket)
	require.NoError(t, err)
	other := otherProgram(t)
	for _, path := range []string{filepath.Join(a.cfg.DataDir, "postmaster.pid"), socket + ".lock"} {
		old, err := os.ReadFile(path)
		require.NoError(t, err)
		for _, text := range []string{"", other + "\n" + a.cfg.DataDir + "\n"} {
			a.place(path, text)
			require.ErrorIs(t, a.StartStandby(a.ctx(), pg.Upstream{}), pg.ErrDataInUse)
			found, err := os.ReadFile(path)
			require.NoError(t, err)
			require.Equal(t, text, string(found))
		}
		a.place(path, string(old))
	}
	require.NoError(t, hidden.Close())
	require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
}

// TestCorruptUnfinishedMarker verifies that an interrupted copy is not started even if its marker
// file is corrupt, and that a clone replaces it.
func TestCorruptUnfinishedMarker(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	require.NoError(t, b.Stop(b.ctx(), pg.StopFast))
	b.place(filepath.Join(b.cfg.StateDir, "unfinished.json"), "")
	require.ErrorIs(t, b.StartStandby(b.ctx(), a.up("b")), pg.ErrIncompleteCopy)
	_, err := b.Clone(b.ctx(), a.up("b"))
	require.NoError(t, err)
	require.NoError(t, b.StartStandby(b.ctx(), a.up("b")))
}

// TestStandbyWithoutItsLastWAL verifies that a standby whose last WAL is zeroed, truncated or
// missing streams that WAL again.
func TestStandbyWithoutItsLastWAL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	b := newStandby(t, "b", a)
	for i, damage := range []string{"zeros", "truncated", "missing", "all missing"} {
		a.sql("INSERT INTO t SELECT generate_series(1, 1000)")
		b.awaitStreaming(a)
		b.crash()
		segments, err := filepath.Glob(filepath.Join(b.cfg.DataDir, "pg_wal", "0*"))
		require.NoError(t, err)
		last := segments[0]
		for _, path := range segments {
			info, err := os.Stat(path)
			require.NoError(t, err)
			if newest, err := os.Stat(last); err == nil && info.ModTime().After(newest.ModTime()) {
				last = path
			}
		}
		text, err := os.ReadFile(last)
		require.NoError(t, err)
		end := len(strings.TrimRight(string(text), "\x00"))
		switch damage {
		case "zeros":
			b.place(last, string(text[:end-5000])+strings.Repeat("\x00", len(text)-end+5000))
		case "truncated":
			b.place(last, string(text[:end-100]))
		case "missing":
			require.NoError(t, os.Remove(last))
		case "all missing":
			for _, path := range segments {
				require.NoError(t, os.Remove(path))
			}
		}
		require.NoError(t, b.StartStandby(b.ctx(), a.up("b")), damage)
		b.await("all rows are replayed after damage: "+damage, func() bool {
			rows, err := b.trySQL("SELECT count(*) FROM t")
			return err == nil && rows == strconv.Itoa(1000*(i+1))
		})
	}
}
