//go:build unix

package pgtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// pid returns the PID of the named process of a server.
func (s *realServers) pid(node, process string) (int, error) {
	if session, ok := strings.CutPrefix(process, "backend "); ok {
		c, err := s.client(session)
		if err != nil {
			return 0, err
		}
		return int(c.conn.PID()), nil
	}
	if process == "postmaster" {
		pid := s.nodes[node].status().Postgres
		if pid <= 0 { // signaling PID 0 would hit the test's own process group
			return 0, fmt.Errorf("%s: %w", node, pg.ErrNotRunning)
		}
		return pid, nil
	}
	question := "SELECT pid FROM pg_stat_activity WHERE backend_type = '" + process + "'"
	switch name, isSender := strings.CutPrefix(process, "sender "); {
	case isSender:
		question = "SELECT pid FROM pg_stat_replication WHERE application_name = '" + name + "'"
	case process == "receiver":
		question = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver'"
	}
	text, err := s.one(node, question)
	if err != nil {
		return 0, err
	}
	pid, err := strconv.Atoi(text)
	if err != nil {
		return 0, fmt.Errorf("%s has no process %q", node, process)
	}
	return pid, nil
}

// Freeze implements pgmodel.Faults.
func (s *realServers) Freeze(node, process string) error {
	pid, err := s.pid(node, process)
	if err != nil {
		return err
	}
	if s.frozen == nil {
		s.frozen = map[string]int{}
	}
	s.frozen[node+"/"+process] = pid
	return syscall.Kill(pid, syscall.SIGSTOP)
}

// Thaw implements pgmodel.Faults.
func (s *realServers) Thaw(node, process string) error {
	pid := s.frozen[node+"/"+process]
	if pid == 0 {
		return fmt.Errorf("%s of %s is not frozen", process, node)
	}
	delete(s.frozen, node+"/"+process)
	if err := syscall.Kill(pid, syscall.SIGCONT); err != nil && !errors.Is(err, syscall.ESRCH) {
		return err
	}
	return nil
}

func (s *realServers) thawAll() {
	for _, pid := range s.frozen {
		_ = syscall.Kill(pid, syscall.SIGCONT)
	}
}

// Kill implements pgmodel.Faults.
func (s *realServers) Kill(node, process string) error {
	pid, err := s.pid(node, process)
	if err != nil {
		return err
	}
	return syscall.Kill(pid, syscall.SIGKILL)
}

// Cut implements pgmodel.Faults.
func (s *realServers) Cut(from, to string) error {
	s.links[from+">"+to].set(func(l *link) { l.forward.cut = true })
	s.links[to+">"+from].set(func(l *link) { l.back.cut = true })
	return nil
}

// CutAfter implements pgmodel.Faults.
func (s *realServers) CutAfter(from, to string, size pg.LSN) error {
	s.links[from+">"+to].set(func(l *link) { l.forward.limit = int(size) })
	s.links[to+">"+from].set(func(l *link) { l.back.limit = int(size) })
	return nil
}

// Heal implements pgmodel.Faults.
func (s *realServers) Heal() error {
	for _, l := range s.links {
		l.set(func(l *link) { l.forward, l.back = flow{}, flow{} })
	}
	return nil
}

// Expire implements pgmodel.Faults.
func (s *realServers) Expire(a, b string) error {
	s.links[a+">"+b].breakAll()
	s.links[b+">"+a].breakAll()
	return nil
}

// A full disk is simulated by making the WAL directory read-only, so that the server cannot create
// files in it.
const (
	fullMode = 0o500
	freeMode = 0o700
)

// FillDisk implements pgmodel.Faults.
func (s *realServers) FillDisk(node string) error { return os.Chmod(s.walDir(node), fullMode) }

// FreeDisk implements pgmodel.Faults.
func (s *realServers) FreeDisk(node string) error { return os.Chmod(s.walDir(node), freeMode) }

// PowerOff implements pgmodel.Faults. It is not supported for real servers.
func (s *realServers) PowerOff(string) error { return errors.ErrUnsupported }

// LoseDisk implements pgmodel.Faults.
func (s *realServers) LoseDisk(node string) error {
	n := s.nodes[node]
	if err := n.Stop(s.t.Context(), pg.StopImmediate); err != nil {
		return err
	}
	return os.RemoveAll(n.host.DataDir)
}

// WriteHistory implements pgmodel.Faults.
func (s *realServers) WriteHistory(node string, t pg.Timeline, h pg.History) error {
	path := s.historyPath(node, t)
	s.nodes[node].place(path+".new", h.String()) // a running standby must not see the file before its owner is set
	return os.Rename(path+".new", path)
}

// RemoveHistory implements pgmodel.Faults.
func (s *realServers) RemoveHistory(node string, t pg.Timeline) error {
	return os.Remove(s.historyPath(node, t))
}

// LeaveLock implements pgmodel.Faults.
func (s *realServers) LeaveLock(node string) error {
	other := exec.CommandContext(s.t.Context(), "sleep", "600")
	if err := other.Start(); err != nil {
		return err
	}
	s.t.Cleanup(func() {
		_ = other.Process.Kill()
		_ = other.Wait()
	})
	n := s.nodes[node]
	text := fmt.Sprintf("%d\n%s\n1700000000\n%d\n%s\n127.0.0.1\n  5432001         0\nready   \n", other.Process.Pid, n.host.DataDir, n.host.Port, n.host.StateDir)
	n.place(filepath.Join(n.host.DataDir, "postmaster.pid"), text)
	return nil
}

// tornRecordSize is the size of the record that Tear writes. It exceeds the 128 KB that fit in one
// walsender message.
const tornRecordSize = 400_000

// Tear implements pgmodel.Faults.
func (s *realServers) Tear(row, from, to string) error {
	before := s.nodes[to].status().Received
	if err := s.CutAfter(from, to, tornRecordSize/2); err != nil {
		return err
	}
	err := s.Connect(row, from, pgmodel.SessionOptions{})
	if err != nil {
		return err
	}
	err = s.execute(row, row, fmt.Sprintf("BEGIN; SELECT pg_logical_emit_message(true, 'torn', repeat('x', %d)); INSERT INTO rows VALUES ('%s'); COMMIT", tornRecordSize, row))
	if err != nil {
		return err
	}
	if !s.Await(func() bool { return s.nodes[to].status().Received > before }) {
		return errors.New("no part of the record was received")
	}
	return nil
}

// CrashPromotion implements pgmodel.Faults. It stops a promotion at the chosen step by sabotaging
// the next file that the promotion opens: a read-only directory, a parent history file that is a
// named pipe, or a read-only segment.
func (s *realServers) CrashPromotion(node, before string) error {
	n := s.nodes[node]
	seen := n.status().Generation
	var err error
	switch before {
	case "signal":
		err = s.FillDisk(node)
		_ = s.SignalPromotion(node) // the server may exit before it responds
		err = errors.Join(err, awaitExit(n, seen), s.FreeDisk(node))
	case "history", "record":
		err = s.crashWhileHeld(n, before == "record")
	default:
		err = fmt.Errorf("unknown promotion step %q", before)
	}
	return err
}

func awaitExit(n *node, seen uint64) error {
	ctx, cancel := context.WithTimeout(n.t.Context(), operationTimeout)
	defer cancel()
	_, err := n.WaitChange(ctx, seen)
	return err
}

// crashWhileHeld blocks a promotion while it copies the history file of the parent timeline. It
// then kills the server or, if the fail argument is true, makes the promotion's next write fail.
func (s *realServers) crashWhileHeld(n *node, fail bool) error {
	seen := n.status().Generation
	startup, err := s.pid(n.host.Name, "startup")
	if err != nil {
		return err
	}
	pipe := n.walFile("00000001.history")
	data, err := os.Stat(n.host.DataDir)
	if err != nil {
		return err
	}
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		return err
	}
	if err := chownLike(pipe, data); err != nil {
		return err
	}
	if err := s.SignalPromotion(n.host.Name); err != nil {
		return err
	}
	signal := filepath.Join(n.host.DataDir, "standby.signal")
	if !s.Await(func() bool { _, err := os.Stat(signal); return errors.Is(err, os.ErrNotExist) }) {
		return errors.New("promotion did not start")
	}
	if !fail {
		return errors.Join(syscall.Kill(startup, syscall.SIGKILL), awaitExit(n, seen), os.Remove(pipe))
	}
	segments, err := filepath.Glob(n.walFile("00000002????????????????"))
	if err != nil || len(segments) != 1 {
		return fmt.Errorf("expected one segment on the new timeline, got %v: %w", segments, errors.Join(err, pgmodel.ErrRefused))
	}
	if err := os.Chmod(segments[0], 0o400); err != nil {
		return err
	}
	release, err := os.OpenFile(pipe, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(release.Close(), awaitExit(n, seen), os.Chmod(segments[0], 0o600), os.Remove(pipe))
}

// SignalPromotion implements pgmodel.Operator.
func (s *realServers) SignalPromotion(node string) error {
	_, err := s.query(node, "SELECT pg_promote(wait => false)")
	return err
}

// SwitchWAL implements pgmodel.Operator.
func (s *realServers) SwitchWAL(node string) error {
	_, err := s.query(node, "SELECT pg_switch_wal()")
	return err
}

// Load implements pgmodel.Operator.
func (s *realServers) Load(node string, size pg.LSN) error {
	const each = 32 << 10
	statement := fmt.Sprintf("SELECT count(pg_logical_emit_message(true, 'load', repeat('x', %d))) FROM generate_series(1, %d)", each, max(1, size/each))
	ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Minute)
	defer cancel()
	c, err := dial(ctx, s.nodes[node], "postgres", map[string]string{"synchronous_commit": "local"})
	if err != nil {
		return refusal(err)
	}
	defer c.close()
	_, err = c.conn.Exec(ctx, statement).ReadAll()
	if failed, ok := errors.AsType[*pgconn.PgError](err); ok && failed.Severity == "ERROR" {
		return refusal(err) // the server is running, for example as a standby
	}
	if err != nil {
		return fmt.Errorf("load: %w: %w", pg.ErrNotRunning, err)
	}
	return nil
}

// Overflow implements pgmodel.Overflower.
func (s *realServers) Overflow(node string) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), recipeTimeout)
	defer cancel()
	c, err := dial(ctx, s.nodes[node], "postgres", nil)
	if err != nil {
		return refusal(err)
	}
	s.t.Cleanup(c.close)
	if _, err := c.conn.Exec(ctx, "BEGIN;"+strings.Repeat("SAVEPOINT s; INSERT INTO held VALUES (1);", 100)).ReadAll(); err != nil {
		return err
	}
	_, err = s.query(node, "CHECKPOINT")
	return err
}

// SetLimit implements pgmodel.Limiter.
func (s *realServers) SetLimit(node string, limit int) error {
	if s.nodes[node].status().Version < 140000 {
		return errors.ErrUnsupported
	}
	_, err := s.query(node, fmt.Sprintf("ALTER SYSTEM SET max_prepared_transactions = %d", limit))
	return err
}

// PauseReplay implements pgmodel.Operator.
func (s *realServers) PauseReplay(node string) error {
	if _, err := s.query(node, "SELECT pg_wal_replay_pause()"); err != nil {
		return err
	}
	// PostgreSQL 13 reports only that a pause was requested, but it replays nothing after that.
	question := "SELECT pg_get_wal_replay_pause_state() = 'paused'"
	if s.nodes[node].status().Version < 140000 {
		question = "SELECT pg_is_wal_replay_paused()"
	}
	isPaused := func() bool {
		answer, _ := s.one(node, question) // an error counts as not paused
		return answer == "t"
	}
	if !s.Await(isPaused) {
		return errors.New("replay is not paused")
	}
	return nil
}

// ResumeReplay implements pgmodel.Operator.
func (s *realServers) ResumeReplay(node string) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), responseTimeout)
	defer cancel()
	c, err := dial(ctx, s.nodes[node], "postgres", nil)
	if err != nil {
		return refusal(err)
	}
	defer c.close()
	_, err = c.conn.Exec(ctx, "SELECT pg_wal_replay_resume()").ReadAll()
	// Resuming can make the server exit before it replies (C29). The recipe checks the effect.
	exited := c.conn.IsClosed() && ctx.Err() == nil
	if err != nil && !exited {
		return refusal(err)
	}
	return nil
}

// HoldReplay implements pgmodel.Operator.
func (s *realServers) HoldReplay(node, primary string) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), recipeTimeout)
	defer cancel()
	c, err := dial(ctx, s.nodes[node], "postgres", nil)
	if err != nil {
		return refusal(err)
	}
	if s.holders == nil {
		s.holders = map[string]*client{}
	}
	s.holders[node] = c
	if _, err := c.conn.Exec(ctx, "BEGIN; SELECT count(*) FROM held").ReadAll(); err != nil {
		return err
	}
	_, err = s.query(primary, "TRUNCATE held")
	return err
}

// ReleaseReplay implements pgmodel.Operator.
func (s *realServers) ReleaseReplay(node string) error {
	if c := s.holders[node]; c != nil {
		c.close()
	}
	return nil
}

// DropSlot implements pgmodel.Operator.
func (s *realServers) DropSlot(node, slot string) error {
	_, err := s.query(node, "SELECT pg_drop_replication_slot('"+slot+"')")
	return err
}

// LimitSlots implements pgmodel.Operator.
func (s *realServers) LimitSlots(node string, size pg.LSN) error {
	_, err := s.query(node, fmt.Sprintf("ALTER SYSTEM SET max_slot_wal_keep_size = '%dMB'", size>>20))
	if err == nil {
		_, err = s.query(node, "SELECT pg_reload_conf()")
	}
	return err
}

// Receive implements pgmodel.Operator.
func (s *realServers) Receive(node, name string) error {
	n := s.nodes[node]
	tool := exec.CommandContext(s.t.Context(), filepath.Join(n.binDir, "pg_receivewal"), "--synchronous", "--no-loop", "-D", s.t.TempDir(),
		"-d", fmt.Sprintf("host=127.0.0.1 port=%d user=%s application_name=%s", n.host.Port, n.host.ReplicationUser, name))
	tool.Env = append(os.Environ(), "PGPASSWORD="+n.host.ReplicationPassword)
	if err := tool.Start(); err != nil {
		return err
	}
	s.t.Cleanup(func() {
		_ = tool.Process.Kill()
		_ = tool.Wait()
	})
	return nil
}
