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
	"sync/atomic"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/priority"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/archive"
)

// server tracks the processes of the PostgreSQL server on the data directory: the running
// postmaster, if any, and the leftover processes of the previous one.
type server struct {
	*base
	settings   *settingsRecord
	archiver   *archive.Archiver
	runner     process.Runner // starts and adopts the postmaster
	background []func()       // each ends a task that uses the server
	// needsMessages is true if the next start must explain a failure; see diagnosticOptions.
	needsMessages atomic.Bool
	lastPidFile   atomic.Pointer[datadir.PidFile] // see readPidFile

	// The fields below are protected by mu.
	postmaster *postmaster   // nil if none is running
	ended      pg.Process    // how the previous postmaster exited
	generation uint64        // increases whenever the postmaster starts or exits
	changed    chan struct{} // closed and replaced when generation increases
}

// running returns the postmaster, or nil if none is running.
func (p *server) running() *postmaster {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.postmaster
}

// work samples the counters of the running server.
func (p *server) work() pg.Work {
	if server := p.running(); server != nil {
		return process.Work(server.pid, !p.serving())
	}
	return pg.Work{}
}

// whileWorking returns a context that is canceled when the server has made no progress for the given
// time.
func (p *server) whileWorking(ctx context.Context, timeout time.Duration, what string) (context.Context, context.CancelFunc) {
	return timectx.WhileAdvancing(ctx, p.clock, timeout, what, func() uint64 { return p.work().Counter() })
}

// serving reports whether a server is running and has not been asked to stop.
func (p *server) serving() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.postmaster != nil && !p.postmaster.stopRequested
}

// spawn starts the postmaster. The writable argument is true if the server starts as a primary,
// and preload is the result of moduleOptions.
func (p *server) spawn(ctx context.Context, writable bool, preload []string) (*postmaster, error) {
	options := p.diagnosticOptions(ctx)
	server, err := p.spawnWith(ctx, p.runner, writable, append(options, preload...)...)
	if err == nil {
		server.diagnostic = len(options) > 0
	}
	return server, err
}

// configuredValue returns the value that the configuration files give a parameter.
func (p *server) configuredValue(ctx context.Context, name string) (string, error) {
	output, err := p.programs.Run(ctx, "", "postgres", "-C", name, "-D", p.cfg.DataDir)
	output = strings.TrimSuffix(output, "\n")
	return output[strings.LastIndexByte(output, '\n')+1:], err // log messages may precede it
}

// spawnWith starts the postmaster with the given runner and command-line options.
func (p *server) spawnWith(ctx context.Context, r process.Runner, writable bool, options ...string) (*postmaster, error) {
	logFile, err := p.openLog()
	if err != nil {
		return nil, err
	}
	defer logFile.Close() //nolint:errcheck // the server has its own descriptor
	size, err := logFile.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, fmt.Errorf("could not open PostgreSQL log: %w", err)
	}
	collected := diagnose.Collected(p.cfg.DataDir)
	started := p.cfg.effects.Begin("start postgres")
	found, err := r.Start(ctx, process.Spec{
		Argv:     append([]string{filepath.Join(p.cfg.BinDir, "postgres"), "-D", p.cfg.DataDir}, options...),
		Env:      process.ServerEnvironment(p.cfg.account),
		Log:      logFile,
		Writable: writable,
	})
	started()
	if err != nil {
		return nil, err
	}
	if p.cfg.Commands == nil { // a service has its own priority
		priority.Lower(found.PID())
	}
	server := newPostmaster(found)
	server.log = size
	server.collected = collected
	p.mu.Lock()
	defer p.mu.Unlock()
	if up := p.settings.wanted.Upstream; !up.IsZero() {
		server.upstreams[up.Address()] = true
	}
	if wanted := p.settings.wanted; !wanted.GateOpen {
		server.sealedWith = &wanted.Sync
	}
	p.register(server)
	p.settings.confirmLocked(p.settings.wanted.Shown()) // a new server loads the settings that were just written
	return server, nil
}

// adopt returns the running postmaster. It takes over one that this controller does not know yet,
// which happens if the controller was restarted or an operator started the server. It returns nil
// if no server is running. After an error, a server may or may not be running.
func (p *server) adopt() (*postmaster, error) {
	if server := p.running(); server != nil {
		return server, nil
	}
	file, err := p.readPidFile()
	if err != nil || file.PID == 0 {
		return nil, err
	}
	found, err := p.runner.Adopt(p.lifetime, file.PID)
	if errors.Is(err, os.ErrProcessDone) {
		return nil, nil //nolint:nilnil // nil means that no server is running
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
	p.log.Info("found a running PostgreSQL server; taking control", "pid", file.PID)
	server := newPostmaster(found)
	server.adopted = true
	p.register(server)
	return server, nil
}

// requireRunning is like adopt, but returns pg.ErrNotRunning if no server is running.
func (p *server) requireRunning() (*postmaster, error) {
	server, err := p.adopt()
	if err == nil && server == nil {
		err = pg.ErrNotRunning
	}
	return server, err
}

// requireUnused returns an error with the given remedy if PostgreSQL is running on the data
// directory. Like drain, it waits for the backends of a dead postmaster to exit.
func (p *server) requireUnused(ctx context.Context, remedy string) error {
	server, err := p.adopt()
	if err != nil {
		return err
	}
	if server != nil {
		return errors.New("server is running; " + remedy)
	}
	return p.awaitExit(ctx, func(left []int) error {
		file, err := p.readPidFile()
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

// register records the given postmaster as the current one and watches for its exit. The caller
// must hold mu.
func (p *server) register(server *postmaster) {
	p.postmaster = server
	p.bumpGeneration()
	p.tasks.Go(func() {
		defer server.Close()
		if how, err := server.Wait(p.lifetime); err == nil {
			p.recordExit(server, how)
		}
	})
}

// bumpGeneration increments the generation and wakes its waiters. The caller must hold mu.
func (p *server) bumpGeneration() {
	p.generation++
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *server) recordExit(server *postmaster, reason string) {
	p.mu.Lock()
	stopRequested := server.stopRequested
	p.mu.Unlock()
	how := p.exitState(stopRequested || p.exitedForLimits(server))
	if how == pg.ProcessCrashed {
		p.log.Error("PostgreSQL exited unexpectedly", "pid", server.pid, "reason", reason)
	} else {
		p.log.Info("PostgreSQL exited", "pid", server.pid, "reason", reason)
	}
	p.mu.Lock()
	if p.postmaster == server {
		p.postmaster = nil
		p.ended = how
		p.bumpGeneration()
	}
	p.mu.Unlock()
	close(server.gone)
}

// exitState classifies a server that is not running. It is stopped if a shutdown was requested or
// the control file shows a clean shutdown, and crashed otherwise.
func (p *server) exitState(stopRequested bool) pg.Process {
	if stopRequested {
		return pg.ProcessStopped
	}
	control, err := datadir.ReadControl(p.cfg.DataDir)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return pg.ProcessStopped
	case err != nil:
		return pg.ProcessCrashed
	case control.State == datadir.StateShutDown, control.State == datadir.StateShutDownInRecovery:
		return pg.ProcessStopped
	}
	return pg.ProcessCrashed
}

// waitChange waits until the generation differs from the given value.
func (p *server) waitChange(ctx context.Context, seen uint64) (uint64, error) {
	for {
		p.mu.Lock()
		generation := p.generation
		changed := p.changed
		closed := p.closed
		p.mu.Unlock()
		if generation != seen {
			return generation, nil
		}
		if closed {
			return generation, fmt.Errorf("wait for PostgreSQL to start or exit: %w", process.ErrClosed)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return generation, fmt.Errorf("wait for PostgreSQL to start or exit: %w", context.Cause(ctx))
		case <-p.lifetime.Done():
			return generation, fmt.Errorf("wait for PostgreSQL to start or exit: %w", process.ErrClosed)
		}
	}
}

// readPidFile reads postmaster.pid. If the disk has failed, it returns what the file last contained. No
// server can start on such a disk, and without the file nothing could prove that the last one has exited.
func (p *server) readPidFile() (datadir.PidFile, error) {
	file, err := datadir.ReadPidFile(p.cfg.DataDir)
	if err == nil {
		p.lastPidFile.Store(&file)
	} else if last := p.lastPidFile.Load(); last != nil && errors.Is(err, syscall.EIO) {
		return *last, nil
	}
	return file, err
}

// remains returns the remaining processes of the server; see process.Remains.
func (p *server) remains() (left []int, unseen, err error) {
	return process.RemainsOf(p.cfg.DataDir, p.readPidFile)
}

// pidFile reads the postmaster.pid of a running server. It returns the zero value after an error.
func (p *server) pidFile() datadir.PidFile {
	file, err := p.readPidFile()
	if err != nil {
		return datadir.PidFile{}
	}
	return file
}

// releaseLocks clears stale lock files. All server processes must have exited.
func (p *server) releaseLocks(ctx context.Context) error {
	locks := process.ServerLocks{
		DataDir: p.cfg.DataDir,
		Socket:  p.cfg.socketPath(),
		User:    p.cfg.account,
		Logger:  p.log,
		Pause:   p.pause,
	}
	return locks.Release(ctx)
}

// drain waits until all server processes have exited. Backends notice the death of their postmaster
// within milliseconds. Any that remain after KillAfter are killed.
func (p *server) drain(ctx context.Context) error {
	return p.awaitExit(ctx, func(left []int) error {
		process.Kill(left)
		return nil
	})
}

// awaitExit waits until all server processes have exited. Once timeouts.KillAfter has elapsed, it
// passes the remaining processes to the callback on every poll.
func (p *server) awaitExit(ctx context.Context, late func(left []int) error) error {
	deadline := p.clock.Now().Add(p.cfg.timeouts.KillAfter)
	for {
		left, unseen, err := p.remains()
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
			return fmt.Errorf("wait for PostgreSQL processes to exit: %w", errors.Join(err, unseen))
		}
	}
}

// logName is the file in the state directory that receives the server's standard output and
// standard error, unless the logging collector is enabled. It is opened in append mode, so it can
// be rotated with copytruncate.
const logName = "postgresql.log"

// logLocation describes where an operator can find the server's log.
func (p *server) logLocation() string {
	if p.cfg.Commands != nil {
		return p.statePath(process.CommandLog) + " and the service's log"
	}
	return "the server log in " + p.statePath(logName)
}

func (p *server) openLog() (*os.File, error) {
	f, err := os.OpenFile(p.statePath(logName), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("could not open PostgreSQL log: %w", err)
	}
	if err := p.cfg.account.Own(f.Name()); err != nil {
		return nil, errors.Join(fmt.Errorf("could not change owner of PostgreSQL log: %w", err), f.Close())
	}
	return f, nil
}

// messages returns the end of what the server has logged since it was started.
func (p *server) messages(server *postmaster) string {
	f, err := os.Open(p.statePath(logName))
	if err != nil {
		return ""
	}
	defer f.Close() //nolint:errcheck // opened read-only
	return process.ReadTail(f, server.log) + diagnose.CollectedSince(p.cfg.DataDir, server.collected)
}

// lastMessage returns the log message that best explains a server's exit.
func (p *server) lastMessage(server *postmaster) string { return diagnose.Cause(p.messages(server)) }

// requireDeadline returns an error if the server has a guard but no deadline in the future.
func (p *server) requireDeadline() error {
	if d, ok := p.runner.(process.Deadliner); ok {
		return d.MustHaveDeadline()
	}
	return nil
}

// declare tells the guard, if there is one, that the server is about to become writable.
func (p *server) declare(ctx context.Context) error {
	if d, ok := p.runner.(process.Deadliner); ok {
		return d.Declare(ctx)
	}
	return nil
}

// signalStop requests a shutdown without waiting for it.
func (p *server) signalStop(mode pg.StopMode) error {
	p.mu.Lock()
	server := p.postmaster
	if server != nil {
		server.stopRequested = true
	}
	p.mu.Unlock()
	if server == nil {
		return nil
	}
	if mode == pg.StopFast {
		p.archiver.BeginShutdown(server.pid, server.gone)
	}
	err := p.cfg.effects.Run("stop "+string(mode), func() error { return server.Stop(mode) })
	if server.hasExited() {
		return nil // its handle is closed
	}
	return err
}

// stop stops the server and waits for its processes to exit. The caller must hold the operation
// lock.
func (p *server) stop(ctx context.Context, mode pg.StopMode) error {
	p.stopBackgroundTasks()
	server := p.running()
	if server != nil {
		p.log.Info("stopping PostgreSQL", "mode", string(mode), "pid", server.pid)
	}
	if err := p.signalStop(mode); err != nil {
		return fmt.Errorf("could not stop PostgreSQL: %w", err)
	}
	if mode == pg.StopImmediate {
		return p.awaitKilled(ctx, server)
	}
	if server != nil {
		select {
		case <-server.gone:
		case <-p.lifetime.Done(): // the process is no longer being watched
		case <-ctx.Done():
			return fmt.Errorf("could not stop PostgreSQL: shutdown is still in progress: %w", context.Cause(ctx))
		}
	}
	if err := p.drain(ctx); err != nil {
		return fmt.Errorf("could not stop PostgreSQL: %w", err)
	}
	return nil
}

// stopBackgroundTasks cancels the background tasks that use the server, because they would delay
// its shutdown.
func (p *server) stopBackgroundTasks() {
	for _, end := range p.background {
		end()
	}
}

// stopWithin performs a fast shutdown and falls back to an immediate shutdown when that has made no
// progress for the given time, because a session may be stuck in an uninterruptible system call.
// The caller must hold the operation lock.
func (p *server) stopWithin(ctx context.Context, limit time.Duration) error {
	quick, cancel := p.whileWorking(ctx, limit, "fast shutdown")
	err := p.stop(quick, pg.StopFast)
	cancel()
	if err != nil && ctx.Err() == nil {
		err = p.stopNow(ctx)
	}
	return err
}

// killTimeout is how long killed processes may take to exit. A process that is stuck in the kernel,
// for example on a dead disk, never exits. Waiting for it forever would prevent other nodes from
// taking over.
const killTimeout = 10 * time.Second

// stopNow performs an immediate shutdown. The caller must hold the operation lock.
func (p *server) stopNow(ctx context.Context) error {
	ctx, cancel := timectx.With(ctx, p.clock, killTimeout, "wait for killed processes to exit")
	defer cancel()
	return p.stop(ctx, pg.StopImmediate)
}

// awaitKilled waits until all server processes have exited. It sends SIGKILL after KillAfter, and
// also when ctx is done, so that an interrupted immediate shutdown never leaves a server running.
func (p *server) awaitKilled(ctx context.Context, server *postmaster) error {
	deadline := p.clock.Now().Add(p.cfg.timeouts.KillAfter)
	logged := false // Processes that wait for a hung disk survive many signals.
	for {
		left, unseen, err := p.remains()
		if err = cmp.Or(err, unseen); err != nil {
			if p.clock.Now().Before(deadline) && p.pause(ctx) == nil {
				continue
			}
			err = fmt.Errorf("could not stop PostgreSQL: %w", err)
			if server != nil { // kill at least the postmaster; other processes may remain
				err = errors.Join(err, server.Signal(syscall.SIGKILL))
			}
			return err
		}
		if len(left) == 0 {
			return p.awaitGone(ctx, server)
		}
		if ctx.Err() != nil || !p.clock.Now().Before(deadline) {
			if !logged {
				p.log.Warn("killing PostgreSQL processes", "pids", left)
			}
			logged = true
			process.Kill(left)
		}
		if err := p.pause(ctx); err != nil {
			return fmt.Errorf("could not stop PostgreSQL: wait for %d killed processes to exit: %w", len(left), err)
		}
	}
}

// awaitGone waits until the controller has registered the exit of a server whose processes have all
// exited. At that point, the parent process only has to reap the postmaster.
func (p *server) awaitGone(ctx context.Context, server *postmaster) error {
	if server == nil {
		return nil
	}
	ended := ctx.Done()
	var late <-chan time.Time
	for {
		select {
		case <-server.gone:
			return nil
		case <-p.lifetime.Done(): // the process is no longer being watched
			return nil
		case <-ended:
			ended = nil
			late = p.clock.After(p.cfg.timeouts.KillAfter) // give the parent a moment to report the exit
		case <-late:
			return fmt.Errorf("could not stop PostgreSQL: no process remains, but the exit of postmaster %d has not been reported: %w", server.pid, context.Cause(ctx))
		}
	}
}

// killAll kills all server processes without waiting for them.
func (p *server) killAll() {
	if left, err := process.List(p.cfg.DataDir); err == nil {
		process.Kill(left)
	}
}

// exitError explains why a server exited unexpectedly. It reports corruption only if the server's
// log or an inspection of the data shows it.
func (p *server) exitError(server *postmaster) error {
	message := p.lastMessage(server)
	serverLog := p.messages(server)
	err := fmt.Errorf("postmaster exited: %s", cmp.Or(message, "no log output"))
	s, ok := diagnose.Message(message, serverLog)
	p.needsMessages.Store(!ok || server.diagnostic)
	if !ok {
		if found := datadir.FindDamage(p.cfg.DataDir); found != nil {
			return fmt.Errorf("%w: %w", err, found)
		}
		s = diagnose.Pattern{Kind: pg.ErrNotStarted, Remedy: "see " + p.logLocation() + "; the data is unchanged, and the start will be retried"}
	}
	if errors.Is(s.Kind, pg.ErrParameter) {
		if line := diagnose.Complaint(serverLog); line != "" {
			err = fmt.Errorf("%w (%s)", err, line)
		}
	}
	fault := &pg.FaultError{Kind: s.Kind, Path: p.cfg.DataDir, Err: err, Remedy: s.Remedy}
	if errors.Is(s.Kind, pg.ErrPortInUse) {
		fault.Path = ""
		fault.Address = net.JoinHostPort(p.cfg.ListenHost, strconv.Itoa(p.cfg.Port))
	}
	return fault
}

// postmaster is a running server that this controller started or adopted.
type postmaster struct {
	process.Process
	pid  int
	gone chan struct{} // closed once the controller has registered the exit
	log  int64         // offset of this server's first message in the log file
	// collected holds the logging collector's files and their sizes from before the start.
	collected     map[string]int64
	stopRequested bool // Stop was called; protected by mu

	diagnostic   bool            // it runs with diagnosticOptions; protected by the operation lock
	adopted      bool            // another controller or program started the server
	upstreams    map[string]bool // the addresses that this controller has pointed it at; protected by mu
	fencedAt     pg.LSN          // its position when it was last fenced; protected by the operation lock
	sessionless  sessionlessState
	sessionCheck sessionCheck
	// sealedWith is the value of synchronous_standby_names if the server has had no other value, and
	// has never been open to clients. Otherwise it is nil. It is protected by mu.
	sealedWith *string
	// syncUnverified is true if the last SyncView had no session, and may have missed walsenders.
	syncUnverified atomic.Bool
	limits         atomic.Pointer[conf.Limits] // nil if unknown; see noteLimits
}

func newPostmaster(p process.Process) *postmaster {
	return &postmaster{Process: p, pid: p.PID(), gone: make(chan struct{}), upstreams: map[string]bool{}}
}

// hasExited reports whether the controller has registered the server's exit.
func (m *postmaster) hasExited() bool {
	select {
	case <-m.gone:
		return true
	default:
		return false
	}
}
