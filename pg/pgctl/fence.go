package pgctl

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/client"
	"github.com/pghad/pghad/pg/pgctl/internal/conf"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
)

// fencer stops WAL from reaching a standby, and proves its position.
type fencer struct {
	*base
	settings  *settingsRecord
	config    *configuration
	server    *server
	sessions  *sessions
	data      *data
	launcher  *launcher
	gate      *gate
	conflicts *conflicts
}

func (f *fencer) fence(ctx context.Context) error {
	server, err := f.server.adopt()
	if err != nil {
		return err
	}
	if server == nil {
		if err := f.launcher.startStandby(ctx, pg.Upstream{}); err != nil {
			return err
		}
	} else if err := f.deafen(ctx, server); err != nil {
		return err
	}
	work := &fencing{c: f, since: f.clock.Now()}
	for {
		fenced, err := work.step(ctx)
		if err != nil || fenced {
			return err
		}
		if err := timectx.Sleep(ctx, f.clock, f.cfg.Poll); err != nil {
			return fmt.Errorf("%w; %s", err, work.obstacle())
		}
	}
}

// deafen clears the upstream of a running server, unless it is clear already,
// without waiting for the effect. A server that ran with a placeholder history
// file is restarted.
func (f *fencer) deafen(ctx context.Context, server *postmaster) error {
	found, err := f.data.removePlaceholders()
	if err != nil {
		return err
	}
	if found {
		if err := f.server.stopWithin(ctx, f.cfg.PromoteTimeout); err != nil {
			return err
		}
		return f.launcher.startStandby(ctx, pg.Upstream{})
	}
	// A server that this controller has not started may run with other files
	// than the settings say.
	if _, err := f.config.prepare(func(s *conf.State) { s.Upstream = pg.Upstream{} }); err != nil {
		return err
	}
	return f.config.reload(server)
}

// position needs the turn. A sleep that cannot be told from the first one after
// a stream is looked at again.
func (f *fencer) position(ctx context.Context) (pg.Position, error) {
	if _, err := f.server.mustRun(); err != nil {
		return pg.Position{}, fmt.Errorf("%w: %w", pg.ErrNotFenced, err)
	}
	ctx, cancel := f.short(ctx, "proof of the fence")
	defer cancel()
	var before fenceLook
	for {
		look, err := f.lookFence(ctx, before)
		switch {
		case err != nil:
			return pg.Position{}, err
		case look.fenced(before):
			return look.position(f.cfg.DataDir)
		case !look.standby:
			return pg.Position{}, fmt.Errorf("%w: it runs as a primary", pg.ErrNotFenced)
		case !look.deaf || len(look.receivers) > 0 || look.paused:
			return pg.Position{}, fmt.Errorf("%w: upstream cleared: %t, receivers: %d, replay paused: %t",
				pg.ErrNotFenced, look.deaf, len(look.receivers), look.paused)
		}
		if look.asleep() {
			if err := look.wake(); err != nil {
				return pg.Position{}, err
			}
		}
		before = look
		if err := f.pause(ctx); err != nil {
			return pg.Position{}, fmt.Errorf("%w: the startup process waits for %q: %w", pg.ErrNotFenced, look.wait, err)
		}
	}
}

// lookFence looks with a probe. It is told what the look before saw.
func (f *fencer) lookFence(ctx context.Context, before fenceLook) (fenceLook, error) {
	ctx, cancel := f.short(ctx, "look at the fence")
	defer cancel()
	look := fenceLook{at: f.clock.Now()}
	if before.startup != 0 {
		// Before the look: a sleep counted here and seen below is a later one.
		look.slept, _, _ = process.SleepCount(before.startup) // it may have ended: not fenced then
	}
	err := f.sessions.withProbe(ctx, "look at the fence", func(p *probe) error { return f.lookFenceOn(ctx, p, &look) })
	return look, err
}

func (f *fencer) lookFenceOn(ctx context.Context, p *probe, look *fenceLook) error {
	row, err := p.Row(ctx, fenceQuery)
	if err != nil {
		return err
	}
	look.standby = row[0] == "t"
	look.deaf = f.settings.confirm(p.shown) && f.settings.current().Upstream.IsZero() && row[1] == "" && row[2] == ""
	look.prompt = f.settings.current().NoDelay
	for text := range strings.FieldsSeq(row[3]) {
		pid, err := strconv.Atoi(text)
		if err != nil {
			return fmt.Errorf("process id of a walreceiver: %w", err)
		}
		look.receivers = append(look.receivers, pid)
	}
	look.wait = row[4]
	look.paused = row[6] == "t"
	if !look.standby {
		return nil
	}
	if look.startup, err = strconv.Atoi(row[5]); err != nil {
		return fmt.Errorf("process id of the startup process: %w", err)
	}
	if row, err = p.Row(ctx, positionQuery); err != nil {
		return err
	}
	var errs [4]error
	look.received, errs[0] = pg.ParseLSN(row[0])
	look.replayed, errs[1] = pg.ParseLSN(row[1])
	look.geometry.Segment, errs[2] = strconv.ParseUint(row[2], 10, 64)
	look.geometry.Page, errs[3] = strconv.ParseUint(row[3], 10, 64)
	return errors.Join(errs[:]...)
}

// fenceLook is one look at a server that is being fenced.
type fenceLook struct {
	at        time.Time // by the controller's clock, before the look
	standby   bool
	deaf      bool  // the settings of the fence are in force
	prompt    bool  // they include that nothing is held back
	receivers []int // process ids
	startup   int   // process id of the startup process
	wait      string
	slept     uint64 // how often the startup process has gone to sleep, counted before the look
	paused    bool
	counted   uint64 // how often it had gone to sleep after the look, this time included, see wake
	received  pg.LSN
	replayed  pg.LSN
	geometry  datadir.Geometry
}

// fenced decides by this look and the one before, whose zero value is none. A
// receiver's end can leave WAL that the startup process reads only after its
// sleep, or half a record, which it never will: with more received than
// replayed it has to be seen in two different sleeps, see wake.
func (l fenceLook) fenced(before fenceLook) bool {
	if l.delayed() {
		return true
	}
	if !l.asleep() {
		return false
	}
	if l.replayed >= l.received {
		return true
	}
	return before.asleep() && before.startup == l.startup && before.replayed == l.replayed && l.slept > before.counted
}

// wake wakes the startup process of a look that saw it asleep, so that it asks
// for WAL once more, and counts how often it has slept so far. It re-reads its
// configuration, which is harmless.
//
// A process names its wait event before it goes to sleep. One that has not got there yet is
// not counted: the sleep that the look saw would be taken for a later one. The next look is
// then like the first.
func (l *fenceLook) wake() error {
	count, asleep, err := process.SleepCount(l.startup)
	if err != nil {
		return err
	}
	l.counted = count
	if !asleep {
		l.counted = math.MaxUint64
	}
	if err := syscall.Kill(l.startup, syscall.SIGHUP); err != nil {
		return fmt.Errorf("wake the startup process %d: %w", l.startup, err)
	}
	return nil
}

func (l fenceLook) asleep() bool { return l.silent() && l.wait == fenceWait }

// delayed reports whether the server is fenced and replays later on purpose.
func (l fenceLook) delayed() bool { return l.silent() && l.wait == pg.StartupDelays && !l.prompt }

func (l fenceLook) silent() bool {
	return l.standby && l.deaf && len(l.receivers) == 0 && !l.paused
}

// position of the last record that is whole. Of a server that is fenced that is what it has
// replayed, unless it replays later on purpose: then the WAL says it. Half a record after it was
// received, too, and is forgotten by a restart: a node that had counted it would take the server
// for one that was rolled back.
func (l fenceLook) position(dataDir string) (pg.Position, error) {
	directory, end := filepath.Join(dataDir, "pg_wal"), l.replayed
	if l.delayed() {
		var err error
		if end, err = datadir.End(directory, l.geometry, l.replayed); err != nil {
			return pg.Position{}, err
		}
	}
	timeline, err := datadir.TimelineOf(directory, l.geometry, end)
	if err == nil && timeline == 0 {
		err = fmt.Errorf("no WAL file holds the byte before %s", end)
	}
	return pg.Position{Timeline: timeline, LSN: end}, err
}

// fencing is one Fence at work.
type fencing struct {
	c         *fencer
	since     time.Time // begin, or the restart
	last      fenceLook
	lastErr   error
	moved     time.Time // when replay was last seen to advance
	ended     bool      // sessions of clients have been ended
	restarted bool
}

// step looks once, and does what the look asks for.
func (f *fencing) step(ctx context.Context) (bool, error) {
	server := f.c.server.running()
	if server == nil {
		return false, fmt.Errorf("%w: it has exited", pg.ErrNotRunning)
	}
	look, err := f.c.lookFence(ctx, f.last)
	f.lastErr = err
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return false, cause
		}
		if client.SQLState(err) == client.CannotConnectNow && f.c.server.pidFile().Status != "stopping" {
			f.since = f.c.clock.Now() // it answers that it is in recovery: a restart would begin that anew
			return false, nil
		}
		return false, f.patience(ctx, "it does not answer a new session")
	}
	if !look.standby {
		return false, errors.New("it runs as a primary: stop it first")
	}
	if look.fenced(f.last) {
		f.last = look
		return true, nil
	}
	if look.asleep() {
		if err := look.wake(); err != nil {
			return false, err
		}
	}
	if look.replayed != f.last.replayed || look.received != f.last.received {
		f.moved = look.at
	}
	f.last = look
	if look.paused {
		return false, f.resume(ctx)
	}
	if len(look.receivers) > 0 && look.deaf && (look.wait == pg.StartupDelays || f.waited() > f.c.cfg.FencePatience) {
		f.endReceivers(look.receivers)
	}
	if look.wait == fenceWait {
		return false, nil // the proof only needs the next look
	}
	if look.deaf && isConflict(look.wait) {
		if err := f.c.conflicts.cancel(ctx); err != nil {
			return false, err
		}
	}
	return false, f.patience(ctx, "its startup process does not go to sleep")
}

func (f *fencing) waited() time.Duration { return f.c.clock.Now().Sub(f.since) }

// resume ends a pause of replay, behind which the startup process does not see
// that it has to stop the receiver.
func (f *fencing) resume(ctx context.Context) error {
	f.c.log.Info("resuming paused replay to isolate the standby")
	return f.c.sessions.withProbe(ctx, "resume replay", func(p *probe) error {
		defer f.c.cfg.effects.Begin("resume replay")()
		return p.Exec(ctx, "SELECT pg_wal_replay_resume()")
	})
}

// endReceivers ends receivers by their process ids; PostgreSQL refuses to do it
// by SQL. They do not come back, because only the startup process asks for one.
func (f *fencing) endReceivers(pids []int) {
	for _, pid := range pids {
		if is, err := process.IsServer(pid, f.c.cfg.DataDir); err == nil && is {
			f.c.log.Info("terminating the walreceiver to isolate the standby", "pid", pid)
			ended := f.c.cfg.effects.Begin("end receiver")
			_ = syscall.Kill(pid, syscall.SIGTERM) // it may have ended by itself
			ended()
		}
	}
}

// patience ends what may hold up the startup process, when nothing has moved for
// some time: first the clients' sessions, then the server, once.
func (f *fencing) patience(ctx context.Context, why string) error {
	now := f.c.clock.Now()
	still := min(now.Sub(f.since), now.Sub(f.moved))
	if !f.ended && still > 5*f.c.cfg.FencePatience && f.lastErr == nil {
		f.ended = true
		f.c.log.Warn("terminating sessions to isolate the standby", "reason", why)
		return f.c.gate.endClients(ctx, false)
	}
	if f.restarted || still <= 10*f.c.cfg.FencePatience {
		return nil
	}
	f.restarted = true
	f.c.log.Warn("restarting PostgreSQL to isolate the standby", "reason", why)
	err := f.c.server.stopWithin(ctx, 10*f.c.cfg.FencePatience)
	if err == nil {
		err = f.c.launcher.startStandby(ctx, pg.Upstream{})
	}
	f.since = f.c.clock.Now()
	f.last = fenceLook{}
	return err
}

// obstacle says for people why the fence is not proven yet.
func (f *fencing) obstacle() string {
	switch {
	case f.lastErr != nil:
		return f.lastErr.Error()
	case !f.last.deaf:
		return "a new session does not show the cleared upstream yet"
	case len(f.last.receivers) > 0:
		return fmt.Sprintf("walreceiver %v still runs", f.last.receivers)
	default:
		return fmt.Sprintf("replay of local WAL is at %s, received %s, the startup process waits for %q", f.last.replayed, f.last.received, f.last.wait)
	}
}

// fenceWait is the wait event of the sleep in which the startup process has asked
// for WAL and found none. The startup process has handled, or will handle on
// waking and before it asks for a receiver, every signal sent before: so when it
// sleeps after the postmaster has re-read the configuration, no receiver will be
// asked for again.
const fenceWait = "RecoveryRetrieveRetryInterval"

// In its other sleep, pg.StartupDelays, the startup process holds a commit back for
// recovery_min_apply_delay. After that, too, it handles signals before anything else. Until then
// it ends no receiver by itself.

// fenceQuery is what a probe sees of a fence. Not pg_stat_wal_receiver, which hides a
// receiver that is connecting, and not the view pg_stat_activity either: to plan it costs a
// new session more than all the rest, while a switchover waits.
const fenceQuery = `SELECT pg_is_in_recovery(), current_setting('primary_conninfo'), current_setting('restore_command'),
 string_agg(pid::text, ' ') FILTER (WHERE backend_type = 'walreceiver'),
 min(wait_event) FILTER (WHERE backend_type = 'startup'), min(pid) FILTER (WHERE backend_type = 'startup'),
 CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END
 FROM pg_stat_get_activity(NULL)`

// positionQuery is asked after fenceQuery in the same session: nothing moves any
// more if that one saw a fence.
const positionQuery = `SELECT coalesce(pg_last_wal_receive_lsn(), '0/0'), coalesce(pg_last_wal_replay_lsn(), '0/0'),
 pg_size_bytes(current_setting('wal_segment_size')), current_setting('wal_block_size')`
