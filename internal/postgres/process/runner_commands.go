package process

import (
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

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/priority"
	"github.com/pghad/pghad/internal/redact"
	"github.com/pghad/pghad/internal/shellword"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// statusInterval is the interval between status commands. A single failure is tolerated, because
// the command may have run too early.
const statusInterval = time.Second

// CommandLog is the file in the state directory that receives the output of the commands.
const CommandLog = "commands.log"

// Commands are the user-supplied commands that run the server; see pgctl.Commands.
type Commands struct {
	Start   []string
	Stop    []string
	Status  []string
	Timeout time.Duration
}

func (c Commands) timeout() time.Duration {
	if c.Timeout <= 0 {
		return time.Minute
	}
	return c.Timeout
}

// commandRunner runs the server through user-supplied commands.
type commandRunner struct {
	cfg       Config
	commands  Commands
	tasks     sync.WaitGroup  // commands that are running in the background
	lifetime  context.Context // canceled by Close
	end       context.CancelFunc
	lastStart *startCommand // the most recent start command, if any
}

// startCommand tracks one run of the start command.
type startCommand struct {
	ended chan struct{} // closed when the command exits
	err   error         // valid once ended is closed
}

func newCommandRunner(cfg Config) *commandRunner {
	r := &commandRunner{cfg: cfg, commands: *cfg.Commands}
	r.commands.Timeout = r.commands.timeout()
	r.lifetime, r.end = context.WithCancel(context.Background())
	return r
}

// Start runs the start command and waits for the postmaster to appear. A failed or interrupted
// start is rolled back, because it could otherwise start a server that nothing tracks.
func (r *commandRunner) Start(ctx context.Context, _ Spec) (Process, error) {
	p, err := r.tryStart(ctx)
	if err != nil {
		return nil, fmt.Errorf("could not start PostgreSQL: %w", err)
	}
	lastStart := r.lastStart
	if err := r.cfg.Verify(arguments(p.PID()), r.cfg.DataDir); err != nil {
		err = errors.Join(err, p.Stop(pg.StopImmediate)) // stop it before clients connect
		r.undo(lastStart.ended)
		p.Close()
		return nil, fmt.Errorf("could not start PostgreSQL: %w", err)
	}
	r.tasks.Go(func() {
		<-lastStart.ended
		if lastStart.err != nil && r.lifetime.Err() == nil {
			r.cfg.Logger.Warn("start command failed after starting PostgreSQL", "error", lastStart.err.Error())
		}
	})
	return p, nil
}

// tryStart returns as soon as a postmaster is running, even if the start command has not finished.
// pg_ctl and the distributions' service scripts wait for recovery to finish, which can take a long
// time, and fail if it takes too long.
func (r *commandRunner) tryStart(ctx context.Context) (Process, error) {
	if r.lastStart != nil { // systemd would merge a second start into the one in progress
		select {
		case <-r.lastStart.ended:
		case <-ctx.Done():
		}
	}
	if err := context.Cause(ctx); err != nil {
		return nil, err
	}
	lastStart := &startCommand{ended: make(chan struct{})}
	r.lastStart = lastStart
	r.tasks.Go(func() {
		defer close(lastStart.ended)
		lastStart.err = r.Run(r.lifetime, "start", r.commands.Start)
	})
	for running := true; running; {
		select {
		case <-lastStart.ended:
			running = false
		case <-ctx.Done():
			r.undo(lastStart.ended)
			return nil, context.Cause(ctx)
		case <-r.cfg.Clock.After(r.cfg.Poll):
		}
		p, err := r.postmaster(ctx)
		if err != nil {
			r.undo(lastStart.ended)
			return nil, err
		}
		if p != nil {
			return p, nil
		}
	}
	failed := lastStart.err
	if failed == nil {
		p, err := r.awaitPostmaster(ctx)
		if err == nil {
			return p, nil
		}
		failed = err
	}
	r.undo(lastStart.ended)
	return nil, failed
}

// postmaster returns the postmaster that is running on the data directory, or nil if there is none
// yet. It returns an error for a server that cannot be managed.
func (r *commandRunner) postmaster(ctx context.Context) (Process, error) {
	file, err := datadir.ReadPidFile(r.cfg.DataDir)
	if err != nil || file.PID == 0 {
		return nil, nil //nolint:nilerr,nilnil // the server may not have written the file yet
	}
	if p, err := r.Adopt(ctx, file.PID); err == nil {
		return p, nil
	}
	if !inOtherNamespace(ctx, r.cfg.DataDir, file) {
		return nil, nil //nolint:nilnil // the file is left from the previous server
	}
	// A stop command that trusts postmaster.pid, such as pg_ctl, would not find this server.
	left, _ := List(r.cfg.DataDir) // invisible processes are left to the stop command
	Kill(left)
	return nil, &pg.FaultError{
		Kind:   pg.ErrUnsupported,
		Path:   r.cfg.DataDir,
		Err:    errOtherNamespace,
		Remedy: "run the agent in the server's container, or let both share a PID namespace (for example with docker run --pid, or shareProcessNamespace in Kubernetes)",
	}
}

var errOtherNamespace = errors.New("the start command runs PostgreSQL in another PID namespace, where its processes cannot be watched or signaled")

// undo runs the stop command repeatedly until the start command has exited, and then once more.
//
// An interrupted start command is not killed, because that would not cancel the start: systemd
// continues the job, and the postmaster started by pg_ctl is in its own session and may not have
// written postmaster.pid yet. The server could then come up after it had been reported as stopped.
func (r *commandRunner) undo(ended <-chan struct{}) {
	for {
		last := false
		select {
		case <-ended:
			last = true
		default:
		}
		err := r.Run(context.Background(), "stop", r.commands.Stop)
		if last {
			if err != nil {
				r.cfg.Logger.Warn("stop command failed after a failed start", "error", err.Error())
			}
			return
		}
		select {
		case <-ended:
		case <-r.cfg.Clock.After(statusInterval):
		}
	}
}

// awaitPostmaster waits for the postmaster to appear after the start command has succeeded.
func (r *commandRunner) awaitPostmaster(ctx context.Context) (Process, error) {
	ctx, cancel := timectx.With(ctx, r.cfg.Clock, r.commands.Timeout, "wait for the postmaster after the start command")
	defer cancel()
	lastCheck := r.cfg.Clock.Now()
	failures := 0
	for {
		if p, err := r.postmaster(ctx); p != nil || err != nil {
			return p, err
		}
		if now := r.cfg.Clock.Now(); len(r.commands.Status) > 0 && now.Sub(lastCheck) >= statusInterval {
			err := r.Run(ctx, "status", r.commands.Status)
			lastCheck = now
			failures++
			if err == nil {
				failures = 0
			}
			if failures > 1 && ctx.Err() == nil {
				return nil, fmt.Errorf("start command succeeded, but no server is running on %s: %w", r.cfg.DataDir, err)
			}
		}
		if err := timectx.Sleep(ctx, r.cfg.Clock, r.cfg.Poll); err != nil {
			return nil, fmt.Errorf("no server is running on %s: %w", r.cfg.DataDir, err)
		}
	}
}

func (r *commandRunner) Adopt(_ context.Context, pid int) (Process, error) {
	p, err := adoptProcess(&r.cfg, pid)
	if err != nil {
		return nil, err
	}
	return &commandProcess{adopted: p, runner: r}, nil
}

func (r *commandRunner) Close() error {
	r.end()
	r.tasks.Wait()
	return nil
}

// Run runs a command to completion. If ctx is done or the command times out, the command's whole
// process group is killed.
func (r *commandRunner) Run(ctx context.Context, name string, command []string) error {
	ctx, cancel := timectx.With(ctx, r.cfg.Clock, r.commands.Timeout, name+" command "+command[0])
	defer cancel()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	defer r.cfg.Effects.Begin("command " + name)()
	// Use a file rather than a pipe, because the server may inherit the command's output and keep
	// writing to it.
	const flags = os.O_RDWR | os.O_CREATE | os.O_APPEND | syscall.O_NOFOLLOW
	output, err := os.OpenFile(filepath.Join(r.cfg.StateDir, CommandLog), flags, 0o600)
	if err != nil {
		return fmt.Errorf("could not open log for %s command: %w", name, err)
	}
	defer output.Close() //nolint:errcheck // the command has its own descriptor
	from, err := output.Seek(0, io.SeekEnd)
	if err != nil {
		return fmt.Errorf("could not open log for %s command: %w", name, err)
	}
	cmd := exec.Command(command[0], command[1:]...) //nolint:gosec // runs the configured command; cancellation kills the whole process group below
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Stdout = output
	cmd.Stderr = output
	shellword.HideScript(cmd)
	if err := priority.Start(cmd); err != nil {
		return fmt.Errorf("%s command: %w", name, err)
	}
	priority.Reset(cmd.Process.Pid)
	stop := context.AfterFunc(ctx, func() { killGroup(cmd.Process.Pid) })
	err = cmd.Wait()
	stop()
	if cause := context.Cause(ctx); cause != nil && err != nil {
		return cause
	}
	if err != nil {
		return &ToolError{tool: name + " command " + command[0], Output: redact.Output(ReadTail(output, from), command...), err: err}
	}
	return nil
}

// commandProcess is a postmaster that is managed through user-supplied commands.
type commandProcess struct {
	*adopted
	runner *commandRunner
}

// Stop uses the stop command for a fast shutdown, so that the service manager knows that the
// shutdown is intentional. An immediate shutdown cannot wait for a command and signals the
// postmaster directly.
func (p *commandProcess) Stop(mode pg.StopMode) error {
	if mode == pg.StopImmediate {
		return p.adopted.Stop(mode)
	}
	p.runner.tasks.Go(func() {
		if err := p.runner.Run(p.runner.lifetime, "stop", p.runner.commands.Stop); err != nil {
			p.cfg.Logger.Warn("stop command failed; signaling PostgreSQL directly", "error", err.Error())
			if err := p.adopted.Stop(mode); err != nil {
				p.cfg.Logger.Warn("could not signal PostgreSQL", "error", err.Error())
			}
		}
	})
	return nil
}
