package pgctl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// yielder shuts down a primary for a switchover, making sure that the target standby receives all
// WAL.
type yielder struct {
	*base
	server   *server
	sessions *sessions
}

// yield implements Controller.Yield. The caller must hold the operation lock.
func (y *yielder) yield(ctx context.Context, to string) (pg.Position, error) {
	server, err := y.server.requireRunning()
	if err != nil {
		return pg.Position{}, err
	}
	work := &yieldRun{c: y, server: server, to: to}
	defer work.close()
	if err := work.prepare(ctx); err != nil {
		return pg.Position{}, fmt.Errorf("%w: %w", pg.ErrNotStopped, err)
	}
	// A switchover does not wait, because clients are on hold and the target archives the file again.
	// With client access closed, there is no permit, and a failed wait must not grant one.
	if to == "" && y.server.settings.current().GateOpen {
		if err := y.server.archiver.AwaitCommand(ctx, server.pid, y.server.serving); err != nil {
			return pg.Position{}, fmt.Errorf("%w: %w", pg.ErrNotStopped, err)
		}
	}
	if err := work.stop(ctx); err != nil {
		return pg.Position{}, err
	}
	end, err := datadir.ShutdownEnd(y.cfg.DataDir)
	if err != nil {
		return pg.Position{}, err
	}
	y.log.Info("PostgreSQL shut down cleanly", "to", to, "end", end.String())
	return end, nil
}

// yieldRun is the state of one Yield call.
type yieldRun struct {
	c       *yielder
	server  *postmaster
	to      string
	mark    pg.LSN    // the position that a standby must flush to count as caught up
	senders []*sender // the walsenders in the latest sample
}

// prepare writes a record and waits until the target has flushed it. It waits up to timeouts.Yield
// for the other standbys to do the same. It does not stop anything.
func (y *yieldRun) prepare(ctx context.Context) error {
	return y.c.sessions.withProbe(ctx, "check standbys", func(p *probe) error { return y.prepareOn(ctx, p.Session) })
}

func (y *yieldRun) prepareOn(ctx context.Context, session *client.Session) error {
	if err := y.write(ctx, session); err != nil {
		return err
	}
	begin := y.c.clock.Now()
	for {
		if err := y.sample(ctx, session); err != nil {
			return fmt.Errorf("could not check standbys: %w", err)
		}
		waited := y.c.clock.Now().Sub(begin)
		targetCaughtUp := y.to == "" || y.target() != nil
		missing := y.missing()
		switch {
		case targetCaughtUp && (missing == 0 || waited >= y.c.cfg.timeouts.Yield):
			return nil
		case !targetCaughtUp && !y.follows() && waited >= y.c.cfg.timeouts.Yield:
			return errors.New("target standby is not streaming from this server")
		case !targetCaughtUp && waited >= 5*y.c.cfg.timeouts.Yield:
			return fmt.Errorf("target standby did not flush %s within %s", y.mark, waited.Round(time.Millisecond))
		}
		if err := timectx.Sleep(ctx, y.c.clock, min(y.c.cfg.timeouts.Poll, time.Millisecond)); err != nil {
			return fmt.Errorf("wait for target standby to flush %s: %w", y.mark, err)
		}
	}
}

// write commits a marker record, which a healthy standby flushes almost immediately.
func (y *yieldRun) write(ctx context.Context, session *client.Session) error {
	ctx, cancel := y.c.withStatementTimeout(ctx, "write of the switchover marker")
	defer cancel()
	mark, err := y.c.flushMarker(ctx, session, "yield")
	if err != nil {
		return fmt.Errorf("could not write switchover marker: %w", err)
	}
	y.mark = mark
	return nil
}

// sample reads the walsenders and opens a process handle for each new one. If a walsender has the
// same PID and start time before and after its handle was opened, the handle is known to refer to
// that process.
func (y *yieldRun) sample(ctx context.Context, session *client.Session) error {
	ctx, cancel := y.c.withStatementTimeout(ctx, "walsender query")
	defer cancel()
	rows, err := session.Rows(ctx, yieldQuery)
	if err != nil {
		return err
	}
	before := y.senders
	y.senders = nil
	for _, row := range rows {
		pid, err := strconv.Atoi(row[0])
		if err != nil {
			return err
		}
		flush, err := pg.ParseLSN(row[2])
		if err != nil {
			return err
		}
		current := &sender{pid: pid, name: row[1], started: row[3], flush: flush, streams: row[4] == "t"}
		current.resumes = row[5] == "t" && y.to != ""
		current.logical = row[6] == "t"
		for _, old := range before {
			if old.pid == current.pid && old.started == current.started && old.process != nil {
				current.process = old.process
				current.proven = true
				old.process = nil // so that closeSenders leaves the handle open
			}
		}
		if current.process == nil {
			if process, err := process.Open(pid, y.c.cfg.DataDir); err == nil {
				current.process = process
			}
		}
		y.senders = append(y.senders, current)
	}
	closeSenders(before)
	return nil
}

// follows reports whether the target is streaming from this server.
func (y *yieldRun) follows() bool {
	for _, s := range y.senders {
		if s.name == y.to && s.streams {
			return true
		}
	}
	return false
}

// target returns a caught-up walsender of the target standby, or nil if there is none. Several
// walsenders can have the target's name if some are left over from broken connections.
func (y *yieldRun) target() *sender {
	if y.to == "" {
		return nil
	}
	for _, s := range y.senders {
		caughtUp := s.streams && s.flush >= y.mark
		if s.name == y.to && caughtUp && s.proven {
			return s
		}
	}
	return nil
}

// missing returns the number of other standbys that have not flushed the WAL up to y.mark or whose
// process handle is not verified yet.
func (y *yieldRun) missing() int {
	n := 0
	target := y.target()
	for _, s := range y.senders {
		awaited := !s.proven || y.isBehind(s) && !s.resumes
		if s != target && s.streams && awaited {
			n++
		}
	}
	return n
}

// isBehind reports whether a walsender's client has not kept up with the marker. If no other node
// takes over, a consumer of logical changes never counts as behind: it may confirm its position only
// when the shutdown asks for it, and pg_upgrade needs that confirmation.
func (y *yieldRun) isBehind(s *sender) bool {
	if s.logical && y.to == "" {
		return false
	}
	return s.flush < y.mark
}

// hasConsumers reports whether the walsender of a consumer of logical changes is still running.
func (y *yieldRun) hasConsumers() bool {
	return slices.ContainsFunc(y.senders, func(s *sender) bool {
		return s.logical && s.proven && process.IsWalsenderOf(s.pid, y.server.pid)
	})
}

// stop performs the shutdown and returns once all server processes have exited. It terminates the
// walsenders of unresponsive standbys, which would otherwise delay the shutdown until
// wal_sender_timeout. Such a walsender blocks at the end while it waits for the standby's flush, or
// even before the shutdown checkpoint if its send buffer is full.
func (y *yieldRun) stop(ctx context.Context) error {
	c := y.c
	target := y.target()
	c.server.stopBackgroundTasks()
	c.log.Info("stopping PostgreSQL", "mode", string(pg.StopFast), "pid", y.server.pid, "to", y.to)
	if err := c.server.signalStop(pg.StopFast); err != nil {
		return err
	}
	lagging := func(s *sender) bool {
		behind := s.streams && y.isBehind(s)
		return s != target && (s.resumes || behind)
	}
	y.end(lagging, "standby was not caught up before the shutdown")
	watch := process.SenderWatch{Postmaster: y.server.pid, DataDir: c.cfg.DataDir}
	var consumersSeen time.Time
	for {
		timer := c.clock.Timer(c.cfg.timeouts.Yield / 12)
		select {
		case <-y.server.gone:
			timer.Stop()
			return c.server.drain(ctx)
		case <-ctx.Done():
			timer.Stop()
			return fmt.Errorf("shutdown is still in progress: %w", context.Cause(ctx))
		case <-timer.C:
		}
		now := c.clock.Now()
		blocked := watch.BlockedFor(now)
		// The shutdown checkpoint waits for the consumers. The standbys are not to blame for that, and
		// would miss the checkpoint if they were disconnected now.
		if y.hasConsumers() {
			overdue := blocked >= c.cfg.timeouts.Yield
			y.end(func(s *sender) bool { return s.ending || s.logical && overdue }, "consumer is delaying the shutdown")
			consumersSeen = now
			continue
		}
		blocked = min(blocked, now.Sub(consumersSeen))
		served := target != nil && !process.IsWalsenderOf(target.pid, y.server.pid)
		y.end(func(s *sender) bool {
			switch {
			// A terminated walsender whose send buffer is full blocks while sending its final error
			// message, and needs a second signal.
			case s.ending:
				return true
			// The server then exits cleanly, and the caller finds out whether the target has all WAL.
			case s == target:
				return min(blocked, s.idleFor(now)) >= 10*c.cfg.timeouts.Yield
			case served: // clients are waiting, so give the others only a moment to finish
				return blocked >= c.cfg.timeouts.Yield/6
			}
			return blocked >= c.cfg.timeouts.Yield
		}, "standby is delaying the shutdown")
	}
}

// end terminates the selected walsenders.
func (y *yieldRun) end(which func(*sender) bool, why string) {
	for _, s := range y.senders {
		if !s.proven || !which(s) || !process.IsWalsenderOf(s.pid, y.server.pid) {
			continue
		}
		if !s.ending && !s.resumes {
			y.c.log.Warn("terminating walsender", "pid", s.pid, "standby", s.name, "reason", why)
		}
		s.ending = true
		if err := s.process.Signal(syscall.SIGTERM); err != nil {
			y.c.log.Warn("could not terminate walsender", "pid", s.pid, "standby", s.name, "error", err.Error())
		}
	}
}

func (y *yieldRun) close() { closeSenders(y.senders) }

// sender is a walsender from a sample.
type sender struct {
	pid     int
	name    string
	started string // start time, which detects PID reuse
	streams bool   // it streams WAL; other walsenders exit with the client sessions
	logical bool   // it serves a consumer of logical changes
	resumes bool   // it serves a failover slot, whose consumer gets the remaining changes from the new primary
	flush   pg.LSN
	process *process.Handle // nil if the process exited before it could be opened
	proven  bool            // it was seen again after the handle was opened
	ending  bool            // it has been sent SIGTERM

	read   uint64    // the last sample of the bytes that it has read
	readAt time.Time // when that number changed
}

// idleFor returns how long the walsender has read no WAL.
func (s *sender) idleFor(now time.Time) time.Duration {
	if read := procfs.Transferred(s.pid); read != s.read || s.readAt.IsZero() {
		s.read = read
		s.readAt = now
	}
	return now.Sub(s.readAt)
}

const yieldQuery = `SELECT pid, application_name, coalesce(flush_lsn, '0/0'),
 extract(epoch FROM backend_start), state IN ('catchup', 'streaming'),
 EXISTS (SELECT FROM pg_replication_slots s WHERE active_pid = pid AND to_jsonb(s) ->> 'failover' = 'true'),
 EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical')
 FROM pg_stat_replication WHERE application_name <> '` + pg.QuorumSlot + `'`

func closeSenders(senders []*sender) {
	for _, s := range senders {
		if s.process != nil {
			s.process.Close()
		}
	}
}
