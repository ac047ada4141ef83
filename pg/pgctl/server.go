package pgctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/datadir"
	"github.com/pghad/pghad/pg/pgctl/internal/diagnose"
	"github.com/pghad/pghad/pg/pgctl/internal/process"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
)

// server is the PostgreSQL server of the data directory: its postmaster, if one runs, and what is left of
// the last one.
type server struct {
	*base
	settings *settingsRecord
	archiver *archiver
	runner   process.Runner     // of the server's process
	besides  []*task.Background // background tasks that need the server, and end before it is stopped

	// Guarded by mu.
	postmaster *postmaster   // nil if none runs
	ended      pg.Process    // how the last one ended
	generation uint64        // grows with each start and end of a postmaster
	changed    chan struct{} // closed and replaced when generation grows
}

// running returns the server, nil if none runs.
func (p *server) running() *postmaster {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.postmaster
}

// serves reports whether a server runs that was not told to stop.
func (p *server) serves() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.postmaster != nil && !p.postmaster.asked
}

// spawn starts the postmaster; writable says that it will accept writes without
// having been promoted.
func (p *server) spawn(ctx context.Context, writable bool) (*postmaster, error) {
	return p.spawnWith(ctx, p.runner, writable)
}

// spawnWith starts it by a runner.
func (p *server) spawnWith(ctx context.Context, r process.Runner, writable bool) (*postmaster, error) {
	logFile, err := p.openLog()
	if err != nil {
		return nil, err
	}
	defer logFile.Close() //nolint:errcheck // the server has its own
	size, err := logFile.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, fmt.Errorf("open PostgreSQL's log: %w", err)
	}
	collected := diagnose.Collected(p.cfg.DataDir)
	started := p.cfg.effects.Begin("start postgres")
	found, err := r.Start(ctx, process.Spec{
		Argv:     []string{filepath.Join(p.cfg.BinDir, "postgres"), "-D", p.cfg.DataDir},
		Env:      process.ServerEnvironment(p.cfg.account),
		Log:      logFile,
		Writable: writable,
	})
	started()
	if err != nil {
		return nil, err
	}
	server := newPostmaster(found)
	server.log, server.collected = size, collected
	p.mu.Lock()
	defer p.mu.Unlock()
	p.arrive(server)
	p.settings.confirmLocked(p.settings.wanted.Shown()) // it reads what was written for it
	return server, nil
}

// adopt takes over a server that runs on the data directory without being
// known: the controller was restarted, or an operator started it. It returns nil
// if none runs; an error says that one may.
func (p *server) adopt() (*postmaster, error) {
	if server := p.running(); server != nil {
		return server, nil
	}
	file, err := datadir.ReadPidFile(p.cfg.DataDir)
	if err != nil || file.PID == 0 {
		return nil, err
	}
	found, err := p.runner.Adopt(p.lifetime, file.PID)
	if errors.Is(err, os.ErrProcessDone) {
		return nil, nil //nolint:nilnil // there is none
	}
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.postmaster != nil || p.closed {
		found.Close()
		return p.postmaster, nil
	}
	p.log.Info("found PostgreSQL running, taking control", "pid", file.PID)
	server := newPostmaster(found)
	p.arrive(server)
	return server, nil
}

// mustRun is adopt where a server is needed: pg.ErrNotRunning without one.
func (p *server) mustRun() (*postmaster, error) {
	server, err := p.adopt()
	if err == nil && server == nil {
		err = pg.ErrNotRunning
	}
	return server, err
}

// mustBeUnused refuses a data directory on which PostgreSQL runs; remedy says what to do
// then. Backends that a dead postmaster has left are waited for, as by drain.
func (p *server) mustBeUnused(ctx context.Context, remedy string) error {
	server, err := p.adopt()
	if err != nil {
		return err
	}
	if server != nil {
		return errors.New("the server runs: " + remedy)
	}
	return p.awaitEnd(ctx, func(left []int) error {
		file, err := datadir.ReadPidFile(p.cfg.DataDir)
		if err != nil {
			return err
		}
		if slices.Contains(left, file.Server()) {
			return process.InUse(p.cfg.DataDir, "process "+strconv.Itoa(file.Server())+" is "+file.Kind())
		}
		process.Kill(left)
		return nil
	})
}

// arrive makes a server the running one until it ends. It needs c.mu.
func (p *server) arrive(server *postmaster) {
	p.postmaster = server
	p.grow()
	p.tasks.Go(func() {
		defer server.Close()
		if how, err := server.Wait(p.lifetime); err == nil {
			p.departed(server, how)
		}
	})
}

// grow needs c.mu.
func (p *server) grow() {
	p.generation++
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *server) departed(server *postmaster, reason string) {
	p.mu.Lock()
	asked := server.asked
	p.mu.Unlock()
	how := p.howEnded(asked)
	if how == pg.ProcessCrashed {
		p.log.Error("PostgreSQL has ended unexpectedly", "pid", server.pid, "reason", reason)
	} else {
		p.log.Info("PostgreSQL has ended", "pid", server.pid, "reason", reason)
	}
	p.mu.Lock()
	if p.postmaster == server {
		p.postmaster = nil
		p.ended = how
		p.grow()
	}
	p.mu.Unlock()
	close(server.gone)
}

// howEnded is what an absent server is: stopped if that was asked for or the
// control file says that it was shut down, else crashed.
func (p *server) howEnded(asked bool) pg.Process {
	if asked {
		return pg.ProcessStopped
	}
	control, err := datadir.ReadControl(p.cfg.DataDir)
	if errors.Is(err, os.ErrNotExist) || err == nil && (control.State == datadir.StateShutDown || control.State == datadir.StateShutDownInRecovery) {
		return pg.ProcessStopped
	}
	return pg.ProcessCrashed
}

// waitChange waits for a start or end of the postmaster after the one that was seen.
func (p *server) waitChange(ctx context.Context, seen uint64) (uint64, error) {
	for {
		p.mu.Lock()
		generation, changed, closed := p.generation, p.changed, p.closed
		p.mu.Unlock()
		if generation != seen {
			return generation, nil
		}
		if closed {
			return generation, fmt.Errorf("wait for a start or end of PostgreSQL: %w", process.ErrClosed)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return generation, fmt.Errorf("wait for a start or end of PostgreSQL: %w", context.Cause(ctx))
		case <-p.lifetime.Done():
			return generation, fmt.Errorf("wait for a start or end of PostgreSQL: %w", process.ErrClosed)
		}
	}
}

// pidFile is what the file says of a server that is known to run.
func (p *server) pidFile() datadir.PidFile {
	file, err := datadir.ReadPidFile(p.cfg.DataDir)
	if err != nil {
		return datadir.PidFile{}
	}
	return file
}

// releaseLocks releases the lock files that no server has. No process of a server may be left.
func (p *server) releaseLocks(ctx context.Context) error {
	locks := process.ServerLocks{DataDir: p.cfg.DataDir, Socket: p.cfg.socketPath(), User: p.cfg.account, Logger: p.log, Pause: p.pause}
	return locks.Release(ctx)
}

// drain waits until no process of the server is left. Backends notice the end
// of their postmaster by themselves within milliseconds; what is left after
// KillAfter is killed.
func (p *server) drain(ctx context.Context) error {
	return p.awaitEnd(ctx, func(left []int) error {
		process.Kill(left)
		return nil
	})
}

// awaitEnd waits until no process of a server is left. After KillAfter each look calls late
// with those that are.
func (p *server) awaitEnd(ctx context.Context, late func(left []int) error) error {
	deadline := p.clock.Now().Add(p.cfg.KillAfter)
	for {
		left, unseen, err := process.Remains(p.cfg.DataDir)
		if err != nil || len(left) == 0 && unseen == nil {
			return err
		}
		if !p.clock.Now().Before(deadline) {
			if unseen != nil {
				return unseen
			}
			if err := late(left); err != nil {
				return err
			}
		}
		if err := p.pause(ctx); err != nil {
			return fmt.Errorf("wait for the processes of PostgreSQL to end: %w", errors.Join(err, unseen))
		}
	}
}

// logName is the file in the state directory that takes the server's standard
// output and error, unless its logging collector takes them. It is opened for
// appending, so it may be rotated by copying and truncating.
const logName = "postgresql.log"

// logPlace says for people where the server has its log.
func (p *server) logPlace() string {
	if p.cfg.Commands != nil {
		return p.statePath(process.CommandLog) + " and the log of the service that runs it"
	}
	return "its log in " + p.statePath(logName)
}

func (p *server) openLog() (*os.File, error) {
	f, err := os.OpenFile(p.statePath(logName), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open PostgreSQL's log: %w", err)
	}
	if err := p.cfg.account.Own(f.Name()); err != nil {
		return nil, errors.Join(fmt.Errorf("give PostgreSQL's log to its user: %w", err), f.Close())
	}
	return f, nil
}

// messages is what a server has said since it was started.
func (p *server) messages(server *postmaster) string {
	f, err := os.Open(p.statePath(logName))
	if err != nil {
		return ""
	}
	defer f.Close() //nolint:errcheck // read only
	return process.ReadTail(f, server.log) + diagnose.CollectedSince(p.cfg.DataDir, server.collected)
}

// lastMessage is what a server said last that explains its end, without the time and the process
// in front of it: what is said twice is recognised.
func (p *server) lastMessage(server *postmaster) string {
	lines := strings.Split(strings.TrimSpace(p.messages(server)), "\n")
	for _, line := range lines { // the first fatal message is the cause, later ones follow from it
		if at := max(strings.Index(line, "FATAL:"), strings.Index(line, "PANIC:")); at >= 0 {
			if _, session := diagnose.Find(line, diagnose.SessionPatterns); !session {
				return line[at:]
			}
		}
	}
	return lines[len(lines)-1]
}

// mustHaveDeadline refuses where the server would run writable under a guard that
// does not know for how long.
func (p *server) mustHaveDeadline() error {
	if d, ok := p.runner.(process.Deadliner); ok {
		return d.MustHaveDeadline()
	}
	return nil
}

// declare has the guard, if there is one, know that the server becomes writable
// now.
func (p *server) declare(ctx context.Context) error {
	if d, ok := p.runner.(process.Deadliner); ok {
		return d.Declare(ctx)
	}
	return nil
}

// signalStop asks the postmaster to stop.
func (p *server) signalStop(mode pg.StopMode) error {
	p.mu.Lock()
	server := p.postmaster
	if server != nil {
		server.asked = true
	}
	p.mu.Unlock()
	if server == nil {
		return nil
	}
	if mode == pg.StopFast {
		p.archiver.forbidSoon()
		p.endArchiving(server)
	}
	err := p.cfg.effects.Run("stop "+string(mode), func() error { return server.Stop(mode) })
	select {
	case <-server.gone:
		return nil // it was quicker, and is given up
	default:
		return err
	}
}

// archivePatience is how long an archive command may hold up a stop.
const archivePatience = 500 * time.Millisecond

// endArchiving ends an archive command for which a stop would wait, as one that hangs. The file stays in line: the next
// primary archives it.
func (p *server) endArchiving(server *postmaster) {
	if p.cfg.Archive.Command == "" {
		return
	}
	p.tasks.Go(func() {
		for {
			timer := p.clock.Timer(archivePatience)
			select {
			case <-server.gone:
			case <-p.lifetime.Done():
			case <-timer.C:
				if process.EndArchiving(server.pid) {
					p.log.Warn("ending the archive command, which holds up the stop of PostgreSQL", "after", archivePatience, "command", p.cfg.Archive.Command)
				}
				continue
			}
			timer.Stop()
			return
		}
	})
}

// stop needs the turn.
func (p *server) stop(ctx context.Context, mode pg.StopMode) error {
	p.endSideWork()
	server := p.running()
	if server != nil {
		p.log.Info("PostgreSQL is being stopped", "mode", string(mode), "pid", server.pid)
	}
	if err := p.signalStop(mode); err != nil {
		return fmt.Errorf("stop PostgreSQL: %w", err)
	}
	if mode == pg.StopImmediate {
		return p.awaitKilled(ctx, server)
	}
	if server != nil {
		select {
		case <-server.gone:
		case <-p.lifetime.Done(): // the process is not watched any more
		case <-ctx.Done():
			return fmt.Errorf("stop PostgreSQL: it is still stopping: %w", context.Cause(ctx))
		}
	}
	if err := p.drain(ctx); err != nil {
		return fmt.Errorf("stop PostgreSQL: %w", err)
	}
	return nil
}

// endSideWork ends the background tasks on the server, which would hold up its stop.
func (p *server) endSideWork() {
	for _, work := range p.besides {
		work.End()
	}
}

// stopWithin stops fast, and at once what has not ended by then: a session may hang in a
// call that no signal ends. It needs the turn.
func (p *server) stopWithin(ctx context.Context, limit time.Duration) error {
	quick, cancel := timectx.With(ctx, p.clock, limit, "fast stop")
	err := p.stop(quick, pg.StopFast)
	cancel()
	if err != nil && ctx.Err() == nil {
		err = p.stopNow(ctx)
	}
	return err
}

// hungFor is how long killed processes may take to end. One that hangs in the kernel, on a dead
// disk, does not: a controller that waited for it for ever would keep other nodes from taking
// over.
const hungFor = 10 * time.Second

// stopNow stops at once. It needs the turn.
func (p *server) stopNow(ctx context.Context) error {
	ctx, cancel := timectx.With(ctx, p.clock, hungFor, "end of killed processes")
	defer cancel()
	return p.stop(ctx, pg.StopImmediate)
}

// awaitKilled waits until no process is left, with SIGKILL after KillAfter or
// when ctx ends: an immediate stop that is cut off must not leave a server that
// no signal has ended.
func (p *server) awaitKilled(ctx context.Context, server *postmaster) error {
	deadline := p.clock.Now().Add(p.cfg.KillAfter)
	for {
		left, unseen, err := process.Remains(p.cfg.DataDir)
		if err = cmp.Or(err, unseen); err != nil {
			if p.clock.Now().Before(deadline) && p.pause(ctx) == nil {
				continue
			}
			err = fmt.Errorf("stop PostgreSQL: %w", err)
			if server != nil { // other processes may be left
				err = errors.Join(err, server.Signal(syscall.SIGKILL))
			}
			return err
		}
		if len(left) == 0 {
			return p.awaitGone(ctx, server)
		}
		if ctx.Err() != nil || !p.clock.Now().Before(deadline) {
			p.log.Warn("killing processes of PostgreSQL", "pids", left)
			process.Kill(left)
		}
		if err := p.pause(ctx); err != nil {
			return fmt.Errorf("stop PostgreSQL: wait for %d killed processes to end: %w", len(left), err)
		}
	}
}

// awaitGone waits until the controller knows that a server has ended of which no process is
// left: its parent only has to look.
func (p *server) awaitGone(ctx context.Context, server *postmaster) error {
	if server == nil {
		return nil
	}
	ended, late := ctx.Done(), (<-chan time.Time)(nil)
	for {
		select {
		case <-server.gone:
			return nil
		case <-p.lifetime.Done(): // the process is not watched any more
			return nil
		case <-ended:
			ended, late = nil, p.clock.After(p.cfg.KillAfter) // it may be about to look
		case <-late:
			return fmt.Errorf("stop PostgreSQL: the end of postmaster %d is not known, although no process is left: %w", server.pid, context.Cause(ctx))
		}
	}
}

// killAll kills every process of the server without waiting.
func (p *server) killAll() {
	if left, err := process.List(p.cfg.DataDir); err == nil {
		process.Kill(left)
	}
}

// exitError says why a server has ended that was to run. It calls data damaged only where
// the server has said so, or the controller finds it to be.
func (p *server) exitError(server *postmaster) error {
	message, said := p.lastMessage(server), p.messages(server)
	err := fmt.Errorf("it has exited: %s", cmp.Or(message, "without a word"))
	s, ok := diagnose.Message(message, said)
	if !ok {
		if found := datadir.FindDamage(p.cfg.DataDir); found != nil {
			return fmt.Errorf("%w: %w", err, found)
		}
		s = diagnose.Pattern{Kind: pg.ErrNotStarted, Remedy: "see " + p.logPlace() + "; the data stays as it is, and the start is tried again"}
	}
	if errors.Is(s.Kind, pg.ErrParameter) {
		if line := diagnose.Complaint(said); line != "" {
			err = fmt.Errorf("%w (%s)", err, line)
		}
	}
	fault := &pg.FaultError{Kind: s.Kind, Path: p.cfg.DataDir, Err: err, Remedy: s.Remedy}
	if errors.Is(s.Kind, pg.ErrPortInUse) {
		fault.Path, fault.Address = "", net.JoinHostPort(p.cfg.ListenHost, strconv.Itoa(p.cfg.Port))
	}
	return fault
}

// postmaster is a running server, started by this controller or found running.
type postmaster struct {
	process.Process
	pid  int
	gone chan struct{} // closed when the postmaster has ended and the controller knows
	log  int64         // where its messages begin in the log file
	// collected are the files of the logging collector before the start, with their sizes.
	collected map[string]int64
	asked     bool // Stop was called; guarded by mu
}

func newPostmaster(p process.Process) *postmaster {
	return &postmaster{Process: p, pid: p.PID(), gone: make(chan struct{})}
}
