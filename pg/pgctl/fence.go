package pgctl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// fencer stops a standby from receiving WAL and determines its final position.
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

	// woken is the sample after which the startup process was last woken; see complete. It is
	// protected by the operation lock.
	woken fenceSample
	// interrupted is a scan of the stopped server's WAL that ran out of time. It is protected by the
	// operation lock.
	interrupted struct {
		scanner *datadir.Scanner
		control datadir.Control
	}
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
	} else if err := f.clearUpstream(ctx, server); err != nil {
		return err
	}
	work := &fenceRun{c: f, since: f.clock.Now()}
	for {
		fenced, err := work.step(ctx)
		if err != nil {
			return err
		}
		if fenced {
			f.gate.endSlotSync(ctx)
			return nil
		}
		if err := timectx.Sleep(ctx, f.clock, f.cfg.timeouts.Poll); err != nil {
			return fmt.Errorf("%w; %s", err, work.blocker())
		}
	}
}

// clearUpstream clears the upstream of a running server and reloads, without waiting for the change
// to take effect. It restarts a server that has run with a placeholder history file, and a withdrawn
// one, from which another voter may have to catch up.
func (f *fencer) clearUpstream(ctx context.Context, server *postmaster) error {
	found, err := f.data.removePlaceholders()
	if err != nil {
		return err
	}
	if found || f.settings.current().Withdrawn {
		if err := f.server.stopWithin(ctx, f.cfg.timeouts.Promote); err != nil {
			return err
		}
		return f.launcher.startStandby(ctx, pg.Upstream{})
	}
	// Always rewrite the files, because a server that this controller did not start may be running
	// with files that differ from the recorded settings.
	if _, err := f.config.prepare(func(s *conf.State) { s.Upstream = pg.Upstream{} }); err != nil {
		return err
	}
	return f.config.reload(server)
}

// position verifies the fence and returns the standby's position. The caller must hold the operation
// lock.
func (f *fencer) position(ctx context.Context) (position pg.Position, err error) {
	server, err := f.server.requireRunning()
	switch {
	case err != nil:
		return position, fmt.Errorf("%w: %w", pg.ErrNotFenced, err)
	case !f.server.isSessionless(ctx, server):
		position, err = f.positionInSession(ctx)
	case f.server.neverHadOtherUpstream(server, pg.Upstream{}):
		position, err = f.server.positionInFiles(ctx, server)
	default:
		err = fmt.Errorf("%w: server accepts no sessions and may have an upstream", pg.ErrNotFenced)
	}
	if err != nil || server.fencedAt == position.LSN {
		return position, err
	}
	server.fencedAt = position.LSN
	if err := datadir.CompletePadding(f.dataPath("pg_wal"), position); err != nil {
		f.log.Warn("could not complete the padding after the last WAL record; a witness or the archive may reject that WAL", "error", err.Error())
	}
	return position, nil
}

// stoppedPosition implements Controller.StoppedPosition.
func (f *fencer) stoppedPosition(ctx context.Context) (pg.Position, error) {
	if err := f.server.requireUnused(ctx, "stop it first"); err != nil {
		return pg.Position{}, err
	}
	if err := f.data.checkComplete(); err != nil {
		return pg.Position{}, err
	}
	if err := f.data.repairWAL(); err != nil {
		return pg.Position{}, err
	}
	control, err := datadir.ReadControl(f.cfg.DataDir)
	if err != nil {
		return pg.Position{}, err
	}
	// The scan continues where the last call stopped, because it can take longer than any timeout. A
	// rewind or clone, which replaces WAL, also changes the control file.
	scan := &f.interrupted
	if scan.scanner == nil || scan.control != control {
		scan.scanner = new(datadir.Scanner)
		scan.control = control
	}
	position, err := durablePosition(ctx, scan.scanner, f.cfg.DataDir)
	if err == nil || ctx.Err() == nil {
		scan.scanner = nil
	}
	return position, err
}

// positionInSession takes another sample if the startup process may still be in its first sleep since
// streaming stopped, because unread WAL can remain then.
func (f *fencer) positionInSession(ctx context.Context) (pg.Position, error) {
	ctx, cancel := f.withStatementTimeout(ctx, "fence verification")
	defer cancel()
	for {
		sample, err := f.sampleFence(ctx)
		if err != nil {
			return pg.Position{}, err
		}
		switch fenced, err := f.complete(sample); {
		case err != nil:
			return pg.Position{}, err
		case fenced:
			return sample.position(f.cfg.DataDir)
		case !sample.standby:
			return pg.Position{}, fmt.Errorf("%w: server is running as a primary", pg.ErrNotFenced)
		case !sample.upstreamCleared || len(sample.receivers) > 0 || sample.paused:
			return pg.Position{}, fmt.Errorf("%w: upstream cleared: %t, walreceivers: %d, replay paused: %t",
				pg.ErrNotFenced, sample.upstreamCleared, len(sample.receivers), sample.paused)
		}
		if err := f.pause(ctx); err != nil {
			return pg.Position{}, fmt.Errorf("%w: startup process is waiting on %q: %w", pg.ErrNotFenced, sample.wait, err)
		}
	}
}

// complete reports whether the sample shows a complete fence, and wakes the startup process if a
// second sleep must be observed. The process then reads a partial record again from its beginning,
// which can take seconds, so any number of samples may lie between the two sleeps.
func (f *fencer) complete(sample fenceSample) (bool, error) {
	if sample.fenced(f.woken) {
		return true, nil
	}
	if !sample.isolated() {
		f.woken = fenceSample{} // more WAL may arrive
	}
	if !sample.asleep() || sample.follows(f.woken) {
		return false, nil
	}
	if err := sample.wake(); err != nil {
		return false, err
	}
	f.woken = sample
	return false, nil
}

// sampleFence queries the fencing state in a probe session (see probe).
func (f *fencer) sampleFence(ctx context.Context) (fenceSample, error) {
	ctx, cancel := f.withStatementTimeout(ctx, "fence query")
	defer cancel()
	sample := fenceSample{at: f.clock.Now()}
	if f.woken.startup != 0 {
		// Read the startup process's sleep count before running the query. Any sleep that the query
		// observes is then the last one counted, or a later one.
		sample.slept, _, _ = process.SleepCount(f.woken.startup) // if the process has exited, the sample is not fenced
	}
	err := f.sessions.withProbe(ctx, "check fence", func(p *probe) error { return f.sampleFenceOn(ctx, p, &sample) })
	return sample, err
}

func (f *fencer) sampleFenceOn(ctx context.Context, p *probe, sample *fenceSample) error {
	row, err := p.Row(ctx, fenceQuery)
	if err != nil {
		return err
	}
	sample.standby = row[0] == "t"
	sample.upstreamCleared = f.showsNoUpstream(p, row[1], row[2])
	sample.revision = p.shown
	sample.noDelay = f.settings.current().NoDelay
	for text := range strings.FieldsSeq(row[3]) {
		pid, err := strconv.Atoi(text)
		if err != nil {
			return fmt.Errorf("could not parse walreceiver PID: %w", err)
		}
		sample.receivers = append(sample.receivers, pid)
	}
	sample.wait = row[4]
	sample.paused = row[6] == "t"
	if !sample.standby {
		return nil
	}
	if sample.startup, err = strconv.Atoi(row[5]); err != nil {
		return fmt.Errorf("could not parse startup process PID: %w", err)
	}
	if row, err = p.Row(ctx, positionQuery); err != nil {
		return err
	}
	var errs [4]error
	sample.received, errs[0] = pg.ParseLSN(row[0])
	sample.replayed, errs[1] = pg.ParseLSN(row[1])
	sample.geometry.Segment, errs[2] = strconv.ParseUint(row[2], 10, 64)
	sample.geometry.Page, errs[3] = strconv.ParseUint(row[3], 10, 64)
	return errors.Join(errs[:]...)
}

// showsNoUpstream reports whether a probe session proves that the server has no source of new WAL.
// The other arguments are the session's primary_conninfo and restore_command.
func (f *fencer) showsNoUpstream(p *probe, conninfo, restoreCommand string) bool {
	// Only a session that shows the current revision proves that the postmaster has reloaded.
	if !f.settings.confirm(p.shown) {
		return false
	}
	if !f.settings.current().Upstream.IsZero() {
		return false
	}
	// The values in effect are checked too, because the managed settings can be overridden.
	return conninfo == "" && restoreCommand == ""
}

// fenceSample is one observation of a server that is being fenced.
type fenceSample struct {
	at              time.Time // just before the query, by the controller's clock
	standby         bool
	revision        string // of the settings in effect
	upstreamCleared bool   // the settings of the fence are in effect
	noDelay         bool   // those settings also disable the apply delay
	receivers       []int  // walreceiver PIDs
	startup         int    // PID of the startup process
	wait            string
	slept           uint64 // the startup process's sleep count before the query
	paused          bool
	counted         uint64 // its sleep count after the query, including the current sleep; see wake
	received        pg.LSN
	replayed        pg.LSN
	geometry        wal.Geometry
}

// fenced reports whether the fence is complete, based on this sample and an earlier one, which
// may be zero. An exiting walreceiver can leave WAL that the startup process reads only after it
// next wakes up, or a partial record that it will never read. If more WAL was received than
// replayed, the startup process must therefore be observed in two different sleeps with no replay
// in between; see wake.
func (l fenceSample) fenced(before fenceSample) bool {
	if l.delayed() {
		return true
	}
	if !l.asleep() {
		return false
	}
	if l.replayed >= l.received {
		return true
	}
	return l.follows(before) && l.slept > before.counted
}

// follows reports whether before has counted a sleep of the same process with the same WAL. The
// revision is compared because the server may have had an upstream in between.
func (l fenceSample) follows(before fenceSample) bool {
	sleepCounted := before.asleep() && before.counted != math.MaxUint64 // see wake
	sameProcess := before.startup == l.startup
	sameWAL := before.revision == l.revision &&
		before.received == l.received &&
		before.replayed == l.replayed
	return sleepCounted && sameProcess && sameWAL
}

// wake records the sleep count of a startup process that was observed asleep, and signals the
// process so that it looks for WAL once more. The signal also makes it reload its configuration,
// which is harmless.
//
// A process sets its wait event before it actually sleeps. If the process is not asleep yet, the
// count is discarded, because the sleep that is about to begin would later be mistaken for a second
// sleep. The next sample then starts over.
func (l *fenceSample) wake() error {
	count, asleep, err := process.SleepCount(l.startup)
	if err != nil {
		return err
	}
	l.counted = count
	if !asleep {
		l.counted = math.MaxUint64
	}
	if err := syscall.Kill(l.startup, syscall.SIGHUP); err != nil {
		return fmt.Errorf("could not wake startup process %d: %w", l.startup, err)
	}
	return nil
}

func (l fenceSample) asleep() bool { return l.isolated() && l.wait == fenceWait }

// delayed reports whether the server is fenced and is waiting because of recovery_min_apply_delay.
func (l fenceSample) delayed() bool { return l.isolated() && l.wait == pg.StartupDelays && !l.noDelay }

// isolated reports whether the server is a standby that receives no more WAL and is free to replay
// the WAL that it has.
func (l fenceSample) isolated() bool {
	// A walreceiver that started before the upstream was cleared can still receive and acknowledge
	// WAL.
	disconnected := l.upstreamCleared && len(l.receivers) == 0
	// Paused replay can stop short of the end of the local WAL, so its position is not final.
	return l.standby && disconnected && !l.paused
}

// position returns the end of the last complete WAL record. On a fenced server that is the replay
// position, unless replay is delayed, in which case the position is read from the WAL. The received
// position is not used, because it can include a partial record that a restart discards. A node
// that had reported that position would then appear to have been rolled back.
func (l fenceSample) position(dataDir string) (pg.Position, error) {
	directory := filepath.Join(dataDir, "pg_wal")
	end := l.replayed
	if l.delayed() {
		var err error
		if end, err = datadir.End(directory, l.geometry, l.replayed); err != nil {
			return pg.Position{}, err
		}
	}
	timeline, err := datadir.TimelineOf(directory, l.geometry, end)
	if err == nil && timeline == 0 {
		err = fmt.Errorf("no WAL file contains the byte before %s", end)
	}
	return pg.Position{Timeline: timeline, LSN: end}, err
}

// fenceRun is the state of one Fence call.
type fenceRun struct {
	c         *fencer
	since     time.Time // when the call began or the server was restarted
	last      fenceSample
	lastErr   error
	moved     time.Time // when replay was last seen to advance
	work      uint64    // the last sample of the startup process's work
	sampled   time.Time // when work was sampled
	ended     bool      // client sessions have been terminated
	restarted bool
}

// step takes one sample and acts on it. It reports whether the fence is complete.
func (f *fenceRun) step(ctx context.Context) (bool, error) {
	server := f.c.server.running()
	if server == nil && f.c.exitedForLimits() {
		return false, f.raiseLimits(ctx)
	}
	if server == nil {
		return false, fmt.Errorf("%w: postmaster has exited", pg.ErrNotRunning)
	}
	f.c.launcher.last = server
	if len(f.c.server.lowLimits(server)) > 0 {
		return false, f.raiseLimits(ctx)
	}
	if f.c.server.isSessionless(ctx, server) {
		if f.c.server.neverHadOtherUpstream(server, pg.Upstream{}) {
			return true, nil
		}
		return false, f.restart(ctx, "server accepts no sessions")
	}
	sample, err := f.c.sampleFence(ctx)
	f.lastErr = err
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return false, cause
		}
		if client.SQLState(err) == client.CannotConnectNow && f.c.server.pidFile().Status != "stopping" {
			f.since = f.c.clock.Now() // the server is still in recovery; a restart would only repeat that
			return false, nil
		}
		return false, f.escalate(ctx, "server does not respond to new sessions")
	}
	if !sample.standby {
		return false, errors.New("server is running as a primary; stop it first")
	}
	if sample.replayed != f.last.replayed || sample.received != f.last.received {
		f.moved = sample.at
	}
	f.last = sample // replayAll needs the sample that completes the fence too
	if fenced, err := f.c.complete(sample); fenced || err != nil {
		return fenced, err
	}
	if sample.paused {
		return false, f.resume(ctx, sample)
	}
	if f.mustEndReceivers(sample) {
		f.endReceivers(sample.receivers)
	}
	if sample.wait == fenceWait {
		return false, nil // only one more sample is needed
	}
	if sample.upstreamCleared && isConflict(sample.wait) {
		if err := f.c.conflicts.cancel(ctx); err != nil {
			return false, err
		}
	}
	return false, f.escalate(ctx, "startup process has not become idle")
}

// mustEndReceivers reports whether the fence should terminate the walreceivers itself, instead of
// waiting for the startup process to stop them.
func (f *fenceRun) mustEndReceivers(sample fenceSample) bool {
	// Until the upstream is cleared, the startup process would request another walreceiver.
	if len(sample.receivers) == 0 || !sample.upstreamCleared {
		return false
	}
	// The startup process does not stop the walreceiver while it delays a commit.
	return sample.wait == pg.StartupDelays || f.waited() > f.c.cfg.FencePatience
}

func (f *fenceRun) waited() time.Duration { return f.c.clock.Now().Sub(f.since) }

// resume resumes paused replay. While replay is paused, the startup process does not notice that it
// must stop the walreceiver.
//
// A server that has paused for its limits would exit, which counts as a crash and makes its vote
// doubtful. Replay is therefore resumed only if that cause is ruled out.
func (f *fenceRun) resume(ctx context.Context, sample fenceSample) error {
	// A busy startup process may be replaying the record with the new limits right now.
	isBetweenRecords := strings.HasPrefix(sample.wait, "Recovery") || isConflict(sample.wait)
	required := f.c.config.files.RequiredLimits()
	if !isBetweenRecords || required == nil {
		return f.escalate(ctx, "replay is paused for an unknown reason")
	}
	return f.c.sessions.withProbe(ctx, "resume replay", func(p *probe) error {
		row, err := p.Row(ctx, "SELECT "+limitsQuery)
		if err != nil {
			return err
		}
		var limits conf.Limits
		if err := json.Unmarshal([]byte(row[0]), &limits); err != nil {
			return fmt.Errorf("could not parse the server's limits: %w", err)
		}
		f.c.launcher.last.noteLimits(limits)
		if len(limits.Below(required)) > 0 {
			return nil // the next step restarts the server
		}
		f.c.log.Info("resuming paused replay to fence the standby")
		defer f.c.cfg.effects.Begin("resume replay")()
		return p.Exec(ctx, "SELECT pg_wal_replay_resume()")
	})
}

// exitedForLimits reports whether the server has exited, or is about to, because of its limits.
func (f *fencer) exitedForLimits() bool {
	return f.launcher.last != nil && f.server.exitedForLimits(f.launcher.last)
}

// raiseLimits restarts a standby whose limits are too low for its local WAL. The upstream is already
// cleared, and client access must stay as it is, because a promotion may have closed it.
func (f *fenceRun) raiseLimits(ctx context.Context) error {
	f.c.log.Info("restarting PostgreSQL to raise limits to the primary's values", "parameters", f.c.server.lowLimits(f.c.launcher.last))
	if err := f.c.launcher.stopForRestart(ctx); err != nil {
		return err
	}
	err := f.c.launcher.launch(ctx, func(*conf.State) {}, nil)
	*f = fenceRun{c: f.c, since: f.c.clock.Now()}
	return err
}

// endReceivers terminates walreceivers with a signal, because PostgreSQL does not allow it through
// SQL. They are not restarted, because only the startup process requests a walreceiver.
func (f *fenceRun) endReceivers(pids []int) {
	for _, pid := range pids {
		if is, err := process.IsServer(pid, f.c.cfg.DataDir); err == nil && is {
			f.c.log.Info("terminating walreceiver to fence the standby", "pid", pid)
			ended := f.c.cfg.effects.Begin("end receiver")
			_ = syscall.Kill(pid, syscall.SIGTERM) // the process may already have exited
			ended()
		}
	}
}

// escalate tries to unblock the startup process when fencing has made no progress for a while. It
// first terminates client sessions and later restarts the server, each at most once.
func (f *fenceRun) escalate(ctx context.Context, why string) error {
	now := f.c.clock.Now()
	still := min(now.Sub(f.since), now.Sub(f.moved))
	// One record can take minutes to replay, such as the copy of a database. A restart would only
	// replay it again.
	if still > f.c.cfg.FencePatience && now.Sub(f.sampled) > f.c.cfg.FencePatience {
		work := f.startupWork()
		if work != f.work {
			f.moved = now
			still = 0
		}
		f.work = work
		f.sampled = now
	}
	if !f.ended && still > 5*f.c.cfg.FencePatience && f.lastErr == nil {
		f.ended = true
		f.c.log.Warn("terminating client sessions to fence the standby", "reason", why)
		return f.c.gate.endClients(ctx, false)
	}
	if f.restarted || still <= 10*f.c.cfg.FencePatience {
		return nil
	}
	return f.restart(ctx, why)
}

// startupWork samples the work that brings the server closer to a fenced position. Before the startup
// process exists, that is the postmaster's, which can take long to allocate memory and load libraries.
func (f *fenceRun) startupWork() uint64 {
	work := f.c.server.work()
	if f.c.server.pidFile().Status == "" {
		return work.Counter()
	}
	return work.Recovery
}

func (f *fenceRun) restart(ctx context.Context, why string) error {
	f.restarted = true
	f.c.log.Warn("restarting PostgreSQL to fence the standby", "reason", why)
	var err error
	if !f.c.server.sessionFailure(f.c.server.running()).IsZero() {
		err = f.c.launcher.restartSealed(ctx) // this saves another restart before a promotion
	} else {
		err = f.c.launcher.restart(ctx, pg.Upstream{})
	}
	f.since = f.c.clock.Now()
	f.last = fenceSample{}
	return err
}

// blocker describes why the fence is not complete yet.
func (f *fenceRun) blocker() string {
	switch {
	case f.lastErr != nil:
		return f.lastErr.Error()
	case !f.last.upstreamCleared:
		return "a new session does not show the cleared upstream yet"
	case len(f.last.receivers) > 0:
		return fmt.Sprintf("walreceiver %v is still running", f.last.receivers)
	default:
		return fmt.Sprintf("local WAL is replayed up to %s and received up to %s; startup process is waiting on %q", f.last.replayed, f.last.received, f.last.wait)
	}
}

// fenceWait is the wait event of the sleep that the startup process enters when it has found no
// more WAL. The startup process handles all pending signals when it wakes, before it requests a
// walreceiver. If it is in this sleep after the postmaster has reloaded the configuration, it will
// therefore not request another walreceiver.
const fenceWait = "RecoveryRetrieveRetryInterval"

// The startup process can also sleep with the wait event pg.StartupDelays, when it delays a commit
// because of recovery_min_apply_delay. As with fenceWait, it handles pending signals first when it
// wakes, but it does not stop the walreceiver during the delay.

// fenceQuery reads the fencing state. It avoids pg_stat_wal_receiver, which hides a walreceiver
// that is still connecting. It also avoids the pg_stat_activity view, because planning that view in
// a new session takes longer than the rest of the query and would delay a switchover.
const fenceQuery = `SELECT pg_is_in_recovery(), current_setting('primary_conninfo'), current_setting('restore_command'),
 string_agg(pid::text, ' ') FILTER (WHERE backend_type = 'walreceiver'),
 min(wait_event) FILTER (WHERE backend_type = 'startup'), min(pid) FILTER (WHERE backend_type = 'startup'),
 CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END
 FROM pg_stat_get_activity(NULL)`

// positionQuery runs after fenceQuery in the same session. If fenceQuery observed a complete fence,
// the positions can no longer change.
const positionQuery = `SELECT coalesce(pg_last_wal_receive_lsn(), '0/0'), coalesce(pg_last_wal_replay_lsn(), '0/0'),
 pg_size_bytes(current_setting('wal_segment_size')), current_setting('wal_block_size')`
