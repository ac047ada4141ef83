package process

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"syscall"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// Runner starts the postmaster as a child process, through user-supplied commands, or under a
// guard.
type Runner interface {
	// Start starts the postmaster. After an error, either no postmaster is running or it is being
	// stopped.
	Start(ctx context.Context, o Spec) (Process, error)
	// Adopt takes over an already running postmaster. It returns os.ErrProcessDone if the
	// postmaster has exited.
	Adopt(ctx context.Context, pid int) (Process, error)
	// Close stops the runner's background work. The server keeps running.
	Close() error
}

// Process is a running postmaster.
type Process interface {
	// PID returns the postmaster's process ID.
	PID() int
	// Signal sends a signal to the postmaster, and never to a later process that reuses its PID. It
	// returns nil if the postmaster has already exited.
	Signal(s syscall.Signal) error
	// Stop requests a shutdown and does not wait for it.
	Stop(mode pg.StopMode) error
	// Wait blocks until the postmaster has exited or ctx is done. It returns a description of the
	// exit status, if known. It may be called only once per process.
	Wait(ctx context.Context) (exitStatus string, err error)
	// Close releases the handle. The postmaster keeps running.
	Close()
}

// Spec describes the postmaster that a runner should start.
type Spec struct {
	Argv     []string
	Env      []string
	Log      *os.File // receives standard output and standard error
	Writable bool     // the server starts as a primary rather than as a standby
}

// Config configures how the server process is run.
type Config struct {
	DataDir  string
	StateDir string // holds the command and guard logs, and the guard's socket
	User     host.User
	Commands *Commands // user-supplied commands that run the server, if any
	Guard    *Guard
	// Verify checks the command line of a postmaster started by Commands and returns an error if it
	// has the wrong configuration.
	Verify func(arguments []string, dataDir string) error
	Poll   time.Duration // polling interval for conditions that provide no notification
	// KillAfter is how long a guard or a leftover server process may take to exit before it is
	// killed.
	KillAfter time.Duration
	Effects   host.Effects
	Clock     clock.Clock
	Logger    *slog.Logger
}

// New returns the runner selected by cfg.
func New(cfg Config) Runner {
	switch {
	case cfg.Commands != nil && cfg.Guard != nil:
		return watchRunner{guardRunner: newGuardRunner(cfg), service: newCommandRunner(cfg)}
	case cfg.Commands != nil:
		return newCommandRunner(cfg)
	case cfg.Guard != nil:
		return newGuardRunner(cfg)
	}
	return NewChild(cfg)
}

// stopSignal returns the signal that requests the given shutdown mode from a postmaster.
func stopSignal(mode pg.StopMode) syscall.Signal {
	if mode == pg.StopImmediate {
		return syscall.SIGQUIT
	}
	return syscall.SIGINT
}

// adopted is a postmaster that is not a child of this process.
type adopted struct {
	*Handle
	cfg *Config
}

// adoptProcess opens a postmaster that is already running on the data directory.
func adoptProcess(cfg *Config, pid int) (*adopted, error) {
	h, err := Open(pid, cfg.DataDir)
	if err != nil {
		return nil, err
	}
	return &adopted{Handle: h, cfg: cfg}, nil
}

func (p *adopted) PID() int { return p.pid }

func (p *adopted) Stop(mode pg.StopMode) error { return p.Signal(stopSignal(mode)) }

func (p *adopted) Wait(ctx context.Context) (string, error) {
	return "", p.Handle.Wait(ctx, p.cfg.Clock, 2*p.cfg.Poll, p.cfg.DataDir)
}

// signalError wraps the error from a failed attempt to signal the postmaster.
func signalError(s syscall.Signal, pid int, err error) error {
	return fmt.Errorf("could not send %v to postmaster %d: %w", s, pid, err)
}

// Arguments returns the command line of a process, or nil if it is unknown.
func Arguments(pid int) []string { return arguments(pid) }
