package process

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/guard"
	"github.com/pghad/pghad/internal/priority"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// GuardName is the name of the guard's executable. A program that starts itself as the guard uses
// this name as argv[0].
const GuardName = "pghad-guard"

// Self is the path of the running executable. It remains valid after an upgrade has replaced or
// removed the file.
const Self = "/proc/self/exe"

const (
	guardDir     = "guard"     // socket directory, in the state directory
	guardLogName = "guard.log" // the guard's log, in the state directory
	maxGuardLog  = 1 << 20     // bytes

	// guardStartStopTimeout limits how long a guard may take to start, or to exit after its server
	// has exited.
	guardStartStopTimeout = 10 * time.Second
	// guardRequestTimeout limits how long a guard may take to respond. A guard that exceeds it is
	// assumed to be hung.
	guardRequestTimeout = 2 * time.Second
)

// GuardSocket returns the path of the guard's socket.
func GuardSocket(stateDir string) string { return filepath.Join(stateDir, guardDir, "socket") }

// Guard holds the guard's settings; see pgctl.Guard.
type Guard struct {
	Program         string
	Watchdog        string
	WatchdogTimeout time.Duration
}

// guardRunner runs the server under a guard.
type guardRunner struct {
	cfg Config
	sem chan struct{} // mutex that callers can wait for with a context

	// The following three fields are protected by sem.
	deadline *guard.Deadline // the most recent deadline, if any
	served   *serverState    // the running or most recent server, if any
	client   *guard.Client   // the connection to the guard, if any

	watchers sync.WaitGroup  // one goroutine per connection
	lifetime context.Context // canceled by Close
	end      context.CancelFunc
}

// serverState is the state of a server as reported by its guard.
type serverState struct {
	pid        int
	declared   bool          // declared writable; protected by guardRunner.sem
	exited     chan struct{} // closed when the postmaster is known to have exited
	exitStatus string        // exit status from the guard; valid once exited is closed
	exitOnce   sync.Once
}

func newServerState(pid int) *serverState { return &serverState{pid: pid, exited: make(chan struct{})} }

// markExited records the postmaster's exit status.
func (s *serverState) markExited(exitStatus string) {
	s.exitOnce.Do(func() {
		s.exitStatus = exitStatus
		close(s.exited)
	})
}

func newGuardRunner(cfg Config) *guardRunner {
	r := &guardRunner{cfg: cfg, sem: make(chan struct{}, 1)}
	r.lifetime, r.end = context.WithCancel(context.Background())
	return r
}

// acquire acquires r.sem and returns a function that releases it.
func (r *guardRunner) acquire(ctx context.Context) (done func(), err error) {
	select {
	case r.sem <- struct{}{}:
		if r.lifetime.Err() != nil {
			<-r.sem
			return nil, ErrClosed
		}
		return func() { <-r.sem }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for the previous request to the guard: %w", context.Cause(ctx))
	case <-r.lifetime.Done():
		return nil, ErrClosed
	}
}

func (r *guardRunner) Close() error {
	r.end()
	r.sem <- struct{}{}
	defer func() { <-r.sem }()
	var err error
	if r.client != nil {
		err = r.client.Close()
	}
	r.watchers.Wait()
	return err
}

// Start starts a guard and asks it to start the server.
func (r *guardRunner) Start(ctx context.Context, o Spec) (Process, error) {
	done, err := r.acquire(ctx)
	if err != nil {
		return nil, fmt.Errorf("could not start PostgreSQL: %w", err)
	}
	defer done()
	if o.Writable {
		if err := r.checkDeadline(); err != nil {
			return nil, fmt.Errorf("could not start PostgreSQL: %w", err)
		}
	}
	if err := r.stopOldGuard(ctx); err != nil {
		return nil, fmt.Errorf("could not start PostgreSQL: %w", err)
	}
	ctx, cancel := timectx.With(ctx, r.cfg.Clock, guardStartStopTimeout, "start of PostgreSQL under the guard")
	defer cancel()
	launched := r.cfg.Effects.Begin("launch guard")
	cmd, err := r.launch(ctx)
	launched()
	if err != nil {
		return nil, fmt.Errorf("could not start guard process: %w", err)
	}
	started := r.cfg.Effects.Begin("start under guard")
	p, err := r.startUnder(ctx, o)
	started()
	if err != nil {
		// When the guard dies, the kernel signals any server that the guard has started.
		_ = cmd.Process.Kill() // the guard may already have exited
		return nil, err
	}
	return p, nil
}

// openGuardLog opens the log for a new guard, and first rotates it if it is large. That bounds its
// size, because a guard logs little besides the start and the exit of its one server.
func openGuardLog(stateDir string) (*os.File, error) {
	path := filepath.Join(stateDir, guardLogName)
	if info, err := os.Lstat(path); err == nil && info.Size() > maxGuardLog {
		_ = os.Rename(path, path+".1") // A large log must not keep PostgreSQL from starting.
	}
	const flags = os.O_RDWR | os.O_CREATE | os.O_APPEND | syscall.O_NOFOLLOW
	return os.OpenFile(path, flags, 0o600) //nolint:gosec // a file in the state directory
}

// launch starts a guard in its own session and returns once the guard accepts connections.
func (r *guardRunner) launch(ctx context.Context) (*exec.Cmd, error) {
	log, err := openGuardLog(r.cfg.StateDir)
	if err != nil {
		return nil, fmt.Errorf("could not open log: %w", err)
	}
	defer log.Close() //nolint:errcheck // the guard has its own descriptor
	from, err := log.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, fmt.Errorf("could not open log: %w", err)
	}
	cmd := exec.Command(r.cfg.Guard.Program, r.arguments()...) //nolint:gosec // runs the configured guard, which must outlive any context
	if r.cfg.Guard.Program == Self {
		cmd.Args[0] = GuardName
	}
	// The guard does not inherit this process's environment; the server's environment is sent with
	// the start request. A higher GOMAXPROCS would only cost memory.
	cmd.Env = []string{"GOMAXPROCS=2"}
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Stderr = log
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := priority.Start(cmd); err != nil {
		return nil, err
	}
	ready := make(chan bool, 1)
	go func() { // exits when the guard does
		// If this program was started as the guard, a package initializer may have printed other
		// lines first.
		found := false
		for lines := bufio.NewScanner(out); !found && lines.Scan(); {
			found = lines.Text() == "ready"
		}
		ready <- found
		_ = cmd.Wait() // closes the pipe; the guard logs why it exited
	}()
	select {
	case is := <-ready:
		if is {
			return cmd, nil
		}
		err = fmt.Errorf("process exited: %s", LastLine(ReadTail(log, from)))
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	_ = cmd.Process.Kill() // the guard may already have exited
	return nil, err
}

// arguments returns the guard's command-line arguments.
func (r *guardRunner) arguments() []string {
	g := r.cfg.Guard
	arguments := []string{"serve", "--socket", GuardSocket(r.cfg.StateDir), "--kill-after", r.cfg.KillAfter.String()}
	if g.Watchdog == "" {
		return arguments
	}
	arguments = append(arguments, "--watchdog", g.Watchdog)
	if g.WatchdogTimeout > 0 {
		arguments = append(arguments, "--watchdog-timeout", g.WatchdogTimeout.String())
	}
	return arguments
}

// realPath returns the resolved path of an open file. The user may have made the log a symlink, and
// the guard does not follow symlinks.
func realPath(f *os.File) string {
	path, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", f.Fd()))
	if err != nil {
		return f.Name()
	}
	return path
}

// startUnder asks the newly started guard to start the server.
func (r *guardRunner) startUnder(ctx context.Context, o Spec) (Process, error) {
	client, err := guard.Dial(ctx, GuardSocket(r.cfg.StateDir))
	if err != nil {
		return nil, fmt.Errorf("could not start PostgreSQL: %w", err)
	}
	start := guard.Start{Argv: o.Argv, Env: o.Env, Log: realPath(o.Log)}
	if a := r.cfg.User; a.Change {
		start.Credential = &guard.Credential{UID: a.UID, GID: a.GID, Groups: a.Groups()}
	}
	if o.Writable {
		start.Deadline = r.deadline
	}
	pid, err := client.Start(ctx, start)
	if err != nil {
		return nil, errors.Join(err, client.Close())
	}
	h, err := openChild(pid, client.Pid())
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return nil, errors.Join(err, client.Close())
	}
	r.served = newServerState(pid)
	r.served.declared = o.Writable
	r.setClient(client)
	return &guarded{handle: h, cfg: &r.cfg, served: r.served}, nil
}

// Adopt takes over a running server and its guard, if it has one. A server without a guard is
// adopted anyway, and SetDeadline reports that it is unguarded.
func (r *guardRunner) Adopt(ctx context.Context, pid int) (Process, error) {
	h, err := Open(pid, r.cfg.DataDir)
	if err != nil {
		return nil, err
	}
	done, err := r.acquire(ctx)
	if err != nil {
		h.Close()
		return nil, err
	}
	defer done()
	if r.served == nil || r.served.pid != pid {
		r.served = newServerState(pid)
	}
	ctx, cancel := timectx.With(ctx, r.cfg.Clock, guardRequestTimeout, "request to the guard process")
	defer cancel()
	held := r.hasGuardParent(pid)
	if err := r.connect(ctx); err != nil {
		r.cfg.Logger.Warn("could not connect to the guard process", "pid", pid, "error", err.Error())
		if held && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, guard.ErrNoGuard)) {
			server := r.served
			r.watchers.Go(func() { r.reconnect(server) }) // the guard is hung or has just died
		}
	}
	return &guarded{handle: h, cfg: &r.cfg, served: r.served}, nil
}

// hasGuardParent reports whether the server's parent process is a guard. A server that an operator
// started manually has no guard and keeps running without one.
func (r *guardRunner) hasGuardParent(pid int) bool {
	const longest = 15 // the kernel truncates process names to this length
	name := filepath.Base(r.cfg.Guard.Program)
	return parentName(pid) == name[:min(len(name), longest)]
}

// connect connects to the server's guard unless there is already a connection. The caller must hold
// r.sem.
func (r *guardRunner) connect(ctx context.Context) error {
	if r.client != nil {
		select {
		case <-r.client.Done():
			r.client = nil
		default:
			return nil
		}
	}
	client, err := r.dial(ctx)
	if err != nil {
		return err
	}
	found := client.Hello().Status
	if found.Pid != r.served.pid {
		return errors.Join(fmt.Errorf("guard at %s supervises a different server (PID %d): %w", GuardSocket(r.cfg.StateDir), found.Pid, guard.ErrNoGuard), client.Close())
	}
	r.served.declared = found.Writable
	if found.Exit != "" {
		r.served.markExited(found.Exit)
	}
	r.setClient(client)
	return nil
}

// dial connects to the guard. It retries while the guard is still closing the connection of an
// agent that has just exited, or while a guard without a server is exiting and drops the
// connection.
func (r *guardRunner) dial(ctx context.Context) (*guard.Client, error) {
	for {
		client, err := guard.Dial(ctx, GuardSocket(r.cfg.StateDir))
		if !errors.Is(err, guard.ErrBusy) && !errors.Is(err, guard.ErrLost) {
			return client, err
		}
		if pause := timectx.Sleep(ctx, r.cfg.Clock, r.cfg.Poll); pause != nil {
			return nil, err
		}
	}
}

// setClient stores a new connection and starts listening for its events. The caller must hold
// r.sem.
func (r *guardRunner) setClient(client *guard.Client) {
	r.client = client
	server := r.served
	r.watchers.Go(func() { r.listen(client, server) })
}

// listen handles events from the guard until the connection closes.
func (r *guardRunner) listen(client *guard.Client, server *serverState) {
	gone := false
	for event := range client.Events() {
		switch event.Kind {
		case guard.EventPassed:
			r.cfg.Logger.Error("write deadline expired; the guard process is stopping PostgreSQL", "pid", server.pid, "guard", client.Pid())
		case guard.EventExited:
			server.markExited(event.Exit)
		case guard.EventGone:
			gone = true
		}
	}
	if !gone {
		r.reconnect(server)
	}
}

// reconnect retries until the server's guard responds or is known to have exited. A killed guard
// may keep its socket open for a while, and the server must not be left unguarded just because the
// guard's state is unknown.
func (r *guardRunner) reconnect(server *serverState) {
	if r.lifetime.Err() != nil {
		return
	}
	for err := r.handleDisconnect(server); err != nil && r.lifetime.Err() == nil; err = r.handleDisconnect(server) {
		r.cfg.Logger.Error("lost connection to the guard process", "pid", server.pid, "error", err.Error())
		if timectx.Sleep(r.lifetime, r.cfg.Clock, guardRequestTimeout) != nil {
			return
		}
	}
}

// handleDisconnect handles a connection that closed while the server was running. It reconnects or,
// if the guard has died, makes sure that all server processes exit. The kernel signals only the
// postmaster when the guard dies, and only once.
func (r *guardRunner) handleDisconnect(server *serverState) error {
	done, err := r.acquire(r.lifetime)
	if err != nil {
		return err
	}
	defer done()
	select {
	case <-server.exited:
		return nil // the next start waits for any leftover processes
	default:
	}
	ctx, cancel := timectx.With(r.lifetime, r.cfg.Clock, guardRequestTimeout, "request to the guard process")
	defer cancel()
	err = r.connect(ctx)
	if !errors.Is(err, guard.ErrNoGuard) {
		return err
	}
	if r.cfg.Commands != nil { // The server has survived its guard, and gets another one.
		if !server.declared || r.deadline == nil {
			return nil
		}
		if err := r.sendDeadline(ctx); !errors.Is(err, guard.ErrPassed) {
			return err
		}
	}
	for limit := r.cfg.Clock.Now().Add(guardRequestTimeout); r.hasGuardParent(server.pid); { // a dying guard closes its socket first
		if !r.cfg.Clock.Now().Before(limit) {
			return fmt.Errorf("guard is running but is not listening on %s: %w", GuardSocket(r.cfg.StateDir), err)
		}
		if err := timectx.Sleep(r.lifetime, r.cfg.Clock, r.cfg.Poll); err != nil {
			return err
		}
	}
	r.cfg.Logger.Error("guard process has exited; stopping PostgreSQL immediately", "pid", server.pid)
	if h, err := Open(server.pid, r.cfg.DataDir); err == nil {
		err = h.Signal(syscall.SIGQUIT)
		h.Close()
		if err != nil {
			return err
		}
	}
	for deadline := r.cfg.Clock.Now().Add(r.cfg.KillAfter); ; {
		left, unseen, err := Remains(r.cfg.DataDir)
		if err != nil {
			return err
		}
		if len(left) == 0 && unseen == nil {
			server.markExited("killed because its guard exited")
			return nil
		}
		if !r.cfg.Clock.Now().Before(deadline) {
			Kill(left)
		}
		if err := timectx.Sleep(r.lifetime, r.cfg.Clock, r.cfg.Poll); err != nil {
			return err
		}
	}
}

// stopOldGuard makes sure that the guard of a previous server has exited. It is called when the
// controller knows of no remaining server process. If the guard still has a server, that server is
// left over from an interrupted start, and no caller is waiting for it. The caller must hold r.sem.
func (r *guardRunner) stopOldGuard(ctx context.Context) error {
	ctx, cancel := timectx.With(ctx, r.cfg.Clock, guardStartStopTimeout, "wait for the previous guard to exit")
	defer cancel()
	for {
		var err error
		client := r.client
		if client == nil {
			requestCtx, cancel := timectx.With(ctx, r.cfg.Clock, r.cfg.KillAfter+guardRequestTimeout, "request to the previous guard")
			client, err = r.dial(requestCtx)
			cancel()
		}
		if errors.Is(err, guard.ErrNoGuard) {
			return nil
		}
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			var pid int
			pid, err = guard.Holder(ctx, GuardSocket(r.cfg.StateDir))
			if err == nil {
				err = r.killGuard(pid)
			}
			if err == nil || errors.Is(err, guard.ErrNoGuard) {
				continue
			}
		}
		if err != nil {
			return fmt.Errorf("%w: check the guard process and its socket in %s", err, filepath.Dir(GuardSocket(r.cfg.StateDir)))
		}
		r.client = nil
		err = r.awaitGuardExit(ctx, client)
		if err := errors.Join(err, client.Close()); err != nil {
			return err
		}
	}
}

// awaitGuardExit waits for a guard to exit. It kills a guard that keeps running after its server
// has exited.
func (r *guardRunner) awaitGuardExit(ctx context.Context, client *guard.Client) error {
	requestCtx, cancel := timectx.With(ctx, r.cfg.Clock, r.cfg.KillAfter+guardRequestTimeout, "wait for the previous guard to exit")
	defer cancel()
	status, err := client.Status(requestCtx)
	switch {
	case err == nil && status.State == guard.StateIdle:
		return timectx.Sleep(ctx, r.cfg.Clock, r.cfg.Poll) // an idle guard exits when the connection closes
	case err == nil:
		stop := func() error { return client.Stop(requestCtx, guard.StopImmediate) }
		if err := r.cfg.Effects.Run("stop former guard", stop); err != nil && !errors.Is(err, guard.ErrLost) {
			return err
		}
	}
	select {
	case <-client.Done():
		return nil
	case <-requestCtx.Done():
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	if err := r.killGuard(client.Pid()); err != nil {
		return err
	}
	select {
	case <-client.Done():
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// killGuard kills a guard that no longer has a server.
func (r *guardRunner) killGuard(pid int) error {
	r.cfg.Logger.Warn("guard process did not exit; killing it", "pid", pid)
	process, err := os.FindProcess(pid)
	if err != nil {
		return err
	}
	if err := r.cfg.Effects.Run("kill guard", process.Kill); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("could not kill guard %d: %w", pid, err)
	}
	return nil
}

// guarded is a postmaster that is a child of a guard.
type guarded struct {
	handle *Handle // nil if the postmaster exited before it could be opened
	cfg    *Config
	served *serverState
}

func (p *guarded) PID() int { return p.served.pid }

func (p *guarded) Signal(s syscall.Signal) error {
	if p.handle == nil {
		return nil
	}
	return p.handle.Signal(s)
}

// Stop signals the postmaster directly, because the guard might be hung.
func (p *guarded) Stop(mode pg.StopMode) error { return p.Signal(stopSignal(mode)) }

// Wait waits for the guard to report the exit. It also watches the process itself, in case the
// guard stops responding.
func (p *guarded) Wait(ctx context.Context) (string, error) {
	watchCtx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	// Polling by PID would not work here: a child that has not called exec yet looks like a
	// postmaster that has exited.
	if p.handle != nil && p.handle.file != nil {
		watcher.Go(func() {
			if p.handle.Wait(watchCtx, p.cfg.Clock, 2*p.cfg.Poll, p.cfg.DataDir) == nil {
				close(ended)
			}
		})
	}
	select {
	case <-p.served.exited:
		return p.served.exitStatus, nil
	case <-ctx.Done():
		return "", context.Cause(ctx)
	case <-ended:
	}
	// Give the guard a moment to report the exit status.
	graceCtx, release := timectx.With(ctx, p.cfg.Clock, 4*p.cfg.Poll, "wait for the exit status from the guard")
	defer release()
	select {
	case <-p.served.exited:
		return p.served.exitStatus, nil
	case <-graceCtx.Done():
	}
	if err := context.Cause(ctx); err != nil {
		return "", err
	}
	p.served.markExited("") // the guard has exited, or there never was one
	return "", nil
}

func (p *guarded) Close() {
	if p.handle != nil {
		p.handle.Close()
	}
}

// openChild opens a child of parent that may not have executed the postmaster binary yet.
func openChild(pid, parent int) (*Handle, error) {
	file, err := openPidfd(pid)
	if err != nil {
		return nil, err
	}
	h := &Handle{pid: pid, file: file}
	if !isChildOf(pid, parent) { // the PID has already been reused
		h.Close()
		return nil, os.ErrProcessDone
	}
	return h, nil
}

// FindGuard returns the path of pghad-guard, or "" if it is not found. It searches the directory of
// this executable and then PATH.
func FindGuard() string {
	if self, err := os.Executable(); err == nil {
		beside := filepath.Join(filepath.Dir(self), GuardName)
		if _, err := os.Stat(beside); err == nil {
			return beside
		}
	}
	path, err := exec.LookPath(GuardName)
	if err != nil {
		return ""
	}
	return path
}
